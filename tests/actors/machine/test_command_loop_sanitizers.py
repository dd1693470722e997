"""Runs the tests of the C in actors/ under the address and undefined-behavior sanitizers.

The extension is recompiled with the sanitizers and replaces the installed one in a subprocess.
There Python allocates with malloc, so that the sanitizer knows each object's bounds. The subprocess
runs the tests that exercise the C most.
"""

import os
import subprocess
import sys
import sysconfig
import tomllib
from pathlib import Path

import pytest
from campaign_length import SHORT
from harnesses.sanitizers import LEVEL
from paths import INCLUDE_FLAGS, ROOT, TESTS, c_sources

pytestmark = pytest.mark.campaign

ACTORS_TESTS = TESTS / "actors"
FAST_ENOUGH = "not rollbacks_hold and not for_many_seeds"

FLAGS = ["-std=gnu11", LEVEL, "-g", "-fno-omit-frame-pointer", "-Wall", "-Wextra", "-Werror"]
SANITIZE = ["-fsanitize=address,undefined", "-fno-sanitize-recover=all"]

# Load the module before anything imports the package, so that every importer gets this build.
RUN = """
import importlib.util, sys
spec = importlib.util.spec_from_file_location("leftfold.actors._native", sys.argv[1])
module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
spec.loader.exec_module(module)
import pytest
raise SystemExit(pytest.main(sys.argv[2:]))
"""


def sources() -> list[Path]:
    """The C files in the folders that pyproject.toml names for the extension."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    (folders,) = (
        extension["sources"]
        for extension in project["tool"]["setuptools"]["ext-modules"]
        if extension["name"] == "leftfold.actors._native"
    )
    return sorted(file for folder in folders for file in (ROOT / folder).rglob("*.c"))


def library(name: str) -> str:
    result = subprocess.run(
        ["cc", f"-print-file-name={name}"], check=True, capture_output=True, text=True
    )
    return result.stdout.strip()


def compile_c(*arguments: str | Path, cwd: Path) -> None:
    include = sysconfig.get_path("include")
    command = ["cc", "-fPIC", *FLAGS, *SANITIZE, "-DPy_LIMITED_API=0x030B0000", f"-I{include}"]
    built = subprocess.run(
        [*command, *INCLUDE_FLAGS, *arguments], check=False, capture_output=True, text=True, cwd=cwd
    )
    if built.returncode and "cannot find" in built.stderr and "san" in built.stderr:
        pytest.skip("this compiler has no address sanitizer")
    assert built.returncode == 0, built.stderr


@pytest.fixture(scope="module")
def objects(tmp_path_factory: pytest.TempPathFactory) -> list[Path]:
    """The extension's object files, which both tests link."""
    directory, files = tmp_path_factory.mktemp("objects"), sources()
    compile_c("-c", *files, cwd=directory)
    objects = sorted(directory.iterdir())
    assert len(objects) == len(files), "two C files have the same name"
    return objects


def link_extension(directory: Path, files: list[Path]) -> Path:
    compile_c("-shared", *files, "-o", "_native.so", cwd=directory)
    return directory / "_native.so"


def run_tests(module: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    preload = " ".join(library(name) for name in ("libasan.so", "libubsan.so"))
    environment = {
        **os.environ,
        "LD_PRELOAD": preload,
        "LEFTFOLD_COMMANDS": "200" if SHORT else "5000",
        "PYTHONMALLOC": "malloc",
        # The interpreter itself does not free everything at exit. Recording a stack trace for each
        # Python allocation would take much of the run time.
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


EVERY_COMMAND = (
    "machine/test_command_loop.py",
    "machine_state/test_timers.py",
    "test_message.py",
)
THE_REST = (
    "machine_state/test_sessions.py",
    "machine/upgrade/test_preparation.py",
    "codec/test_message_codec.py",
    "test_table.py",
    "test_table_rows.py",
    "machine/requests/test_imports.py",
    "machine/legacy/test_nested_values.py",
    "test_cache_plain_sets.py",
    "machine/test_message_reuse.py",
    "machine/test_context_shortcuts.py",
    "indexes/test_indexes.py::test_an_index_that_is_rarely_read_stays_exact_while_it_grows_and_shrinks",
    "test_shipped_tables.py",
    "../runtime/client/test_fast_path.py",
    "transaction",
)


@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    "tests",
    [EVERY_COMMAND, pytest.param(THE_REST, marks=pytest.mark.long)],
    ids=["in what every command runs", "in the rest"],
)
def test_the_sanitizers_report_nothing(
    tests: tuple[str, ...], objects: list[Path], tmp_path: Path
) -> None:
    module = link_extension(tmp_path, objects)
    paths = (str(ACTORS_TESTS / name) for name in tests)
    result = run_tests(module, "-m", "not long", "-k", FAST_ENOUGH, *paths)

    assert result.returncode == 0, result.stdout[-3_000:] + result.stderr[-6_000:]
    assert " passed" in result.stdout


@pytest.mark.timeout(1200)  # It may be the one that compiles the extension.
def test_a_read_past_the_end_of_a_slot_is_reported(objects: list[Path], tmp_path: Path) -> None:
    """A mutant proves that the sanitizer is active; otherwise the test above could pass
    vacuously."""
    mutant = tmp_path / "command_loop.c"
    original = c_sources("command_loop")[0].read_text()
    mutant.write_text(original.replace("|| command.length > bytes - at", ""))
    assert mutant.read_text() != original
    others = [file for file in objects if file.stem != mutant.stem]
    module = link_extension(tmp_path, [mutant, *others])
    result = run_tests(
        module, str(ACTORS_TESTS / "machine/test_command_loop.py"), "-k", "a_broken_slot"
    )

    assert result.returncode != 0 and "AddressSanitizer" in result.stderr
