"""The thread, address and undefined-behaviour sanitizers find no error in the rings' C code.

The thread sanitizer sees only threads with one mapping, so these tests use the harness instead of
two processes. Mutants with a weakened memory order show that it would detect a missing release or
acquire.
"""

import random
import subprocess
from pathlib import Path

import pytest
from campaign_length import in_long
from harnesses.ring_harness import ROOT, compile_harness

pytestmark = pytest.mark.campaign

SANITIZERS = {"thread": "-fsanitize=thread", "address": "-fsanitize=address,undefined"}


def run_threads(program: Path, producers: int, messages: int, kind: str) -> tuple[int, str]:
    seed = random.randrange(1, 2**31)
    print(f"seed {seed}")
    result = subprocess.run(
        [str(program), "threads", str(producers), str(messages), str(seed), kind],
        check=False,
        capture_output=True,
        text=True,
    )
    return result.returncode, result.stdout + result.stderr


def compile_sanitized(directory: Path, sanitizer: str, sources: Path = ROOT / "shm") -> Path:
    try:
        return compile_harness(
            directory, SANITIZERS[sanitizer], "-fno-sanitize-recover=all", sources=sources
        )
    except subprocess.CalledProcessError:
        plain = directory / "plain"
        plain.mkdir()
        compile_harness(plain)  # Without the sanitizer it compiles.
        pytest.skip(f"this compiler has no {sanitizer} sanitizer")


@pytest.mark.long
@pytest.mark.parametrize("sanitizer", ["thread", *in_long("address")])
def test_threads_that_wake_one_another_report_nothing(tmp_path: Path, sanitizer: str) -> None:
    program = compile_sanitized(tmp_path, sanitizer)
    for kind in ("futex", "eventfd"):
        for producers in (1, 4):
            code, output = run_threads(program, producers, 20_000, kind)

            assert code == 0, output
            assert "rescues 0" in output
            assert "Sanitizer" not in output


@pytest.mark.long
@pytest.mark.parametrize(
    ("function", "order"),
    [
        ("static void publish_tail", "memory_order_seq_cst"),
        ("static void publish_head", "memory_order_seq_cst"),
        ("static uint64_t find_space", "memory_order_acquire"),
        ("static uint64_t bytes_available", "memory_order_acquire"),
    ],
)
def test_the_thread_sanitizer_detects_each_weakened_memory_order(
    tmp_path: Path, function: str, order: str
) -> None:
    """The doorbell is left out, since its own barriers would replace the missing one."""
    files = (
        f"{name}.{suffix}"
        for name in ("ring", "doorbell", "waiting", "histogram")
        for suffix in "ch"
    )
    for name in (*files, "invariant.h"):
        source = (ROOT / "shm" / name).read_text()
        if name == "ring.c":
            before, start, rest = source.partition(function)
            assert start
            assert order in rest
            source = before + start + rest.replace(order, "memory_order_relaxed", 1)
            before, start, rest = source.partition("int ring_ready(")
            source = before + start + rest.replace("memory_order_seq_cst", "memory_order_relaxed")
        (tmp_path / name).write_text(source)
    program = compile_sanitized(tmp_path, "thread", tmp_path)
    reports = (run_threads(program, 1, 2_000, "futex") for _ in range(20))

    assert any("data race" in output for _, output in reports)
