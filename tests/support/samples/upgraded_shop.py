"""A log that two builds of an app have written, with the sources of both, for tests of tools that
read logs.

    entry 3   first build:   100 cents to a
          4   the second build takes effect: it counts sales, and charges double
          5   second build:  100 cents to a, and a Refund, which the first build does not know
          6   an operator rolls the upgrade back
          7   first build:   100 cents to a
"""

import subprocess
import sys
from pathlib import Path

from leftfold.actors.protocol.build_record import DROPPING_ROLLBACK, BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.load_app import load_app
from samples.written_log import WrittenLog

NAME = "upgraded_shop_app:app"
FIRST = """
from leftfold.actors import App, Command, Context, actor, handler, message

@message(id=1)
class Total:
    cents: int

@message(id=2)
class Sell(Command[Total]):
    cents: int

@actor(id=1, key=str)
class Till:
    cents: int = 0

    @handler
    def sell(self, command: Sell, context: Context) -> Total:
        self.cents += command.cents
        return Total(self.cents)

app = App(actors=[Till])
"""
SECOND = FIRST.replace(
    "    cents: int = 0\n",
    "    cents: int = 0\n    sales: int = 0\n\n"
    "    @handler\n    def refund(self, command: Refund, context: Context) -> None:\n"
    "        self.cents -= command.cents\n",
).replace("self.cents += command.cents", "self.cents += 2 * command.cents\n        self.sales += 1")
SECOND = SECOND.replace(
    "@actor", "@message(id=3)\nclass Refund(Command[None]):\n    cents: int\n\n@actor"
)
PACK = f"""
import sys
from pathlib import Path
from leftfold.runtime.builds.build_loader import BuildLoader
from leftfold.runtime.builds.load_app import load_app
loader = BuildLoader.of(load_app("{NAME}"), "{NAME}", Path("."))
assert not loader.unkept, loader.unkept
sys.stdout.buffer.write(loader.offered.encode())
"""


def write_sources(directory: Path, source: str) -> Path:
    """Create a directory that holds this version of the app."""
    directory.mkdir()
    (directory / "upgraded_shop_app.py").write_text(source)
    return directory


def record_of(sources: Path) -> bytes:
    """The build record that a replica started in this directory would offer."""
    command = [sys.executable, "-B", "-c", PACK]
    return subprocess.run(command, cwd=sources, capture_output=True, check=True).stdout


def write_log(directory: Path, first: Path, second: Path) -> tuple[WrittenLog, list[str]]:
    """Write the log; returns it and the names of both builds."""
    records = record_of(first), record_of(second)
    sys.modules.pop("upgraded_shop_app", None)  # Another test may have imported the first build.
    app = load_app(NAME, second)
    log = WrittenLog(directory, app, NAME)
    sell, refund = app.messages[2], app.messages[3]
    log.append(EntryKind.TERM_START, [records[0]])
    log.commands(log.open_session())
    log.commands(log.command("a", sell(100)))
    log.append(EntryKind.UPGRADE, [records[1]])
    log.commands(log.command("a", sell(100)), log.command("a", refund(30)))
    log.append(EntryKind.UPGRADE, [DROPPING_ROLLBACK])
    log.commands(log.command("a", sell(100)))
    names = [record.name for body in records if (record := BuildRecord.read(body)) is not None]
    return log, names
