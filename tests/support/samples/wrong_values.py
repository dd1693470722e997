"""A log whose handlers put a float where an int is declared, of a cluster version that allowed it."""

from pathlib import Path

import attrs
from imported_modules import imports_undone

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import OUTGOING_VALUES_CHECKED
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.load_app import load_app
from samples.upgraded_shop import NAME, record_of, write_sources
from samples.written_log import WrittenLog

SOURCE = """
from leftfold import Actor, App, command, event, timer

@event
class Read:
    value: int

class Meter(Actor[str]):
    @command
    def wrong_timer(self) -> None:
        self.context.set_timer(Meter.ring(3 / 2), after_ns=60_000_000_000)

    @command
    def wrong_event(self) -> None:
        self.context.emit(Read(3 / 2))

    @command
    def wrong_reply(self) -> list[int]:
        return [3 / 2]

    @timer
    def ring(self, value: int) -> None: ...

app = App(actors=[Meter])
"""


def write_wrong_values(path: Path) -> Path:
    """Write the app to `code` in this directory, and return the directory of its log."""
    code = write_sources(path / "code", SOURCE)
    with imports_undone():
        app = load_app(NAME, code)
        (meter,) = (actor.cls for actor in app.actor_types.values())
        log = WrittenLog(path / "data", app, NAME)
        record = attrs.evolve(BuildRecord.read(record_of(code)), rules=OUTGOING_VALUES_CHECKED - 1)
        log.append(EntryKind.TERM_START, [record.encode()])
        log.commands(log.open_session())
        calls = meter.wrong_timer(), meter.wrong_event(), meter.wrong_reply()
        log.commands(*(log.command("a", call) for call in calls))
    log.close()
    return log.directory
