"""The extra information that a judge needs for a rollback: the results of the inverses of
migrations, and access to the active build's code."""

from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, contextmanager, nullcontext

from attrs import Factory, frozen

from ...protocol.build_record import BuildRecord
from ...snapshot.reader import LoadBuild
from ..converting.former_timers import PendingTimer

RestoredFields = dict[bytes, dict[str, bytes]]
"""The encoded values of the fields that only the older build has, by the key of their actor."""


@frozen
class UndoneMigrations:
    """The result of the inverses of migrations, besides their changes to the state."""

    names: tuple[str, ...] = ()
    fields: dict[int, RestoredFields] = Factory(dict[int, RestoredFields])
    """The fields that the inverses have assigned through `former`, by actor type."""
    timers: list[PendingTimer] = Factory(list[PendingTimer])
    """The timers that the inverses have passed to `restore_timer`, with the older build's
    messages."""
    losses: list[str] = Factory(list[str])
    """The values that would not come back if the migrations ran again."""


@frozen
class WayBack:
    """The circumstances of a switch that may lead to an older build."""

    in_active_build: Callable[[], AbstractContextManager[None]] = nullcontext
    """A function that returns a block in which the active build's modules are loaded, since its
    inverses may import from them."""
    options: str = "--back"
    """The options of `leftfold upgrade` that try this switch again."""
    undone: UndoneMigrations = Factory(UndoneMigrations)


@contextmanager
def switched_to(load: LoadBuild, active: BuildRecord, incoming: BuildRecord) -> Generator[None]:
    """Load the active build for the block, and then the incoming one again."""
    try:
        load(active)
        yield
    finally:
        load(incoming)
