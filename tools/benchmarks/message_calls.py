"""What the orders of messages.py cost over sockets: through both Python clients, HTTP and a page.

    python -m leftfold.tools.benchmarks.message_calls [--items N] [--runs N] [--dir DIR] [--json]

One replica and one web server return each order as a reply, or emit it as an event. A *turn* is a
batch of equal calls. Each figure is the CPU time of one process for one order, in the fastest turn.
HTTP has one request in flight, and the other clients send a whole turn at once. The *page* is the
browser's client, which needs Node.js.
"""

import asyncio
import itertools
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, chdir, closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Annotated, Any

import msgspec
from attrs import define, field, frozen
from pydantic import BaseModel

from ...runtime.client import BlockingClient, Client
from ...runtime.errors import OperatorError
from ...runtime.web.script import FOLDER
from ..replicas.child_process import Child
from ..replicas.web_sidecar import web_sidecar
from .load import messages_app
from .load.messages_app import TILL_METHODS, Till, orders
from .measure.cpu_time import tree_cpu_ns
from .measure.report import Directory, Flag, machine, program
from .messages import show

APP = "till:app"
PAGE = Path(__file__).parent / "load/messages_page.js"
ITEMS_PER_TURN, ORDERS_PER_TURN_MAX = 5_000, 100
Costs = dict[str, float]
"""The CPU µs of a whole turn, by the name of the row."""


@frozen
class Turn:
    """A batch of `count` calls of one method, all with the same order."""

    method: str
    order: Any
    count: int

    def commands(self, *, emits: bool) -> list[Any]:
        """Return the calls as Python clients send them."""
        return [getattr(Till, self.method)(self.order, emits)] * self.count

    def json(self) -> msgspec.Raw:
        """Return the order as JSON."""
        is_model = isinstance(self.order, BaseModel)
        text = self.order.model_dump_json() if is_model else msgspec.json.encode(self.order)
        return msgspec.Raw(text)


@define
class Site:
    """A replica and its web server, with one client of each kind."""

    replica_pid: int
    web_pid: int
    blocking: BlockingClient
    concurrent: Client
    runner: asyncio.Runner
    http: HTTPConnection
    page: subprocess.Popen[bytes] | None
    _keys: Iterator[str] = field(factory=lambda: map(str, itertools.count()), init=False)
    """Each turn has its own actor, so that a subscriber gets only that turn's events."""

    def costs_of(self, turn: Turn) -> Costs:
        """Send the turn's calls through each client, and return what they have cost."""
        costs = self._through_python(turn)
        costs["HTTP: the web server"] = _tree_us(self.web_pid, partial(self._post, turn))
        if self.page is not None:
            costs |= self._through_page(turn, "a page", event=None)
            costs |= self._through_page(turn, "a page, as an event", f"Placed{turn.method.title()}")
        return costs

    def _through_python(self, turn: Turn) -> Costs:
        key = next(self._keys)
        # An echo returns the order as its reply. The other commands emit it, and `read_events`
        # then reads those events, so it has to run last.
        echoes, emitting = turn.commands(emits=False), turn.commands(emits=True)

        def ask_many(commands: list[Any]) -> None:
            self.blocking.ask_many([(key, command) for command in commands])

        async def gather() -> None:
            await asyncio.gather(*(self.concurrent.ask(key, command) for command in echoes))

        def read_events() -> None:
            with closing(self.blocking.events(actor=Till, key=key)) as events:
                for _ in range(turn.count):
                    next(events)

        return {
            "the blocking client": _own_us(partial(ask_many, echoes)),
            "the asyncio client": _own_us(lambda: self.runner.run(gather())),
            "the replica": _tree_us(self.replica_pid, partial(ask_many, echoes)),
            "the replica, as an event": _tree_us(self.replica_pid, partial(ask_many, emitting)),
            "a Python subscriber": _own_us(read_events),
        }

    def _post(self, turn: Turn) -> None:
        path = f"/ask/Till/{next(self._keys)}/{turn.method}"
        body = msgspec.json.encode({"order": turn.json()})
        for _ in range(turn.count):
            self.http.request("POST", path, body, {"Content-Type": "application/json"})
            response = self.http.getresponse()
            text = response.read()
            if response.status != 200:
                raise OperatorError(f"A request has failed: {text.decode()}")

    def _through_page(self, turn: Turn, name: str, event: str | None) -> Costs:
        """Have the page's process make the turn's calls. It replies with its own CPU time."""
        assert self.page and self.page.stdin and self.page.stdout
        request = {"method": turn.method, "order": turn.json(), "count": turn.count, "event": event}
        before_ns = tree_cpu_ns(self.web_pid)
        self.page.stdin.write(msgspec.json.encode(request | {"key": next(self._keys)}) + b"\n")
        self.page.stdin.flush()
        if not (page_us := self.page.stdout.readline()):
            raise OperatorError("The page has failed.")
        web_us = (tree_cpu_ns(self.web_pid) - before_ns) / 1e3
        return {f"{name}: the web server": web_us, f"{name}: its script": float(page_us)}


def _own_us(work: Callable[[], object]) -> float:
    before_ns = time.process_time_ns()
    work()
    return (time.process_time_ns() - before_ns) / 1e3


def _tree_us(pid: int, work: Callable[[], object]) -> float:
    """Return the CPU time that another process and its descendants use while `work` runs."""
    before_ns = tree_cpu_ns(pid)
    work()
    return (tree_cpu_ns(pid) - before_ns) / 1e3


def _start(stack: ExitStack) -> Site:
    """Start everything. The servers run a copy of the app, so that it counts as a user's code."""
    shutil.copy(messages_app.__file__, "till.py")
    replica = Child(APP, Path.cwd() / "replica")
    replica.start()
    stack.callback(replica.kill)
    address = f"127.0.0.1:{replica.port}"
    web = stack.enter_context(web_sidecar(APP, address, 0, None, ["--rate", "1000000"]))
    _, port = web.wait_until_ready()["address"]
    runner, concurrent = stack.enter_context(asyncio.Runner()), Client.connect(address)
    stack.callback(lambda: runner.run(concurrent.aclose()))
    page = None
    if shutil.which("node"):
        command = ["node", "--no-warnings", str(PAGE), str(port), str(FOLDER / "leftfold.js")]
        page = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        stack.enter_context(page)
        stack.callback(page.kill)
    blocking = stack.enter_context(BlockingClient.connect(address))
    http = stack.enter_context(closing(HTTPConnection("127.0.0.1", port)))
    return Site(replica.process.pid, web.pid, blocking, concurrent, runner, http, page)


def _measured(site: Site, items: int, runs: int) -> dict[str, Costs]:
    """Return the lowest CPU µs per order, by the name of the row and then by the kind of order."""
    count = max(1, min(ITEMS_PER_TURN // items, ORDERS_PER_TURN_MAX))
    best_us: dict[str, Costs] = {}
    for _ in range(runs):
        for kind, (order, hint) in orders(items).items():
            for name, turn_us in site.costs_of(Turn(TILL_METHODS[hint], order, count)).items():
                row = best_us.setdefault(name, {})
                spent_us = turn_us / count
                row[kind] = min(spent_us, row.get(kind, spent_us))
    return best_us


def run(
    items: Annotated[int, Flag("in the larger order; the other has one")] = 1_000,
    runs: int = 5,
    directory: Directory = None,
) -> dict[str, Any]:
    """Measure the CPU time of each process, by the number of items and by kind."""
    with ExitStack() as stack:
        scratch = tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory)
        stack.enter_context(chdir(stack.enter_context(scratch)))
        site = _start(stack)
        cpu_us = {size: _measured(site, size, runs) for size in sorted({1, items})}
    return {"machine": machine(), "cpu_us": cpu_us}


main = program(run, show)

if __name__ == "__main__":
    main()
