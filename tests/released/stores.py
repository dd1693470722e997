"""Data that a release stored, and how to read it: eleven apps, killed, stopped and backed up.

To record a release, install its wheel into an environment, and run with that environment's Python:

    python tests/released/stores.py tests/released/COMMIT

That writes the data, the expected answers, the public API and the code. The tests in this folder
pick up the data of every recorded release. Add its replicated strings too (test_replicated_strings.py),
name it as LATEST in stored_cases.py, and delete the previous release's API and code. The data holds
the path of this folder, so record from a copy at a neutral path, such as /tmp/release. Never edit an
app that has been recorded: the logs name its build.
"""

import contextlib
import json
import lzma
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from attrs import asdict, frozen

HERE = Path(__file__).parent
RELEASES = sorted(path.parent.name for path in HERE.glob("*/expected.json"))
if __name__ == "__main__":
    sys.path.append(str(HERE.with_name("support")))

import app as pieces
import depot_store
import fix_stores
import orchard_store
import plain_stores
from processes.replica import RunningReplica, replica
from surface import as_json, surface

import leftfold
from leftfold import BlockingClient
from leftfold.actors import exchange, ledger, tickets
from leftfold.runtime.errors import LeftfoldError
from leftfold.tools.commands.backup import backup
from leftfold.tools.commands.restore import restore

Answers = dict[str, Any]
ENDS = ("killed", "stopped", "backup")
KEYS = [f"piece {number} é" for number in range(7)]


@frozen
class Stored:
    """An app whose data a release has stored."""

    name: str
    work: Callable[[BlockingClient], Answers | None]
    """Uses the app. Returns the answers to expect later, if they differ from what `read` returns
    now."""
    read: Callable[[BlockingClient], Answers] | None = None
    """None for an app without queries."""


def move_pieces(client: BlockingClient) -> None:
    """Use every kind of field, and a timer for each piece."""
    for step in range(40):
        reason = None if step % 2 else "wind"
        client.ask(KEYS[step % 7], pieces.Move(step % 5, -(step % 3), reason))


def read_pieces(client: BlockingClient) -> Answers:
    """How often each piece moved, and where it is."""
    replies = {key: client.query(key, pieces.Where()) for key in KEYS}
    return {key: [moved.moves, moved.place.x, moved.place.y] for key, moved in replies.items()}


def transfer(client: BlockingClient) -> None:
    """Open fifty accounts, and transfer money between them."""
    for number in range(50):
        client.ask("main", ledger.Deposit(f"a{number}", 1000 + number))
    for number in range(200):
        target = (number * 7 + 1) % 50
        target = (number + 1) % 50 if target == number % 50 else target
        client.ask("main", ledger.Transfer(f"a{number % 50}", f"a{target}", 1 + number % 9))


def read_ledger(client: BlockingClient) -> Answers:
    """All balances."""
    total = client.query("main", ledger.TotalOf())
    names = [f"a{number}" for number in range(50)]
    balances = {name: client.query("main", ledger.BalanceOf(name)).cents for name in names}
    return {"total": [total.cents, total.accounts], **balances}


def trade(client: BlockingClient) -> None:
    """Orders on both sides; some trade, some are cancelled."""
    for id in range(1, 120):
        price = 1000 + id * 37 % 21 + (10 if id % 2 else -10)
        client.ask("XYZ", exchange.Limit(id, ("buy", "sell")[id % 2], price, 10 + id % 7))
    for id in range(5, 40, 9):
        with contextlib.suppress(LeftfoldError):  # Some have traded.
            client.ask("XYZ", exchange.Cancel(id))
    client.ask("XYZ", exchange.Market(500, "buy", 25))


def read_book(client: BlockingClient) -> Answers:
    """The whole order book."""
    depth = asdict(client.query("XYZ", exchange.DepthOf(20)))
    return json.loads(json.dumps(depth))


def sell(client: BlockingClient) -> Answers:
    """Six seats are bought, and six more are held until a timer frees them."""
    client.ask("gala", tickets.Open(30, 3_000_000_000))
    for seat in range(1, 13):
        client.ask("gala", tickets.Hold(seat, f"b{seat - 1}"))
    for seat in range(1, 7):
        client.ask("gala", tickets.Buy(seat, f"b{seat - 1}"))
    return {"free": [*range(7, 31)]}


def read_seats(client: BlockingClient) -> Answers:
    """The free seats."""
    return {"free": client.query("gala", tickets.FreeSeats()).seats}


STORED = {
    "piece": Stored("app:app", move_pieces, read_pieces),
    "ledger": Stored("leftfold.actors.ledger:app", transfer, read_ledger),
    "exchange": Stored("leftfold.actors.exchange:app", trade, read_book),
    "tickets": Stored("leftfold.actors.tickets:app", sell, read_seats),
    "library": Stored("library:app", plain_stores.run_library, plain_stores.read_library),
    "cards": Stored("leftfold.actors.cards:app", plain_stores.play_cards, plain_stores.read_chips),
    "harbor": Stored(fix_stores.HARBOR, fix_stores.run_harbor, fix_stores.read_harbor),
    "venue": Stored(fix_stores.VENUE, fix_stores.trade_currencies),
}


def releases_with(app: str) -> list[str]:
    """The releases that have stored data of this app."""
    return [release for release in RELEASES if (HERE / release / f"{app}-killed.tar.xz").exists()]


def expected_answers(release: str, app: str, end: str) -> Answers:
    """What reading the app's stored data must return."""
    return json.loads((HERE / release / "expected.json").read_text())[f"{app}-{end}"]


def unpack(release: Path, app: str, end: str, directory: Path) -> None:
    """Unpack what a release stored into `directory`."""
    archive = release / f"{app}-{end}.tar.xz"
    if end == "backup":
        with tempfile.TemporaryDirectory(dir=directory.parent) as scratch:
            plain = Path(scratch) / "backup.tar"
            plain.write_bytes(lzma.decompress(archive.read_bytes()))
            restore(str(plain), directory)
        return
    with tarfile.open(archive) as tar:
        tar.extractall(directory.parent, filter="data")
    (directory.parent / "data").rename(directory)


def unpack_code(release: str, directory: Path) -> Path:
    """Unpack a release's package into `directory`, which is then fit for PYTHONPATH."""
    with tarfile.open(HERE / release / "leftfold.tar.xz") as tar:
        tar.extractall(directory, filter="data")
    return directory


@contextlib.contextmanager
def serving(app: str, directory: Path) -> Iterator[tuple[RunningReplica, BlockingClient]]:
    """A replica of one of these apps, and a client of it."""
    manager = replica(directory, STORED[app].name, app_directory=str(HERE))
    with manager as running, BlockingClient("127.0.0.1", running.port) as client:
        yield running, client


def store(release: Path) -> None:
    """Write what the installed leftfold stores, and its public interface."""
    release.mkdir()
    answers: dict[str, Answers] = {}
    for name, app in STORED.items():
        for end in ENDS:
            with tempfile.TemporaryDirectory() as scratch:
                directory, archive = Path(scratch) / "data", release / f"{name}-{end}.tar.xz"
                with serving(name, directory) as (running, client):
                    answers[f"{name}-{end}"] = app.work(client) or (app.read and app.read(client))
                    if end == "backup":
                        plain = Path(scratch) / "backup.tar"
                        backup(directory, str(plain))
                        archive.write_bytes(lzma.compress(plain.read_bytes()))
                    elif end == "stopped":
                        client.close()
                        assert running.stop() == 0
                if end != "backup":
                    with tarfile.open(archive, "w:xz") as tar:
                        tar.add(directory, "data")
    for end in ("killed", "stopped"):
        answers[f"depot-{end}"] = depot_store.store(release, end)
        answers[f"orchard-{end}"] = orchard_store.store(release, end)
    _store_code(release / "leftfold.tar.xz")
    (release / "expected.json").write_text(json.dumps(answers, ensure_ascii=False))
    (release / "surface.json").write_text(as_json(surface()))


def _store_code(archive: Path) -> None:
    """Archive the installed package, without the files that it does not need at run time."""
    installed = Path(leftfold.__file__).parent
    assert (installed / "actors").is_dir(), "install the release from its wheel"
    unneeded = shutil.ignore_patterns("__pycache__", "*.c", "*.h", "*.pyi")
    with tempfile.TemporaryDirectory() as scratch:
        copy = shutil.copytree(installed, Path(scratch) / "leftfold", ignore=unneeded)
        subprocess.run(["strip", "--strip-unneeded", *copy.rglob("*.so")], check=True)
        with tarfile.open(archive, "w:xz") as tar:
            tar.add(copy, "leftfold")


if __name__ == "__main__":
    store(Path(sys.argv[1]))
