"""Readers get exactly the counters and histograms that were recorded, even after the writer was
killed."""

import gc
import json
import os
import random
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from hdrh.histogram import HdrHistogram

from leftfold.shm import Counters, LayoutMismatch, Schema
from leftfold.shm._native import lib

SCHEMA = {
    "consensus": Schema(counters=("entries", "votes"), histograms=("persist_ns", "commit_ns")),
    "logic": Schema(counters=("commands",), words={"position": 3}),
}


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """Create the counters file of a replica with two roles."""
    Counters.create(tmp_path / "counters", SCHEMA)
    return tmp_path / "counters"


def test_a_new_file_holds_zeros(path: Path) -> None:
    roles = Counters.read(path)

    assert roles["consensus"].counters == {"entries": 0, "votes": 0}
    assert roles["logic"].words == {"position": (0, 0, 0)}
    assert roles["consensus"].histograms["commit_ns"].count == 0
    assert roles["consensus"].histograms["commit_ns"].p99 == 0
    assert roles["consensus"].histograms["commit_ns"].mean == 0.0


def test_two_writers_and_a_reader_share_a_file(path: Path) -> None:
    with Counters.attach(path, "consensus") as consensus, Counters.attach(path, "logic") as logic:
        consensus.counters["entries"].add()
        consensus.counters["entries"].add(2**40)
        consensus.counters["votes"].set(2**64 - 1)
        consensus.histograms["commit_ns"].record(1_000)
        logic.words["position"][2] = 77
        logic.counters["commands"].add(3)

        roles = Counters.read(path)
        assert roles["consensus"].counters == {"entries": 2**40 + 1, "votes": 2**64 - 1}
        assert consensus.counters["entries"].value == 2**40 + 1
        assert roles["logic"].counters == {"commands": 3}
        assert roles["logic"].words == {"position": (0, 0, 77)}
        assert roles["consensus"].histograms["commit_ns"].count == 1
        assert roles["consensus"].histograms["persist_ns"].count == 0
        for role, whole in roles.items():
            part = Counters.read_without_histograms(path, role)
            assert (part.counters, part.words, part.histograms) == (whole.counters, whole.words, {})
        assert Counters.read_without_histograms(path, "unknown") is None


@pytest.mark.campaign
def test_the_metrics_of_a_killed_process_can_be_read(path: Path) -> None:
    child = os.fork()
    if child == 0:
        counters = Counters.attach(path, "consensus")
        counters.counters["entries"].add(41)
        counters.histograms["persist_ns"].record_n(5, 6)
        os.kill(os.getpid(), signal.SIGKILL)
    os.waitpid(child, 0)

    metrics = Counters.read(path)["consensus"]
    assert metrics.counters["entries"] == 41
    assert metrics.histograms["persist_ns"].count == 6


def test_a_restarted_writer_continues_counting(path: Path) -> None:
    for _ in range(2):
        with Counters.attach(path, "logic") as logic:
            logic.counters["commands"].add(2)

    assert Counters.read(path)["logic"].counters["commands"] == 4


def test_a_metric_outlives_its_counters_and_the_last_one_unmaps_the_file(path: Path) -> None:
    counters = Counters.attach(path, "consensus")
    entries, persist = counters.counters["entries"], counters.histograms["persist_ns"]
    del counters
    gc.collect()
    entries.add(3)
    with Counters.attach(path, "logic") as logic:
        position = logic.words["position"]
        commands = logic.counters["commands"]

    entries.add(4)
    persist.record(5)
    commands.add(6)
    with pytest.raises(ValueError, match="released"):
        position[0] = 1
    assert logic.counters == logic.histograms == logic.words == {}
    roles = Counters.read(path)
    assert roles["consensus"].counters["entries"] == entries.value == 7
    assert roles["consensus"].histograms["persist_ns"] == persist.snapshot()
    assert roles["logic"].counters["commands"] == 6
    assert str(path) in Path("/proc/self/maps").read_text()
    del entries, persist, commands
    gc.collect()
    assert str(path) not in Path("/proc/self/maps").read_text()


def test_the_roles_of_a_file_share_no_cache_line(path: Path) -> None:
    content = path.read_bytes()
    layout = json.loads(content[16 : 16 + int.from_bytes(content[8:16], "little")])
    lines: dict[str, set[int]] = {}
    for role, offsets in layout["roles"].items():
        words = {*offsets["counters"].values()}
        words |= {word + i for word, n in offsets["words"].values() for i in range(n)}
        size = layout["histogram_header_words"] + layout["histogram_buckets"]
        words |= {word + i for word in offsets["histograms"].values() for i in range(size)}
        lines[role] = {word // 16 for word in words}

    assert not lines["consensus"] & lines["logic"]
    assert len(content) % 4096 % 8 == 0


def test_an_unknown_role_a_foreign_file_and_another_build_are_refused(path: Path) -> None:
    with pytest.raises(LayoutMismatch, match="gateway"):
        Counters.attach(path, "gateway")
    path.write_bytes(path.read_bytes().replace(b'_bits": 6', b'_bits": 5'))
    with pytest.raises(LayoutMismatch, match="build"):
        Counters.attach(path, "logic")
    path.write_bytes(b"x" * 9000)
    with pytest.raises(LayoutMismatch, match="not a counters file"):
        Counters.read(path)


def test_each_bucket_ends_where_the_next_begins_and_is_narrow() -> None:
    first = 0
    for bucket in range(lib.HISTOGRAM_BUCKETS):
        last = lib.histogram_bucket_last(bucket)
        assert lib.histogram_bucket(first) == bucket == lib.histogram_bucket(last)
        assert last - first <= first / 64
        first = last + 1

    assert first == 2**lib.HISTOGRAM_BITS_MAX
    assert lib.histogram_bucket(2**64 - 1) == lib.HISTOGRAM_BUCKETS - 1


@pytest.mark.long
@pytest.mark.parametrize("shape", ["uniform", "exponential", "spiky", "small"])
def test_percentiles_agree_with_hdrhistogram(path: Path, shape: str) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    draw = {
        "uniform": lambda: rng.randrange(1, 10**9),
        "exponential": lambda: 1 + int(rng.expovariate(1e-6)),
        "spiky": lambda: rng.choice([90, 100, 100_000, 10**10 + rng.randrange(10**9)]),
        "small": lambda: rng.randrange(1, 128),
    }[shape]
    oracle = HdrHistogram(1, 2**42, 4)
    values = [draw() for _ in range(5_000)]
    with Counters.attach(path, "consensus") as counters:
        histogram = counters.histograms["commit_ns"]
        for value in values:
            histogram.record(value)
            oracle.record_value(value)
        histogram.record_n(12_345, 250)
        oracle.record_value(12_345, 250)
        snapshot = histogram.snapshot()

    assert snapshot == Counters.read(path)["consensus"].histograms["commit_ns"]
    assert snapshot.count == oracle.get_total_count() == 5_250
    assert snapshot.max == max(*values, 12_345)
    assert snapshot.sum == sum(values) + 12_345 * 250
    assert snapshot.mean == pytest.approx(snapshot.sum / 5_250)
    for percent in (0.1, 1, 25, 50, 75, 90, 99, 99.9, 99.99, 100):
        expected = oracle.get_value_at_percentile(percent)
        assert snapshot.percentile(percent) == pytest.approx(expected, rel=1 / 64 + 1e-4)
    assert snapshot.p50 == snapshot.percentile(50)
    assert snapshot.p99 == snapshot.percentile(99)
    assert snapshot.p999 == snapshot.percentile(99.9)


def test_values_beyond_the_last_bucket_are_counted_and_their_maximum_kept(path: Path) -> None:
    with Counters.attach(path, "consensus") as counters:
        counters.histograms["commit_ns"].record(2**50)
        snapshot = counters.histograms["commit_ns"].snapshot()

    assert (snapshot.count, snapshot.max, snapshot.sum) == (1, 2**50, 2**50)
    assert snapshot.p50 == 2**42 - 1


def test_a_file_emptied_or_truncated_by_a_power_failure_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "counters"
    Counters.create(path, SCHEMA)
    whole = path.read_bytes()
    for remains in (b"", whole[:100], whole[:-8], bytes(len(whole))):
        path.write_bytes(remains)
        with pytest.raises(LayoutMismatch):
            Counters.read(path)


STORES_WITHOUT_ROOM = """
import os, sys, time
from leftfold.shm import Counters
path = sys.argv[1]
counter = Counters.attach(path, "consensus", protected=True).counters["entries"]
counter.add()
size = os.path.getsize(path)
os.truncate(path, 0)                     # Now a store is a SIGBUS, as on a full btrfs.
counter.add()
assert counter.value == 1, "the page was detached from the file, which was empty"
while os.path.getsize(path) == 0:
    time.sleep(0.01)
counter.add()
assert os.path.getsize(path) <= size
os.kill(os.getpid(), 7)                  # Any other SIGBUS kills the process.
time.sleep(60)
"""


@pytest.mark.campaign
def test_a_process_survives_a_store_when_the_disk_is_full(tmp_path: Path) -> None:
    path = tmp_path / "counters"
    Counters.create(path, SCHEMA)
    result = subprocess.run(
        [sys.executable, "-c", STORES_WITHOUT_ROOM, path], check=False, capture_output=True
    )
    assert (result.returncode, result.stderr) == (-7, b"")
