"""Builds leftfold's wheel for another platform, and installs it on that platform's CPython: for
Windows under Wine, and for ARM Linux under qemu."""

import os
import shlex
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

import pytest
from attrs import frozen
from paths import ROOT

from leftfold.tools.deployment import cross, wheels

ARM_LIBRARIES = Path("/usr/aarch64-linux-gnu")
FOR_TESTS = (
    "pytest",
    "pytest-timeout",
    "hypothesis",
    "freezegun",
    "mpmath",
    "colorama",
    "annotated-types",
)


@frozen
class OtherPython:
    """An interpreter that has leftfold installed."""

    command: list[str]
    variables: dict[str, str]

    def start(self, *arguments: str | Path, cwd: Path, **variables: str) -> subprocess.Popen[str]:
        """Its stdout and stderr are one pipe. Wine cannot hand every kind of file to Python."""
        return subprocess.Popen(
            [*self.command, *arguments],
            cwd=cwd,
            env=self.variables | variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
        )

    def run(self, *arguments: str | Path, cwd: Path, code: int = 0, **variables: str) -> str:
        """Return the output, after checking the exit code."""
        process = self.start(*arguments, cwd=cwd, **variables)
        output, _ = process.communicate()
        assert process.returncode == code, output
        return output


def build_wheel(target: cross.Target, folder: Path) -> tuple[Path, Path]:
    """The wheel of the working tree, and the folder of the target's Python."""
    python = cross.fetch_python(target, folder, runnable=True)
    if python is None:
        pytest.skip(cross.UNAVAILABLE)
    tools, source = wheels.prepare(folder)
    return wheels.cross_build(tools, source, target, python), python


def pip_for(action: str, tags: list[str], *arguments: str | Path) -> None:
    """Run this machine's pip for another platform. It evaluates markers as on this one."""
    options = [f"--python-version={cross.PYTHON}", *(f"--platform={tag}" for tag in tags)]
    wheels.run(sys.executable, "-m", "pip", action, "--only-binary=:all:", *options, *arguments)


def portable_dependencies() -> list[str]:
    """All but those that only a replica needs."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    return [line.partition(";")[0] for line in project["dependencies"] if "linux" not in line]


def clean_variables() -> dict[str, str]:
    return {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("PYTHON", "PYTEST", "PIP_", "LEFTFOLD_")) and name != "CI"
    }


@contextmanager
def on_windows(folder: Path) -> Generator[OtherPython]:
    """Windows' own pip installs the wheel into an empty virtual environment."""
    if shutil.which("wine") is None:
        pytest.skip("this needs Wine: apt install wine wine64")
    wheel, python = build_wheel(cross.WINDOWS, folder)
    needed = portable_dependencies()
    pip_for("download", [cross.WINDOWS.tag], "--dest", folder / "wheels", *needed, *FOR_TESTS)
    variables = clean_variables() | {"WINEPREFIX": str(folder / "wine"), "WINEDEBUG": "-all"}
    # Otherwise the first program would start the server, which would keep that program's pipe open.
    (folder / "wine").mkdir(exist_ok=True)
    silent = {"env": variables, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    subprocess.run(["wineserver", "--persistent"], check=True, **silent)
    try:
        subprocess.run(["wine", "wineboot"], check=True, **silent)
        base = OtherPython(["wine", str(python / "python.exe")], variables)
        base.run("-m", "venv", "venv", cwd=folder)
        windows = OtherPython(["wine", str(folder / "venv/Scripts/python.exe")], variables)
        install = ("-m", "pip", "install", "--no-index", "--no-compile", "--find-links", "wheels")
        windows.run(*install, os.path.relpath(wheel, folder), *FOR_TESTS, cwd=folder)
        yield windows
    finally:
        subprocess.run(["wineserver", "--kill"], check=False, **silent)  # Only this prefix's.


def on_arm(folder: Path) -> OtherPython:
    """The interpreter is a script that starts qemu, so that a replica can start it again."""
    qemu = shutil.which("qemu-aarch64-static")
    if qemu is None or not ARM_LIBRARIES.exists():
        pytest.skip("this needs qemu: apt install qemu-user-static libc6-arm64-cross")
    wheel, python = build_wheel(cross.LINUX_ARM, folder)
    tags = [cross.LINUX_ARM.tag, "manylinux2014_aarch64"]
    tags += [f"manylinux_2_{minor}_aarch64" for minor in range(17, 35)]
    packages = python / f"lib/python{cross.PYTHON}/site-packages"
    # posix-ipc has no wheel for this Python, and cannot be cross-compiled.
    pip_for("install", tags, "--no-compile", "--target", packages, *portable_dependencies())
    pip_for("install", tags, "--no-compile", "--target", packages, "--no-deps", wheel)
    script = python / "bin/emulated-python"
    emulator = shlex.join([qemu, "-L", str(ARM_LIBRARIES), "-0", str(script)])
    script.write_text(f'#!/bin/sh\nexec {emulator} "$(dirname "$0")/python{cross.PYTHON}" "$@"\n')
    script.chmod(0o755)
    return OtherPython([str(script)], clean_variables())
