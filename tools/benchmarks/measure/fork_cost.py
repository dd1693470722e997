"""What a fork for a snapshot copies, and how long it takes.

A forked child shares its parent's pages until either writes to one. CPython writes to every object
that it reads, since the reference count is in the object. Here a child writes a machine's snapshot
to /dev/null, verified and compressed like a real one, while the parent waits. The child samples its
own memory from smaps_rollup throughout; the parent does so at the start and the end.
"""

import gc
import json
import os
import time
from collections.abc import Callable
from typing import Any

from attrs import asdict, frozen

from ....actors.machine.machine import Machine
from ....runtime.protocol.snapshot_file import Encoder, SnapshotHeader

HEADER = SnapshotHeader(cluster_id=bytes(16), replica_id=1, index=1, term=1, time_ns=0)
CHUNKS_BETWEEN = 16
MIB = 1 << 20


@frozen
class Fork:
    """The result of one fork, in seconds and bytes."""

    frozen: bool
    # The parent's fork call, during which it serves no requests.
    fork_s: float
    child_s: float
    file_bytes: int
    # The parent's before the fork, and both processes' at the child's peak.
    parent_pss: int
    parent_pss_after: int
    child_pss: int
    # The child's private memory: pages it copied or allocated.
    child_private: int


def measure_fork(build: Callable[[], Machine], frozen: bool) -> Fork:
    """Build a machine in a process of its own, and fork it there.

    `frozen`: the parent calls gc.freeze and the child disables collection, as in the logic process.
    Otherwise both keep Python's defaults.
    """
    return Fork(**run_in_fork(lambda: asdict(_forked(build(), frozen))))


def _forked(machine: Machine, frozen: bool) -> Fork:
    if frozen:
        gc.collect()
        gc.freeze()
    reading, writing = os.pipe()
    done_reading, done_writing = os.pipe()
    parent_pss = memory()["Pss"]
    started_s = time.perf_counter()
    pid = os.fork()
    if not pid:
        status = 1
        try:
            os.close(done_writing)
            if frozen:
                gc.disable()
            os.write(writing, f"{json.dumps(write_all(machine))}\n".encode())
            os.read(done_reading, 1)  # Until the parent has measured its own pages.
            status = 0
        finally:
            os._exit(status)
    fork_s = time.perf_counter() - started_s
    os.close(writing)
    with open(reading, "rb") as answer:
        child = json.loads(answer.readline())
    parent_pss_after = memory()["Pss"]
    os.close(done_writing)
    os.waitpid(pid, 0)
    return Fork(frozen, fork_s, parent_pss=parent_pss, parent_pss_after=parent_pss_after, **child)


def write_all(machine: Machine) -> dict[str, float]:
    """Write a snapshot to /dev/null; return its duration and this process's peak memory."""
    started_s = time.perf_counter()
    sampling_s = 0.0
    encoder = Encoder(HEADER)
    pss = private = file_bytes = 0
    with open("/dev/null", "wb") as sink:
        sink.write(encoder.header())
        for number, chunk in enumerate(machine.snapshot(verify=True)):
            file_bytes += sink.write(encoder.chunk(chunk))
            if number % CHUNKS_BETWEEN == 0:
                before_s = time.perf_counter()
                now = memory()
                pss = max(pss, now["Pss"])
                private = max(private, now["Private_Dirty"] + now["Private_Clean"])
                sampling_s += time.perf_counter() - before_s
        file_bytes += sink.write(encoder.end())
    child_s = time.perf_counter() - started_s - sampling_s
    now = memory()
    return {
        "child_s": child_s,
        "file_bytes": file_bytes,
        "child_pss": max(pss, now["Pss"]),
        "child_private": max(private, now["Private_Dirty"] + now["Private_Clean"]),
    }


def memory() -> dict[str, int]:
    """The memory of this process by kind, in bytes, as the kernel counts it."""
    sizes: dict[str, int] = {}
    with open("/proc/self/smaps_rollup") as lines:
        next(lines)
        for line in lines:
            name, value, *_ = line.replace(":", "").split()
            sizes[name] = int(value) * 1024
    return sizes


def run_in_fork(measure: Callable[[], dict[str, Any]]) -> dict[str, Any]:
    """Return the result of `measure`, run in a fork so that it leaves this process's heap alone."""
    reading, writing = os.pipe()
    pid = os.fork()
    if not pid:
        status = 1
        try:
            os.close(reading)
            os.write(writing, json.dumps(measure()).encode())
            status = 0
        finally:
            os._exit(status)
    os.close(writing)
    with open(reading, "rb") as answer:
        output = answer.read()
    _, status = os.waitpid(pid, 0)
    assert status == 0, "the measured process failed"
    return json.loads(output)
