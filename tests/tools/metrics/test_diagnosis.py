"""The sentence that says where the time goes, for each planted cause."""

import time
from array import array

import pytest

from leftfold.actors.machine.recording.activities import Activity, TimeRow
from leftfold.runtime.metrics.definitions import schema
from leftfold.runtime.metrics.member_rows import MemberRow, write_rows
from leftfold.runtime.metrics.server_metrics import REQUEST_NS, SCHEMA
from leftfold.shm import Counters
from leftfold.tools.metrics.diagnosis import diagnosis
from leftfold.tools.metrics.sample import Reading, Window

MS = 1_000_000
STATUS = {"handlers": {"1": [["Cart.checkout", "Cart", "Cart.checkout", True]]}}
SLOW_CALL = TimeRow(1, 1, 300 * MS)
COLLECTION = TimeRow(Activity.GARBAGE.id, 1, 120 * MS)


@pytest.mark.parametrize(
    ("slow", "row", "core_wait_ms", "expected"),
    [
        (
            ["logic apply_service"],
            SLOW_CALL,
            0,
            "the logic process was busy 30 % of the time, 30 % in Cart.checkout",
        ),
        (["logic apply_wait"], SLOW_CALL, 900, "logic waited for a core 90 % of the time"),
        (["journal fsync", "journal persist_wait"], SLOW_CALL, 0, "the disk took up to 300 ms"),
        (["consensus ingress_wait", "journal fsync"], TimeRow(), 0, "the disk took up to 300 ms"),
        (["consensus ingress_wait"], TimeRow(), 0, "consensus held them for up to 300 ms"),
        (["logic apply_service"], SLOW_CALL, 0, "blocked, not computing, 25 % of the time"),
        (["journal fsync"], SLOW_CALL, 350, "checkout. Logic waited most for a core (35 %)"),
        (
            ["consensus ingress_wait"],
            SLOW_CALL,
            0,
            ": the logic process was busy 30 % of the time, 30 % in Cart.checkout;",
        ),
        (
            ["journal fsync", "journal persist_wait"],
            SLOW_CALL,
            0,
            "batch; the logic process was busy 30 % of the time",
        ),
        ([], TimeRow(1, 2, answer_bytes=1 << 20), 0, "checkout has large replies, of 512 KiB"),
        ([], SLOW_CALL + COLLECTION, 0, "30 % in Cart.checkout and 12 % in garbage collection"),
        ([], TimeRow(), 0, "waiting for admission; the logic process"),
        ([], TimeRow(1, 1, running_since_ns=100 * MS), 0, "90 % in Cart.checkout"),
    ],
)
def test_it_names_the_cause(tmp_path, slow, row, core_wait_ms, expected):
    path = tmp_path / "counters"
    Counters.create(path, schema())
    before = Reading(tmp_path, 0, STATUS, Counters.read(path), {"logic": 0}, {"logic": 0})
    for process, name in map(str.split, ["gateway latency", *slow]):
        Counters.attach(path, process).histograms[f"{name}_ns"].record(300 * MS)
    Counters.attach(path, "logic").words["times"][: len(row)] = array("Q", row)
    waits = {"logic": core_wait_ms * MS}
    after = Reading(tmp_path, 1000 * MS, STATUS, Counters.read(path), {"logic": 50 * MS}, waits)

    assert expected in diagnosis(Window(before, after))


@pytest.mark.parametrize(
    ("counter", "values", "remark"),
    [
        ("journal snapshot_written_bytes", (5, 5), "A snapshot is being written."),
        ("journal snapshot_written_bytes", (5, 0), "A snapshot was being written."),
        ("logic snapshots", (1, 2), "A snapshot was being written."),
        ("logic snapshots", (1, 1), ""),
        (
            "consensus memory_growth_bytes",
            (1, 9 << 20),
            "The state's memory is growing by 9 MiB/s.",
        ),
        ("consensus memory_growth_bytes", (1, 1 << 20), ""),
        ("consensus memory_state_bytes", (1, 9 << 20), ""),
    ],
)
def test_it_remarks_on_snapshots_and_growth(tmp_path, counter, values, remark):
    path, readings = tmp_path / "counters", []
    Counters.create(path, schema())
    process, name = counter.split()
    for second, value in enumerate(values):
        Counters.attach(path, process).counters[name].set(value)
        readings.append(Reading(tmp_path, second * 1000 * MS, STATUS, Counters.read(path)))

    assert diagnosis(Window(*readings)).partition(". ")[2] == remark


@pytest.mark.parametrize(("age_s", "is_named"), [(600, True), (7200, False)])
def test_it_names_a_recent_release_and_no_small_wait_for_a_core(tmp_path, age_s, is_named):
    path = tmp_path / "counters"
    Counters.create(path, schema())
    before = Reading(tmp_path, 0, STATUS, Counters.read(path), {}, {"consensus": 0})
    Counters.attach(path, "gateway").histograms["latency_ns"].record(30 * MS)
    Counters.attach(path, "consensus").histograms["ingress_wait_ns"].record(20 * MS)
    Counters.attach(path, "logic").counters["build_activated_ms"].set(
        int(time.time() - age_s) * 1000
    )
    after = Reading(tmp_path, 1000 * MS, STATUS, Counters.read(path), {}, {"consensus": 120 * MS})

    text = diagnosis(Window(before, after))

    assert ("A release became active 10 min ago." in text) == is_named
    assert "core" not in text


@pytest.mark.parametrize("count", [1, 3])
def test_it_mentions_other_replicas_only_if_there_are_any(tmp_path, count):
    path = tmp_path / "counters"
    Counters.create(path, schema())
    Counters.attach(path, "gateway").histograms["latency_ns"].record(300 * MS)
    members = [MemberRow(id + 1, True, 0, 0) for id in range(count)]
    write_rows(Counters.attach(path, "consensus").words["members"], members)
    reading = Reading(tmp_path, 0, STATUS, Counters.read(path), {"supervisor": 0})

    assert ("other replicas" in diagnosis(Window(reading, reading))) == (count > 1)


@pytest.mark.parametrize(
    ("server", "cpu_ms", "wait_ms", "state", "remark"),
    [
        (
            "web-2",
            950,
            10,
            "listens",
            (
                "The web server is saturated: web-2 used 95 % of a core; run more web processes, with "
                "--processes."
            ),
        ),
        (
            "fix",
            900,
            0,
            "listens",
            (
                "The FIX acceptor is saturated: fix used 90 % of a core; spread the members over more "
                "acceptors."
            ),
        ),
        (
            "web-1",
            450,
            500,
            "listens",
            (
                "The web server is saturated: web-1 used 45 % of a core, and waited for one 50 % of the "
                "time; give the machine more cores, or move this server to another."
            ),
        ),
        ("web-1", 600, 100, "listens", ""),
        ("web-1", 1000, 0, "starts", ""),
        ("web-1", 1000, 0, "restarts", ""),
        ("web-2", 10, 0, "is slow", "The web server took up to 300 ms to answer."),
    ],
)
def test_it_names_a_saturated_server_and_its_remedy(
    tmp_path, server, cpu_ms, wait_ms, state, remark
):
    path, servers = tmp_path / "counters", ("fix", "web-1", "web-2")
    Counters.create(path, dict.fromkeys(servers, SCHEMA))
    metrics, idle = Counters.attach(path, server), dict.fromkeys(servers, 0)
    metrics.counters["is_listening"].set(state != "starts")
    before = Reading(tmp_path, 0, STATUS, Counters.read(path), idle, idle, servers)
    metrics.counters["restarts"].set(state == "restarts")
    metrics.histograms[REQUEST_NS].record(300 * MS if state == "is slow" else MS)
    spent, waited = idle | {server: cpu_ms * MS}, idle | {server: wait_ms * MS}
    after = Reading(tmp_path, 1000 * MS, STATUS, Counters.read(path), spent, waited, servers)

    assert diagnosis(Window(before, after)).partition("idle.")[2].strip() == remark


@pytest.mark.parametrize(
    ("other_ms", "remedy"),
    [(900, "run more web processes"), (50, "web-2 has time to spare"), (None, "run more web")],
)
def test_more_web_processes_are_no_remedy_while_one_is_idle(tmp_path, other_ms, remedy):
    path, servers = tmp_path / "counters", ("web-1", "web-2")
    Counters.create(path, dict.fromkeys(servers, SCHEMA))
    for server in servers:
        Counters.attach(path, server).counters["is_listening"].set(1)
    spent = {"web-1": 950 * MS} | ({} if other_ms is None else {"web-2": other_ms * MS})
    before = Reading(
        tmp_path, 0, STATUS, Counters.read(path), dict.fromkeys(servers, 0), {}, servers
    )
    after = Reading(tmp_path, 1000 * MS, STATUS, Counters.read(path), spent, {}, servers)

    assert f"web-1 used 95 % of a core; {remedy}" in diagnosis(Window(before, after))
