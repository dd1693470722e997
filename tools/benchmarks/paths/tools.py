"""The commands that read, copy and check one replica's data, in CPU time.

Each is compared with a *floor*, the simplest comparable work. Most commands must replay the log, so
their floor is a replica's restart from that log. For a command that writes JSON, the floor is
msgspec reading and writing the same lines. For one that fills PostgreSQL's tables, it is COPY. The
mirror replays the log and fills tables, so its floor is a restart plus COPY.

A `Subject` is the app to measure (apps.py), whose actors are of the class `Item`. Each result is a
`Row`: a name, an amount, its unit, the floor's name, and the floor's amount.
"""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path

from attrs import define

from ....runtime.errors import OperatorError
from ....runtime.replica.cpu_time import cpu_time_ns
from ....runtime.supervisor.status_record import read_status
from ...replicas.child_process import Child, tied_to_parent
from ..measure.cpu_time import tree_cpu_ns
from ..rivals import postgresql_bank
from ..rivals.postgresql_copy import copy_cost, server_pid
from .apps import APP, REASON, Subject
from .console_start import console_cost
from .costs import LEFTFOLD, Row, best_of_each, cost_of, leftfold

RECODE = """
import sys, msgspec
decode, encode = msgspec.json.Decoder().decode, msgspec.json.Encoder().encode
for line in open(sys.argv[1], "rb"):
    sys.stdout.buffer.write(encode(decode(line)) + b"\\n")
"""
ONE_QUERY = """
import sys
from leftfold import BlockingClient
from measured import Item, Key
with BlockingClient("127.0.0.1", int(sys.argv[1])) as client:
    client.at(Item, Key(sys.argv[2])).read()
"""
REPLAYING = {
    "replay": "replay data",
    "log stat": "log stat data",
    "sql: a count of actors": "sql --dir data 'select count(owner) from Item'",
    "sql: actors to CSV": "sql --dir data 'select * from Item' -o items.csv",
    "sql: commands to Parquet": "sql --dir data 'select * from commands' -o commands.parquet",
    "sql: events to CSV": "sql --dir data 'select * from events' -o events.csv",
    "backup": "backup data backup",
    "restore": "restore backup restored",
}


def measure(project: Path, subject: Subject, actors: int) -> Iterator[Row]:
    """Give a replica in this new directory that many actors, and run each tool."""
    with _loaded(project, subject, actors) as bench:
        restart_s = bench.restart_s()
        yield from bench.replaying(restart_s)
        yield from bench.starting()
        if not postgresql_bank.missing():
            yield from asyncio.run(bench.in_postgresql(restart_s))
        yield from bench.writing_json()
    yield bench.reload()


def measure_upgrade(project: Path, subject: Subject, actors: int) -> Iterator[Row]:
    """Measure `upgrade --check` against a restart, for a release that changes no answer."""
    with _loaded(project, subject, actors) as bench:
        # The new release only rewords a rejection.
        release = project / "release"
        release.mkdir()
        (release / "measured.py").write_text(subject.source.replace(REASON, "no"))
        words = f"upgrade --check {APP} --dir ../data"
        restart_s, check_s = best_of_each(bench.restart_s, lambda: leftfold(release, words).cpu_s)
        yield Row("upgrade --check", check_s, "s", "a restart", restart_s)


@contextmanager
def _loaded(project: Path, subject: Subject, actors: int) -> Generator[Bench]:
    project.mkdir()
    (project / "measured.py").write_text(subject.source)
    replica = Child(APP, project / "data", environment={"PYTHONPATH": str(project)})
    bench = Bench(project, subject, replica)
    replica.start()
    try:
        bench.load(actors)
        yield bench
    finally:
        replica.kill()


@define
class Bench:
    """A project with a running replica."""

    project: Path
    subject: Subject
    replica: Child

    def load(self, actors: int) -> None:
        """Create the actors, by importing a file with an `Item.open` command for each."""
        key, fields = self.subject.key, self.subject.fields
        with (self.project / "opening.jsonl").open("w") as file:
            for number in range(actors):
                line = {"key": key(number), "message": "Item.open", "fields": fields(number)}
                print(json.dumps(line), file=file)
        # After this first export, the replica retains all later events for the next one.
        leftfold(self.project, self._export_command("events.jsonl"))
        leftfold(self.project, f"import {APP} --from opening.jsonl --once --dir data")

    def restart_s(self) -> float:
        """Kill the replica, let it replay its log, and return the CPU time of that."""
        self.replica.kill()
        self.replica.start()
        # Count only the supervisor and the logic process, which replays. The replica's other
        # processes spin while they wait, so their CPU time says nothing about the work.
        pids = self.replica.process.pid, read_status(self.replica.directory)["pids"]["logic"]
        return sum(map(cpu_time_ns, pids)) / 1e9

    def replaying(self, restart_s: float) -> Iterator[Row]:
        """Measure the tools that read the whole log."""
        floor = "a restart", restart_s
        for name, words in REPLAYING.items():
            yield Row(name, leftfold(self.project, words).cpu_s, "s", *floor)
        yield Row("the console", console_cost(self.project).cpu_s, "s", *floor)

    def starting(self) -> Iterator[Row]:
        """Measure the commands that have little to do but start."""
        key = self.subject.key(0)
        script = [sys.executable, "-c", ONE_QUERY, str(self.replica.port), key]
        floor_s = cost_of(script, self.project).cpu_s
        for words in "status", f"call Item {key} read", f"state Item {key}":
            cost = leftfold(self.project, f"{words} --dir data")
            yield Row(words.split()[0], cost.cpu_s, "s", "a script with one query", floor_s)

    def writing_json(self) -> Iterator[Row]:
        """Measure `log`, and an export to a file."""
        log_cost = leftfold(self.project, "log data", "log.jsonl")
        export_cost = leftfold(self.project, self._export_command("events.jsonl"))
        costs = {"log": ("log.jsonl", log_cost), "export to a file": ("events.jsonl", export_cost)}
        for name, (file, cost) in costs.items():
            floor = cost_of([sys.executable, "-c", RECODE, file], self.project)
            yield Row(name, cost.cpu_s, "s", "msgspec", floor.cpu_s)

    async def in_postgresql(self, restart_s: float) -> list[Row]:
        """Measure the mirror's first load, with its replay, and an export to a table. Both include
        the work of PostgreSQL's server."""
        async with postgresql_bank.empty_database(None) as (url, _):
            mirror = await asyncio.to_thread(self._mirror, url, restart_s)
            return [mirror, await asyncio.to_thread(self._export_rows, url)]

    def _export_rows(self, url: str) -> Row:
        server = server_pid(url)
        before_ns = tree_cpu_ns(server)
        cpu_s = leftfold(self.project, f"{self._export_command(url)} --table exported").cpu_s
        cpu_s += (tree_cpu_ns(server) - before_ns) / 1e9
        return Row("export to PostgreSQL", cpu_s, "s", "COPY", _copy_s(url, "exported"))

    def _mirror(self, url: str, restart_s: float) -> Row:
        server = server_pid(url)
        command = [*LEFTFOLD, "mirror", "Item", "--to", url, "--dir", "data"]
        before_ns = tree_cpu_ns(server)
        with self._running(command) as mirror:
            try:
                _wait_for(mirror, "Mirroring")
                cpu_s = (tree_cpu_ns(mirror.pid) + tree_cpu_ns(server) - before_ns) / 1e9
            finally:
                mirror.terminate()
        copy_s = sum(_copy_s(url, f"leftfold.{table}") for table in self.subject.tables)
        return Row("the mirror's start", cpu_s, "s", "a restart and COPY", restart_s + copy_s)

    def reload(self) -> Row:
        """Measure the time from a save until `leftfold dev` serves again, next to its start."""
        command = [*LEFTFOLD, "dev", APP, "--dir", "data", "--port", "0", "--no-console"]
        began_s = time.perf_counter()
        with self._running(command) as dev:
            try:
                _wait_for(dev, "Ready on")
                saved_s = time.perf_counter()
                (self.project / "measured.py").write_text(self.subject.source.replace(REASON, "no"))
                _wait_for(dev, "Ready on")
                reload_s = time.perf_counter() - saved_s
            finally:
                dev.terminate()
        return Row("dev: the wait after a save", reload_s, "s", "its start", saved_s - began_s)

    def _running(self, command: list[str]) -> subprocess.Popen[str]:
        return subprocess.Popen(
            tied_to_parent(command),
            cwd=self.project,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def _export_command(self, sink: str) -> str:
        return f"export {APP} --to {sink} --once --dir data"


def _copy_s(url: str, table: str) -> float:
    """Measure a COPY of this table's rows into another table with the same indexes."""
    with (
        import_module("psycopg").connect(url) as connection,
        connection.cursor().copy(f"COPY {table} TO STDOUT") as rows,
    ):
        lines = b"".join(rows).decode().splitlines()
    return copy_cost(url, f"LIKE {table} INCLUDING ALL", lines).cpu_s


def _wait_for(process: subprocess.Popen[str], text: str) -> None:
    lines: list[str] = []
    for line in process.stdout or ():
        if text in line:
            return
        lines.append(line)
    raise OperatorError(f"A command ended without printing {text!r}: {''.join(lines)}")
