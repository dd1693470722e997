"""`make wheel`: builds leftfold's wheels, and puts them into one folder with those they depend on.

    python3 -m tools.deployment.wheels FOLDER

They are built from the source archive, for the version of Python that runs this program; auditwheel
tags the Linux wheels with the oldest glibc that they run on. The wheels for other platforms are
cross-compiled (cross.py). Dependencies are downloaded for Linux only. This machine's wheel is then
installed from the folder alone, and runs the README's bank. Anything that cannot be built or tested
is reported. This program uses only the standard library, since it runs before leftfold is
installed.
"""

import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from zipfile import ZipFile

from . import cross
from .cross import PYTHON, ROOT

EXTRAS = ("age", "s3", "prometheus", "web", "webhooks")
COMPILED = "posix-ipc"
"""The dependency that publishes no wheels for this Python."""


def main(folder: Path) -> None:
    """Build and test the wheels. Exits with a message if something fails."""
    if sys.platform != "linux":
        sys.exit(
            "leftfold's wheels are built on Linux: elsewhere, use tools/deployment/Containerfile."
        )
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="leftfold-wheels-") as scratch_name:
        scratch = Path(scratch_name)
        tools, source = prepare(scratch)
        shutil.copy(source, folder)
        own_tag = f"linux_{platform.machine()}"
        native = publish(tools, build(tools, source, own_tag), folder)
        for target in (target for target in cross.TARGETS if target.tag != own_tag):
            if (python := cross.fetch_python(target, scratch)) is None:
                print(f"No wheel for {target.tag}: {cross.UNAVAILABLE}.")
                continue
            publish(tools, cross_build(tools, source, target, python), folder)
        smoke_test(native, scratch / "installed")
        print("The README's bank runs.", flush=True)


def prepare(scratch: Path) -> tuple[Path, Path]:
    """Install the build tools, and build the source archive. Returns the folder of their programs,
    and the archive."""
    tools = scratch / "tools/bin"
    run(sys.executable, "-m", "venv", tools.parent)
    run(tools / "pip", "install", "--no-compile", "build", "auditwheel>=6.8", "patchelf", cross.ZIG)
    run(tools / "pyproject-build", "--sdist", "--outdir", scratch, ROOT)
    (source,) = scratch.glob("*.tar.gz")
    return tools, source


def build(tools: Path, source: Path, tag: str, **variables: str) -> Path:
    """Build the wheel for a platform, in a folder of its own."""
    raw = source.parent / tag
    options = ["--no-deps", "--no-cache-dir", f"--config-settings=--build-option=--plat-name={tag}"]
    run(tools / "pip", "wheel", *options, "--wheel-dir", raw, source, **variables)
    (wheel,) = raw.iterdir()
    return wheel


def cross_build(tools: Path, source: Path, target: cross.Target, python: Path) -> Path:
    """Build the wheel for another platform, whose Python is unpacked in `python`."""
    wheel = build(tools, source, target.tag, **cross.build_variables(target, tools, python))
    if strays := foreign_modules(wheel, target):
        sys.exit(f"Python on {target.tag} would not find {', '.join(strays)} in {wheel.name}.")
    return wheel


def foreign_modules(wheel: Path, target: cross.Target) -> list[str]:
    """The wheel's compiled modules that are not named as the target's Python expects."""
    with ZipFile(wheel) as archive:
        modules = [name for name in archive.namelist() if name.endswith((".so", ".pyd"))]
    return [name for name in modules if not name.endswith(target.suffix)]


def publish(tools: Path, wheel: Path, folder: Path) -> Path:
    """Copy a wheel into the folder; one for Linux gets its final tag, and its dependencies."""
    # `build` has named the wheel's folder after its platform, as in linux_x86_64.
    system, _, machine = wheel.parent.name.partition("_")
    if system == "linux":
        wheel = repair(tools, wheel.parent)
        for older in folder.glob(f"leftfold-*linux*_{machine}.whl"):  # pip might prefer its tag.
            older.unlink()
    wheel = Path(shutil.copy(wheel, folder))
    is_tested = machine == platform.machine()
    print(f"Built {wheel}{'' if is_tested else ', which is not tested here'}.", flush=True)
    if system == "linux":
        fetch_dependencies(tools, wheel, machine)
    return wheel


def repair(tools: Path, raw: Path) -> Path:
    """Tag the one wheel in this folder with the oldest glibc that it runs on."""
    tagged = raw.with_name(f"{raw.name}-tagged")
    path = f"{tools}:{os.environ['PATH']}"
    run(tools / "auditwheel", "repair", "--wheel-dir", tagged, *raw.iterdir(), PATH=path)
    (repaired,) = tagged.iterdir()
    return repaired


def fetch_dependencies(tools: Path, wheel: Path, machine: str) -> None:
    """Download this wheel's dependencies next to it, for a C library as old as its own."""
    # pip takes only the platforms that are listed, so list each glibc from the wheel's own down to
    # 2.17, which is also called manylinux2014.
    tags = wheel.stem.rpartition("-")[2].split(".")
    if glibc := re.search(r"manylinux_2_(\d+)", wheel.name):
        tags += [f"manylinux_2_{minor}_{machine}" for minor in range(int(glibc[1]), 16, -1)]
        tags.append(f"manylinux2014_{machine}")
    platforms = [f"--platform={tag}" for tag in tags]
    download = [
        tools / "pip",
        "download",
        "--only-binary=:all:",
        "--dest",
        wheel.parent,
        *platforms,
    ]
    needed = requirements()
    (compiled,) = (line for line in needed if line.startswith(COMPILED))
    run(*download, *(line for line in needed if line != compiled))
    # A wheel of COMPILED may have been published by now. It is built only if the download fails.
    if subprocess.run([*download, compiled], capture_output=True, check=False).returncode:
        compile_dependency(tools, compiled, machine, wheel.parent)


def compile_dependency(tools: Path, requirement: str, machine: str, folder: Path) -> None:
    """Build a dependency's wheel. Its build runs programs, so it cannot be cross-compiled."""
    if machine != platform.machine():
        print(
            f"No wheel of {COMPILED} for Python {PYTHON} on {machine}: none is published, so run "
            "`make wheel` on such a machine, or install there with a C compiler and an index."
        )
        return
    raw = tools.parents[1] / COMPILED
    run(tools / "pip", "wheel", "--no-deps", "--wheel-dir", raw, requirement)
    print(f"Built {shutil.copy(repair(tools, raw), folder)}.", flush=True)


def requirements() -> list[str]:
    """The packages that leftfold and EXTRAS need on Linux."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    extras = (line for extra in EXTRAS for line in project["optional-dependencies"][extra])
    return [*project["dependencies"], *extras]


def smoke_test(wheel: Path, directory: Path) -> None:
    """Install the wheel in an empty folder, with no index or compiler, and run the bank."""
    programs = directory / "venv/bin"
    run(sys.executable, "-m", "venv", programs.parent)
    run(
        programs / "pip",
        "install",
        "--no-index",
        "--only-binary=:all:",
        "--find-links",
        wheel.parent,
        wheel,
    )
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    files = dict(re.findall(r"```python\n# (\w+\.py)\n(.*?)```", readme, re.DOTALL))
    (directory / "bank.py").write_text(files["bank.py"])
    command = [
        programs / "leftfold",
        "run",
        "bank:app",
        "--port=0",
        "--json",
        f"--end-with={os.getpid()}",
    ]
    with subprocess.Popen(command, cwd=directory, env={}, stdout=subprocess.PIPE) as replica:
        try:
            assert replica.stdout is not None
            events = map(json.loads, replica.stdout)
            port = next(
                (event["address"][1] for event in events if event["event"] == "ready"), None
            )
            if port is None:
                sys.exit("The bank does not start: see above.")
            (directory / "client.py").write_text(files["client.py"].replace("7700", str(port)))
            printed = run(programs / "python", "-E", directory / "client.py")
        finally:
            replica.terminate()
    if f"$ python client.py\n{printed}```" not in readme:
        sys.exit(f"The bank does not reply as the README shows:\n{printed}")


def run(*command: str | Path, **variables: str) -> str:
    """Return a program's stdout. If it fails, exit with all its output."""
    result = subprocess.run(
        command, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    if result.returncode:
        sys.exit(f"{result.stdout}{result.stderr}Command failed: {' '.join(map(str, command))}")
    return result.stdout


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
