"""Compares a replica's figures with planted delays. A busy machine can only lengthen a delay, so each
figure must lie between what was planted and what the client measured."""

import asyncio
import json
import os
import signal
import time

import pytest
from delayed import DELAY_S, Cart
from processes.command import leftfold
from processes.pauses import pause
from processes.replica import DEADLINE_S, replica, wait_until

from leftfold import BlockingClient, Client
from leftfold.actors.machine.recording.activities import TimeRow
from leftfold.actors.system_messages.web_requests import TrackQuery
from leftfold.runtime.metrics.slow_events import slow_events
from leftfold.runtime.replica.memory_use import SMALL_LIMIT_BYTES, sizes_of
from leftfold.shm import Counters
from leftfold.tools.cli import call
from leftfold.tools.metrics.handler_times import measure_logic
from leftfold.tools.metrics.sample import Window, take_reading
from leftfold.tools.replicas.admin_client import AdminClient, address_of
from leftfold.tools.replicas.status_file import read_counters, ring_used_bytes

pytestmark = pytest.mark.campaign

DELAY_NS = DELAY_S * 1e9
REQUESTS = 20


@pytest.fixture
def running(tmp_path, monkeypatch):
    monkeypatch.delenv("LEFTFOLD_RECORDING")
    with replica(tmp_path / "replica", "delayed:app") as running:
        yield running


async def stall(running, client, process):
    """Stop a process, and send commands and queries on one connection without waiting for them.
    Returns the window, and the sum of each kind's latencies at the client."""

    async def timed(send, message):
        began_ns = time.monotonic_ns()
        await send("small", message)
        return time.monotonic_ns() - began_ns

    def answered():
        window = Window(before, take_reading(running.directory))
        return all(window.histogram("gateway", name).count >= REQUESTS for name in kinds) and window

    def writes():
        return take_reading(running.directory).histogram("gateway", "ingress_claim_ns").count

    kinds = {"latency_ns": (client.ask, Cart.checkout())}
    if process != "journal":
        kinds["query_latency_ns"] = client.query, Cart.preview()
    pid = running.status()["pids"][process]
    pause(pid)
    try:
        before, tasks = take_reading(running.directory), {name: [] for name in kinds}
        for name in sorted([*kinds] * REQUESTS, reverse=True):
            written = writes()
            tasks[name].append(asyncio.create_task(timed(*kinds[name])))
            await asyncio.to_thread(wait_until, lambda n=written: writes() > n, "it is read")
        await asyncio.sleep(DELAY_S)
        if ring := {"journal": "persist", "logic": "apply"}.get(process):
            wait_until(lambda: ring_used_bytes(read_counters(running.directory), ring), "it fills")
    finally:
        os.kill(pid, signal.SIGCONT)
    sums_ns = {name: sum(await asyncio.gather(*each)) for name, each in tasks.items()}
    await client.query("small", Cart.preview())  # Logic has then released the ring.
    return wait_until(answered, "all are counted"), sums_ns


def delayed_in(histogram):
    return sum(count for ns, count in histogram.counted() if ns >= DELAY_NS)


@pytest.mark.long
@pytest.mark.parametrize(
    ("process", "ring"), [("consensus", "ingress"), ("journal", "persist"), ("logic", "apply")]
)
def test_all_requests_behind_a_stall_count_and_its_hop_shows_their_waits(running, process, ring):
    async def main():
        async with Client(port=running.port, deadline_s=DEADLINE_S) as client:
            await client.ask("small", Cart.checkout())
            await client.query("small", Cart.preview())
            return await stall(running, client, process)

    window, sums_ns = asyncio.run(main())

    for name, client_ns in sums_ns.items():
        latencies = window.histogram("gateway", name)
        assert delayed_in(latencies) >= REQUESTS
        assert latencies.sum <= 1.25 * client_ns  # Some share the time of an earlier one.
    waits = window.histogram(process, f"{ring}_wait_ns")
    # Later rings get only what consensus passes on meanwhile.
    assert delayed_in(waits) >= (REQUESTS if ring == "ingress" else 1)
    assert waits.max <= 1.02 * window.seconds * 1e9


@pytest.mark.long
def test_a_suspended_process_leaves_a_line_although_none_of_its_work_was_slow(running):
    async def main():
        async with Client(port=running.port, deadline_s=DEADLINE_S) as client:
            for _ in range(100):  # They set the usual latency.
                await client.ask("small", Cart.checkout())
            await client.query("small", Cart.preview())
            began_s = time.time()
            await stall(running, client, "logic")
            return began_s

    def logged_s():
        events = slow_events(running.status())
        return sum(event.took_ms for event in events if event.ended_s >= began_s) / 1e3

    began_s = asyncio.run(main())

    wait_until(lambda: logged_s() >= DELAY_S / 2, "the stall is in the slow log")


@pytest.mark.long
def test_each_slow_call_is_counted_once_and_leaves_one_line(running, capsys):
    def lines():
        events = slow_events(running.status())
        return [e for e in events if e.key == "'whale'" and not e.burst_calls and e.method in slow]

    slow = {
        "Cart.checkout": ("command", "walt"),
        "Cart.guarded": ("command", "walt"),
        "Cart.preview": ("query", "walt"),
        "Cart.follow": ("live query", "walt"),
        "Cart.remind": ("timer", None),
    }
    with BlockingClient(port=running.port, deadline_s=DEADLINE_S) as client:
        client.ask_many([("small", Cart.checkout())] * 500)
        before = take_reading(running.directory)
        client.ask("whale", Cart.checkout(), caller="walt")
        client.ask("whale", Cart.guarded(), caller="walt")
        client.query("whale", Cart.preview(), caller="walt")
        (id,) = (
            id for id, names in running.status()["handlers"].items() if "follow" in names[0][2]
        )
        with AdminClient(address_of(running.directory), DEADLINE_S) as admin:
            admin.query(TrackQuery(int(id), 0, b"whale", b"\x80", "walt"))
        client.ask("whale", Cart.remind_soon())
        wait_until(lambda: len(lines()) >= len(slow), "a line for each", lambda: str(lines()))
    window = Window(before, take_reading(running.directory))

    assert [(line.method, (line.kind, line.caller)) for line in lines()] == [*slow.items()]
    times = {row.handler: row for row in measure_logic(window)}
    for line in lines():
        row = times[line.method]
        assert line.cpu_ms < DELAY_S * 1e3 <= line.took_ms <= row.max_ns / 1e6 + 0.1
        assert (row.calls, row.is_live) == (1, line.kind == "live query")
        assert DELAY_NS <= row.each_ns <= window.seconds * 1e9 - (len(slow) - 1) * DELAY_NS
        assert line.is_replayable == ("query" not in line.kind)

    call(["status", str(running.directory), "--json"])
    assert {*slow} <= {each.get("method") for each in json.loads(capsys.readouterr().out)["slow"]}
    # In this process, loading the log's build would unload the other tests' apps.
    counted = leftfold("log", "stat", running.directory)
    assert counted.returncode == 0, counted.stderr
    assert "guarded" in counted.stdout, "it was sent for a caller"


@pytest.mark.long
def test_the_line_of_a_query_names_its_scan_and_its_large_reply(running):
    def lines():
        return [e.sentence() for e in slow_events(running.status()) if e.method == "Cart.report"]

    with BlockingClient(port=running.port, deadline_s=DEADLINE_S) as client:
        client.ask_many([(str(key), Cart.checkout()) for key in ["whale", *range(2499)]])
        client.query("whale", Cart.report(300 * 1024))

    expected = 'reply of 300 KiB, scanning 2,500 actors (for Cart, declare Index("reminders")'
    assert expected in wait_until(lines, "its line")[0]


@pytest.mark.long
def test_status_counts_neither_its_own_requests_nor_shared_memory_five_times(running, capsys):
    wait_until(
        lambda: take_reading(running.directory).counter("consensus", "memory_limit_bytes"),
        "measured",
    )
    call(["status", str(running.directory), "--json"])
    report = json.loads(capsys.readouterr().out)

    assert report["rates_per_s"]["frames in"] == 0
    if report["memory"]["limit_bytes"] >= SMALL_LIMIT_BYTES:  # Otherwise neighbors count too.
        sizes = [sizes_of(each["pid"]).resident for each in report["processes"].values()]
        assert max(sizes) < report["memory"]["in_use_bytes"] < sum(sizes)


def test_the_rows_of_logic_add_up_to_the_time_that_has_passed(running):
    def start_ns():
        """When the stopwatch was at zero, according to its rows."""
        copy, again = words.tolist(), words.tolist()
        spent_ns, since_ns = (
            sum(copy[TimeRow._fields.index(name) :: len(TimeRow._fields)])
            for name in ("spent_ns", "running_since_ns")
        )
        return copy == again and since_ns and since_ns - spent_ns

    words = Counters.attach(running.directory / "counters", "logic").words["times"]
    before_ns = wait_until(start_ns, "a steady reading")
    with BlockingClient(port=running.port, deadline_s=DEADLINE_S) as client:
        client.ask_many([(key, Cart.checkout()) for key in ["small"] * 999 + ["whale"]])
        client.query("small", Cart.preview())

    assert wait_until(start_ns, "a steady reading") == before_ns
