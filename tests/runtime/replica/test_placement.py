"""The profile decides on which cores the processes run, and with `shared` also the size of the
batches."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from replica import replica, wait_until

from leftfold.actors.ledger import Deposit
from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.metrics import definitions as metrics
from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.replica.placement import (
    DEDICATED,
    SHARED,
    SLICE_NS,
    SPREAD,
    Placement,
    is_local,
    profile_for,
    quota_cores,
    spin_ns,
)
from leftfold.runtime.replica.topology import CONSENSUS, GATEWAY, JOURNAL, LOGIC, PROCESSES
from leftfold.shm import Counters

CORES = tuple(sorted(os.sched_getaffinity(0)))
several_cores = pytest.mark.skipif(len(CORES) < 2, reason="needs two cores")


def test_the_number_of_cores_chooses_and_a_name_overrules_it() -> None:
    assert [profile_for("", cores) for cores in (1, 2, 3, 4, 16)] == [SHARED] * 3 + [SPREAD] * 2
    assert profile_for(SPREAD, 1) == SPREAD
    assert profile_for(DEDICATED, 4) == DEDICATED


@pytest.mark.parametrize(
    ("name", "words"), [("fast", "choose one of"), (DEDICATED, "choose shared")]
)
def test_what_cannot_be_is_a_sentence(name: str, words: str) -> None:
    with pytest.raises(OperatorError, match=words):
        profile_for(name, 2)


def test_where_cores_are_shared_one_on_each_side_spins() -> None:
    assert [process for process in PROCESSES if spin_ns(SHARED, process)] == [GATEWAY, CONSENSUS]
    assert [*PROCESSES] == [one for one in PROCESSES if not spin_ns(SHARED, one, "127.0.0.2:7001")]
    assert spin_ns(SHARED, GATEWAY, "10.0.0.1:7001") == spin_ns(SHARED, GATEWAY)
    assert all(spin_ns(DEDICATED, process) > spin_ns(SPREAD, process) for process in PROCESSES)


@pytest.mark.parametrize("host", ["127.0.0.1", "::1", "localhost", "0.0.0.0", "", "bank-1"])
def test_beside_clients_on_its_own_machine_only_the_gateway_spins(host: str) -> None:
    local = is_local(ReplicaConfig(directory=".", app="bank:app", host=host))
    assert local == (host in ("127.0.0.1", "::1", "localhost"))
    assert spin_ns(SHARED, GATEWAY, local=local)
    assert bool(spin_ns(SHARED, CONSENSUS, local=local)) != local


@pytest.fixture
def figures(tmp_path: Path) -> Path:
    Counters.create(tmp_path / "counters", metrics.schema())
    return tmp_path / "counters"


@pytest.fixture
def placed(figures: Path) -> Iterator[Placement]:
    """Four processes that do nothing, placed as on a machine with few cores."""
    commands = [sys.executable, "-c", "input()"]
    processes = {
        name: subprocess.Popen(commands, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL)
        for name in PROCESSES
    }
    placement = Placement(SHARED, CORES, 1)
    placement.begin({name: process.pid for name, process in processes.items()}, figures)
    yield placement
    placement.end()
    for process in processes.values():
        process.kill()
        process.communicate()


def came(figures: Path, *, turns: int, turn_bytes: int, batches: int, batch_bytes: int) -> None:
    """Record batches of this size, as if they had arrived since the last check."""
    with Counters.attach(figures, GATEWAY) as gateway:
        gateway.counters["turns"].add(turns)
        gateway.counters["bytes_in"].add(turns * turn_bytes)
    with Counters.attach(figures, JOURNAL) as journal:
        journal.counters["batches"].add(batches)
        journal.counters["bytes"].add(batches * batch_bytes)


def where(placement: Placement) -> list[int]:
    return [len(os.sched_getaffinity(placement.pids[name])) for name in PROCESSES]


def test_they_are_let_in_at_once_beside_who_computes(placed: Placement) -> None:
    lines = Path(f"/proc/{placed.pids[LOGIC]}/sched").read_text().splitlines()
    slices = [int(line.split()[-1]) for line in lines if line.startswith("se.slice")]
    if not slices:
        pytest.skip("this kernel has no slices")
    assert slices == [SLICE_NS]


@several_cores
def test_little_at_a_time_brings_them_together_and_much_sets_them_free(
    placed: Placement, figures: Path
) -> None:
    little = {"turns": 200, "turn_bytes": 60, "batches": 100, "batch_bytes": 200}
    free = [len(CORES)] * 4
    assert where(placed) == free

    came(figures, **little)
    placed.poll()
    assert where(placed) == free, "once may be chance"
    came(figures, **little)
    placed.poll()
    assert where(placed) == [len(CORES) - 1, 1, 1, 1]
    core = os.sched_getaffinity(placed.pids[LOGIC])
    assert core == os.sched_getaffinity(placed.pids[CONSENSUS])
    assert not core & os.sched_getaffinity(placed.pids[GATEWAY])

    placed.poll()
    assert where(placed) == [len(CORES) - 1, 1, 1, 1], "silence changes nothing"
    came(figures, **(little | {"turn_bytes": 5000}))
    placed.poll()
    assert where(placed) == free, "many queries, which are in no batch"
    for _ in range(2):
        came(figures, **little)
        placed.poll()
    came(figures, **(little | {"batch_bytes": 50_000, "turn_bytes": 0}))
    placed.poll()
    assert where(placed) == free, "a follower, which has no clients"


@several_cores
def test_processes_that_are_gone_are_not_moved(placed: Placement, figures: Path) -> None:
    placed.pids = dict.fromkeys(PROCESSES, 2**22 - 1)
    for _ in range(3):
        came(figures, turns=1, turn_bytes=1, batches=1, batch_bytes=1)
        placed.poll()
    assert placed.together


@several_cores
@pytest.mark.skipif(len(CORES) >= 4, reason="such a machine is not shared by itself")
def test_a_replica_with_one_client_runs_together(tmp_path: Path) -> None:
    with replica(tmp_path / "replica", "leftfold.actors.ledger:app") as running:
        pids = {name: running.pid(name) for name in (*PROCESSES, "supervisor")}
        with BlockingClient("127.0.0.1", running.port) as client:

            def asked_and_together() -> bool:
                client.ask("a", Deposit("b", 1))
                return all(len(os.sched_getaffinity(pids[name])) == 1 for name in PROCESSES)

            wait_until(asked_and_together, "the processes share a core")
        places = {name: os.sched_getaffinity(pids[name]) for name in PROCESSES}
        assert places[CONSENSUS] == places[JOURNAL] == places[LOGIC] == places[GATEWAY]
        assert len(os.sched_getaffinity(pids["supervisor"])) == len(CORES)


def test_the_quota_of_a_container_counts_as_cores(tmp_path: Path) -> None:
    """In both versions of cgroups; half a core is one."""
    assert quota_cores(tmp_path) > 1000
    (tmp_path / "cpu").mkdir()
    (tmp_path / "cpu" / "cpu.cfs_period_us").write_text("100000\n")
    for quota, cores in (("-1", None), ("250000", 3)):
        (tmp_path / "cpu" / "cpu.cfs_quota_us").write_text(quota)
        assert quota_cores(tmp_path) == (cores or sys.maxsize)
    for quota, cores in (("50000 100000\n", 1), ("200000 100000\n", 2)):
        (tmp_path / "cpu.max").write_text(quota)
        assert quota_cores(tmp_path) == cores


@several_cores
def test_beside_local_clients_the_processor_times_decide_too(placed, figures, monkeypatch):
    times_ns = dict.fromkeys(["clock", *placed.pids.values()], 0)
    monkeypatch.setattr("leftfold.runtime.replica.placement.cpu_time_ns", times_ns.get)
    monkeypatch.setattr("time.monotonic_ns", lambda: times_ns["clock"])
    placed.local = True

    def cores_after(gateway_percent, logic_percent):
        for _ in range(3):
            times_ns["clock"] += 100
            times_ns[placed.pids[GATEWAY]] += gateway_percent
            times_ns[placed.pids[LOGIC]] += logic_percent
            came(figures, turns=10, turn_bytes=9_000, batches=2, batch_bytes=45_000)
            placed.poll()
        return [os.sched_getaffinity(placed.pids[name]) for name in PROCESSES]

    *others, logic = cores_after(15, 90)
    assert len(logic) == 1
    assert others == [set(CORES) - logic] * 3
    assert cores_after(15, 50) == [set(CORES)] * 4, "another program takes half of that core"
    assert cores_after(60, 20) == [{CORES[1]}] * 4
