"""The process of the benchmark `objects`: it times the tools on one actor, and prints that as JSON.

It runs in a directory that has the app as `subject.py` (venue_app.py). Its arguments are the number of
objects, and the names of the steps. A *unit* is what one command adds to the model, such as an
order, and may consist of several objects.

`subject` is the app's module, and venue_app.py explains the constants that are read from it. The
step `folded` runs in this process. Each other step is a method of `Bench`, and uses a real replica.
"""

import asyncio
import importlib
import json
import secrets
import subprocess
import sys
import time
from collections.abc import Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import batched
from pathlib import Path
from statistics import median
from typing import Any
from urllib.request import ProxyHandler, build_opener

from attrs import frozen
from picows import (
    WSListener,
    WSMsgType,
    WSTransport,
    ws_connect,  # pyright: ignore[reportUnknownVariableType]
)

from ....actors.protocol.guest_sessions import PAGE_MARK
from ....actors.testing import Folded
from ....runtime.client import BlockingClient
from ....runtime.protocol import client_frames as frames
from ....runtime.replica.topology import GATEWAY
from ....runtime.web.wire.browser_protocol import LIVE, PATH, VERSION
from ...mirror.session import Session
from ...mirror.target import Target
from ...replicas.child_process import Child, tied_to_parent
from ...replicas.status_file import read_counters
from ...replicas.web_sidecar import web_sidecar
from ..measure.cpu_time import tree_cpu_ns
from ..mirror import wait_for_line
from ..paths.console_start import has_indexed
from ..paths.costs import LEFTFOLD, cost_of
from ..rivals import postgresql_bank

APP, KEY, DATA = "subject:app", "main", "data"
PATIENCE_S = 120.0
POLL_S, PROBE_S = 0.01, 0.002
FOLDED_COMMANDS = 5_000
"""How many commands are timed in `Folded`, the machine for tests. It checks the whole state from
time to time, and this many commands include one such check with 200,000 objects."""
MIRRORED_COMMANDS, MIRRORED_GAP_S = 6, 0.13
PAGES, LIVE_S = 500, 2.0
RUNS = 3
Figures = dict[str, float]


def folded(subject: Any, units: int) -> Figures:
    """Measure the mean CPU time of a small command in the default `Folded`."""
    fold = Folded(subject.app)
    actor = fold.at(subject.Subject, KEY)
    actor.add_all(units)
    began_s = time.process_time()
    for number in range(FOLDED_COMMANDS):
        actor.change(number % units)
    return {"folded_ms": (time.process_time() - began_s) / FOLDED_COMMANDS * 1e3}


@frozen
class Bench:
    """A running replica whose actor has all of its units. Each public method is a step."""

    subject: Any
    replica: Child
    client: BlockingClient

    def console(self) -> Figures:
        """Time the requests that a click on the oldest value makes, up to the command's detail."""
        with _running("console", DATA, "--port", "0", "--json") as console:
            assert console.stdout is not None
            url = json.loads(console.stdout.readline())["url"]
            while not has_indexed(url):
                time.sleep(POLL_S)
            actor = {"actor": "Subject", "key": KEY}
            # The console numbers the points in the log as *steps*.
            last_step = _ask(url, "overview")["steps"]
            # Descend through the actor's tree of values. A row's "open" extends the path to it.
            path: list[str] = []
            began_s = time.monotonic()
            for label in self.subject.CLICKED_LABELS[:-1]:
                rows = _ask(url, "actor", at=last_step, path=path, search=label, **actor)["rows"]
                path.append(next(row["open"] for row in rows if row["label"] == label))
            open_s = (time.monotonic() - began_s) / len(path)
            path.append(self.subject.CLICKED_LABELS[-1])

            def click() -> None:
                # Search backward for the value's last change. An answer with "resume" means that
                # the search is unfinished, and says where to continue.
                change = {"resume": last_step}
                while "resume" in change:
                    change = _ask(url, "change", at=change["resume"], path=path, **actor)
                _ask(url, "explain", step=change["step"])

            return {"open_s": open_s, "last_change_s": _wall_s(click)}

    def mirror(self) -> Figures:
        """Measure the first load, and then the CPU time and the lag of single commands."""

        async def with_database() -> Figures:
            async with postgresql_bank.empty_database(None) as (url, _):
                return await asyncio.to_thread(self._mirror, url)

        return asyncio.run(with_database())

    def _mirror(self, url: str) -> Figures:
        classes = "Subject", *self.subject.MIRRORED_CLASSES
        session = Session.open(Target.parse(url, "leftfold"))
        lags_s: list[float] = []
        session.run("SET idle_session_timeout = 0")
        options = "--references", "--to", url, "--dir", DATA
        with session.connection, _running("mirror", *classes, *options) as mirror:
            wait_for_line(mirror, "Mirroring")
            first_load_ns = tree_cpu_ns(mirror.pid)
            for number in range(MIRRORED_COMMANDS):
                # Vary the pause, so that commands arrive at different points between two batches.
                time.sleep(number * MIRRORED_GAP_S % 0.5)
                before = session.value(self.subject.MIRRORED_SUM)
                self.client.ask(KEY, self.subject.Subject.change(1))
                began_s = time.monotonic()
                while session.value(self.subject.MIRRORED_SUM) == before:
                    assert time.monotonic() < began_s + PATIENCE_S, "the mirror has stopped"
                    time.sleep(POLL_S)
                lags_s.append(time.monotonic() - began_s)
            command_ns = (tree_cpu_ns(mirror.pid) - first_load_ns) / MIRRORED_COMMANDS
        return {
            "mirror_start_s": first_load_ns / 1e9,
            "mirror_command_ms": command_ns / 1e6,
            "mirror_lag_s": max(lags_s),
        }

    def sql(self) -> Figures:
        """Measure the CPU time of a report from a snapshot, and of a statement without a table."""
        _leftfold("snapshot")
        return {
            "sql_s": _leftfold("sql", self.subject.REPORT),
            "sql_floor_s": _leftfold("sql", "select 1"),
        }

    def operators(self) -> Figures:
        """Time `state` with a path and `set`, and the longest wait of another client meanwhile."""
        quiet_wait_ms, _ = self._longest_wait_ms(lambda _: time.sleep(0.5))
        figures = {"quiet_wait_ms": quiet_wait_ms}

        def state(number: int) -> None:
            _leftfold("state", "Subject", KEY, self.subject.UNIT_PATH.format(number))

        def correct(number: int) -> None:
            words = (word.format(number) for word in self.subject.CORRECTION)
            _leftfold("set", "Subject", KEY, *words, "--reason", "a benchmark", "--yes")

        for name, action in ("state", state), ("set", correct):
            figures[f"{name}_wait_ms"], figures[f"{name}_s"] = self._longest_wait_ms(action)
        return figures

    def _longest_wait_ms(self, action: Callable[[int], None]) -> tuple[float, float]:
        """Run an action RUNS times. Returns the median of a client's longest wait meanwhile, in
        milliseconds, and the median duration of the action, in seconds."""
        waits_s, times_s = list[float](), list[float]()
        probe = self.subject.Subject.peek(0)
        with ThreadPoolExecutor(1) as pool:
            for number in range(RUNS):
                running = pool.submit(_wall_s, lambda number=number: action(number))
                longest_s = 0.0
                while not running.done():
                    longest_s = max(longest_s, _wall_s(lambda: self.client.query(KEY, probe)))
                    time.sleep(PROBE_S)
                waits_s.append(longest_s)
                times_s.append(running.result())
        return median(waits_s) * 1e3, median(times_s)

    def live(self) -> Figures:
        """Measure the web server's CPU time per rerun of a live query with an unchanged answer.
        The server polls for changes even for one page, so also measure that case."""
        with web_sidecar(APP, f"127.0.0.1:{self.replica.port}", 0) as server:
            url = server.wait_until_ready(PATIENCE_S)["url"].replace("http", "ws", 1) + PATH
            one_page_ns, _ = asyncio.run(self._live(url, server.pid, 1))
            cpu_ns, queries_count = asyncio.run(self._live(url, server.pid, PAGES))
        return {
            "live_us": cpu_ns / 1e3 / queries_count,
            "live_one_page_ms": one_page_ns / 1e6 / LIVE_S,
            "reruns_per_s": queries_count / LIVE_S,
        }

    async def _live(self, url: str, pid: int, pages_count: int) -> tuple[int, int]:
        """Open pages, and return the server's CPU time and its number of queries during LIVE_S."""
        encode, peek = self.subject.app.encode, self.subject.Subject.peek
        queries = (encode(peek(number)) for number in range(pages_count))
        pages = [await ws_connect(lambda query=query: Page(*query), url) for query in queries]
        await asyncio.sleep(LIVE_S / 2)
        queries_before, cpu_before_ns = self._queries_count(), tree_cpu_ns(pid)
        await asyncio.sleep(LIVE_S)
        queries_count = self._queries_count() - queries_before
        cpu_ns = tree_cpu_ns(pid) - cpu_before_ns
        for transport, _ in pages:
            transport.disconnect(graceful=False)
        assert queries_count > pages_count, "the live queries are not rerun"
        return cpu_ns, queries_count

    def _queries_count(self) -> int:
        return read_counters(self.replica.directory)[GATEWAY].histograms["query_latency_ns"].count


class Page(WSListener):
    """A browser with one live query."""

    def __init__(self, message_id: int, body: bytes) -> None:
        self.message_id, self.body = message_id, body

    def on_ws_connected(self, transport: WSTransport) -> None:
        """Name the session, and send the query."""
        session = PAGE_MARK + secrets.token_bytes(12)
        hello = {"type": "hello", "version": VERSION, "session": session.hex()}
        transport.send(WSMsgType.TEXT, json.dumps(hello).encode())
        query = frames.query(self.message_id, session, 1, KEY.encode(), self.body, 0)
        # Bytes 4 and 5 are the frame's type. Changing it makes the query a live one.
        transport.send(WSMsgType.BINARY, query[:4] + LIVE.to_bytes(2, "little") + query[6:])


@contextmanager
def _running(*words: str) -> Generator[subprocess.Popen[str]]:
    command = tied_to_parent([*LEFTFOLD, *words])
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.terminate()


def _leftfold(*words: str) -> float:
    """Run a command on the replica, and return its CPU time."""
    return cost_of([*LEFTFOLD, *words, "--dir", DATA], Path()).cpu_s


def _ask(url: str, route: str, **arguments: object) -> Any:
    body = json.dumps(arguments).encode()
    with build_opener(ProxyHandler({})).open(f"{url}api/{route}", body) as response:
        return json.load(response)


def _wall_s(action: Callable[[], object]) -> float:
    began_s = time.monotonic()
    action()
    return time.monotonic() - began_s


def on_a_replica(subject: Any, units: int, steps: list[str]) -> Figures:
    """Create each unit with a command of its own, and take the steps."""
    replica, figures = Child(APP, Path(DATA).absolute()), Figures()
    replica.start()
    try:
        with BlockingClient("127.0.0.1", replica.port, deadline_s=PATIENCE_S) as client:
            for numbers in batched(range(units), 1_000, strict=False):
                replies = client.ask_many((KEY, subject.Subject.add(n)) for n in numbers)
                assert not any(replies), replies
            bench = Bench(subject, replica, client)
            for step in ("console", "mirror", "sql"):
                if step in steps:
                    figures |= getattr(bench, step)()
            # The remaining steps run while a timer keeps writing to the actor.
            client.ask(KEY, subject.Subject.start())
            for step in ("operators", "live"):
                if step in steps:
                    figures |= getattr(bench, step)()
    finally:
        replica.kill()
    return figures


def main(objects: str, *steps: str) -> None:
    """Print the figures of these steps."""
    sys.path.insert(0, "")
    subject: Any = importlib.import_module("subject")
    units = max(RUNS, (int(objects) - subject.OBJECTS_AT_START) // subject.OBJECTS_PER_UNIT)
    replica_steps = [step for step in steps if step != "folded"]
    figures: Figures = on_a_replica(subject, units, replica_steps) if replica_steps else {}
    if "folded" in steps:
        figures |= folded(subject, units)
    print(json.dumps(figures))


if __name__ == "__main__":
    main(*sys.argv[1:])
