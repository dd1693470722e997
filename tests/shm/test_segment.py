"""Only complete segments of the right build and generation can be attached, and none is left
behind."""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator

import posix_ipc
import pytest

from leftfold.shm import (
    LayoutMismatch,
    Segment,
    SegmentExists,
    SegmentMissing,
    leftovers,
    remove_leftovers,
)


@pytest.fixture
def name() -> Iterator[str]:
    """A name that is unique to this test; leftovers under it are removed afterwards."""
    prefix = f"/leftfold-test-{os.getpid()}-{os.urandom(4).hex()}"
    yield prefix
    remove_leftovers(prefix)


def damage(name: str, offset: int, content: bytes) -> None:
    with open(f"/dev/shm{name}", "r+b") as file:
        file.seek(offset)
        file.write(content)


def test_what_one_mapping_writes_another_reads(name: str) -> None:
    with Segment.create(name, 8192, 7) as first, Segment.attach(name, 7) as second:
        assert bytes(first.memory) == bytes(8192)
        first.memory[8000:8005] = b"bytes"
        assert bytes(second.memory[8000:8005]) == b"bytes"
        assert (second.size, second.generation) == (8192, 7)


def test_an_unlinked_segment_lives_until_it_is_closed(name: str) -> None:
    with Segment.create(name, 64) as first, Segment.attach(name) as second:
        first.unlink()
        first.unlink()
        first.memory[0] = 9
        assert second.memory[0] == 9
        with pytest.raises(SegmentMissing):
            Segment.attach(name)


def test_a_name_is_created_once(name: str) -> None:
    with Segment.create(name, 64), pytest.raises(SegmentExists):
        Segment.create(name, 64)


def test_a_segment_of_another_generation_is_refused(name: str) -> None:
    with Segment.create(name, 64, 3), pytest.raises(LayoutMismatch, match="generation 3, not 4"):
        Segment.attach(name, 4)


@pytest.mark.parametrize("offset", [0, 8, 16], ids=["magic", "layout", "size"])
def test_a_segment_of_another_layout_is_refused(name: str, offset: int) -> None:
    with Segment.create(name, 64):
        damage(name, offset, b"\xff")
        with pytest.raises(LayoutMismatch, match="another build"):
            Segment.attach(name)


def test_a_truncated_segment_is_refused(name: str) -> None:
    with Segment.create(name, 8192):
        os.truncate(f"/dev/shm{name}", 5000)
        with pytest.raises(LayoutMismatch):
            Segment.attach(name)


def test_a_segment_whose_creator_died_before_it_was_ready_is_missing(name: str) -> None:
    posix_ipc.SharedMemory(name, posix_ipc.O_CREX).close_fd()
    with pytest.raises(SegmentMissing, match="never finished"):
        Segment.attach(name)
    os.truncate(f"/dev/shm{name}", 8192)
    with pytest.raises(SegmentMissing, match="never finished"):
        Segment.attach(name)


def test_a_segment_cannot_be_closed_while_a_view_of_it_exists(name: str) -> None:
    segment = Segment.create(name, 64)
    view = segment.memory[:8]

    with pytest.raises(BufferError):
        segment.close()
    view[0] = 1
    view.release()
    segment.close()


def test_leftovers_are_listed_by_prefix_and_removed(name: str) -> None:
    Segment.create(f"{name}-a", 64).close()
    Segment.create(f"{name}-b", 64).close()
    Segment.create(f"{name}x", 64).close()

    assert leftovers(f"{name}-") == [f"{name}-a", f"{name}-b"]
    assert remove_leftovers(f"{name}-") == [f"{name}-a", f"{name}-b"]
    assert leftovers(name) == [f"{name}x"]


FILL = """
import sys
from leftfold.shm import Segment, SegmentFull, leftovers
try:
    Segment.create("/leftfold-full", 4 << 20)
except SegmentFull as error:
    print(error)
    sys.exit(0 if not leftovers("/leftfold-full") else 1)
sys.exit(2)
"""


def test_a_full_file_system_is_a_clean_error_and_leaves_nothing() -> None:
    """/dev/shm is a tmpfs of 1 MiB, in a mount namespace of its own."""
    unshare = shutil.which("unshare")
    probe = [unshare or "unshare", "-m", "mount", "-t", "tmpfs", "none", "/dev/shm"]
    with contextlib.suppress(FileNotFoundError):
        if subprocess.run(probe, check=False, capture_output=True).returncode == 0:
            mount = "mount -t tmpfs -o size=1m none /dev/shm"
            result = subprocess.run(
                [*probe[:2], "sh", "-c", f'{mount} && exec "$0" -c "$1"', sys.executable, FILL],
                check=False,
                capture_output=True,
                text=True,
            )

            assert result.returncode == 0, result.stderr
            assert "no room for" in result.stdout
            return
    pytest.skip("this user may not create a mount namespace")


def test_unnamed_memory_is_found_by_its_descriptor_alone(name: str) -> None:
    with Segment.create_unnamed(name, 64, 7) as first:
        assert leftovers(name) == []
        with Segment.attach(first.descriptor, 7) as second:
            first.memory[0] = 9
            assert second.memory[0] == 9


def test_a_small_dev_shm_does_not_limit_unnamed_memory(name: str) -> None:
    """A container has 64 MiB there by default, or nothing at all."""
    stats = os.statvfs("/dev/shm")
    with Segment.create_unnamed(name, stats.f_blocks * stats.f_frsize + 4096) as segment:
        segment.memory[-1] = 1
