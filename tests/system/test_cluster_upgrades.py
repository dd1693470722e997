"""New versions of an app come into use by plain restarts, one replica after the other, while clients
work: at one entry of the log, without a lost or repeated command."""

import contextlib
import itertools
import os
import random
import signal
import statistics
import threading
from pathlib import Path
from typing import Any

import pytest
from campaign_length import rounds
from cluster import Cluster
from cluster_load import Load, loaded, progress
from paths import APPS
from replica import wait_until

from leftfold.runtime.errors import LeftfoldError
from leftfold.runtime.protocol.slots import CONTROL_STATUS, CONTROL_UPGRADE
from leftfold.runtime.replica.topology import PROCESSES

WAIT_S = 0.5
"""The longest that a client may wait because of an upgrade, in the median."""


def version(directory: Path, number: int) -> Path:
    """The sources of cells.py and counting.py, each with one more field than in the version before,
    and one more line that changes it."""
    sources = directory / f"version-{number}"
    sources.mkdir()
    for name, line in (("cells", "self.value = command.value"), ("counting", "self.commands += 1")):
        source = (APPS / f"{name}.py").read_text()
        names = [f"changes_{earlier}" for earlier in range(number + 1)]
        fields = "".join(f"    {field}: int = 0\n" for field in names)
        source = source.replace("    value: int = 0\n", f"    value: int = 0\n{fields}")
        more = "".join(f"\n        self.{field} += 1" for field in names)
        source = source.replace(line, f"{line}{more}")
        assert source.count(names[-1]) == 2
        (sources / f"{name}.py").write_text(source)
    return sources


def build_of(running: Cluster, id: int) -> dict[str, Any]:
    """What a replica says of its builds."""
    return running.control(id, CONTROL_STATUS)


def restart(running: Cluster, id: int, sources: Path, *, kill: bool) -> None:
    """Start a replica with other code: after SIGTERM, or after SIGKILL."""
    if kill:
        running.kill(id)
    else:
        assert running.stop(id) == 0, running.output()
    running.start(id, app_directory=str(sources))
    running.wait_ready(id)


def in_force_everywhere(running: Cluster, offered: str) -> None:
    """Wait until all replicas apply entries with this build."""
    wait_until(
        lambda: {build_of(running, id)["build"] for id in running.replicas} == {offered},
        f"build {offered} is in force: {running.output()}",
    )


def upgrade(running: Cluster, working: Load, sources: Path, rng: random.Random) -> float:
    """Restart all replicas with this code. Returns the longest time that a client waited."""
    working.report.wait_s = 0.0
    order = sorted(running.replicas)
    rng.shuffle(order)
    for id in order:
        restart(running, id, sources, kill=rng.random() < 0.5)
        progress(working, 20)
    in_force_everywhere(running, build_of(running, order[0])["offers"])
    progress(working, 50)
    return working.report.wait_s


@pytest.mark.campaign
def test_new_code_is_in_force_once_the_last_replica_has_it(tmp_path: Path) -> None:
    with loaded(tmp_path) as (running, working):
        before = {build_of(running, id)["build"] for id in running.replicas}
        sources = version(tmp_path, 1)
        first, second, third = running.replicas
        for id in (first, second):
            restart(running, id, sources, kill=id == first)
            progress(working, 50)
            assert {build_of(running, id)["build"] for id in running.replicas} == before
        restart(running, third, sources, kill=False)
        in_force_everywhere(running, build_of(running, third)["offers"])
        progress(working, 50)

        leader = running.leader()
        running.control(leader, CONTROL_UPGRADE, operation="back")
        in_force_everywhere(running, *before)
        progress(working, 50)
        restart(running, leader, sources, kill=True)  # The build that was taken back stays so.
        assert build_of(running, leader)["build"] in before


@pytest.mark.campaign
@pytest.mark.timeout(900)
def test_twenty_versions_in_turn_lose_and_repeat_no_command(tmp_path: Path) -> None:
    rng = random.Random()
    waits_s: list[float] = []
    with loaded(tmp_path) as (running, working):
        for number in range(max(3, rounds(20))):  # Fewer have no median of their own.
            waits_s.append(upgrade(running, working, version(tmp_path, number), rng))
    print(f"longest wait of a client in each upgrade: {[round(wait, 3) for wait in waits_s]} s")
    assert statistics.median(waits_s) <= WAIT_S


@pytest.mark.long
@pytest.mark.timeout(900)
def test_any_process_may_be_killed_while_the_build_changes(tmp_path: Path) -> None:
    """Each process of the leader and of a follower, at times from the request to the new code's
    first commands. The operator's way back and forth makes the moment of the change known."""
    builds: list[str] = []
    with loaded(tmp_path) as (running, working):
        old = build_of(running, 1)["build"]
        upgrade(running, working, version(tmp_path, 1), random.Random())
        for process, leads, after_s in itertools.product(
            PROCESSES, (True, False), (0, 0.005, 0.02, 0.1)
        ):
            leader = running.leader()
            struck = running.replicas[leader if leads else leader % 3 + 1]
            generation = struck.status()["generation"]
            operation = "now" if build_of(running, leader)["build"] == old else "back"
            killer = threading.Timer(after_s, os.kill, (struck.pid(process), signal.SIGKILL))
            killer.start()
            with contextlib.suppress(LeftfoldError, OSError):
                running.control(leader, CONTROL_UPGRADE, operation=operation)
            killer.join()
            struck.wait_for("ready", generation + 1)
            progress(working, 50)
            builds.append(build_of(running, running.leader())["build"])
            in_force_everywhere(running, builds[-1])
    assert sum(one != other for one, other in itertools.pairwise(builds)) >= len(builds) // 2
