"""The profile decides which cores the processes run on. With `shared`, so does the batch size."""

import os
import subprocess
import sys
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest
from processes.replica import replica, wait_until

from leftfold.actors.ledger import Deposit
from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.metrics import definitions as metrics
from leftfold.runtime.replica.cgroups import quota_cores
from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.replica.placement import (
    DEDICATED,
    SHARED,
    SLICE_NS,
    SPREAD,
    Placement,
    is_local,
    profile_for,
    runnable_time_ns,
    spare_time_ns,
    spin_ns,
)
from leftfold.runtime.replica.topology import CONSENSUS, GATEWAY, JOURNAL, LOGIC, PROCESSES
from leftfold.shm import Counters

CORES = tuple(sorted(os.sched_getaffinity(0)))
several_cores = pytest.mark.skipif(len(CORES) < 2, reason="needs two cores")


def test_the_core_count_selects_the_profile_unless_one_is_named() -> None:
    assert [profile_for("", cores) for cores in (1, 2, 3, 4, 16)] == [SHARED] * 3 + [SPREAD] * 2
    assert profile_for(SPREAD, 1) == SPREAD
    assert profile_for(DEDICATED, 4) == DEDICATED


@pytest.mark.parametrize(
    ("name", "expected"), [("fast", "choose one of"), (DEDICATED, "choose shared")]
)
def test_an_unknown_or_impossible_profile_is_an_operator_error(name: str, expected: str) -> None:
    with pytest.raises(OperatorError, match=expected):
        profile_for(name, 2)


@pytest.fixture(autouse=True)
def cgroups(tmp_path, monkeypatch):
    """Hides this machine's CPU quota, if it has one."""
    monkeypatch.setattr("leftfold.runtime.replica.placement.CGROUPS", tmp_path)
    monkeypatch.setattr("leftfold.runtime.replica.placement.own_membership", lambda: "0::/")
    return tmp_path


@several_cores
def test_processes_spin_through_a_sync_only_with_cpu_time_to_spare(cgroups):
    def spins_ns(profile, peer_address="10.0.0.1:7001"):
        return [spin_ns(profile, process, peer_address) for process in PROCESSES]

    assert min(spins_ns(SPREAD)) >= 500_000
    assert max(spins_ns(SPREAD, "127.0.0.1:7001")) <= 20_000
    (cgroups / "cpu.max").write_text(f"{len(CORES)}00000 100000")
    assert min(spins_ns(SPREAD)) >= 500_000, "this quota cannot be reached"
    (cgroups / "cpu.max").write_text("100000 100000")
    assert max(spins_ns(SPREAD) + spins_ns(SHARED)) <= 20_000
    assert min(spins_ns(DEDICATED)) >= 500_000, "the operator has asked for it"


def test_on_shared_cores_only_gateway_and_consensus_spin() -> None:
    assert [process for process in PROCESSES if spin_ns(SHARED, process)] == [GATEWAY, CONSENSUS]
    assert [*PROCESSES] == [
        name for name in PROCESSES if not spin_ns(SHARED, name, "127.0.0.2:7001")
    ]
    assert spin_ns(SHARED, GATEWAY, "10.0.0.1:7001") == spin_ns(SHARED, GATEWAY)
    assert all(spin_ns(DEDICATED, process) > spin_ns(SPREAD, process) for process in PROCESSES)


@pytest.mark.parametrize("host", ["127.0.0.1", "::1", "localhost", "0.0.0.0", "", "bank-1"])
def test_with_local_clients_only_the_gateway_spins(host: str) -> None:
    local = is_local(ReplicaConfig(directory=".", app="bank:app", host=host))
    assert local == (host in ("127.0.0.1", "::1", "localhost"))
    assert spin_ns(SHARED, GATEWAY, local=local)
    assert bool(spin_ns(SHARED, CONSENSUS, local=local)) != local


@pytest.fixture
def counters_path(tmp_path: Path) -> Path:
    Counters.create(tmp_path / "counters", metrics.schema())
    return tmp_path / "counters"


@pytest.fixture
def placed(counters_path: Path, monkeypatch) -> Iterator[Placement]:
    """Four idle processes, placed as on a machine with few cores."""
    # They are busy while they start.
    monkeypatch.setattr("leftfold.runtime.replica.placement.runnable_time_ns", lambda _: 0)
    command = [sys.executable, "-c", "input()"]
    processes = {
        name: subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL)
        for name in PROCESSES
    }
    placement = Placement(SHARED, CORES, 1)
    placement.begin({name: process.pid for name, process in processes.items()}, counters_path)
    yield placement
    placement.end()
    for process in processes.values():
        process.kill()
        process.communicate()


def record_load(
    counters_path: Path, *, turns: int, turn_bytes: int, batches: int, batch_bytes: int
) -> None:
    """Record batches of this size, as if they had arrived since the last check."""
    with Counters.attach(counters_path, GATEWAY) as gateway:
        gateway.counters["turns"].add(turns)
        gateway.counters["bytes_in"].add(turns * turn_bytes)
    with Counters.attach(counters_path, JOURNAL) as journal:
        journal.counters["batches"].add(batches)
        journal.counters["bytes"].add(batches * batch_bytes)


def core_counts(placement: Placement) -> list[int]:
    return [len(os.sched_getaffinity(placement.pids[name])) for name in PROCESSES]


def test_processes_get_a_short_time_slice_to_preempt_cpu_bound_ones(placed: Placement) -> None:
    lines = Path(f"/proc/{placed.pids[LOGIC]}/sched").read_text().splitlines()
    slices = [int(line.split()[-1]) for line in lines if line.startswith("se.slice")]
    if not slices:
        pytest.skip("this kernel has no slices")
    assert slices == [SLICE_NS]


@several_cores
def test_small_batches_pin_the_processes_together_and_large_ones_unpin_them(
    placed: Placement, counters_path: Path
) -> None:
    light_load = {"turns": 200, "turn_bytes": 60, "batches": 100, "batch_bytes": 200}
    unpinned = [len(CORES)] * 4
    assert core_counts(placed) == unpinned

    record_load(counters_path, **light_load)
    placed.poll()
    assert core_counts(placed) == unpinned, "one sample may be a fluke"
    record_load(counters_path, **light_load)
    placed.poll()
    assert core_counts(placed) == [len(CORES) - 1, 1, 1, 1]
    core = os.sched_getaffinity(placed.pids[LOGIC])
    assert core == os.sched_getaffinity(placed.pids[CONSENSUS])
    assert not core & os.sched_getaffinity(placed.pids[GATEWAY])

    placed.poll()
    assert core_counts(placed) == [len(CORES) - 1, 1, 1, 1], "an idle interval changes nothing"
    record_load(counters_path, **(light_load | {"turn_bytes": 5000}))
    placed.poll()
    assert core_counts(placed) == unpinned, "many queries, which are in no batch"
    for _ in range(2):
        record_load(counters_path, **light_load)
        placed.poll()
    record_load(counters_path, **(light_load | {"batch_bytes": 50_000, "turn_bytes": 0}))
    placed.poll()
    assert core_counts(placed) == unpinned, "a follower, which has no clients"


@several_cores
def test_processes_that_have_exited_are_not_moved(placed: Placement, counters_path: Path) -> None:
    placed.pids = dict.fromkeys(PROCESSES, 2**22 - 1)
    for _ in range(3):
        record_load(counters_path, turns=1, turn_bytes=1, batches=1, batch_bytes=1)
        placed.poll()
    assert placed.together


@pytest.mark.long
@several_cores
@pytest.mark.skipif(len(CORES) >= 4, reason="the default profile here is not shared")
def test_a_replica_with_one_client_runs_on_one_core(tmp_path: Path) -> None:
    with replica(tmp_path / "replica", "leftfold.actors.ledger:app") as running:
        pids = {name: running.pid(name) for name in (*PROCESSES, "supervisor")}
        with BlockingClient("127.0.0.1", running.port) as client:

            def ask_and_check_pinned() -> bool:
                client.ask("a", Deposit("b", 1))
                return all(len(os.sched_getaffinity(pids[name])) == 1 for name in PROCESSES)

            wait_until(ask_and_check_pinned, "the processes share a core")
        affinities = {name: os.sched_getaffinity(pids[name]) for name in PROCESSES}
        assert (
            affinities[CONSENSUS] == affinities[JOURNAL] == affinities[LOGIC] == affinities[GATEWAY]
        )
        assert len(os.sched_getaffinity(pids["supervisor"])) == len(CORES)


@pytest.mark.parametrize("level", ["", "system.slice", "system.slice/bank.service"])
def test_a_cpu_quota_at_any_level_counts_as_cores(tmp_path: Path, level: str) -> None:
    """This covers cgroups v1 and v2. Half a core rounds up to one."""
    version_1 = "4:cpu,cpuacct:/system.slice/bank.service"
    assert quota_cores(version_1, tmp_path) == sys.maxsize
    (group := tmp_path / "cpu" / level).mkdir(parents=True)
    (group / "cpu.cfs_period_us").write_text("100000\n")
    for quota, cores in (("-1", sys.maxsize), ("250000", 3)):
        (group / "cpu.cfs_quota_us").write_text(quota)
        assert quota_cores(version_1, tmp_path) == cores

    (group := tmp_path / level).mkdir(parents=True, exist_ok=True)
    for quota, cores in (("max", sys.maxsize), ("50000", 1), ("200000", 2)):
        (group / "cpu.max").write_text(f"{quota} 100000\n")
        assert quota_cores("0::/system.slice/bank.service", tmp_path) == cores


def test_containers_on_a_large_host_do_not_all_choose_one_core(cgroups, monkeypatch):
    def chosen(**options):
        return {Placement.of(SHARED, 1, **options)._core(0) for _ in range(50)}

    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(64)))
    assert len(chosen()) == 1
    (cgroups / "cpu.max").write_text("200000 100000")
    assert len(chosen()) > 10
    assert len(chosen(local_peers=True)) == 1, "their ids keep these apart"


def test_spare_time_is_idle_or_of_low_priority(tmp_path, monkeypatch):
    times = tmp_path / "stat"
    monkeypatch.setattr("leftfold.runtime.replica.placement.CORE_TIMES", times)
    assert spare_time_ns([0]) == 0
    times.write_text("cpu  9 9 9 9 9 9\ncpu0 9 9 9 9 9 9\ncpu1 1000 1 1000 20 300 1000\nctxt 5\n")
    assert spare_time_ns([1]) == 321 * 10**9 // os.sysconf("SC_CLK_TCK")


@pytest.fixture
def cores_after(placed, counters_path, monkeypatch):
    """Polls a local replica under a load, given in percent of a core, and returns its cores."""
    times_ns = dict.fromkeys(["clock", "runnable", CORES, *placed.pids.values()], 0)
    monkeypatch.setattr("leftfold.runtime.replica.placement.cpu_time_ns", times_ns.get)
    monkeypatch.setattr("leftfold.runtime.replica.placement.spare_time_ns", times_ns.get)
    monkeypatch.setattr(
        "leftfold.runtime.replica.placement.runnable_time_ns", lambda _: times_ns["runnable"]
    )
    monkeypatch.setattr("time.monotonic_ns", lambda: times_ns["clock"])
    placed.local = True

    def poll(gateway, logic, *, waiting=0, spare=0, batch_bytes=45_000, polls=3):
        for _ in range(polls):
            times_ns["clock"] += 100
            times_ns[placed.pids[GATEWAY]] += gateway
            times_ns[placed.pids[LOGIC]] += logic
            times_ns["runnable"] += logic + waiting
            times_ns[CORES] += spare and spare + 100 * (len(CORES) - 2)
            record_load(
                counters_path,
                turns=10,
                turn_bytes=batch_bytes // 5,
                batches=2,
                batch_bytes=batch_bytes,
            )
            placed.poll()
        return [os.sched_getaffinity(placed.pids[name]) for name in PROCESSES]

    return poll


@several_cores
def test_a_loaded_logic_gets_its_own_core_before_a_backlog_forms(cores_after):
    together = [{CORES[1]}] * 4
    assert cores_after(15, 20, spare=130, batch_bytes=3_000) == together
    *others, logic = alone = cores_after(15, 60, spare=85, batch_bytes=5_000, polls=1)
    assert len(logic) == 1 and others == [set(CORES) - logic] * 3
    assert cores_after(15, 60, spare=85, batch_bytes=5_000, polls=20) == alone
    assert cores_after(1, 1, spare=190, batch_bytes=150, polls=20) == alone, "a trickle"
    assert cores_after(15, 20, spare=130, batch_bytes=3_000, polls=2) == alone, "a short lull"
    assert cores_after(15, 20, spare=130, batch_bytes=3_000, polls=1) == together
    assert cores_after(15, 60, batch_bytes=5_000) == together, "the clients need the other core"
    assert cores_after(15, 60, spare=85, batch_bytes=150) == together, "one slow command at a time"


@several_cores
def test_a_burst_gets_the_core_before_it_is_measured(cores_after):
    together = cores_after(1, 1, spare=190, batch_bytes=3_000)
    assert cores_after(2, 2, spare=190, batch_bytes=6_000, polls=1) == together
    *others, logic = cores_after(50, 20, polls=1)
    assert not logic & set().union(*others)
    assert cores_after(50, 20, polls=2) == together, "it turned out to be light work"


@several_cores
def test_with_local_clients_cpu_time_also_affects_placement(cores_after):
    *others, logic = cores_after(15, 90)
    assert logic == set(CORES)
    assert others == [set(CORES) - {CORES[2 % len(CORES)]}] * 3
    assert cores_after(15, 50) == [set(CORES)] * 4, "another program takes half of that core"
    assert cores_after(60, 20) == [{CORES[1]}] * 4


@several_cores
@pytest.mark.parametrize(
    ("is_local", "batch_bytes"),
    [(True, 5_000), (True, 150), (False, 5_000)],
    ids=["logic alone", "one slow command at a time", "remote clients"],
)
def test_logic_may_leave_a_core_that_another_replica_has_also_chosen(
    cores_after, placed, is_local, batch_bytes
):
    placed.local = is_local
    load = {"spare": 85, "batch_bytes": batch_bytes}
    *others, logic = usual = cores_after(5, 48, **load)
    assert len(logic) == 1
    unpinned = [*others, set(CORES)]
    assert cores_after(5, 48, waiting=48, polls=1, **load) == unpinned
    assert cores_after(5, 95, polls=20, **load) == unpinned, "it has found a free core"
    assert cores_after(5, 48, **load) == usual


def test_runnable_time_includes_the_wait_for_a_core(monkeypatch):
    assert runnable_time_ns(2**22) == 0
    monkeypatch.setattr(Path, "read_bytes", lambda _: b"300 20 1\n")
    assert runnable_time_ns(1) == 320


@pytest.mark.long
@several_cores
@pytest.mark.parametrize(
    ("above", "below"),
    [
        pytest.param((32, 5_000), (28, 5_000), id="logic's share"),
        pytest.param((20, 8_400), (20, 8_000), id="the size of batches"),
    ],
)
def test_a_steady_load_near_a_threshold_rarely_moves_the_processes(
    cores_after, placed, above, below
):
    def poll(logic, batch_bytes):
        cores_after(15, logic, spare=110, batch_bytes=batch_bytes, polls=1)
        return placed.together

    ten_minutes = [poll(*load) for _ in range(1000) for load in (above, *[below] * 5)]
    assert 2 < sum(a != b for a, b in pairwise(ten_minutes)) < 30
    assert not poll(*above)
    assert [poll(5, 2_000) for _ in range(5)][-1], "a lighter load need not wait"


def poll_during_job(placed, counters_path, *, leader=1, lag_entries=1, jobs=1, batch_bytes=128):
    """Return the cores of each process after two polls."""
    with Counters.attach(counters_path, CONSENSUS) as consensus:
        consensus.counters["leader"].set(leader)
        consensus.counters["commit_index"].set(1_000 + lag_entries)
    with Counters.attach(counters_path, LOGIC) as logic:
        logic.counters["jobs_running"].set(jobs)
        logic.counters["applied_index"].set(1_000)
    for _ in range(2):
        record_load(counters_path, turns=200, turn_bytes=1, batches=70, batch_bytes=batch_bytes)
        placed.poll()
    return {name: tuple(sorted(os.sched_getaffinity(pid))) for name, pid in placed.pids.items()}


@several_cores
def test_replicas_on_one_machine_divide_the_cores_by_role_during_a_job(placed, counters_path):
    placed.local_peers = True
    on_first_core = dict.fromkeys(PROCESSES, CORES[:1])
    assert poll_during_job(placed, counters_path) == on_first_core
    assert poll_during_job(placed, counters_path, leader=2) == on_first_core | {LOGIC: CORES[1:]}
    behind = poll_during_job(placed, counters_path, leader=2, lag_entries=100)
    assert behind == on_first_core | {LOGIC: CORES}


@several_cores
@pytest.mark.parametrize("change", [{"jobs": 0}, {"batch_bytes": 2_000}], ids=["ended", "clients"])
def test_the_usual_cores_return_when_a_job_no_longer_runs_alone(placed, counters_path, change):
    usual = poll_during_job(placed, counters_path, jobs=0)
    assert poll_during_job(placed, counters_path) == usual, "the peers are on other machines"
    placed.local_peers = True
    assert poll_during_job(placed, counters_path) != usual
    assert poll_during_job(placed, counters_path, **change) == usual


@pytest.mark.campaign
@several_cores
def test_a_follower_with_a_backlog_acknowledges_on_another_core(placed, counters_path):
    placed.local_peers = True
    usual = poll_during_job(placed, counters_path, leader=2, jobs=0)
    behind = poll_during_job(placed, counters_path, leader=2, jobs=0, lag_entries=100)
    assert behind == dict.fromkeys(PROCESSES, usual[GATEWAY]) | {LOGIC: usual[LOGIC]}
    in_job = poll_during_job(placed, counters_path, leader=2, lag_entries=100)
    assert in_job[LOGIC] == CORES[1:], "the job has added no lag"
