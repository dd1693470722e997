"""Three replicas that are far apart, with default settings, next to etcd under the same delays.

    python -m leftfold.tools.benchmarks.far [--part NAME ...] [--round-trips-ms MS ...]

    commands   one command at a time from beside the leader, and then the wait when it is killed
    quiet      elections while nothing happens; the clusters of all round trips run side by side
    snapshot   how much of a limited link a follower's snapshot uses, while a client writes
    placement  with one far replica, how soon the leader is near again after it has been restarted

The network is simulated (measure/slow_network.py), and so are slow syncs, which need cc. etcd takes
part in the first two, if it and strace are installed.
"""

import contextlib
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Generator, Sequence
from pathlib import Path
from statistics import median
from typing import Annotated, Any

from attrs import asdict, frozen
from rich.console import Console
from rich.table import Table

from ...runtime.protocol.slots import CONTROL_SNAPSHOT
from ..replicas.find_leader import ask
from .load.notes_app import Note
from .measure.distant_cluster import IDS, DistantCluster, distant_cluster, wait_until
from .measure.report import Directory, Flag, machine, program
from .measure.slow_network import Route, SlowNetwork
from .rivals import etcd

FAR = 1
"""The id of the far replica in `placement`. The lowest id campaigns first, so this is the worst
case."""
NOTE_BYTES = 50_000
BYTES_PER_MB = 1_000_000
BYTES_PER_MBIT = BYTES_PER_MB / 8
System = Callable[
    [Path, float, float], contextlib.AbstractContextManager[DistantCluster | etcd.Etcd]
]
"""Runs a cluster, given its directory, the round trip in ms, and the ms to add to each sync."""


@frozen
class Settings:
    """What is simulated, and for how long."""

    round_trips_ms: Sequence[float] = (1, 10, 70, 300)
    sync_ms: Annotated[float, Flag("added to each sync")] = 2
    commands: int = 25
    quiet_s: float = 120
    far_ms: Annotated[float, Flag("the round trip of `snapshot` and `placement`")] = 70
    mbit: Annotated[float, Flag("the bandwidth of `snapshot`")] = 100
    megabytes: Annotated[int, Flag("the size of the snapshot")] = 100
    restarts: Annotated[int, Flag("crashes and graceful stops, in turn")] = 4


@contextlib.contextmanager
def distant_etcd(directory: Path, round_trip_ms: float, sync_ms: float) -> Generator[etcd.Etcd]:
    """Run etcd behind the proxies. Go does not use the C library, so strace delays its syncs."""
    route = Route(round_trip_ms / 2000)  # The delay in each direction, in seconds.
    strace = [str(shutil.which("strace")), "-D", "-f", "--seccomp-bpf", "-o", os.devnull]
    strace += ["-etrace=fdatasync", f"-einject=fdatasync:delay_exit={round(sync_ms * 1000)}"]
    with contextlib.closing(SlowNetwork()) as network:
        nodes = etcd.Etcd(directory, lambda address: network.proxy(address, route, route), strace)
        try:
            nodes.start()
            yield nodes
        finally:
            nodes.stop()


def systems() -> dict[str, System]:
    """Return the systems that can run here, by name."""
    if etcd.program() and shutil.which("strace"):
        return {"leftfold": distant_cluster, "etcd": distant_etcd}
    return {"leftfold": distant_cluster}


def commands(settings: Settings, directory: Path) -> list[dict[str, Any]]:
    """Time commands and one failover, with one cluster running at a time."""
    rows: list[dict[str, Any]] = []
    for round_trip_ms in settings.round_trips_ms:
        for name, system in systems().items():
            with system(directory / str(len(rows)), round_trip_ms, settings.sync_ms) as cluster:
                median_ms = median(cluster.latencies_ns(settings.commands, warm_up=3)) / 1e6
                row = {
                    "system": name,
                    "round_trip_ms": round_trip_ms,
                    "median_ms": round(median_ms, 1),
                    "times_round_trip_and_sync": round(
                        median_ms / (round_trip_ms + settings.sync_ms), 2
                    ),
                    "failover_ms": round(1000 * cluster.failover_s()),
                }
                rows.append(row)
    return rows


def quiet(settings: Settings, directory: Path) -> list[dict[str, Any]]:
    """Count the elections of idle clusters."""
    with contextlib.ExitStack() as cleanup:
        clusters: dict[tuple[str, float], DistantCluster | etcd.Etcd] = {}
        for round_trip_ms in settings.round_trips_ms:
            for name, system in systems().items():
                running = system(directory / str(len(clusters)), round_trip_ms, settings.sync_ms)
                clusters[name, round_trip_ms] = cleanup.enter_context(running)
        terms = {cluster: cluster.term() for cluster in clusters.values()}
        time.sleep(settings.quiet_s)
        return [
            {
                "system": name,
                "round_trip_ms": round_trip_ms,
                "elections": cluster.term() - terms[cluster],
            }
            for (name, round_trip_ms), cluster in clusters.items()
        ]


def snapshot(settings: Settings, directory: Path) -> list[dict[str, Any]]:
    """Time a snapshot from its announcement until the follower has the last byte."""
    with (
        distant_cluster(directory / "cluster", settings.far_ms, settings.sync_ms) as cluster,
        cluster.client() as client,
    ):
        absent = min(set(IDS) - {cluster.leader()})
        cluster.stop(absent)
        count = settings.megabytes * BYTES_PER_MB // NOTE_BYTES
        client.ask_many((key, Note.put(os.urandom(NOTE_BYTES))) for key in range(count))
        # A replica keeps its log from its second newest snapshot on. So both running replicas take
        # two, and the absent one can then catch up only through a snapshot.
        for id in 2 * sorted(set(IDS) - {absent}):
            client.ask(count, Note.put(b""))
            client.ask(count, Note.put(b""))  # This tells a follower that the first is committed.
            _take_snapshot(cluster, id)
        for route in cluster.routes.values():
            route.bytes_per_s = settings.mbit * BYTES_PER_MBIT
        cluster.start(absent)
        wait_until(lambda: cluster.counter(absent, "snapshot_incoming_bytes"), "a snapshot is sent")
        left_bytes = count * NOTE_BYTES - cluster.counter(absent, "snapshot_received_bytes")
        began_s = time.monotonic()
        waits_s: list[float] = []

        def write_and_look() -> bool:
            sent_s = time.monotonic()
            client.ask(count, Note.put(b""))
            waits_s.append(time.monotonic() - sent_s)
            size_bytes = cluster.counter(absent, "snapshot_incoming_bytes")
            return cluster.counter(absent, "snapshot_received_bytes") >= size_bytes

        wait_until(write_and_look, "the snapshot has arrived")
        mbit = left_bytes / BYTES_PER_MBIT / (time.monotonic() - began_s)
    row = {
        "mbit_per_s": round(mbit),
        "share_of_link": round(mbit / settings.mbit, 2),
        "median_command_ms": round(1000 * median(waits_s)),
        "slowest_command_ms": round(1000 * max(waits_s)),
    }
    return [row]


def _take_snapshot(cluster: DistantCluster, id: int) -> None:
    index = ask(cluster.addresses[id], CONTROL_SNAPSHOT)["index"]
    wait_until(lambda: cluster.counter(id, "snapshot_index") >= index, "a snapshot is taken")


def placement(settings: Settings, directory: Path) -> list[dict[str, Any]]:
    """Stop and restart the leader. Measure the time from its start until it is ready, and the
    leader is one of the near replicas."""
    rows: list[dict[str, Any]] = []
    with distant_cluster(
        directory / "cluster", settings.far_ms, settings.sync_ms, far=FAR
    ) as cluster:
        wait_until(lambda: cluster.leader() != FAR, "the leader is near")
        for number in range(settings.restarts):
            is_graceful = number % 2 == 1
            former = cluster.leader()
            cluster.stop(former, gracefully=is_graceful)
            went_far = cluster.leader() == FAR
            began_s = time.monotonic()
            cluster.start(former)
            cluster.wait_until_ready(former)
            wait_until(lambda: cluster.leader() != FAR, "the leader is near")
            took_s = round(time.monotonic() - began_s, 1)
            rows.append({"graceful": is_graceful, "went_far": went_far, "near_after_s": took_s})
    return rows


PARTS = {part.__name__: part for part in (commands, quiet, snapshot, placement)}


def run(
    settings: Settings,
    parts: Annotated[Sequence[str], Flag(name="--part", choices=tuple(PARTS))] = tuple(PARTS),
    parent: Directory = None,
) -> dict[str, Any]:
    """Measure each part, and return its rows."""
    results: dict[str, list[dict[str, Any]]] = {}
    for name in parts:
        with tempfile.TemporaryDirectory(dir=parent, prefix="leftfold-bench-") as directory:
            results[name] = PARTS[name](settings, Path(directory).absolute())
    return {
        "machine": machine(),
        "settings": asdict(settings),
        "systems": list(systems()),
        "parts": results,
    }


def show(results: dict[str, Any]) -> None:
    """Print a table for each part."""
    for name, rows in results["parts"].items():
        headings = dict.fromkeys(key.replace("_", " ") for row in rows for key in row)
        table = Table(*headings, title=name)
        for row in rows:
            table.add_row(*map(str, row.values()))
        Console().print(table)
    if "etcd" not in results["systems"]:
        print("etcd was not measured, because it or strace is not installed.")


main = program(run, show)

if __name__ == "__main__":
    main()
