"""What each option of a class, a method and a call costs, next to a plain transfer.

    python -m leftfold.tools.benchmarks.options [--commands N] [--runs N] [--json]

The state machine runs in this process, and the figures are its CPU time. The cases take turns, and the
fastest run of each counts. It also counts the calls of leftfold's own Python functions, which show
whether a case stays in C, however busy the machine is.

A `Case` is one row of the table: a message to load/options_app.py, which has a method for each
option. A `Trial` encodes that message as its real sender would, and measures the state machine
alone.
"""

import sys
import time
from collections.abc import Callable
from decimal import Decimal
from types import FrameType
from typing import Annotated, Any
from uuid import UUID

from attrs import define, field, frozen
from rich.table import Table

from ...actors.machine_state.receipts import UNITS_MAX
from ...actors.message import message_version
from ...actors.post import EncodedCommand, by_name
from ...actors.protocol.slot_layout import (
    CALLER_FOLLOWS,
    REPLY,
    EntryKind,
    SlotType,
    Status,
    pack_command,
    padded,
)
from ...actors.schema.routes import NO_KEY, encode_body
from ...actors.system_messages.operator_requests import AskAs, QueryAs
from ...actors.system_messages.system_requests import (
    SYSTEM,
    FinishEffect,
    LeaseEffect,
    ReadyEffects,
)
from ...actors.system_messages.web_requests import DIGEST_BYTES, RunOnce, TrackQuery
from ...actors.testing import Folded, slots_of
from ..terminal.console import stdout_console
from .load import options_app
from .measure.report import Flag, machine, program

SESSION = b"options".ljust(16)
Meter = Callable[[Callable[[], object]], float]
"""Calls a function, and returns what that has cost."""


@frozen
class Case:
    """A message, and who sends it to whom."""

    message: Any
    key: Any = "ann"
    caller: str = "ann"
    names_caller: bool = False
    """Whether the call names its caller with `caller=`. Otherwise the session's caller applies."""
    is_enclosed: bool = False
    """Whether a web server sends the call with an idempotency key, or as a live query."""
    creates: bool = False
    """Whether each message goes to a new actor."""
    status: Status = Status.OK


def _commands(app: Any) -> dict[str, Case]:
    account = app.Account
    cent = Decimal("0.01")
    card = UUID(int=7)
    return {
        "plain": Case(account.plain("bob", 1)),
        'allow="owner"': Case(account.by_owner("bob", 1)),
        'allow="users"': Case(account.by_user("bob", 1)),
        "allow=function": Case(account.by_member("bob", 1)),
        'caller=, allow="owner"': Case(account.by_owner("bob", 1), names_caller=True),
        "caller=, allow=function": Case(account.by_member("bob", 1), names_caller=True),
        "caller=, a UUID key": Case(app.Card.pay("bob", 1), card, str(card), names_caller=True),
        "caller=, a tuple key": Case(app.Seat.pay("bob", 1), ("row", 1), names_caller=True),
        "a new actor": Case(app.Tab.plain("bob", 1), creates=True),
        "a new actor, allow=function": Case(app.Tab.by_guest("bob", 1), creates=True),
        "a new actor with mutable defaults": Case(account.plain("bob", 1), creates=True),
        "a new actor without defaults": Case(app.Receipt.issue("bob", 1), creates=True),
        "a new actor through at()": Case(account.with_receipt("bob", 1)),
        "exists": Case(account.if_known("bob", 1)),
        "at() with a tuple": Case(account.for_seat("row", 1)),
        "an idempotency key": Case(account.plain("bob", 1), is_enclosed=True),
        "an idempotency key, allow=function": Case(account.by_member("bob", 1), is_enclosed=True),
        "context.caller": Case(account.with_caller("bob", 1)),
        "web, frees and leaves": Case(account.marked("bob", 1)),
        "a function": Case(app.pay("ann", "bob", 1), NO_KEY),
        "a Decimal": Case(account.with_decimal("bob", cent)),
        "context.now": Case(account.with_time("bob", 1)),
        "a list of records": Case(account.with_records("bob", [app.Line("tea", 1)])),
        "a constrained argument": Case(account.with_bounded_argument("bob", 1)),
        "a call with a constrained argument": Case(account.with_bounded_call("bob", 1)),
        "a dict": Case(account.with_dict("bob", {"bob": 1})),
        "Was": Case(account.renamed("bob", 1)),
        "Was, beside a dict": Case(account.renamed_with_dict("bob", {"bob": 1})),
        "a constrained field": Case(account.with_bounded_field("bob", 1)),
        "__post_init__": Case(account.with_hook("bob", 1)),
        "an event": Case(account.with_event("bob", 1)),
        "an event for the owner": Case(app.Wallet.pay(8, 1), 7, "7"),
        "an event for a function's callers": Case(app.Club.pay("bob", 1)),
        "an event with a dict": Case(account.with_dict_in_event("bob", 1)),
        "a timer": Case(account.with_timer("bob", 1)),
        "a timer with at=": Case(account.with_deadline("bob", 1)),
        "context.rng": Case(account.with_random_number("bob", 1)),
        "an effect and its result": Case(account.with_effect("bob", 1)),
        "an effect with a dict": Case(account.with_dict_in_effect("bob", 1)),
        "a rejection": Case(account.rejected("bob", 1), status=Status.REJECTED),
        "a rejection with fields": Case(
            account.rejected_with_fields("bob", 1), status=Status.REJECTED
        ),
        "a refused caller": Case(account.by_owner("bob", 1), caller="eve", status=Status.FORBIDDEN),
        "an indexed int": Case(app.Order.pay("bob", 1)),
        "an indexed Decimal": Case(app.Order.pay_decimal("bob", cent)),
        "an indexed enum": Case(app.Bill.toggle()),
        "an indexed datetime": Case(app.Bill.postpone()),
    }


def _reads(app: Any) -> dict[str, Case]:
    account = app.Account
    return {
        "count": Case(app.Order.count_buying()),
        "find by one field": Case(app.Order.find_by_trader()),
        "find by five fields": Case(app.Order.find_best()),
        "find by descending key": Case(app.Order.find_newest()),
        "find the next page": Case(app.Order.find_next_page()),
        "find in a range": Case(app.Order.find_in_range()),
        "query": Case(account.balance()),
        'query, allow="owner"': Case(account.own_balance()),
        'query, caller=, allow="owner"': Case(account.own_balance(), names_caller=True),
        "query, caller=, allow=function": Case(account.shared_balance(), names_caller=True),
        "query, a function": Case(app.balance_of("ann"), NO_KEY),
        "query, live": Case(account.balance(), is_enclosed=True),
        "query, live, find": Case(account.orders(), is_enclosed=True),
        "query, live, allow=function": Case(account.shared_balance(), is_enclosed=True),
    }


APP: Any = options_app  # Type checkers take its `leftfold` for another package.
CASES = _commands(APP) | _reads(APP)


@define(eq=False)
class Trial:
    """A machine, and a session that sends one case to it."""

    case: Case
    app: Any = APP.app
    _fold: Folded = field(init=False)
    _requests: int = field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        self._fold = Folded(self.app, strict=False)
        # Create the accounts that most cases use, and then open the session.
        if self.app is APP.app:
            self._fold.ask("ann", APP.Account.plain("bob", 1))
        caller = b"" if self.case.names_caller else self.case.caller.encode()
        opening = pack_command(0, SESSION, 0, 0, caller, b"", type_=SlotType.OPEN)
        self._fold.apply(EntryKind.COMMANDS, padded(opening))
        self.cost(2, cpu_us)  # The first commands create actors, and fill caches.

    def cost(self, count: int, meter: Meter) -> float:
        """Send the case's message `count` times, and return the average cost."""
        slots = [self._slot_of_case() for _ in range(count)]
        if self._fold.app.is_query(self.case.message.__class__):
            return self._query(slots, meter) / count
        return (self._apply(slots, meter) + self._finish_effects(meter)) / count

    def _finish_effects(self, meter: Meter) -> float:
        """Poll for, lease and finish the pending effects, as a worker would. Returns the cost."""
        app = self._fold.app
        keys = list(self._fold.machine.state.timers.effects.by_key)
        if not keys:
            return 0
        effect = self._fold.effects[0]
        poll = ReadyEffects([app.id_of(effect.__class__) or 0], len(keys), [], with_suspects=True)
        outcome = app.encode_result(effect, True)
        requests = [*map(LeaseEffect, keys), *(FinishEffect(key, outcome) for key in keys)]
        polling = self._query([self._system_slot(poll, is_query=True)], meter)
        return polling + self._apply([*map(self._system_slot, requests)], meter)

    def _slot_of_case(self) -> bytes:
        """Encode the case's next request, as the bytes that a client or a web server would send."""
        case = self.case
        app = self._fold.app
        cls = case.message.__class__
        actor: Any = app.route_for(cls).actor
        key = actor.encode_key(str(self._requests) if case.creates else case.key)
        id, body = app.encode(case.message)
        command = EncodedCommand(actor.key.__name__, key, id, 0, body)
        # A web server wraps a live query in `TrackQuery`, and a command with an idempotency key in
        # `RunOnce`. A client that passes `caller=` wraps the call in `QueryAs` or `AskAs`.
        if case.is_enclosed and app.is_query(cls):
            live = TrackQuery(id, 0, key, body, case.caller, with_ranges=True)
            return self._system_slot(live, is_query=True)
        if case.is_enclosed:
            # Give each command a new idempotency key, so that none counts as a repetition.
            digest = self._requests.to_bytes(DIGEST_BYTES)
            return self._system_slot(RunOnce(digest, digest, UNITS_MAX, command))
        if not case.names_caller:
            return self._slot(id, 0, key, body, app.is_query(cls))
        wrapper = QueryAs if app.is_query(cls) else AskAs
        return self._system_slot(wrapper(case.caller, by_name(command, cls)), app.is_query(cls))

    def _system_slot(self, request: object, is_query: bool = False) -> bytes:
        return self._slot(
            SYSTEM, message_version(type(request)), NO_KEY, encode_body(request), is_query
        )

    def _slot(self, id: int, version: int, key: bytes, body: bytes, is_query: bool) -> bytes:
        """Encode a query or a command as a *slot*, the form in which the state machine gets it. A
        query carries its caller after its body, and a command takes the next number of the session.
        """
        if is_query:
            caller = self.case.caller.encode()
            # In a query, the field after the request's number holds the length of the caller.
            head = id, SESSION, 1, CALLER_FOLLOWS + len(caller)
            return padded(pack_command(*head, key, body + caller, version, SlotType.QUERY))
        self._requests += 1
        return padded(pack_command(id, SESSION, self._requests, 1, key, body, version))

    def _apply(self, slots: list[bytes], meter: Meter) -> float:
        fold = self._fold
        entry = fold.machine.state.index + 1, fold.time_ns, EntryKind.COMMANDS, b"".join(slots)
        outputs: list[bytes] = []
        # A meter returns only the cost, so the entry's outputs are passed out through the list.
        cost = meter(lambda: outputs.append(fold.machine.apply_entry(*entry)))
        self._check(slots_of(outputs[0])[-1])
        return cost

    def _query(self, slots: list[bytes], meter: Meter) -> float:
        query = self._fold.machine.query
        self._check(query(slots[0], 0))
        return meter(lambda: [query(slot, 0) for slot in slots])

    def _check(self, reply: bytes) -> None:
        *_, status, _ = REPLY.unpack_from(reply)
        assert status == self.case.status, reply[REPLY.size :]


def cpu_us(function: Callable[[], object]) -> float:
    """Call a function, and return the CPU time that it has taken."""
    began_ns = time.thread_time_ns()
    function()
    return (time.thread_time_ns() - began_ns) / 1e3


def python_calls(function: Callable[[], object]) -> float:
    """Call a function, and count the calls of Python code in leftfold's machine or clients."""
    count = 0

    def note(frame: FrameType, event: str, _: object) -> None:
        nonlocal count
        module = frame.f_globals.get("__name__", "")
        if event == "call" and module.startswith(("leftfold.actors", "leftfold.runtime")):
            count += 1

    sys.setprofile(note)
    try:
        function()
    finally:
        sys.setprofile(None)
    return count


def run(
    commands: Annotated[int, Flag("in each run of a case")] = 200, runs: int = 30
) -> dict[str, Any]:
    """Return the CPU time and the number of Python calls of each case."""
    trials = {name: Trial(case) for name, case in CASES.items()}
    times_us: dict[str, list[float]] = {name: [] for name in trials}
    for _ in range(runs):
        for name, trial in trials.items():
            times_us[name].append(trial.cost(commands, cpu_us))
    # Counting calls slows the code down, so it has a run of its own.
    cases = {
        name: {"cpu_us": min(times_us[name]), "calls": int(trial.cost(commands, python_calls))}
        for name, trial in trials.items()
    }
    return {"machine": machine(), "cases": cases}


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    plain_us = results["cases"]["plain"]["cpu_us"]
    table = Table("", "CPU µs", "x plain", "Python calls", box=None)
    for name, case in results["cases"].items():
        ratio = case["cpu_us"] / plain_us
        table.add_row(name, f"{case['cpu_us']:.2f}", f"{ratio:.1f}", str(case["calls"]))
    stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
