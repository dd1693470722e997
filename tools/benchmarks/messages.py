"""What an order costs as pydantic models, under `Any` and with a local datetime, next to dataclasses.

    python -m leftfold.tools.benchmarks.messages [--items N] [--runs N] [--json]

A *step* is one thing that happens to an order, such as being encoded by a client. Each step runs in
this process, without sockets, and the figures are its CPU time. The steps take turns, and the
fastest run of each counts. For comparison, the rows for "the library" use pydantic's JSON for the
models, and msgspec for the other kinds. An order in an effect has at most 500 items, since an
effect must fit into 48 KiB.
"""

from collections.abc import Callable
from functools import partial
from typing import Annotated, Any

import msgspec
from rich.table import Table

from ...actors.codec.extended_codec import is_read_by_c
from ...actors.codec.integers import decode_any, encode
from ...actors.codec.json_values import encode_json
from ...actors.declared.sent_values import encode_request
from ...actors.protocol.slot_layout import SlotType
from ...actors.schema.extreme_numbers import extreme_number
from ...actors.schema.routes import encode_body
from ...runtime.web.http.json_requests import message_of_body
from ...runtime.web.messages.exposure import Exposure
from ...runtime.web.pages.page_arguments import checked_frame
from ...runtime.web.wire.browser_protocol import Frame
from ..terminal.console import stdout_console
from .load.messages_app import app_for, orders
from .measure.report import Flag, machine, program
from .options import Case, Trial, cpu_us

EFFECT_ITEMS_MAX = 500
ITEMS_PER_RUN = 200
Step = Callable[[int], float]
"""A function that runs a step the given number of times, and returns the mean CPU time in µs."""


def _repeated(work: Callable[[], object]) -> Step:
    return lambda count: cpu_us(lambda: [work() for _ in range(count)]) / count


def _library_steps(order: Any, hint: Any) -> dict[str, Step]:
    if hasattr(hint, "model_dump_json"):
        write, read = hint.model_dump_json, hint.model_validate_json
    else:
        write, read = msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder(hint).decode
    body = write(order)
    return {
        "the library encodes it": _repeated(lambda: write(order)),
        "the library's round trip": _repeated(lambda: write(read(body))),
    }


def _web_steps(exposure: Exposure, order: object) -> dict[str, Step]:
    """Return the steps that repeat the web server's work on a request and on its reply."""
    route = exposure.routes["Desk", "echo"]
    # The method has one type of reply. `box` is the class that wraps its value, and `id` its
    # number.
    ((box, id),) = route.replies.items()
    reply = encode(box(order))
    text = encode_json({"order": msgspec.Raw(exposure.json_of(id, 0, reply))})
    from_page = encode({"order": decode_any(exposure.current(id, 0, reply))["value"]})
    frame = Frame(SlotType.COMMAND, route.message_id, 1, 1, 0, b"", from_page)

    def over_http() -> None:
        message, _ = message_of_body(route.message, text)
        assert is_read_by_c(route.message, encode_body(message)) or not extreme_number(message)
        exposure.json_of(id, 0, reply)

    def for_page() -> None:
        assert isinstance(checked_frame(route, frame, 1 << 20), Frame)
        exposure.current(id, 0, reply)

    return {"HTTP, both ways": _repeated(over_http), "a page, both ways": _repeated(for_page)}


def _steps(kind: str, items: int) -> dict[str, Step]:
    order, hint = orders(items)[kind]
    app, desk = app_for(hint)
    commands = {
        "applied, with its reply": desk.echo(order),
        "applied, with an event": desk.announce(order),
        "applied, with a timer": desk.postpone(order),
        "applied, with an effect": desk.ship(orders(min(items, EFFECT_ITEMS_MAX))[kind][0]),
    }
    trials = {name: Trial(Case(command), app) for name, command in commands.items()}
    request = desk.echo(order)
    return {
        **_library_steps(order, hint),
        "a client encodes it": _repeated(lambda: encode_request(request)),
        **{name: partial(trial.cost, meter=cpu_us) for name, trial in trials.items()},
        **_web_steps(Exposure(app), order),
    }


def _measured(items: int, runs: int) -> dict[str, dict[str, float]]:
    steps = {kind: _steps(kind, items) for kind in orders(0)}
    count = max(1, ITEMS_PER_RUN // items)
    best_us: dict[str, dict[str, float]] = {}
    for _ in range(runs):
        for kind, of_kind in steps.items():
            for name, step in of_kind.items():
                row, spent_us = best_us.setdefault(name, {}), step(count)
                row[kind] = min(spent_us, row.get(kind, spent_us))
    return best_us


def run(
    items: Annotated[int, Flag("in the largest order; the others have 1 and 10")] = 1_000,
    runs: int = 7,
) -> dict[str, Any]:
    """Measure the CPU time of each step, by the number of items and by kind."""
    sizes = sorted({1, 10, items})
    return {"machine": machine(), "cpu_us": {size: _measured(size, runs) for size in sizes}}


def show(results: dict[str, Any]) -> None:
    """Print a table for each size."""
    for size, rows in results["cpu_us"].items():
        table = Table("", *orders(0), title=f"CPU µs for {size:,} items", box=None)
        for name, row in rows.items():
            table.add_row(name, *(f"{spent_us:,.1f}" for spent_us in row.values()))
        stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
