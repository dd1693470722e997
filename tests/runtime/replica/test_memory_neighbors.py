"""A small limit that the replica shares with other processes, and the kills when it is reached."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from leftfold.runtime.replica import cgroups, memory_neighbors, memory_use, out_of_memory
from leftfold.runtime.replica.config import MIB
from leftfold.runtime.replica.memory_neighbors import Neighbors
from leftfold.runtime.replica.memory_use import GIB, MemoryGauge
from leftfold.tools.commands import doctor
from leftfold.tools.replicas.event_text import messages_of

SECOND_NS = 1_000_000_000


@pytest.fixture
def group(tmp_path, monkeypatch) -> Path:
    """A service's cgroup of 1 GiB, which this process seems to be in."""
    for module in (cgroups, memory_use, out_of_memory):
        monkeypatch.setattr(module, "CGROUPS", tmp_path)
        monkeypatch.setattr(module, "own_membership", lambda: "0::/bank.service")
    (group := tmp_path / "bank.service").mkdir()
    (group / "memory.max").write_text(f"{GIB}\n")
    return group


def hold(group: Path, mib: int) -> None:
    (group / "memory.stat").write_text(f"anon {(mib - 50) * MIB}\nfile {GIB}\nshmem {50 * MIB}\n")


def usage(configured_bytes: int = 0) -> memory_use.Usage:
    gauge = MemoryGauge(configured_bytes, ring_bytes=0)
    gauge.refresh(os.getpid())
    return gauge.read(os.getpid())


def test_other_processes_count_toward_a_small_limit_and_are_named(group, monkeypatch):
    monkeypatch.setattr(memory_use, "sizes_of", lambda _: memory_use.Sizes(0, 0, 0))
    hold(group, 950)

    source = "the cgroup's limit, including 950 MiB of other processes"
    assert usage() == usage(900 * MIB) == (950 * MIB, 0, GIB, source)
    assert usage(50 * MIB) == (0, 0, 50 * MIB, "--memory-max-gib")

    (group / "memory.max").write_text(f"{4 * GIB}\n")
    assert usage(8 * GIB) == (0, 0, 4 * GIB, "the cgroup's limit")


def test_a_copy_of_the_state_does_not_count_even_while_it_is_being_freed(group):
    program = (
        "from leftfold.runtime.replica.out_of_memory import make_expendable\n"
        "make_expendable(); state = b'x' * (100 << 20); print(flush=True); input()"
    )
    neighbors = Neighbors(group)

    def measured_mib(second: int, held_mib: int) -> int:
        hold(group, held_mib)
        return neighbors.measure(second * SECOND_NS, 300 * MIB) // MIB

    assert measured_mib(0, 400) == 100
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", program], **pipes) as copy:
        copy.stdout.readline()
        (group / "below").mkdir()
        (group / "below/cgroup.procs").write_text(f"{copy.pid}\n")
        assert measured_mib(1, 900) == measured_mib(2, 900) == 100
        copy.communicate(b"\n")
    assert measured_mib(3, 700) == 100
    assert measured_mib(4, 450) == 150, "a worker has started"
    assert measured_mib(5, 320) == 20


def test_version_1_counts_the_groups_below(group):
    (group / "memory.stat").write_text("rss 1\nshmem 1\ntotal_rss 70000000\ntotal_shmem 9\n")
    assert Neighbors(group).measure(0, 0) == 70_000_009


def test_on_a_machine_neither_cached_files_count_nor_what_fits_into_swap(tmp_path, monkeypatch):
    monkeypatch.setattr(memory_neighbors, "PROC", tmp_path)
    figures = "Cached: 500000 kB\nAnonPages: 409600 kB\nShmem: 102400 kB\nHugePages_Free: 0\n"
    for swap_mib, expected_mib in ((0, 200), (150, 50), (2_000, 0)):
        (tmp_path / "meminfo").write_text(f"{figures}SwapFree: {swap_mib * 1024} kB\n")
        assert Neighbors(None).measure(0, 300 * MIB) == expected_mib * MIB


def test_a_kill_is_put_down_to_memory_only_if_the_kernel_has_counted_one(group, monkeypatch):
    monkeypatch.setattr(out_of_memory, "_KILLS_AT_START", 3)

    def said(kills: int, status: int) -> str:
        (group / "memory.events").write_text(f"oom 9\noom_kill {kills}\n")
        ((text, _),) = messages_of("died", {"process": "logic", "status": status}, group)
        return text

    assert "was killed by signal 9;" in said(3, -9)
    assert "was killed by signal 9, probably for lack of memory;" in said(4, -9)
    assert "was killed by signal 11;" in said(4, -11)


def test_the_doctor_sees_the_limit_of_a_service(group):
    hold(group, 924)
    finding = doctor._memory()
    assert not finding.ok and finding.found.startswith("100 MiB free")
