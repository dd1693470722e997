"""Disks for tests: small file systems that can fill up, disks whose power can be cut, and failing
system calls.

A power cut is a copy of a loop device's image file, taken while the replica is stopped: data that
was never synced is still in the page cache, so it is missing from the copy. This does not simulate
a device that loses or reorders writes in its own cache. Everything is unmounted at the end, even
after a failure.
"""

import contextlib
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from processes.replica import wait_until

KERNEL_TICK_S = 0.02
"""The resolution of the kernel's file timestamps, at worst."""


def _call(*command: str) -> bool:
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


@contextlib.contextmanager
def mounted(mount_point: Path, *options: str) -> Iterator[Path]:
    """Mount a file system at `mount_point`; skips the test if mounting is not allowed."""
    mount_point.mkdir()
    if os.geteuid() or not _call("mount", *options, str(mount_point)):
        pytest.skip("this test needs permission to mount")
    try:
        yield mount_point
    finally:
        # A process that was just killed may still have files open for a moment.
        wait_until(lambda: _call("umount", str(mount_point)), f"{mount_point} can be unmounted")


@contextlib.contextmanager
def loop_disk(image: Path, mount_point: Path, size_bytes: int) -> Iterator[Path]:
    """Create and mount a new ext4 file system in an image file."""
    if shutil.which("mkfs.ext4") is None:
        pytest.skip("this test needs mkfs.ext4")
    with image.open("wb") as file:
        file.truncate(size_bytes)
    subprocess.run(["mkfs.ext4", "-q", "-F", str(image)], check=True)
    with mounted(mount_point, "-o", "loop", str(image)):
        (mount_point / "lost+found").rmdir()
        yield mount_point


def cut_power(image: Path, copy: Path) -> None:
    """Take a point-in-time copy of the image, retrying if the kernel writes to it during the
    copy."""

    def copied() -> bool:
        before = image.stat().st_mtime_ns
        subprocess.run(["cp", "--sparse=always", str(image), str(copy)], check=True)
        time.sleep(KERNEL_TICK_S)
        return image.stat().st_mtime_ns == before

    wait_until(copied, f"{image} is unchanged during a copy")


@contextlib.contextmanager
def failing_calls(pid: int, injection: str, log: Path) -> Iterator[Path]:
    """Attach strace to a process, to make one of its system calls fail or to kill it there; yields
    the path of strace's log."""
    strace = shutil.which("strace")
    if strace is None:
        pytest.skip("this test needs strace")
    command = [
        *(strace, "-f", "-p", str(pid), "-o", str(log)),
        *("-e", "trace=pwrite64,pwritev,pwritev2,fdatasync,fsync", "-e", f"inject={injection}"),
    ]
    errors = log.with_suffix(".errors")
    with errors.open("wb") as file:
        tracing = subprocess.Popen(command, stderr=file)
    try:
        wait_until(
            lambda: "attached" in errors.read_text() or tracing.poll() is not None,
            "strace attaches",
        )
        if "attached" not in errors.read_text():
            pytest.skip(f"strace may not attach here: {errors.read_text().strip()}")
        yield log
    finally:
        tracing.terminate()
        tracing.wait()
