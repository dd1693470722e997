"""The slow log's own sources, its rate, and what it keeps."""

import json
import os
import time

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from leftfold.runtime.metrics.definitions import schema
from leftfold.runtime.metrics.slow_events import CORE_WAIT, SlowEvent, latest_events
from leftfold.runtime.supervisor.slow_log import BURST_LINES, RateLimit, SlowLog, Starvation
from leftfold.runtime.supervisor.slow_requests import SlowRequests
from leftfold.shm import Counters
from leftfold.tools.replicas.event_text import messages_of

MS = 1_000_000
CALL = SlowEvent(1.0, "logic", "command", 300, 290, "Cart.checkout", "'whale'", "walt", "7.2")


@pytest.fixture
def lines():
    return []


@pytest.fixture
def log(tmp_path, lines):
    Counters.create(tmp_path / "counters", schema())
    log = SlowLog(
        tmp_path, 100, lambda event: lines.append(next(messages_of("slow", event, "d"))[0])
    )
    log.begin({})
    return log


def test_a_line_names_the_call_and_the_next_step(log, lines):
    log.add(CALL)

    assert lines == [
        (
            "Slow: command Cart.checkout took 300 ms (CPU 290 ms) at 7.2, key 'whale', "
            "caller 'walt'. To see why: leftfold replay d --to 7.2 --profile"
        )
    ]


def test_each_slow_sync_leaves_one_line(log, lines):
    syncs = Counters.attach(log.directory / "counters", "journal").histograms["fsync_ns"]
    for ms in (90, 301, 90, 90, 301, 1):
        syncs.record(ms * MS)
        log.poll()

    assert lines == ["Slow: disk sync took 302 ms in journal."] * 2


def test_waits_for_a_core_add_up_only_while_they_take_most_of_the_time():
    starvation = Starvation(0, 0, 0)
    polls = [(100, 50, 50), (200, 140, 51), (300, 140, 51), (400, 330, 52), (500, 331, 60)]

    periods = [starvation.poll(*(ms * MS for ms in poll)) for poll in polls]

    assert periods == [(0, 0)] * 4 + [(280 * MS, 2 * MS)]


@pytest.mark.parametrize(
    ("cpu_ms", "wait_ms", "burst_calls", "expected"),
    [
        (5, 295, 9, "logic waited 295 ms (CPU 5 ms) for a core."),
        (5, 295, 0, "while logic lacked a core."),
        (5, 10, 9, "a burst"),
        (60, 240, 9, "a burst"),
    ],
)
def test_starvation_is_not_blamed_on_the_work(
    log, lines, monkeypatch, cpu_ms, wait_ms, burst_calls, expected
):
    source = "leftfold.runtime.supervisor.slow_log.core_wait_ns"
    monkeypatch.setattr(source, lambda _: 900 * MS)
    log.begin({"logic": os.getpid()})
    log.poll()
    monkeypatch.setattr(source, lambda _: (900 + wait_ms) * MS)
    log.add(replace(CALL, began_s=time.time(), cpu_ms=cpu_ms, burst_calls=burst_calls))

    assert expected in lines[0]


def test_waits_for_a_core_do_not_push_a_call_off_a_display(log):
    waits = [SlowEvent(at_s, "logic", CORE_WAIT, 200) for at_s in range(9)]
    for event in CALL, *waits:
        log.add(event)

    assert latest_events({"slow": log.latest()}, 5) == [CALL, waits[-1]]


def test_a_short_display_has_only_the_latest_report_of_each_burst():
    ended = replace(CALL, burst_calls=9)
    ongoing = [replace(ended, took_ms=ms, is_ongoing=True) for ms in (100, 200, 400)]
    events = [*ongoing[:2], ended, *ongoing[1:]]

    assert latest_events({"slow": to_builtins(events)}, 5) == [ended, ongoing[-1]]


def test_a_flood_is_counted_and_does_not_hide_a_longer_stall():
    limit = RateLimit()

    assert sum(limit.admit(CALL, 0.0) is not None for _ in range(100)) == BURST_LINES
    assert limit.admit(SlowEvent(1.0, "logic", "command", 600), 0.0).omitted == 100 - BURST_LINES
    assert limit.admit(CALL, 2.0) == CALL


def test_the_end_of_a_flood_is_counted_although_nothing_follows():
    limit = RateLimit()
    for _ in range(BURST_LINES + 3):
        limit.admit(CALL, 0.0)

    last = [limit.admit_last(now_s) for now_s in (0.5, 1.0, 9.0)]

    assert last == [None, replace(CALL, omitted=2), None]


@pytest.mark.parametrize(
    ("usual_ms", "cause", "is_logged"),
    [
        (1, None, True),
        (1, CALL, True),
        (1, replace(CALL, began_s=4.7, took_ms=200), True),
        (1, replace(CALL, began_s=4.7), False),
        (1, replace(CALL, began_s=4.32), False),
        (1, replace(CALL, burst_calls=9, is_ongoing=True), False),
        (150, None, False),
    ],
    ids=[
        "no cause",
        "an old cause",
        "a partial cause",
        "its cause",
        "a late poll",
        "an overload",
        "distant replicas",
    ],
)
def test_a_spike_of_short_steps_leaves_a_line_unless_it_has_one(log, usual_ms, cause, is_logged):
    path = log.directory / "counters"
    latency = Counters.attach(path, "gateway").histograms["latency_ns"]
    requests = SlowRequests(path, 100 * MS, 0.0)
    latency.record(usual_ms * MS)
    for now_s in (1.0, 4.9):
        assert not [*requests.poll(now_s)]
    for took_ms in (120, 210, 301):
        Counters.attach(path, "journal").histograms["fsync_ns"].record(90 * MS)
        latency.record(took_ms * MS)
    assert not [*requests.poll(5.0)]
    if cause:
        requests.note_cause(cause)

    events = [*requests.poll(6.0), *requests.poll(7.0)]

    line = "requests took up to 302 ms; meanwhile the disk was busy for 270 ms, and logic for 0 ms"
    assert [event.sentence() for event in events] == [line] * is_logged


def test_personal_data_stays_out_of_the_output_and_expires_even_after_a_restart(log, lines):
    Counters.attach(log.directory / "counters", "consensus").counters["forget_after_s"].set(60)
    log.add(CALL)
    (log.directory / "replica.json").write_text(json.dumps({"slow": log.latest()}))
    restarted = SlowLog(log.directory, 100, print)
    restarted.load()

    assert "7.2" in lines[0] and "whale" not in lines[0] and "walt" not in lines[0]
    assert restarted.latest()[0]["caller"] == "walt"
    restarted.expire(time.time_ns())
    assert restarted.latest() == []
