"""The C of actors/ under the address and undefined-behaviour sanitizers, driven by its own tests.

The extension is compiled anew with the sanitizers and takes the place of the installed one in a
process of its own, in which Python takes its memory from malloc, so that the sanitizer sees each
object's bounds. That process runs the tests that use the C most.
"""

import os
import subprocess
import sys
import sysconfig
import tomllib
from pathlib import Path

import pytest
from campaign_length import SHORT
from paths import INCLUDE_FLAGS, ROOT, TESTS, c_sources

pytestmark = pytest.mark.campaign

ACTORS_TESTS = TESTS / "actors"
LONG = "tests/actors/transaction/test_random_rollbacks.py::test_the_same_for_a_hundred"

FLAGS = ["-std=gnu11", "-O1", "-g", "-fno-omit-frame-pointer", "-Wall", "-Wextra", "-Werror"]
SANITIZE = ["-fsanitize=address,undefined", "-fno-sanitize-recover=all"]

# Before anything imports the package, so that all of it finds this module.
RUN = """
import importlib.util, sys
spec = importlib.util.spec_from_file_location("leftfold.actors._native", sys.argv[1])
module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
spec.loader.exec_module(module)
import pytest
raise SystemExit(pytest.main(sys.argv[2:]))
"""


def sources() -> list[Path]:
    """The C files that pyproject.toml names for the extension."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    (found,) = (
        extension["sources"]
        for extension in project["tool"]["setuptools"]["ext-modules"]
        if extension["name"] == "leftfold.actors._native"
    )
    return [ROOT / source for source in found]


def library(name: str) -> str:
    found = subprocess.run(
        ["cc", f"-print-file-name={name}"], check=True, capture_output=True, text=True
    )
    return found.stdout.strip()


def compile_extension(directory: Path, sources: list[Path]) -> Path:
    module = directory / "_native.so"
    include = sysconfig.get_path("include")
    command = ["cc", "-shared", "-fPIC", *FLAGS, *SANITIZE, "-DPy_LIMITED_API=0x030B0000"]
    built = subprocess.run(
        [*command, f"-I{include}", *INCLUDE_FLAGS, *map(str, sources), "-o", str(module)],
        check=False,
        capture_output=True,
        text=True,
    )
    if built.returncode and "cannot find" in built.stderr and "san" in built.stderr:
        pytest.skip("this compiler has no address sanitizer")
    assert built.returncode == 0, built.stderr
    return module


def run_tests(module: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    preload = " ".join(library(name) for name in ("libasan.so", "libubsan.so"))
    environment = {
        **os.environ,
        "LD_PRELOAD": preload,
        "LEFTFOLD_COMMANDS": "300" if SHORT else "5000",
        "PYTHONMALLOC": "malloc",
        # The interpreter itself leaves memory to the end of the process.
        # To note a stack for each of Python's allocations would take much of the time.
        "ASAN_OPTIONS": "detect_leaks=0:allocator_may_return_null=1:malloc_context_size=0",
        "UBSAN_OPTIONS": "print_stacktrace=1",
    }
    program = module.parent / "run.py"
    program.write_text(RUN)
    options = ["-q", "-s", "-p", "no:xdist", "-p", "no:cacheprovider", "-o", "timeout=0"]
    return subprocess.run(
        [sys.executable, str(program), str(module), *options, *arguments],
        check=False,
        capture_output=True,
        text=True,
        cwd=ROOT,
        env=environment,
    )


@pytest.mark.timeout(1200)  # A minute of processor time, beside tests that keep all cores busy.
def test_the_sanitizers_report_nothing(tmp_path: Path) -> None:
    module = compile_extension(tmp_path, sources())
    driving = (
        "machine/test_command_loop.py",
        "machine_state/test_sessions.py",
        "test_message.py",
        "codec/test_message_codec.py",
        "test_table.py",
        "test_table_rows.py",
        "machine/test_imports.py",
        "machine/test_nested_values.py",
        "test_cache_plain_sets.py",
        "machine/test_message_reuse.py",
        "plain/test_indexes.py::test_an_index_that_is_rarely_read_stays_exact_while_it_grows_and_shrinks",
        "test_shipped_tables.py",
        "../runtime/client/test_fast_path.py",
        "transaction",
    )
    # The longest cases, which the suite runs without the sanitizers.
    fewer = (
        (
            "-k",
            "not 20000-1000000000 and not wrong_row and not two_rows and not (damaged_bodies and not Rows)",
        )
        if SHORT
        else ()
    )
    found = run_tests(
        module, *fewer, *(str(ACTORS_TESTS / name) for name in driving), "--deselect", LONG
    )

    assert found.returncode == 0, found.stdout[-3_000:] + found.stderr[-6_000:]
    assert " passed" in found.stdout


@pytest.mark.timeout(1200)  # It compiles the extension too.
def test_a_slot_that_is_read_beyond_its_end_is_reported(tmp_path: Path) -> None:
    """A mutant shows that the sanitizer is active; otherwise the test above could pass without
    it."""
    mutant = tmp_path / "command_loop.c"
    whole = c_sources("command_loop")[0].read_text()
    mutant.write_text(whole.replace("|| command.length > bytes - at", ""))
    assert mutant.read_text() != whole
    others = [source for source in sources() if source.name != mutant.name]
    module = compile_extension(tmp_path, [mutant, *others])
    found = run_tests(
        module, str(ACTORS_TESTS / "machine/test_command_loop.py"), "-k", "a_broken_slot"
    )

    assert found.returncode != 0 and "AddressSanitizer" in found.stderr
