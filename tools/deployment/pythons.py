"""Finds the supported Pythons on this machine, and runs tests on them.

    python3 -m tools.deployment.pythons                            `make pythons`
    python3 -m tools.deployment.pythons --newest FOLDER TEST...    for .ci/run

With `--build`, the second only prepares the tests, and a later run in the same folder runs them.

Each Python runs `make test` in its own copy of the working tree, because the C modules are built in
place, and those that a newer Python has built do not work on an older one. This program uses only
the standard library, since it runs before leftfold is installed.
"""

import argparse
import os
import re
import runpy
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
IS_USABLE = "import ensurepip, sysconfig; assert not sysconfig.get_config_var('Py_GIL_DISABLED')"


def supported_versions() -> list[str]:
    """The versions in the classifiers of pyproject.toml, oldest first."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    return re.findall(r"Python :: (3\.\d+)", "\n".join(project["classifiers"]))


def find_python(version: str) -> Path | None:
    """An interpreter of this version that leftfold can be installed on, from the PATH or pyenv."""
    pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv"))
    on_path = (shutil.which(f"python{version}", path=folder) for folder in os.get_exec_path())
    for python in filter(None, [*on_path, *pyenv.glob(f"versions/{version}.*/bin/python")]):
        # pyenv puts programs on the PATH for versions that are not selected, and these fail.
        check = subprocess.run([python, "-c", IS_USABLE], capture_output=True, check=False)
        if check.returncode == 0:
            return Path(python)
    return None


def create_environment(folder: Path, *arguments: str, **variables: str) -> bool:
    """Install packages from conda-forge; False without micromamba, or if that fails."""
    if shutil.which("micromamba") is None:
        return False
    channel = ["--override-channels", "--channel", "conda-forge"]
    command = ["micromamba", "create", "--yes", "--prefix", folder, *channel, *arguments]
    environment = os.environ | variables
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if result.returncode:
        print(result.stdout + result.stderr, file=sys.stderr)
    return result.returncode == 0


def install_python(version: str, folder: Path) -> Path | None:
    """Install an interpreter from conda-forge; None if that is impossible."""
    python = folder / f"bin/python{version}"
    return python if python.exists() or create_environment(folder, f"python={version}") else None


def copy_tree(copy: Path) -> None:
    """Copy the files that git does not ignore into a new repository: a test lists them with git."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in os.fsdecode(subprocess.check_output(listing, cwd=ROOT)).split("\0"):
        if name and os.path.lexists(ROOT / name):
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, copy / name, follow_symlinks=False)
    for arguments in (["init", "--quiet"], ["add", "--all"]):
        subprocess.run(["git", *arguments], cwd=copy, check=True)


def passes(python: Path, folder: Path, tests: Sequence[str] = (), target: str = "test") -> bool:
    """Run these tests, or the whole suite. The virtual environment is left in `folder`/venv."""
    print(f"Running `make {target}` with {python}.", flush=True)
    if not (folder / "leftfold").exists():
        copy_tree(folder / "leftfold")
    settings = [f"PYTHON={python}", f"VENV={folder / 'venv'}", f"TESTS={' '.join(tests)}"]
    command = ["make", "--no-print-directory", target, *settings]
    # The tests' data is outside the tree, so the copy would not find it.
    data = runpy.run_path(str(ROOT / "tests/support/paths.py"))["DATA"]
    environment = os.environ | {"LEFTFOLD_DATA": str(data.resolve())}
    result = subprocess.run(command, cwd=folder / "leftfold", env=environment, check=False)
    return result.returncode == 0


def run_on_each() -> bool:
    """Run the suite on each version that is found, and print a summary."""
    results: dict[str, bool | None] = {}
    for version in supported_versions():
        with tempfile.TemporaryDirectory(prefix="leftfold-python-") as folder:
            python = find_python(version)
            results[version] = None if python is None else passes(python, Path(folder))
    for version, result in results.items():
        words = {True: "passed", False: "FAILED", None: f"not tested: no python{version} was found"}
        print(f"Python {version}: {words[result]}")
    return set(results.values()) - {None} == {True}


def run_on_newest(folder: Path, tests: Sequence[str], target: str = "test") -> bool:
    """Run tests on the newest supported version. If there is none, say so without failing."""
    version = supported_versions()[-1]
    python = find_python(version) or install_python(version, folder / "python")
    if python is None:
        print(
            f"NOT TESTED on Python {version}: there is no python{version} on the PATH, and no "
            "micromamba that could install it from conda-forge.",
            file=sys.stderr,
        )
        return True
    return passes(python, folder, tests, target)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Run tests on other versions of Python.")
    parser.add_argument("--newest", type=Path, metavar="FOLDER", help="test only the newest, there")
    parser.add_argument("tests", nargs="*", help="with --newest: what to run, if not the suite")
    parser.add_argument("--build", action="store_true", help="with --newest: only build")
    options = parser.parse_args()
    target = "bytecode" if options.build else "test"
    passed = (
        run_on_newest(options.newest.resolve(), options.tests, target)
        if options.newest
        else run_on_each()
    )
    sys.exit(0 if passed else 1)
