"""`leftfold demo`: send orders to an exchange, kill it with -9, and check that nothing was lost.

With three replicas, the leader is killed while orders are being sent (demo_cluster.py). With one,
the replica is killed once all orders are answered, and restarted. Three things are then compared
before and after: every order book, as clients see it; the digest of all outputs, replayed from the
old log and reported by the restarted replica; and the digest of the whole state, replayed from the
log.

With `--web` there is a page to trade on instead (demo_web.py), and with `--fx` an FX venue
with its own page (demo_fx.py).

All processes and files are removed at the end, even after Ctrl-C; `--keep` keeps the data. If a
demo is itself killed with -9, the next one cleans up its temporary directory.
"""

import contextlib
import sys
import time
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter
from rich.console import Console
from rich.table import Table

from ...actors.examples.exchange import Depth
from ...runtime.errors import OperatorError
from ...runtime.replica.durable_files import contents_of
from ..demo_traffic.order_source import OrderSource, generated_orders, orders_of_file
from ..demo_traffic.order_table import COLUMNS_TEXT, EXAMPLE
from ..demo_traffic.send_orders import (
    PIPELINE,
    SESSIONS,
    SendResult,
    books_digest,
    query_books,
    send,
)
from ..history.comparing.digest_worker import LogDigest, digest_log
from ..replicas.child_process import Child
from ..replicas.temporary_directory import temporary_directory
from ..terminal.console import stdout_console
from ..terminal.option_ranges import SEED_MAX, Port, between
from ..terminal.progress_bar import progress
from ..terminal.sigterm import run_until_sigterm, sigterm_as_interrupt
from .parts.demo_cluster import demo_cluster, print_source
lazy from .parts.demo_fx import demo_fx
lazy from .parts.demo_web import demo_web

APP = "leftfold.actors.exchange:app"
GENERATED_ORDERS = 50_000
TOPS_SHOWN = 8
PRICE_UNIT = 10_000
"""Prices are in ten-thousandths, as in the exchange's own feed."""
FILE_HELP = "\n\n".join(
    (
        "Send the orders in this file: PITCH messages or a table (CSV), optionally compressed.",
        "Default: generated orders.",
        "The first line of a table names these columns, in any order:",
        "\n".join(f"- {name}: {text}" for name, text in COLUMNS_TEXT),
        "For example:",
        "\n".join(("```text", *EXAMPLE, "```")),
    )
)


def demo(
    *,
    file: Annotated[Path | None, Parameter(help=FILE_HELP)] = None,
    orders: Annotated[int | None, between(1, 100_000_000)] = None,
    seed: Annotated[int, between(0, SEED_MAX)] = 1,
    replicas: Literal[1, 3] = 3,
    keep: Path | None = None,
    web: bool = False,
    fx: bool = False,
    host: str = "127.0.0.1",
    port: Port = 8080,
) -> int:
    """Send orders to an exchange, kill -9 its leader or only replica, and check the result.

    With --web or --fx, it runs until Ctrl-C and serves a page on which you can trade and kill the leader.

    Exit code 0: nothing was lost. 1: something was, or the demo could not run.

    Parameters
    ----------
    replicas
        With 3, the leader is killed halfway through. With 1, the only replica is killed at the end
        and restarted.
    orders
        How many orders to send. Default: all those in the file, or 50000 generated ones.
    seed
        The random seed for the generated orders.
    keep
        Keep the data in this directory, which must be empty or not exist yet.
    web
        Instead of the terminal demo, serve a trading page with simulated order flow.
    fx
        Instead, serve the dealing page of an FX venue whose simulated members trade over FIX.
    host
        With --web or --fx: the address to listen on for browsers. To open the page from a phone on
        the same network, use this machine's own address.
    port
        With --web or --fx: the port for browsers; 0 picks a free one.
    """
    if web and fx:
        raise OperatorError("--web and --fx are two demos: choose one.")
    if web or fx:
        with sigterm_as_interrupt(), _data_directory(keep) as directory:
            return (demo_fx if fx else demo_web)(directory, host, port)
    flow = _orders(file, orders, seed)
    with sigterm_as_interrupt(), _data_directory(keep) as directory:
        if replicas > 1:
            return demo_cluster(flow, directory / "cluster")
        child = Child(APP, directory / "exchange")
        try:
            return _run_single_replica(child, flow)
        finally:
            # The attribute is missing if the replica was never started.
            if hasattr(child, "process"):
                child.kill()


def _orders(file: Path | None, orders: int | None, seed: int) -> OrderSource:
    """Return the orders to send, from the file or else generated."""
    if file is None:
        return generated_orders(seed, orders or GENERATED_ORDERS)
    flow = orders_of_file(file, orders)
    if not flow:
        raise OperatorError(f"There are no orders in {file}: choose another file.")
    return flow


def _data_directory(keep: Path | None) -> contextlib.AbstractContextManager[Path]:
    """Provide a temporary directory, or the one given with --keep, which is not removed."""
    if keep is None:
        return temporary_directory("leftfold-demo")
    if keep.exists() and (not keep.is_dir() or contents_of(keep)):
        raise OperatorError(f"{keep} is not empty: choose another directory for --keep.")
    keep.mkdir(parents=True, exist_ok=True)
    return contextlib.nullcontext(keep)


def _run_single_replica(child: Child, flow: OrderSource) -> int:
    console = stdout_console(soft_wrap=True)
    child.start()
    console.print(f"An exchange runs on port {child.port}, its log in {child.directory}.")
    sent = _send(child, flow, console)
    symbols = sorted(flow.symbols)
    before = run_until_sigterm(query_books("127.0.0.1", child.port, symbols))
    replayed_before = digest_log(child.directory)
    _print_sent(console, sent, len(symbols))
    _print_tops(console, before, flow)

    console.print("\nkill -9: the supervisor and its four processes.")
    child.kill()
    begin_s = time.monotonic()
    child.start()
    restart_s = time.monotonic() - begin_s
    console.print(
        f"Ready again after {restart_s:.2f} s, {child.ready['index']} entries replayed from disk."
    )
    after = run_until_sigterm(query_books("127.0.0.1", child.port, symbols))
    same = _print_comparison(
        console, child, replayed_before, books_digest(before), books_digest(after)
    )
    child.stop()
    return 0 if same and sent.orders == len(flow) else 1


def _send(child: Child, flow: OrderSource, console: Console) -> SendResult:
    print_source(console, flow)
    with progress("Sending", len(flow), "orders") as advance:
        return run_until_sigterm(send("127.0.0.1", child.port, flow, advance))


def _print_sent(console: Console, sent: SendResult, symbols: int) -> None:
    p50, p99, p999 = (sent.percentile_ns(percent) / 1e6 for percent in (50, 99, 99.9))
    console.print(
        f"{sent.orders} orders for {symbols} books answered, each after it was synced to disk: "
        f"{sent.traded} traded immediately, {sent.rejected} rejected."
    )
    console.print(
        f"{sent.orders / sent.seconds:.0f} orders per second from one Python client process, "
        f"{SESSIONS} sessions with {PIPELINE} orders in flight each."
    )
    console.print(f"End to end: p50 {p50:.2f} ms, p99 {p99:.2f} ms, p99.9 {p999:.2f} ms.")


def _print_tops(console: Console, books: dict[str, Depth], flow: OrderSource) -> None:
    table = Table(box=None, pad_edge=False, header_style="bold")
    table.add_column("book")
    for heading in ("orders sent", "bid", "quantity", "ask", "quantity"):
        table.add_column(heading, justify="right")
    for symbol, count in flow.symbols.most_common(TOPS_SHOWN):
        depth = books[symbol]
        table.add_row(symbol, str(count), *_top(depth.buys), *_top(depth.sells))
    console.print(table)


def _top(levels: list[tuple[int, int, int]]) -> tuple[str, str]:
    """Return the price and the quantity of the best level on one side of a book."""
    if not levels:
        return "-", "-"
    price, quantity, _ = levels[0]
    return f"{price / PRICE_UNIT:.4f}", str(quantity)


def _print_comparison(
    console: Console, child: Child, before: LogDigest, books_before: str, books_after: str
) -> bool:
    """Print each digest from before the kill, and return whether the restart has kept them all."""
    after = digest_log(child.directory, before.index)
    replayed = f"{child.ready['digest']:08x}"
    # The restarted replica's digest also covers the entries it added on startup, which output
    # nothing.
    rows = (
        ("all books, as clients see them", books_before, books_after),
        ("all outputs, as the replica reports them", before.outputs_digest, replayed),
        ("the whole state, replayed from the log", before.state_digest, after.state_digest),
    )
    same = True
    for label, old, new in rows:
        same &= old == new
        console.print(f"{'same' if old == new else 'DIFFERENT'}  {label}: {old[:32]}", markup=False)
        if old != new:
            console.print(f"           after: {new[:32]}", markup=False)
    if not same:
        print("The state after the restart differs from the state before it.", file=sys.stderr)
    return same
