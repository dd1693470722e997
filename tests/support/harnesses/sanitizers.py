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


_objects: dict[Path, Path] = {}
"""The object file of each source that this process has compiled. Harnesses share most sources."""


def compile_harness(directory: Path, name: str, sources: list[Path]) -> Path:
    for source in sources:
        if source not in _objects:
            # pytest deletes `directory` after the test, but keeps its parent.
            compiled = directory.parent / f"sanitized-{source.stem}.o"
            _compile("-c", source, "-o", compiled)
            _objects[source] = compiled
    program = directory / name
    _compile(SUPPORT / f"c/{name}.c", *map(_objects.get, sources), "-pthread", "-o", program)
    return program


def _compile(*arguments: object) -> None:
    command = ["cc", *FLAGS, *SANITIZE, *INCLUDE_FLAGS, *map(str, arguments)]
    built = subprocess.run(command, check=False, capture_output=True, text=True)
    if built.returncode and "cannot find" in built.stderr and "san" in built.stderr:
        pytest.skip("this compiler has no address sanitizer")
    assert built.returncode == 0, built.stderr


def run_harness(program: Path, seed: int, rounds: int) -> dict[str, int]:
    result = subprocess.run(
        [program, str(seed), str(rounds)], check=False, capture_output=True, text=True
    )
    assert result.returncode == 0, f"seed {seed}\n{result.stderr}"
    words = result.stdout.split()
    return dict(zip(words[::2], map(int, words[1::2]), strict=True))
