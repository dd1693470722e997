"""A cluster of three real replicas loses no acknowledged command when disks are slow, fail, fill up
or lose power.

disks.py simulates a power cut: the replica continues from a copy of its disk that lacks the
unsynced writes.
"""

import asyncio
import contextlib
import os
import re
from collections.abc import Generator, Iterable
from pathlib import Path
from typing import Any

import pytest
from apps.counting import Add, Read, Total
from faults.disks import cut_power, failing_calls, loop_disk, mounted
from processes.cluster import Cluster, cluster
from processes.cluster_load import Load, loaded, progress
from processes.replica import DEADLINE_S, wait_until
from test_replica_campaign import SMALL

from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.client.errors import DiskFull

pytestmark = pytest.mark.campaign

DISK_BYTES = 128 * 1024 * 1024
SLOW_US = 3_000_000


class Machines:
    """One disk per replica, with power that can be cut."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.images = {id: directory / f"image-{id}" for id in (1, 2, 3)}
        self._mounts: dict[int, contextlib.ExitStack] = {}
        for id, image in self.images.items():
            self._mount(id, loop_disk(image, self.mount_point(id), DISK_BYTES))

    def mount_point(self, id: int) -> Path:
        return self.directory / f"replica-{id}"

    def cut(self, running: Cluster, ids: Iterable[int]) -> None:
        """Cut the power of these disks at the same moment. The replicas are then down, and their
        disks have only synced data."""
        ids = [*ids]
        for id in ids:
            running.pause(id)
        for id in ids:
            cut_power(self.images[id], self.images[id].with_suffix(".cut"))
        for id in ids:
            running.kill(id)
            running.paused.discard(id)
        for id in ids:
            self._mounts.pop(id).close()
            self.mount_point(id).rmdir()
            copy = self.images[id].with_suffix(".cut")
            copy.replace(self.images[id])
            self._mount(id, mounted(self.mount_point(id), "-o", "loop", str(self.images[id])))

    def _mount(self, id: int, disk: contextlib.AbstractContextManager[Path]) -> None:
        stack = contextlib.ExitStack()
        stack.enter_context(disk)
        self._mounts[id] = stack

    @contextlib.contextmanager
    def filled(self, running: Cluster, id: int) -> Generator[None]:
        """Fill a replica's disk except for 64 blocks, and wait until the replica reports it. On
        exit, free the space and wait until it reports that too."""
        ballast = self.mount_point(id) / "ballast"
        usage = os.statvfs(self.mount_point(id))
        with ballast.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, (usage.f_bavail - 64) * usage.f_frsize)
        output = running.replicas[id].output
        wait_until(lambda: "The disk is nearly full" in output(), "the warning", running.output)
        yield
        ballast.unlink()
        wait_until(lambda: "There is room on disk again" in output(), "the notice", running.output)

    def close(self) -> None:
        for stack in self._mounts.values():
            stack.close()


@contextlib.contextmanager
def loaded_cluster(directory: Path, **config: Any) -> Generator[tuple[Machines, Cluster, Load]]:
    """Run three replicas on their own disks, under load. On exit, check all histories and digests,
    and that no process died."""
    with contextlib.closing(Machines(directory)) as machines:
        with loaded(directory, limits=SMALL, **config) as (running, working):
            yield machines, running, working
            progress(working)
        assert [member.events("died") for member in running.replicas.values()] == [[], [], []]


def test_a_leader_with_a_slow_disk_steps_down_and_a_power_cut_loses_nothing(
    tmp_path: Path,
) -> None:
    """After the power cut it restarts with every write that it acknowledged."""
    with loaded_cluster(tmp_path) as (machines, running, working):
        leader = running.leader()
        journal = running.replicas[leader].pid("journal")
        slow = f"fdatasync:delay_enter={SLOW_US}"
        with failing_calls(journal, slow, tmp_path / "strace"):
            wait_until(lambda: running.leader() != leader, "a new leader", running.output)
            progress(working)
            machines.cut(running, [leader])
        progress(working)
        running.start(leader)
        running.wait_ready(leader)


def test_a_power_cut_of_all_three_replicas_loses_no_acknowledged_command(tmp_path: Path) -> None:
    """Every acknowledged command is on at least two of the three disks."""
    with loaded_cluster(tmp_path) as (machines, running, working):
        for _ in range(2):
            machines.cut(running, running.replicas)
            running.start_all()
            progress(working)


@pytest.mark.long
@pytest.mark.parametrize(
    ("injection", "pattern"),
    [
        ("fdatasync:error=EIO:when=1", r"Cannot sync .*Input/output error"),
        (
            "pwritev,pwritev2:error=ENOSPC:when=1+",
            r"The disk is full: cannot write to .*start the replica",
        ),
    ],
    ids=["a sync fails", "the disk is full"],
)
def test_a_leader_whose_disk_fails_stops_and_the_others_continue(
    tmp_path: Path, injection: str, pattern: str
) -> None:
    """After its restart it has every write that it acknowledged, and is sent the rest."""
    with loaded_cluster(tmp_path) as (_, running, working):
        leader = running.leader()
        failing = running.replicas[leader]
        with failing_calls(failing.pid("journal"), injection, tmp_path / "strace"):
            assert failing.process.wait(DEADLINE_S) == 1, failing.output()
        assert re.search(pattern, failing.output()), failing.output()
        progress(working, 200)
        running.start(leader)
        running.wait_ready(leader)


@pytest.mark.long
def test_a_leader_with_a_full_disk_hands_over(tmp_path: Path) -> None:
    """Until then it refuses commands, and never applies a refused one. Afterward the cluster works
    as before."""
    with contextlib.ExitStack() as stack:
        machines = Machines(tmp_path)
        stack.callback(machines.close)
        running = stack.enter_context(cluster(tmp_path, limits=SMALL))

        async def inner() -> None:
            async with Client.connect(running.addresses, deadline_s=DEADLINE_S) as client:
                assert await client.ask("a", Add(amount=1)) == Total(value=1, commands=1)
                leader = running.leader()
                answered = 0
                with machines.filled(running, leader):
                    while running.leader() == leader:
                        with contextlib.suppress(DiskFull):
                            await client.ask("a", Add(amount=2))
                            answered += 1
                    total = Total(value=1 + 2 * answered, commands=1 + answered)
                    assert await client.query("a", Read()) == total
                    await client.ask("a", Add(amount=4))
                total = Total(value=5 + 2 * answered, commands=2 + answered)
                assert await client.query("a", Read()) == total

        asyncio.run(inner())
        running.agree()
