"""The rig: namespaces in which container engines run without touching the machine.

Its network has no link to the machine's, its changes to system folders go to overlays, and its
cgroups lie below those of the test. Its processes end with the test's, even after a kill -9.
"""

import contextlib
import os
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any

import pytest
from attrs import frozen

from .downloads import ENGINES, TOOLS, download

ADDRESS = "10.88.0.1"
"""The rig's own, on the bridge of the pods."""
NAMESPACES = ("--net", "--mount", "--uts", "--ipc", "--cgroup", "--pid")
CGROUPS = Path("/sys/fs/cgroup")
CPU_SHARES = 8192
"""By default, the whole rig would weigh as much as one process outside it, which has 1024."""
PATIENCE_S = 600
POLL_S = 1


@frozen
class Rig:
    """Runs shell commands in the namespaces, from the current directory."""

    directory: Path
    cgroups: list[Path]
    init_pid: int

    def spawn(self, command: str, **options: Any) -> "subprocess.Popen[str]":
        """Start a command. The options are those of Popen."""
        script = f"cd {shlex.quote(os.getcwd())}\n{command}"
        enter = ["nsenter", f"--target={self.init_pid}", *NAMESPACES]
        return subprocess.Popen(
            _in_cgroups(self.cgroups, *enter, "bash", "-e", "-o", "pipefail", "-c", script),
            env=_environment(self.directory),
            text=True,
            **options,
        )

    def run(self, command: str, input: str = "") -> "subprocess.CompletedProcess[str]":
        """Run a command that may fail."""
        pipe = subprocess.PIPE
        limited = f"timeout {PATIENCE_S} bash -e -o pipefail -c {shlex.quote(command)}"
        with self.spawn(limited, stdin=pipe, stdout=pipe, stderr=pipe) as process:
            output, errors = process.communicate(input)
        return subprocess.CompletedProcess(command, process.returncode, output, errors)

    def shell(self, command: str, input: str = "") -> str:
        """The output of a command that must succeed."""
        print(time.strftime("%T $"), command, flush=True)
        result = self.run(command, input)
        assert result.returncode == 0, f"{command}\n{result.stdout}{result.stderr}"
        return result.stdout

    def wait_for(self, command: str, text: str = "") -> None:
        """Repeat a command until it succeeds and prints this text."""

        def is_done() -> bool:
            result = self.run(command)
            return result.returncode == 0 and text in result.stdout + result.stderr

        print(time.strftime("%T waiting for"), command, repr(text), flush=True)
        eventually(is_done, f"{command} prints {text!r}")

    def daemon(self, name: str, command: str) -> None:
        """Start a server in the rig's directory, where it has NAME.log and NAME.pid."""
        start = f"setsid {' '.join(command.split())} </dev/null >{name}.log 2>&1"
        self.shell(f"cd {self.directory}; {start} & echo $! >{name}.pid")


def eventually(condition: Callable[[], object], what: str) -> None:
    """Wait for something that takes the engines a while, and is expensive to ask for."""
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(POLL_S)


@contextlib.contextmanager
def running_rig(directory: Path) -> Generator[Rig]:
    """Create the namespaces, or skip the test with the kernel's reason. Only logs are left."""
    if os.geteuid() != 0:
        pytest.skip("the container rig needs root")
    if not (CGROUPS / "cpu/cpu.shares").exists():
        pytest.skip("the container rig needs cgroup v1")
    with contextlib.ExitStack() as stack:
        stack.callback(_remove_subfolders, directory)
        try:
            cgroups = [stack.enter_context(_cgroup(parent)) for parent in _own_cgroups()]
        except OSError as error:
            pytest.skip(f"the container rig cannot create its cgroups: {error}")
        download()
        unshare = ["unshare", *NAMESPACES, "--kill-child", "--mount-proc"]
        script = [str(Path(__file__).with_name("init.sh")), str(ENGINES), ADDRESS]
        parent = subprocess.Popen(
            _in_cgroups(cgroups, *unshare, "sh", *script),
            cwd=directory,
            env=_environment(directory),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        stack.enter_context(parent)
        assert parent.stdout is not None
        if (line := parent.stdout.readline().strip()) != "ready":
            pytest.skip(f"the kernel does not allow the container rig: {line}")
        init_pid = int(subprocess.check_output(["pgrep", "--parent", str(parent.pid)]))
        yield Rig(directory, cgroups, init_pid)


def create_cgroup(folder: Path) -> None:
    """Create a cgroup that may use all the cores of its parent."""
    folder.mkdir()
    for name in ("cpuset.cpus", "cpuset.mems"):
        if (folder / name).exists():
            (folder / name).write_text((folder.parent / name).read_text())


def _own_cgroups() -> list[Path]:
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    return [
        CGROUPS / controllers.removeprefix("name=") / path.lstrip("/")
        for _, controllers, path in lines
        if controllers
    ]


@contextlib.contextmanager
def _cgroup(parent: Path) -> Generator[Path]:
    folder = parent / f"leftfold-rig-{os.getpid()}"

    def is_removed() -> bool:
        with contextlib.suppress(OSError):  # Its last processes are still exiting.
            for child, _, _ in os.walk(folder, topdown=False):
                os.rmdir(child)
        return not folder.exists()

    create_cgroup(folder)
    try:
        if (folder / "cpu.shares").exists():
            (folder / "cpu.shares").write_text(str(CPU_SHARES))
        yield folder
    finally:
        eventually(is_removed, f"{folder} is empty")


def _in_cgroups(cgroups: list[Path], *command: str) -> list[str]:
    moves = [f"echo $$ >{shlex.quote(str(folder))}/cgroup.procs" for folder in cgroups]
    return ["sh", "-ec", "\n".join([*moves, 'exec "$@"']), "-", *command]


def _environment(directory: Path) -> dict[str, str]:
    """None of the user's variables, which could name a real engine or cluster."""
    return {
        "PATH": f"{sys.prefix}/bin:{TOOLS}/bin:/usr/sbin:/usr/bin:{os.environ['PATH']}",
        "HOME": str(directory),
        "LANG": "C.UTF-8",
        "DOCKER_BUILDKIT": "1",
    }


def _remove_subfolders(directory: Path) -> None:
    for folder in filter(Path.is_dir, directory.iterdir()):
        shutil.rmtree(folder)
