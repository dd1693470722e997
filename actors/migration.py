"""Migrations: functions that change the state once, in the entry that activates their build.

A migration is an internal command without a key, so its name gets an id from the log when its build
becomes active, and keeps it forever (protocol/assigned_ids.py). That is the record of its having run.
machine/machine.py runs them, and releases/converting/former_state.py gives them what their build removes.
"""

import inspect
import linecache
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import datetime, timedelta
from types import FunctionType
from typing import Any, ClassVar, Literal, Protocol, TypeVar, cast, overload

import attrs

from . import _native
from .errors import ContextMisuse, DefinitionError
from .plain.methods import command
from .schema.removals import listed_names

F = TypeVar("F", bound=Callable[..., None])


@attrs.frozen
class MigrationMark:
    """What `@migration` notes on the message class of its function."""

    source: str
    """The definition as it was imported; empty if its module has no source."""
    again: bool
    repeatable: bool
    overtakes: tuple[str, ...]
    after_rollback: str | None
    after: tuple[str, ...]

    @property
    def on_return(self) -> str | None:
        """`after_rollback`, which `repeatable` also sets in a strict app."""
        return self.after_rollback or ("run" if self.repeatable else None)


@overload
def migration(function: F, /) -> F: ...
@overload
def migration(
    *,
    was: str | Iterable[str] = (),
    again: bool = False,
    repeatable: bool = False,
    overtakes: str | Iterable[str] = (),
    after_rollback: Literal["run", "skip"] | None = None,
    after: str | Iterable[str] = (),
) -> Callable[[F], F]: ...
def migration(
    function: Any = None,
    /,
    *,
    was: str | Iterable[str] = (),
    again: bool = False,
    repeatable: bool = False,
    overtakes: str | Iterable[str] = (),
    after_rollback: Literal["run", "skip"] | None = None,
    after: str | Iterable[str] = (),
) -> Any:
    """Mark a function that runs once, as a transaction, when an upgrade activates its build.

        class User(Actor[str]):
            name: str = ""
            initial: str = ""

        @migration
        def fill_in_initials() -> None:
            for user in User.all():
                user.initial = user.name[:1]

    No command or query sees the new build before the migration has run. If the migration raises an
    exception, the old build stays active. A migration is identified by its name, and does not run
    on a new cluster. To get the context, give the function a parameter of type `Context`.

    `after`: the names of migrations that must run first when deployed in the same release.

    `was`: its former name, after a rename. `again`: run it even though the same code has run under
    another name. A migration that duplicates an earlier one's code must set `was` or `again`.

    Two more options permit a release that would otherwise be refused. `overtakes`: run without
    waiting for the backfills (background jobs) of the listed migrations. `after_rollback`: what to
    do if this migration is deployed again after a rollback or a revert, either "run" or "skip".
    `repeatable` is an older spelling of `after_rollback="run"`.
    """
    overtaken = listed_names(overtakes, "@migration(overtakes=...)")
    earlier = listed_names(after, "@migration(after=...)")
    if after_rollback not in ("run", "skip", None):
        raise DefinitionError(
            f'@migration(after_rollback={after_rollback!r}): write "run" or "skip"'
        )

    def decorate(function: Any) -> Any:
        method: object = cast(Any, command(internal=True, was=was))(function)
        if type(method) is not _native.Method or attrs.fields(method.message):
            raise DefinitionError(
                f"{function.__qualname__}: a @migration is a function outside of any class, whose only "
                "parameter may be a Context"
            )
        # By the time of an upgrade, its file may hold other code.
        cast(Any, method.message).__migration__ = MigrationMark(
            source_of(inspect.unwrap(function)),
            again,
            repeatable,
            overtaken,
            after_rollback,
            earlier,
        )
        return method

    return decorate if function is None else decorate(function)


def source_of(function: FunctionType) -> str:
    """The definition of a function; empty if its module has no source."""
    code, module, lines = function.__code__, function.__globals__, list[str]()
    with suppress(KeyError, AttributeError, ImportError):
        spec = module["__spec__"]
        lines = [f"{line}\n" for line in spec.loader.get_source(spec.name).split("\n")]
    if not lines:
        linecache.checkcache(code.co_filename)
        lines = linecache.getlines(code.co_filename)
    return "".join(inspect.getblock(lines[code.co_firstlineno - 1 :]))


@attrs.frozen
class FormerTimer:
    """A timer of the previous build, as `take_timers` returns it.

    ```python
    def describe(timer: FormerTimer) -> str:
        return f"at {timer.due}, with {timer.arguments}"
    ```
    """

    id: int
    due: datetime
    arguments: dict[str, Any]
    """By name."""
    cron: str | None = None
    """For a recurring timer, `cron`, `every`, `zone` and `catch_up` hold what was passed to
    `Context.schedule`."""
    every: timedelta | None = None
    zone: str | None = None
    catch_up: bool = True


class PreviousBuild(Protocol):
    """What the previous build has left (releases/converting/former_state.py)."""

    def fields_of(self, actor: Any) -> Any: ...
    def take_timers(self, actor: Any, method: str) -> list[FormerTimer]: ...


class Migrating:
    """A class variable is safe: one thread runs all handlers of a process."""

    previous: ClassVar[PreviousBuild | None] = None


def former(actor: object) -> Any:
    """In a migration: the fields that an `Actor` had in the previous build, as attributes. They
    include those that the new build removes.

        class User(Actor[str]):
            cities: list[str] = []

        @migration
        def allow_several_cities() -> None:
            for user in User.all():
                user.cities = [former(user).city]

    The values are copies. Objects in them use the new build's classes, matched by name. An object
    becomes a `SimpleNamespace` if its class is gone or has lost fields. A member of a removed enum
    becomes its plain value. Enum members and NamedTuple fields are matched by name too.

    If a field is unchanged, or an upcaster has converted it, read it from the actor itself.
    Otherwise the build is refused.
    """
    return _previous("former").fields_of(actor)


def take_timers(actor: object, method: str) -> list[FormerTimer]:
    """In a migration, cancel and return an actor's timers for one method, earliest first. This
    covers only timers that the previous build set. The new build need not have that method.

        class Order(Actor[str]):
            @timer
            def cancel(self) -> None: ...

        @migration
        def cancel_instead_of_expiring() -> None:
            for order in Order.all():
                for old in take_timers(order, "expire"):
                    order.context.set_timer(Order.cancel(), at=old.due)

    The method's schedules are cancelled and returned too. A schedule has `old.cron` or `old.every`
    set: recreate it with `Context.schedule` instead of `set_timer`.
    """
    return _previous("take_timers").take_timers(actor, method)


def _previous(name: str) -> PreviousBuild:
    if Migrating.previous is None:
        raise ContextMisuse(f"`{name}` works only in a @migration, from cluster version 8 on")
    return Migrating.previous
