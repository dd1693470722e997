"""Checks that this code can read the commands that another build of the application wrote into the
log.

A message whose class is gone, or whose fields no longer fit, is reported before the replica serves
clients. Otherwise the replay would answer it with an error that no client receives.

Only entries that an operator has accepted are checked here (build_check.py). This check cannot tell
such a command from one that no build could ever read. So the operator has two choices: start the
old code, or skip the command permanently.
"""

from collections.abc import Container
from typing import NoReturn

from ...actors import App
from ...actors.protocol.slot_layout import COMMAND, SlotType
from ...actors.system_messages.system_requests import SYSTEM
from ..errors import OperatorError
from ..protocol.build_names import Build
from ..protocol.slots import slots_of

Position = tuple[int, int]
"""The index of a command's entry, and its *ordinal*, or number, within that entry."""


def check_readable(
    app: App, index: int, body: memoryview, build: Build, skips: Container[Position]
) -> None:
    """Decode the commands of an entry. Raises OperatorError at the first that this code cannot
    read. `build` has written the entry, and `skips` are the commands that an operator leaves
    out."""
    for ordinal, (kind, message_id, slot) in enumerate(slots_of(body)):
        if kind != SlotType.COMMAND or (index, ordinal) in skips:
            continue
        _, _, _, _, _, _, key_bytes, version = COMMAND.unpack_from(slot)
        key_at, body_at = COMMAND.size, COMMAND.size + key_bytes
        if message_id == SYSTEM and version:  # The command is leftfold's own, and not the app's.
            continue
        route = app.commands.get(message_id)
        if route is None:
            known = app.messages.get(message_id)
            what = f"message {message_id}" + (f" ({known.__name__})" if known else "")
            reason = (
                f"which no handler of App {app.name!r} takes. Put back the class, with a handler "
                "that may just raise "
            )
            _refuse(index, ordinal, f"{what}, {reason}Rejected", build)
        try:
            app.decode_key(route.actor.id, bytes(slot[key_at:body_at]))
            app.decode(message_id, bytes(slot[body_at:]), version)
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 - upcasters and classes may raise anything
            what = f"message {message_id} ({route.message.__name__}) of version {version}"
            _refuse(index, ordinal, f"{what}, which this code cannot read: {error}", build)


def _refuse(index: int, ordinal: int, what: str, build: Build) -> NoReturn:
    raise OperatorError(
        f"Command {index}.{ordinal} was written under build {build} and is {what}. To get past it "
        "without changing the code, start the old code and stop it cleanly, which takes a "
        f"snapshot, or skip the command permanently with --skip {index}.{ordinal}. Nothing was "
        "changed."
    )
