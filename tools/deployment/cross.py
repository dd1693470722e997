"""Compiles leftfold for other platforms, with Zig's C compiler and Python's files from conda-forge.

    python3 -m tools.deployment.cross FOLDER    for .ci/run

The *portable extension* is the C of `leftfold.actors`, with which an app can be developed and
tested on systems that cannot run a replica. As a program, this module checks that the portable
extension compiles for macOS and Windows without warnings. It uses only the standard library, since
wheels.py runs before leftfold is installed.
"""

import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
PYTHON = sysconfig.get_python_version()
"""A module is built for one version of Python, which is the one that runs this program."""
ZIG = "ziglang>=0.17,<0.18"


class Target(NamedTuple):
    """A platform, by the names that wheels, Zig and conda have for it."""

    tag: str
    triple: str
    conda: str
    suffix: str
    """The suffix of an extension module's file on this platform."""

    @property
    def is_linux(self) -> bool:
        """Whether this platform can run a replica."""
        return self.tag.startswith("linux")


ABI = PYTHON.replace(".", "")
LINUX = Target(
    "linux_x86_64", "x86_64-linux-gnu.2.26", "linux-64", f".cpython-{ABI}-x86_64-linux-gnu.so"
)
LINUX_ARM = Target(
    "linux_aarch64",
    "aarch64-linux-gnu.2.26",
    "linux-aarch64",
    f".cpython-{ABI}-aarch64-linux-gnu.so",
)
MACOS = Target("macosx_11_0_x86_64", "x86_64-macos.11.0", "osx-64", f".cpython-{ABI}-darwin.so")
MACOS_ARM = Target(
    "macosx_11_0_arm64", "aarch64-macos.11.0", "osx-arm64", f".cpython-{ABI}-darwin.so"
)
WINDOWS = Target("win_amd64", "x86_64-windows-gnu", "win-64", f".cp{ABI}-win_amd64.pyd")
TARGETS = (LINUX, LINUX_ARM, MACOS, MACOS_ARM, WINDOWS)
UNAVAILABLE = "that needs micromamba, and Python for that platform from conda-forge"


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


def fetch_python(
    target: Target, folder: Path, *, runnable: bool = False, version: str = f"={PYTHON}"
) -> Path | None:
    """Unpack the target's Python below `folder`; None if it is unavailable. Its dependencies are
    fetched only with `runnable`, since compiling needs none of them.
    """
    prefix = folder / target.conda
    options = ["--platform", target.conda, "--no-pyc", *([] if runnable else ["--no-deps"])]
    # micromamba cannot detect the version of another system.
    systems = {"CONDA_OVERRIDE_WIN": "10", "CONDA_OVERRIDE_OSX": "11"}
    systems["CONDA_OVERRIDE_GLIBC"] = "2.28"
    is_created = create_environment(prefix, *options, f"python{version}", **systems)
    return prefix if is_created else None


def headers_of(python: Path) -> Path:
    """The folder of Python.h in an unpacked Python."""
    return next(python.glob("include/**/Python.h")).parent


def fetch_headers(target: Target, folder: Path) -> Path | None:
    """Fetch Python's headers for a check that links nothing, as `fetch_python` does.

    Only pyconfig.h differs by platform, so it may come from an older Python while conda-forge lacks
    the current one for that platform.
    """
    python = fetch_python(target, folder, version=f"<={PYTHON}.999")
    if python is not None:
        # Replace all other headers with those of the Python that runs this program.
        own_headers = sysconfig.get_path("include")
        pyconfig = shutil.ignore_patterns("pyconfig.h")
        shutil.copytree(own_headers, headers_of(python), ignore=pyconfig, dirs_exist_ok=True)
    return python


def compiler(target: Target, tools: Path, python: Path) -> list[str]:
    """The command that compiles for a target. `tools` has the programs of an environment with ZIG."""
    zig = next(tools.parent.glob("lib/python*/site-packages/ziglang/zig"))
    return [str(zig), "cc", "-target", target.triple, f"-I{headers_of(python)}"]


def build_variables(target: Target, tools: Path, python: Path) -> dict[str, str]:
    """The environment variables with which setuptools builds for a target."""
    command = compiler(target, tools, python)
    libraries: list[str] = []
    if target is WINDOWS:
        libraries = [f"-L{python / 'libs'}", f"-lpython{ABI}"]
    elif not target.is_linux:
        libraries = ["-undefined", "dynamic_lookup"]
    return {
        "CC": shlex.join(command),
        # These replace the flags that Python was built with, which are for this machine.
        "CFLAGS": "-DNDEBUG -fwrapv -g0 -Wno-unused-command-line-argument",
        "LDSHARED": shlex.join([*command, "-shared", "-s", *libraries]),
        "SETUPTOOLS_EXT_SUFFIX": target.suffix,
    }


def compiles(target: Target, tools: Path, python: Path) -> bool:
    """Compile each file of the portable extension, and print the errors and warnings."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    modules = {
        each["name"]: each["sources"] for each in project["tool"]["setuptools"]["ext-modules"]
    }
    folders = [ROOT / name for name in modules["leftfold.actors._native"]]
    includes = {f"-I{header.parent}" for folder in folders for header in folder.rglob("*.h")}
    includes.add(f"-I{ROOT / 'shm'}")  # The folder shm has invariant.h.
    command = [*compiler(target, tools, python), *includes]
    command += [
        "-std=gnu11",
        "-O0",
        "-g0",
        "-fno-sanitize=undefined",
        "-Wall",
        "-Wextra",
        "-Werror",
    ]

    def compile_file(source: Path) -> bool:
        output = python / f"{source.parent.name}-{source.stem}.o"
        return subprocess.run([*command, "-c", source, "-o", output], check=False).returncode == 0

    sources = [source for folder in folders for source in folder.rglob("*.c")]
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        return all(list(pool.map(compile_file, sources)))


def check(folder: Path) -> bool:
    """Compile for macOS and Windows. If a Python is unavailable, say so without failing."""
    tools = folder / "tools/bin"
    subprocess.run([sys.executable, "-m", "venv", tools.parent], check=True)
    subprocess.run([tools / "pip", "install", "--quiet", "--no-compile", ZIG], check=True)
    results: list[bool] = []
    for target in (MACOS_ARM, WINDOWS):
        if (python := fetch_headers(target, folder)) is None:
            print(f"NOT COMPILED for {target.tag}: {UNAVAILABLE}.", file=sys.stderr)
            continue
        results.append(compiles(target, tools, python))
        print(f"Compiling for {target.tag}: {'passed' if results[-1] else 'FAILED'}", flush=True)
    return all(results)


if __name__ == "__main__":
    sys.exit(0 if check(Path(sys.argv[1]).resolve()) else 1)
