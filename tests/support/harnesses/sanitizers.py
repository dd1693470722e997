"""Compiles a C harness of tests/support/c with the address and undefined-behaviour sanitizers, and
runs it."""

import subprocess
from pathlib import Path

import pytest
from campaign_length import SHORT
from paths import INCLUDE_FLAGS, SUPPORT, c_sources

SHM_SOURCES = c_sources("ring", "doorbell", "waiting", "histogram", "function_table")
LEVEL = "-O0" if SHORT else "-O1"  # Optimizing takes longer than a short run gains from it.
FLAGS = ["-std=gnu11", LEVEL, "-g", "-Wall", "-Wextra", "-Werror", "-Wno-format"]
SANITIZE = ["-fsanitize=address,undefined", "-fno-sanitize-recover=all"]


def compile_harness(directory: Path, name: str, sources: list[Path]) -> Path:
    program = directory / name
    command = [
        "cc",
        *FLAGS,
        *SANITIZE,
        *INCLUDE_FLAGS,
        str(SUPPORT / f"c/{name}.c"),
    ]
    built = subprocess.run(
        [*command, *map(str, sources), "-pthread", "-o", str(program)],
        check=False,
        capture_output=True,
        text=True,
    )
    if built.returncode and "cannot find" in built.stderr and "san" in built.stderr:
        pytest.skip("this compiler has no address sanitizer")
    assert built.returncode == 0, built.stderr
    return program


def run_harness(program: Path, seed: int, rounds: int) -> dict[str, int]:
    result = subprocess.run(
        [program, str(seed), str(rounds)], check=False, capture_output=True, text=True
    )
    assert result.returncode == 0, f"seed {seed}\n{result.stderr}"
    words = result.stdout.split()
    return dict(zip(words[::2], map(int, words[1::2]), strict=True))
