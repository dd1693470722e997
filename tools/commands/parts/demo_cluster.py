"""The three-replica demo: an exchange's leader is killed with -9 while orders are being sent.

It shows how long orders went unanswered, and then checks two things. Every order book matches the
result of applying the same orders in this process, without a cluster, so no order was lost or
applied twice. And all three replicas, including the killed one once it has caught up, have the same
digest of all outputs and replay to the same state.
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

from ....actors.errors import Rejected
from ....actors.examples.exchange import DepthOf, OrderBook
from ....actors.examples.exchange import app as exchange
from ....actors.testing import Folded
from ....runtime.errors import OperatorError
from ....runtime.protocol.slots import CONTROL_STATUS
from ...demo_traffic.order_source import OrderSource
from ...demo_traffic.send_orders import (
    DEPTH_LEVELS,
    PIPELINE,
    SESSIONS,
    Address,
    SendResult,
    books_digest,
    query_books,
    send,
)
from ...history.comparing.digest_worker import digest_log
from ...replicas.find_leader import ask
from ...replicas.local_cluster import Layout, Members, consensus_counters, kill, leader_of
from ...terminal.console import stdout_console
from ...terminal.progress_bar import progress
from ...terminal.sigterm import run_until_sigterm

APP = "leftfold.actors.exchange:app"
CONVERGE_S = 60.0
POLL_S = 0.05
FORGET_EVERY = 1000
"""The log and events are dropped after this many orders, since only the books are compared."""


@define(eq=False)
class Sender:
    """Sends the orders from a separate thread."""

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
        (host, port), *fallbacks = self.addresses
        try:
            self.sent = asyncio.run(
                send(host, port, self.orders, self._on_progress, tuple(fallbacks))
            )
        except BaseException as failure:  # noqa: BLE001 - raised where it is waited for
            self.failure = failure

    def _on_progress(self, answered: int) -> None:
        self.answered = answered

    def wait_for(self, answered: int) -> None:
        """Wait until this many orders are answered, or until the thread has ended."""
        before = self.answered
        with progress("Sending", answered - before, "orders") as advance:
            while self.answered < answered and self.thread.is_alive():
                time.sleep(POLL_S)
                advance(self.answered - before)

    def finish(self) -> SendResult:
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
    layout = Layout.bootstrap(directory, APP, 3, 0)
    with (directory / "output.txt").open("ab") as errors:
        members = Members(layout, errors=errors)
        try:
            for id in layout.replicas:
                members.start(id)
            members.wait_ready()
            return _run_scenario(console, members, flow)
        finally:
            members.kill()


def print_source(console: Console, flow: OrderSource) -> None:
    """Print what is being sent, and which parts of a file are skipped."""
    console.print(f"Sending {len(flow)} orders from {flow.name}.", markup=False)
    for note in flow.notes:
        console.print(f"  {note}", markup=False)


def _run_scenario(console: Console, members: Members, flow: OrderSource) -> int:
    layout = members.layout
    addresses = ", ".join(f"{replica.host}:{replica.port}" for replica in layout.replicas.values())
    console.print(
        f"An exchange runs on three replicas ({addresses}), their logs in {layout.directory}."
    )
    print_source(console, flow)
    sender = Sender(layout.addresses, flow)
    sender.start()
    sender.wait_for(len(flow) // 2)
    leader = _wait_for_leader(layout)
    term = consensus_counters(layout.replicas[leader])["term"]
    killed_at = sender.answered
    kill(layout.replicas[leader])
    console.print(
        f"\nkill -9 of replica {leader}, the leader of term {term}, after {killed_at} orders: all "
        "five of its processes."
    )
    sent = sender.finish()
    successor = _wait_for_leader(layout)
    console.print(
        f"Replica {successor} leads term {consensus_counters(layout.replicas[successor])['term']}. "
        f"The longest time without an answer was {sent.gap_ns / 1e6:.0f} ms."
    )
    members.members[leader].close()
    members.start(leader)
    members.wait_ready()
    index, _ = _wait_until_caught_up(layout)
    console.print(f"Replica {leader} was restarted and has caught up, at index {index}.\n")
    p50, p99 = (sent.percentile_ns(percent) / 1e6 for percent in (50, 99))
    console.print(
        f"{sent.orders} orders answered, {sent.rejected} of them rejected. Each was first written "
        f"to two of three disks. That is {sent.orders / sent.seconds:.0f} per second from one "
        f"Python client process, {SESSIONS} sessions with {PIPELINE} in flight each; p50 "
        f"{p50:.2f} ms, p99 {p99:.2f} ms."
    )
    same = _compare(console, members, flow)
    if not same:
        print("The comparison failed: see the lines that say DIFFERENT.", file=sys.stderr)
    return 0 if same and sent.orders == len(flow) else 1


def _wait_for_leader(layout: Layout) -> int:
    deadline = time.monotonic() + CONVERGE_S
    while not (leader := leader_of(layout)):
        if time.monotonic() > deadline:
            raise OperatorError("The cluster has no leader.")
        time.sleep(POLL_S)
    return leader


def _wait_until_caught_up(layout: Layout) -> tuple[int, list[str]]:
    """Wait until all replicas have applied the whole log, as long as the slowest makes progress.

    Returns the index, and each replica's digest of its outputs.
    """
    deadline = time.monotonic() + CONVERGE_S
    reached = 0
    while True:
        statuses: list[dict[str, Any]] = [
            ask(address, CONTROL_STATUS) for address in layout.addresses
        ]
        applied = [status["applied"] for status in statuses]
        last = max(status["log"]["last"] for status in statuses)
        if min(applied) == last or time.monotonic() > deadline:
            return min(applied), [f"{status['digest']:08x}" for status in statuses]
        if min(applied) > reached:
            reached, deadline = min(applied), time.monotonic() + CONVERGE_S
        time.sleep(POLL_S)


def _compare(console: Console, members: Members, flow: OrderSource) -> bool:
    """Print the three comparisons that end the demo, and return whether all agree. This stops the
    replicas."""
    layout = members.layout
    symbols = sorted(flow.symbols)
    (host, port), *fallbacks = layout.addresses
    answered = books_digest(run_until_sigterm(query_books(host, port, symbols, tuple(fallbacks))))
    expected = books_digest(_reference_books(flow, symbols))
    index, outputs = _wait_until_caught_up(layout)
    members.stop()
    replayed = [digest_log(replica.directory, index) for replica in layout.replicas.values()]
    rows = (
        ("all books, against the same orders without a cluster", [expected, answered]),
        ("all outputs, as the three replicas report them", outputs),
        ("the whole state, replayed from each log", [digest.state_digest for digest in replayed]),
    )
    same = True
    for label, values in rows:
        equal = len(set(values)) == 1
        same &= equal
        text = values[0][:32] if equal else " / ".join(value[:32] for value in values)
        console.print(f"{'same' if equal else 'DIFFERENT'}  {label}: {text}", markup=False)
    return same


def _reference_books(flow: OrderSource, symbols: list[str]) -> dict[str, Any]:
    """The order books that result when nothing fails."""
    folded = Folded(exchange, strict=False)
    with progress("Applying the same orders without a cluster", len(flow), "orders") as advance:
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
