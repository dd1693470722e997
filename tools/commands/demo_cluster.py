"""The demo with three replicas: the leader of an exchange is killed with -9 while orders are being
sent.

It shows for how long no order was answered, and then checks two things. Every order book is what
the same orders give when they are folded in this process without any cluster: so no order was lost,
and none was applied twice. And all three replicas, the killed one included once it has caught up,
have the same digest of all outputs and fold to the same state.
"""

import asyncio
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from attrs import define, field
from rich.console import Console

from ...actors.errors import Rejected
from ...actors.exchange import DepthOf, OrderBook
from ...actors.exchange import app as exchange
from ...actors.testing import Folded
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import CONTROL_STATUS
from ..history.digest_worker import digest_log
from ..orders.order_source import OrderSource
from ..orders.send_orders import (
    DEPTH_LEVELS,
    PIPELINE,
    SESSIONS,
    Address,
    SendResult,
    books_digest,
    query_books,
    send,
)
from ..replicas.find_leader import ask
from ..replicas.local_cluster import Layout, Members, figures, kill, leader_of
from ..terminal.console import stdout_console
from ..terminal.progress_bar import progress
from ..terminal.sigterm import run_until_sigterm

APP = "leftfold.actors.exchange:app"
AGREE_S = 60.0
POLL_S = 0.05
FORGET_EVERY = 1000
"""After so many orders, what they put out is dropped: only the books are compared."""


@define(eq=False)
class Flow:
    """The orders, sent from a thread of their own."""

    addresses: Sequence[Address]
    orders: OrderSource
    answered: int = field(default=0, init=False)
    sent: SendResult | None = field(default=None, init=False)
    failure: BaseException | None = field(default=None, init=False)
    thread: threading.Thread = field(init=False)

    def start(self) -> None:
        """Start sending."""
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def _run(self) -> None:
        (host, port), *others = self.addresses
        try:
            self.sent = asyncio.run(send(host, port, self.orders, self._note, tuple(others)))
        except BaseException as failure:  # noqa: BLE001 - raised where it is waited for
            self.failure = failure

    def _note(self, answered: int) -> None:
        self.answered = answered

    def wait_for(self, answered: int) -> None:
        """Wait until this many orders are answered, or until the thread has ended."""
        before = self.answered
        with progress("Sending", answered - before, "orders") as advance:
            while self.answered < answered and self.thread.is_alive():
                time.sleep(POLL_S)
                advance(self.answered - before)

    def end(self) -> SendResult:
        """Wait until all orders are answered, and return the result."""
        self.wait_for(len(self.orders))
        self.thread.join()
        if self.failure is not None:
            raise self.failure
        assert self.sent is not None
        return self.sent


def demo_cluster(flow: OrderSource, directory: Path) -> int:
    """Run the demo, and return its exit code: 0 if everything agrees."""
    console = stdout_console(soft_wrap=True)
    layout = Layout.found(directory, APP, 3, 0)
    with (directory / "output.txt").open("ab") as errors:
        members = Members(layout, errors=errors)
        try:
            for id in layout.places:
                members.start(id)
            members.wait_ready()
            return _show(console, members, flow)
        finally:
            members.kill()


def print_source(console: Console, flow: OrderSource) -> None:
    """Say what is sent, and what of a file is not."""
    console.print(f"Sending {len(flow)} orders from {flow.name}.", markup=False)
    for note in flow.notes:
        console.print(f"  {note}", markup=False)


def _show(console: Console, members: Members, flow: OrderSource) -> int:
    layout = members.layout
    where = ", ".join(f"{place.host}:{place.port}" for place in layout.places.values())
    console.print(
        f"An exchange runs on three replicas ({where}), their logs in {layout.directory}."
    )
    print_source(console, flow)
    sending = Flow(layout.addresses, flow)
    sending.start()
    sending.wait_for(len(flow) // 2)
    leader = leader_of(layout)
    term = figures(layout.places[leader])["term"]
    at = sending.answered
    kill(layout.places[leader])
    console.print(
        f"\nkill -9 of replica {leader}, the leader of term {term}, after {at} orders: all five of its processes."
    )
    sent = sending.end()
    successor = _wait_for_leader(layout)
    console.print(
        f"Replica {successor} leads term {figures(layout.places[successor])['term']}. "
        f"The longest time without an answer was {sent.gap_ns / 1e6:.0f} ms."
    )
    members.members[leader].close()
    members.start(leader)
    members.wait_ready()
    index, _ = _wait_until_level(layout)
    console.print(f"Replica {leader} was started again and has caught up, at index {index}.\n")
    p50, p99 = (sent.percentile_ns(percent) / 1e6 for percent in (50, 99))
    console.print(
        f"{sent.orders} orders answered, {sent.rejected} of them rejected, each after two of three "
        "disks had it: "
        f"{sent.orders / sent.seconds:.0f} per second from one Python client process, "
        f"{SESSIONS} sessions with {PIPELINE} in flight each; p50 {p50:.2f} ms, p99 {p99:.2f} ms."
    )
    same = _compare(console, members, flow)
    if not same:
        print("The comparison failed: see the lines that say DIFFERENT.", file=sys.stderr)
    return 0 if same and sent.orders == len(flow) else 1


def _wait_for_leader(layout: Layout) -> int:
    deadline = time.monotonic() + AGREE_S
    while not (found := leader_of(layout)):
        if time.monotonic() > deadline:
            raise OperatorError("No replica leads.")
        time.sleep(POLL_S)
    return found


def _wait_until_level(layout: Layout) -> tuple[int, list[str]]:
    """Wait until all replicas have applied the whole log, for as long as the last one comes nearer;
    return the index, and each one's digest of its outputs."""
    deadline = time.monotonic() + AGREE_S
    reached = 0
    while True:
        found: list[dict[str, Any]] = [ask(address, CONTROL_STATUS) for address in layout.addresses]
        applied = [one["applied"] for one in found]
        last = max(one["log"]["last"] for one in found)
        if min(applied) == last or time.monotonic() > deadline:
            return min(applied), [f"{one['digest']:08x}" for one in found]
        if min(applied) > reached:
            reached, deadline = min(applied), time.monotonic() + AGREE_S
        time.sleep(POLL_S)


def _compare(console: Console, members: Members, flow: OrderSource) -> bool:
    layout = members.layout
    symbols = sorted(flow.symbols)
    (host, port), *others = layout.addresses
    answered = books_digest(run_until_sigterm(query_books(host, port, symbols, tuple(others))))
    expected = books_digest(_fold(flow, symbols))
    index, outputs = _wait_until_level(layout)
    members.stop()
    folded = [digest_log(place.directory, index) for place in layout.places.values()]
    rows = (
        ("all books, against the same orders without a cluster", [expected, answered]),
        ("all outputs, as the three replicas say", outputs),
        ("the whole state, folded from each log", [one.state_digest for one in folded]),
    )
    same = True
    for what, values in rows:
        equal = len(set(values)) == 1
        same &= equal
        shown = values[0][:32] if equal else " / ".join(value[:32] for value in values)
        console.print(f"{'same' if equal else 'DIFFERENT'}  {what}: {shown}", markup=False)
    return same


def _fold(flow: OrderSource, symbols: list[str]) -> dict[str, Any]:
    """The order books when nothing ever fails."""
    folded = Folded(exchange, strict=False)
    with progress("Folding the same orders without a cluster", len(flow), "orders") as advance:
        for number, (symbol, command) in enumerate(flow):
            try:
                folded.ask(symbol, command)
            except Rejected:
                pass
            if number % FORGET_EVERY == 0:
                advance(number)
                folded.log.clear()
                folded.events.clear()
    return {
        symbol: folded.actor(OrderBook, symbol).depth(DepthOf(DEPTH_LEVELS)) for symbol in symbols
    }
