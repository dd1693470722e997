"""Stores the depot's data: a large Table, two builds, pending effects, an exporter's retention
hold, an importer's position and a failed command, which quarantined its actor in 1acb925.

The archive of a killed replica has only a log. That of a stopped one also has snapshots.
"""

import contextlib
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

import depot
from attrs import asdict
from processes.replica import replica, wait_until

from leftfold import ActorFailed, BlockingClient

HERE = Path(__file__).parent
PARCELS = 40_000
ORDER = '{"key": "north", "message": "Ship", "fields": {"parcel": 1}}\n'


def serving(directory: Path, cents_per_gram: int):
    """A replica of the depot. Each value of the setting is a separate build."""
    settings = {"cents_per_gram": str(cents_per_gram)}  # As JSON.
    return replica(directory, "depot:app", app_directory=str(HERE), app_settings=settings)


def command(name: str, port: int, *options: object) -> list[str]:
    """A `leftfold` command that is a client of the depot. Run it in HERE."""
    program = [sys.executable, "-m", "leftfold.tools", name, "depot:app"]
    return [*program, f"--connect=127.0.0.1:{port}", *map(str, options)]


def import_and_export(directory: Path, port: int, *, resume: bool = False) -> None:
    """Run both to completion. Their files are in the data directory, so they are archived with
    it. From 0.11.0 on, a source knows its path, so an unpacked one needs `resume`."""
    for name, *options in (
        ("import", "--from", directory / "orders.jsonl", *(["--resume"] if resume else [])),
        ("export", "--to", directory / "shipped.jsonl"),
    ):
        subprocess.run(command(name, port, *options, "--once"), cwd=HERE, check=True)


def stock(client: BlockingClient) -> dict[str, Any]:
    """What the depot holds."""
    return asdict(client.query("north", depot.Count()))


def store(release: Path, end: str) -> dict[str, Any]:
    """Write depot-END.tar.xz, and return the stock that it holds."""
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(scratch) / "data"
        with serving(directory, 1) as running:
            with BlockingClient("127.0.0.1", running.port, caller="ann") as client:
                client.ask("north", depot.Receive(PARCELS))
                client.ask("north", depot.Ship(0))
            (directory / "orders.jsonl").write_text(ORDER)
            import_and_export(directory, running.port)
            assert end == "killed" or running.stop() == 0
        with serving(directory, 2) as running:
            with BlockingClient("127.0.0.1", running.port, caller="bob") as client:
                wait_until(lambda: client.ask("north", depot.Ship(13)).cents == 200, "build 2")
                with contextlib.suppress(ActorFailed):
                    client.ask("south", depot.Jam())
                expected = stock(client)
            assert end == "killed" or running.stop() == 0
        with tarfile.open(release / f"depot-{end}.tar.xz", "w:xz") as tar:
            tar.add(directory, "data")
    return expected
