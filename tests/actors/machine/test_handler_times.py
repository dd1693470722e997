"""The counts and times of handlers: every call is counted, whatever makes it, in C and in Python;
and what tools show of them."""

import random
import time
from pathlib import Path
from typing import Any

import pytest
import sample_bank
from sample_bank import Account, command_slot, control_slot, query_slot, random_log

from leftfold.actors import App, Command, Context, _native, actor, handler, message
from leftfold.actors.limits import SECOND_NS
from leftfold.actors.machine.machine import Machine, Outputs
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import COMMAND, HANDLER_WORDS, EntryKind, SlotType
from leftfold.runtime.replica.topology import LOGIC
from leftfold.shm import Snapshot
from leftfold.tools.metrics.handler_times import (
    OTHERS,
    HandlerNames,
    HandlerTime,
    handler_counts,
    measure_handlers,
)
from leftfold.tools.metrics.sample import Reading, Window

A = b"a" * 16
BANK = HandlerNames(sample_bank.app)


def figures_of(rows: int = 32) -> memoryview:
    return memoryview(bytearray(8 * HANDLER_WORDS * rows)).cast("Q")


def reading(figures: memoryview | list[int], at_ns: int = 0) -> Reading:
    roles = {LOGIC: Snapshot({}, {}, {"handlers": tuple(figures)})}
    return Reading(Path("nowhere"), at_ns, {}, roles)


def calls_of(figures: memoryview) -> dict[str, int]:
    """Calls by message."""
    return {
        BANK.of_message(id)[0]: calls
        for id, (calls, *_) in handler_counts(reading(figures)).items()
    }


def bank(figures: memoryview, *, watched: bool = False) -> Machine:
    return Machine(
        sample_bank.app,
        sample_bank.LIMITS,
        7,
        watch=(lambda ordinal: None) if watched else None,
        figures=figures,
    )


def test_every_call_counts_once_whoever_calls() -> None:
    """From clients, from actors, from timers and for queries; refused, repeated and undecodable
    ones call nobody."""
    figures = figures_of()
    machine = bank(figures)
    requests = iter(range(1, 100))

    def ask(key: str, command: object) -> bytes:
        return command_slot(A, next(requests), 1, key, command)

    first = ask("alice", sample_bank.Deposit(100))
    entries = [
        (0, EntryKind.COMMANDS, control_slot(SlotType.OPEN, A) + first + first),
        (0, EntryKind.COMMANDS, ask("alice", sample_bank.Deposit(-1))),  # It rejects.
        (0, EntryKind.COMMANDS, ask("alice", sample_bank.Transfer("bob", 5))),
        (0, EntryKind.COMMANDS, ask("alice", sample_bank.Hold(5, 1))),
        (2 * SECOND_NS, EntryKind.TIME, b""),
        (2 * SECOND_NS, EntryKind.COMMANDS, ask("alice", sample_bank.Misbehave("raise"))),
        (2 * SECOND_NS, EntryKind.COMMANDS, ask("alice", sample_bank.Deposit(1))),  # Quarantined.
    ]
    for index, (time_ns, kind, body) in enumerate(entries, 1):
        machine.apply(index, time_ns, kind, body, outputs=Outputs())
    for key in ("bob", "bob", "nobody"):
        machine.query(query_slot(key, sample_bank.BalanceOf()), machine.state.index)

    assert calls_of(figures) == {
        "Deposit": 2, "Transfer": 1, "Credit": 1, "Hold": 1, "Release": 1, "Misbehave": 1,
        "BalanceOf": 2,
    }  # fmt: skip


def test_c_and_python_count_the_same() -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    log = random_log(seed, 150)
    found: list[dict[str, int]] = []
    for watched in (False, True):
        figures = figures_of()
        sample_bank.fold(bank(figures, watched=watched), log)
        found.append(calls_of(figures))

    assert found[0] == found[1] and found[0]


def test_what_finds_no_row_shares_the_last() -> None:
    whole, few = figures_of(), figures_of(3)
    log = random_log(1, 80)
    for figures in (whole, few):
        sample_bank.fold(bank(figures), log)
    rows = handler_counts(reading(few))

    assert set(rows) == {1, 0}, "the second row is a query's"
    assert BANK.of_message(0)[0] == OTHERS
    assert sum(calls for calls, *_ in rows.values()) == sum(calls_of(whole).values())
    assert rows[0][0] > 0


def app_with(*ids: int) -> App:
    """An App whose commands have these ids."""
    handlers: dict[str, Any] = {}
    for id in ids:

        @message(id=id)
        class Tick(Command[None]): ...

        def tick(self: Any, command: Any, context: Context) -> None: ...

        tick.__annotations__ = {"command": Tick, "context": Context, "return": None}
        handlers[f"tick_{id}"] = handler(tick)
    return App(actors=[actor(id=1, key=str)(type("Clock", (), handlers))])


def ticks(builds: dict[str, tuple[int, ...]], figures: memoryview) -> dict[int, int]:
    """The calls by message, after each build has been in force and had each of its commands once."""
    apps = {name: app_with(*ids) for name, ids in builds.items()}
    machine = Machine(
        next(iter(apps.values())), None, 7, figures=figures, load=lambda record: apps[record.name]
    )
    entries = [(EntryKind.COMMANDS, control_slot(SlotType.OPEN, A))]
    request = 0
    for name, ids in builds.items():
        entries.append((EntryKind.UPGRADE, BuildRecord(name, 1).encode()))
        for id in ids:
            request += 1
            head = COMMAND.pack(COMMAND.size + 8, SlotType.COMMAND, id, A, request, 1, 7, 0)
            entries.append((EntryKind.COMMANDS, head + b"a clock" + b"\x80"))
    for index, (kind, body) in enumerate(entries, 1):
        machine.apply(index, 0, kind, body, outputs=Outputs())
    return {id: calls for id, (calls, *_) in handler_counts(reading(figures)).items()}


def test_the_counts_go_on_when_another_build_comes_into_force() -> None:
    """What both builds have counts in one row, and what is new gets one behind the others."""
    found = ticks({"old": (1, 3, 5), "new": (2, 3, 4), "old again": (1, 3)}, figures_of())

    assert found == {1: 2, 2: 1, 3: 3, 4: 1, 5: 1}


def test_without_a_row_for_each_message_of_all_builds_the_last_one_is_shared() -> None:
    found = ticks({"old": (1, 2), "new": (1, 2, 3, 4, 5), "newer": (1, 6)}, figures_of(4))

    assert found[1] == 3 and found[2] == 2 and sum(found.values()) == 9


def test_the_first_calls_are_timed_and_then_one_in_some() -> None:
    figures = figures_of(2)
    handlers = _native.HandlerTimes(figures)
    account = Account()
    for number in range(1, 10_001):
        handlers.call(1, lambda *given: given, account, "message", None)
        if number == 20:
            assert list(figures)[4:7] == [0, 20, 20]

    _, calls, timed, timed_ns = list(figures)[4:]
    assert calls == 10_000 and 10_000 - 64 <= timed <= calls and timed_ns > 0
    assert list(figures)[:4] == [0] * 4


def test_a_timed_call_counts_for_those_before_it_that_were_not_timed() -> None:
    """So what Prometheus is given is the time of all calls, and never falls."""
    figures = figures_of(1)
    handlers = _native.HandlerTimes(figures)
    stood_for = []
    while len(stood_for) < 40:
        _, calls, timed, timed_ns = list(figures)
        handlers.call(0, lambda *given: time.sleep(0.0002), 1, 2, 3)
        if figures[2] != timed:
            stood_for.append(figures[2] - timed)
            assert figures[2] == calls + 1
            assert figures[3] - timed_ns >= 200_000 * stood_for[-1]

    assert stood_for[:32] == [1] * 32 and max(stood_for) > 1


def test_what_a_handler_raises_goes_through_and_counts() -> None:
    figures = figures_of(1)
    with pytest.raises(ZeroDivisionError):
        _native.HandlerTimes(figures).call(0, lambda *given: 1 / 0, None, None, None)

    assert figures[1] == figures[2] == 1


@pytest.mark.parametrize("words", [b"x" * 64, bytearray(31), bytearray(0), 7])
def test_words_that_are_no_rows_are_refused(words: object) -> None:
    with pytest.raises((TypeError, ValueError, BufferError)):
        _native.HandlerTimes(words)  # type: ignore[arg-type]


def test_a_row_that_is_not_there_is_refused() -> None:
    for row in (1, -1):
        with pytest.raises(ValueError, match="no such row"):
            _native.HandlerTimes(figures_of(1)).call(row, print, None, None, None)
    assert _native.HandlerTimes(None).call(9, lambda *given: given, 1, 2, 3) == (1, 2, 3)


def test_a_window_shows_what_happened_in_it() -> None:
    before = reading([1, 100, 40, 4_000, 4, 8, 8, 800], 1_000_000_000)
    after = reading([1, 300, 50, 5_000, 4, 12, 8, 800, 5, 0, 0, 0, 99, 2, 0, 0], 1_000_100_000)

    assert measure_handlers(Window(before, after), BANK) == [
        HandlerTime("Deposit", "Account", "Account.deposit", 200, 100.0, 0.2, 2_000_000.0),
        HandlerTime("Transfer", "Account", "Account.transfer", 4, 100.0, 0.004, 40_000.0),
        HandlerTime("message 99", "-", "-", 2, None, 0.0, 20_000.0),
    ]
    whole = measure_handlers(Window(after, after), BANK)
    assert whole[0].calls == 300 and whole[0].calls_per_s is None
    assert sum(one.share for one in whole) == pytest.approx(1)
    assert measure_handlers(Window(reading([]), reading([])), HandlerNames(None)) == []
