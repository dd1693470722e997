"""Inject kill -9, or a power cut, at each disk operation of `leftfold backup` and `restore`.

strace kills the command as it enters the nth call of a chosen system call. This is repeated for
every call that makes something durable or gives it its name. Afterwards, the backup or the restored
replica is either complete or refused with a one-line error, the source is unchanged, and running
the same command again succeeds.
"""

import contextlib
import io
import random
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from campaign_length import SHORT, rounds
from faults.disks import cut_power, loop_disk, mounted
from samples.written_log import LAST, WrittenLog, written_deposits
from test_backup import files

from leftfold.actors.ledger import app
from leftfold.tools.cli import call
from leftfold.tools.history.fold import fold
from leftfold.tools.history.log_reader import open_history

CALLS = (
    *("mkdir", "rmdir", "rename", "unlink", "unlinkat", "fsync", "fdatasync", "fallocate"),
    *("ftruncate", "pwritev", "pwritev2", "write"),
)
"""The steps: system calls that change a file, its name, or its durability."""


def traced(arguments: list[str], log: Path, *injections: str) -> int:
    """Run a command under strace, and return its exit code."""
    strace = shutil.which("strace")
    if strace is None:
        pytest.skip("this test needs strace")
    run = [sys.executable, "-P", "-B", "-m", "leftfold.tools", *arguments]
    options = ["-e", f"trace={','.join(CALLS)}", *injections, "-f", "-o", str(log)]
    process = subprocess.run(
        [strace, *options, *run], capture_output=True, timeout=120, check=False
    )
    if b"strace: " in process.stderr and b"Operation not permitted" in process.stderr:
        pytest.skip(f"strace may not trace here: {process.stderr.decode().strip()}")
    return process.returncode


def steps(arguments: list[str], log: Path) -> list[tuple[str, int]]:
    """Run the command to completion, and list its system calls as (name, occurrence)."""
    assert traced(arguments, log) == 0
    seen: Counter[str] = Counter()
    calls: list[tuple[str, int]] = []
    for name in re.findall(r"^\d+ +(\w+)\(", log.read_text(), re.MULTILINE):
        seen[name] += 1
        calls.append((name, seen[name]))
    return calls


def killed_at(arguments: list[str], step: tuple[str, int], log: Path) -> None:
    """Run the command until it enters this call."""
    name, nth = step
    code = traced(arguments, log, "-e", f"inject={name}:signal=SIGKILL:when={nth}")
    assert code in (-9, 137), (step, code, log.read_text())


DISK_BYTES = 320 << 20


@pytest.fixture
def log(tmp_path: Path) -> Iterator[WrittenLog]:
    """Deposits up to entry LAST, with a snapshot of entry 30, in several segments."""
    log = written_deposits(tmp_path / "data")
    log.snapshot(30)
    yield log
    log.close()


def quietly(*arguments: object) -> tuple[int, str]:
    errors = io.StringIO()
    with contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(errors):
        return call([str(argument) for argument in arguments]), errors.getvalue()


def is_complete(log: WrittenLog, directory: Path) -> bool:
    restored = open_history(directory)
    old = fold(open_history(log.directory), app, LAST)
    return (
        restored.last == LAST + 1 and fold(restored, app, LAST).state_digest() == old.state_digest()
    )


def at_each_step(
    arguments: Callable[[int], list[str]], log: Path, check: Callable[[int], bool]
) -> None:
    """Kill the command at each step, each time with a new run number, and check what is left.

    `check` returns whether the result is complete, which must not be so at every step.
    """
    all_steps = steps(arguments(0), log)
    assert len(all_steps) > 5, all_steps
    if SHORT:
        all_steps = [all_steps[0], *random.sample(all_steps[1:], max(5, rounds(len(all_steps))))]
    complete_count = 0
    for number, step in enumerate(all_steps, 1):
        killed_at(arguments(number), step, log)
        complete_count += check(number)
    assert complete_count < len(all_steps)


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("ending", ["", pytest.param(".tar", marks=pytest.mark.long)])
def test_kill_9_at_each_step_of_a_backup(log: WrittenLog, tmp_path: Path, ending: str) -> None:
    before = files(log.directory)
    parent = tmp_path / "backups"
    parent.mkdir()

    def target(number: int) -> Path:
        return parent / f"copy-{number}{ending}"

    def check(number: int) -> bool:
        left, again = target(number), tmp_path / f"again-{number}"
        code, error = quietly("restore", left, again)
        if code:
            assert len(error.splitlines()) == 1 and str(left) in error, error
            assert not again.exists()
        else:
            assert is_complete(log, again)
            shutil.rmtree(again)
        assert files(log.directory) == before
        for path in parent.iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        assert quietly("backup", log.directory, left) == (0, "")
        return not code

    at_each_step(
        lambda number: ["backup", str(log.directory), str(target(number))],
        tmp_path / "strace.log",
        check,
    )


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("ending", ["", ".tar"])
def test_kill_9_at_each_step_of_a_restore(log: WrittenLog, tmp_path: Path, ending: str) -> None:
    backup = tmp_path / f"copy{ending}"
    assert quietly("backup", log.directory, backup) == (0, "")
    before = files(tmp_path)
    parent = tmp_path / "replicas"

    def check(number: int) -> bool:
        restored = parent / f"made-{number}"
        has_name = restored.exists()
        if not has_name:
            assert quietly("restore", backup, restored) == (0, ""), "a retry succeeds"
            assert not list(parent.glob(".*")), "the killed run's files are removed"
        assert is_complete(log, restored)
        shutil.rmtree(parent)
        (tmp_path / "strace.log").unlink()
        assert files(tmp_path) == before
        return has_name

    at_each_step(
        lambda number: ["restore", str(backup), str(parent / f"made-{number}")],
        tmp_path / "strace.log",
        check,
    )


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("ending", ["", ".tar"])
@pytest.mark.parametrize("command", ["backup", "restore"])
def test_a_power_cut_at_each_step_of_both(
    log: WrittenLog, tmp_path: Path, command: str, ending: str
) -> None:
    """Unsynced data is lost. Whatever has its final name is complete, and the result of a command
    that finished survives.
    """
    backup = tmp_path / f"copy{ending}"
    assert quietly("backup", log.directory, backup) == (0, "")
    image, strace_log = tmp_path / "image", tmp_path / "strace.log"

    def target(parent: Path, number: int) -> Path:
        return parent / (f"copy-{number}{ending}" if command == "backup" else f"made-{number}")

    with loop_disk(image, tmp_path / "disk", DISK_BYTES) as disk:

        def arguments(number: int) -> list[str]:
            source = log.directory if command == "backup" else backup
            return [command, str(source), str(target(disk, number))]

        all_steps = [*steps(arguments(0), strace_log), None]
        for number, step in enumerate(all_steps, 1):
            if step is None:
                assert traced(arguments(number), strace_log) == 0
            else:
                killed_at(arguments(number), step, strace_log)
            cut_power(image, tmp_path / "image-cut")
            with mounted(
                tmp_path / f"cut-{number}", "-o", "loop", str(tmp_path / "image-cut")
            ) as cut:
                left = again = target(cut, number)
                exists = left.exists()
                if command == "backup" and exists:
                    again = tmp_path / "again"
                    code, error = quietly("restore", left, again)
                    exists = not code
                    assert exists or len(error.splitlines()) == 1, error
                assert not exists or is_complete(log, again), step
                assert exists or step is not None, "the result of a finished command is lost"
                shutil.rmtree(tmp_path / "again", ignore_errors=True)
            for path in disk.iterdir():
                shutil.rmtree(path) if path.is_dir() else path.unlink()
