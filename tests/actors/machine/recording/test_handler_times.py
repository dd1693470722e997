"""Handler call counts and timings: every call is counted, whatever its origin, in both C and
Python. Also covers how the tools display them."""

import random
from pathlib import Path
from typing import Any

import msgspec
import pytest
import sample_bank
from sample_bank import command_slot, control_slot, query_slot, random_log

from leftfold.actors import App, Command, Context, _native, actor, handler, message
from leftfold.actors.limits import SECOND_NS
from leftfold.actors.machine.machine import Machine, Outputs
from leftfold.actors.machine.recording.activities import Activity, TimeRow
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import COMMAND, HANDLER_WORDS, EntryKind, SlotType
from leftfold.runtime.metrics.handler_names import handler_names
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
STATUS = {"handlers": msgspec.to_builtins(handler_names(sample_bank.app), str_keys=True)}
BANK = HandlerNames.of(STATUS)


def new_metrics(rows: int = 32) -> memoryview:
    return memoryview(bytearray(8 * HANDLER_WORDS * (len(Activity) + rows))).cast("Q")


def reading(metrics: memoryview | list[int], at_ns: int = 0) -> Reading:
    roles = {LOGIC: Snapshot({}, {}, {"times": tuple(metrics)})}
    return Reading(Path("nowhere"), at_ns, STATUS, roles)


def calls_of(metrics: memoryview) -> dict[str, int]:
    """Calls by message."""
    return {
        BANK.of_message(id)[0]: calls
        for id, (_, calls, *_) in handler_counts(reading(metrics)).items()
    }


def bank(metrics: memoryview, *, watched: bool = False) -> Machine:
    return Machine(
        sample_bank.app,
        sample_bank.LIMITS,
        7,
        watch=(lambda ordinal: None) if watched else None,
        figures=metrics,
    )


def test_every_call_is_counted_once_whatever_its_origin() -> None:
    """Calls from clients, actors, timers and queries all count. Refused, duplicate and undecodable
    commands call no handler."""
    metrics = new_metrics()
    machine = bank(metrics)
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

    assert calls_of(metrics) == {
        "Deposit": 2, "Transfer": 1, "Credit": 1, "Hold": 1, "Release": 1, "Misbehave": 1,
        "BalanceOf": 2,
    }  # fmt: skip


def test_c_and_python_count_the_same() -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    log = random_log(seed, 150)
    counts: list[dict[str, int]] = []
    for watched in (False, True):
        metrics = new_metrics()
        sample_bank.fold(bank(metrics, watched=watched), log)
        counts.append(calls_of(metrics))

    assert counts[0] == counts[1] and counts[0]


def test_messages_without_a_row_share_the_last_row() -> None:
    full, few = new_metrics(), new_metrics(3)
    log = random_log(1, 80)
    for metrics in (full, few):
        sample_bank.fold(bank(metrics), log)
    rows = handler_counts(reading(few))

    assert set(rows) == {1, 0}, "the second row is a query's"
    assert BANK.of_message(0)[0] == OTHERS
    assert sum(row.calls for row in rows.values()) == sum(calls_of(full).values())
    assert rows[0].calls > 0


@pytest.mark.parametrize("words", [4, 4096])
def test_memory_that_was_sized_for_an_earlier_release_is_accepted(words: int) -> None:
    log = random_log(1, 20)
    machines = bank(memoryview(bytearray(8 * words)).cast("Q")), bank(new_metrics())
    for machine in machines:
        sample_bank.fold(machine, log)

    assert machines[0].digest == machines[1].digest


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


def ticks(builds: dict[str, tuple[int, ...]], metrics: memoryview) -> dict[int, int]:
    """Calls by message, after each build has been active and received each of its commands once."""
    apps = {name: app_with(*ids) for name, ids in builds.items()}
    machine = Machine(
        next(iter(apps.values())), None, 7, figures=metrics, load=lambda record: apps[record.name]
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
    return {id: calls for id, (_, calls, *_) in handler_counts(reading(metrics)).items()}


def test_counts_continue_across_an_upgrade() -> None:
    """A message that both builds have keeps its row, and a new message gets the next free row."""
    counts = ticks({"old": (1, 3, 5), "new": (2, 3, 4), "old again": (1, 3)}, new_metrics())

    assert counts == {1: 2, 2: 1, 3: 3, 4: 1, 5: 1}


def test_the_last_row_is_shared_when_all_builds_together_have_too_many_messages() -> None:
    counts = ticks({"old": (1, 2), "new": (1, 2, 3, 4, 5), "newer": (1, 6)}, new_metrics(4))

    assert counts[1] == 3 and counts[2] == 2 and sum(counts.values()) == 9


def handlers_of(metrics: Any) -> _native.HandlerTimes:
    return _native.HandlerTimes(_native.Stopwatch(metrics, memoryview(bytearray(24))))


def test_a_handler_exception_propagates_and_the_call_is_counted() -> None:
    metrics = new_metrics(1)
    with pytest.raises(ZeroDivisionError):
        handlers_of(metrics).call(len(Activity), lambda *args: 1 / 0, None, None, None)

    assert handler_counts(reading(metrics))[0].calls == 1


@pytest.mark.parametrize("buffer", [b"x" * 6400, bytearray(6401), bytearray(64), 7])
def test_invalid_buffers_are_refused(buffer: object) -> None:
    with pytest.raises((TypeError, ValueError, BufferError)):
        handlers_of(buffer)


def test_a_row_out_of_range_is_refused() -> None:
    for row in (len(Activity) + 1, -1):
        with pytest.raises(ValueError, match="no such row"):
            handlers_of(new_metrics(1)).call(row, print, None, None, None)
    assert handlers_of(None).call(99, lambda *args: args, 1, 2, 3) == (1, 2, 3)


def rows_of(*rows: TimeRow) -> list[int]:
    return [word for row in rows for word in row]


def test_a_window_reports_only_its_own_calls() -> None:
    before = reading(rows_of(TimeRow(1, 100, 4_000), TimeRow(4, 8, 800)), 1_000_000_000)
    rows = TimeRow(1, 300, 24_000), TimeRow(4, 12, 1_200), TimeRow(5, 0, 0), TimeRow(99, 2, 0)
    after = reading(rows_of(*rows), 1_000_100_000)

    assert measure_handlers(Window(before, after)) == [
        HandlerTime("Deposit", "Account", "Account.deposit", 200, 100.0, 0.2, 2_000_000.0),
        HandlerTime("Transfer", "Account", "Account.transfer", 4, 100.0, 0.004, 40_000.0),
        HandlerTime("message 99", "-", "-", 2, None, 0.0, 20_000.0),
    ]
    totals = measure_handlers(Window(after, after))
    assert totals[0].calls == 300 and totals[0].calls_per_s is None
    assert sum(row.share for row in totals) == pytest.approx(1)
    assert measure_handlers(Window(reading([]), reading([]))) == []
