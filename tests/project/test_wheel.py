"""A wheel has every file that an installation needs. Where a wheel cannot be built, a one-line
error says why."""

import ast
import json
import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path
from zipfile import ZipFile

import pytest
from paths import ROOT

from leftfold.actors._native import PYTHON_MINOR
from leftfold.tools.deployment import cross, wheels

FOLDERS = ("actors", "raft", "runtime", "shm", "tools")
SHIPPED = (
    ".py",
    ".pyi",
    ".typed",
    ".html",
    ".json",
    ".yml",
    ".yaml",
    ".toml",
    ".service",
    "Containerfile",
    ".dockerignore",
)
LEFT_OUT = (
    "runtime/builds/first_release/rebuild.py",
    "shm/build_extensions.py",
    "tools/api_reference.py",
    "tools/benchmarks/",
    "tools/deployment/cross.py",
    "tools/deployment/wheels.py",
    "tools/reference.py",
    "tools/typing/",
)
LISTED = """
from setuptools import Distribution
distribution = Distribution({"script_name": "setup.py"})
distribution.parse_config_files(ignore_option_errors=False)
command = distribution.get_command_obj("build_py")
command.build_lib = "built"
command.ensure_finalized()
print(*command.get_outputs(include_bytecode=False), sep="\\n")
"""


def files_imported_by(file):
    """The files of the tree that a module's relative imports name."""
    for node in ast.walk(ast.parse(file.read_text())):
        if isinstance(node, ast.ImportFrom) and node.level and not node.is_lazy:
            base = file.parents[node.level - 1].joinpath(*(node.module or "").split("."))
            modules = [base, *(base / alias.name for alias in node.names)]
            yield from (path for each in modules if (path := each.with_suffix(".py")).is_file())


@pytest.mark.campaign
def test_the_wheel_has_every_file_that_users_need_and_few_others() -> None:
    """An editable install finds a file that the build missed; a wheel lacks it."""
    result = subprocess.run(
        [sys.executable, "-c", LISTED], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stderr
    tracked = subprocess.run(
        ["git", "ls-files", *FOLDERS], cwd=ROOT, capture_output=True, text=True, check=True
    )
    wanted = {
        f"leftfold/{name}".replace("/runtime/public/", "/")
        for name in tracked.stdout.splitlines()
        if name.endswith(SHIPPED) and not name.startswith(LEFT_OUT)
    }
    built = {str(Path(name).relative_to("built")) for name in result.stdout.splitlines()}

    assert wanted - built == set()
    assert {"leftfold/tools/reference.py", "leftfold/tools/benchmarks/tpcc.py"}.isdisjoint(built)
    for name in built:
        if name.startswith("leftfold/tools/") and name.endswith(".py"):
            for file in files_imported_by(ROOT / name.removeprefix("leftfold/")):
                assert f"leftfold/{file.relative_to(ROOT)}" in built, name
    # A benchmark compiles the ring, where it is installed.
    for source in (name for name in built if name.endswith((".c", ".h"))):
        text = (ROOT / source.removeprefix("leftfold/")).read_text()
        for header in re.findall(r'^#include "(.+)"', text, re.MULTILINE):
            assert f"leftfold/shm/{header}" in built, source


BUILD_SCRIPT = """
import os, platform, sys
from setuptools import Distribution
distribution = Distribution({"script_name": "setup.py"})
distribution.parse_config_files()
exec(sys.argv[1])
distribution.get_command_obj("build").build_base = sys.argv[2]
distribution.run_command("build_ext")
"""
FREE_THREADED = "import sysconfig; sysconfig.get_config_vars()['Py_GIL_DISABLED'] = 1"


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("system", "needed"),
    [
        ("platform.system = lambda: 'FreeBSD'", "Linux, macOS or Windows, and this is FreeBSD"),
        ("platform.system = lambda: 'Windows'", "its wheel on Windows"),
        ("platform.libc_ver = lambda: ('glibc', '2.17')", "glibc 2.26 or later"),
        (FREE_THREADED, "a Python with the GIL"),
        (f"{FREE_THREADED}; distribution.run_command('bdist_wheel')", "a Python with the GIL"),
        ("platform.libc_ver = lambda: ('', ''); os.environ['CC'] = 'cc -nostdinc'", "musl-dev"),
    ],
)
def test_an_unsupported_system_gets_a_one_line_error(
    system: str, needed: str, tmp_path: Path
) -> None:
    command = [sys.executable, "-W", "ignore", "-c", BUILD_SCRIPT, system, tmp_path]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    assert result.returncode == 1
    (message,) = result.stderr.splitlines()
    assert needed in message
    assert "tools/deployment/Containerfile" in message


MODULE_NAME = """
command = distribution.get_command_obj("build_ext")
command.ensure_finalized()
sys.exit(command.get_ext_filename("leftfold.actors._native"))
"""


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("target", "name"),
    [
        (cross.LINUX_ARM, "_native.cpython-315-aarch64-linux-gnu.so"),
        (cross.MACOS_ARM, "_native.cpython-315-darwin.so"),
        (cross.WINDOWS, "_native.cp315-win_amd64.pyd"),
    ],
)
def test_a_cross_built_module_has_the_name_that_its_platform_imports(
    target, name, tmp_path, monkeypatch
):
    monkeypatch.setattr(cross, "compiler", lambda *_: ["cc"])
    variables = os.environ | cross.build_variables(target, tmp_path, tmp_path)
    command = [sys.executable, "-W", "ignore", "-c", BUILD_SCRIPT, MODULE_NAME, tmp_path]
    result = subprocess.run(
        command, cwd=ROOT, env=variables, capture_output=True, text=True, check=False
    )

    assert result.stderr == f"leftfold/actors/{name}\n"


def test_a_module_that_is_named_for_the_building_machine_is_found(tmp_path):
    stray = f"leftfold/shm/_native{cross.LINUX.suffix}"
    with ZipFile(wheel := tmp_path / "leftfold.whl", "w") as archive:
        for name in (stray, f"leftfold/actors/_native{cross.LINUX_ARM.suffix}", "leftfold/a.py"):
            archive.writestr(name, "")

    assert wheels.foreign_modules(wheel, cross.LINUX_ARM) == [stray]


def test_every_file_names_the_same_python():
    version = f"3.{PYTHON_MINOR}"
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert project["requires-python"] == f">={version}"
    assert (ROOT / ".python-version").read_text() == f"{version}\n"
    for name in (
        ".github/workflows/ci.yml",
        "tools/deployment/Containerfile",
        "tools/commands/new_project/compose.yaml.in",
    ):
        assert {*re.findall(r"python:(3\.\d+)", (ROOT / name).read_text())} == {version}


EXAMPLE_PATHS = """
from typing import assert_type

from leftfold.actors import cache, ledger
from leftfold.actors.examples.cache import Cache
from leftfold.actors.examples.exchange.order_book import Book
from leftfold.actors.examples.ledger import Deposit
from leftfold.actors.exchange import order_book

assert_type(ledger.Deposit("alice", 1), Deposit)
assert_type(order_book.Book(), Book)
assert_type(cache.Cache(), Cache)
"""


@pytest.mark.long
def test_type_checkers_find_a_bundled_app_under_both_of_its_paths(tmp_path: Path) -> None:
    script = BUILD_SCRIPT.replace("build_ext", "build_py")
    subprocess.run(
        [sys.executable, "-W", "ignore", "-c", script, "", tmp_path], cwd=ROOT, check=True
    )
    (built,) = tmp_path.glob("lib*")
    (built / "sample.py").write_text(EXAMPLE_PATHS)
    settings = {"typeCheckingMode": "strict", "reportMissingModuleSource": False}
    (built / "pyrightconfig.json").write_text(json.dumps(settings))
    examples = ROOT / "actors/examples"

    for file in set(examples.rglob("*.py")) - {examples / "__init__.py"}:
        assert (built / "leftfold/actors" / file.relative_to(examples).with_suffix(".pyi")).exists()
    for checker in (
        ["basedpyright", "--pythonpath", sys.executable],
        ["mypy", "--follow-imports=silent"],
    ):
        subprocess.run([sys.executable, "-m", *checker, "sample.py"], cwd=built, check=True)
