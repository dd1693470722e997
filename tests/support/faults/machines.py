"""Machines and containers for tests, made of namespaces: each has its own network, processes and root.

A root is in memory, and holds the system's programs, read-only, and what the test mounts. The machines
are joined by a bridge that leads nowhere else, and find each other by one hosts file. Ending the first
process of a machine removes all of it.
"""

import contextlib
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Generator, Mapping, Sequence
from pathlib import Path

import pytest
from attrs import define, field
from paths import ROOT
from processes.replica import DEADLINE_S, wait_until

from faults.network import network

UNSHARE = ("unshare", "--mount", "--net", "--pid", "--ipc", "--uts", "--fork", "--kill-child")
PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
SYSTEM = ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc/ld.so.cache", "/etc/login.defs")
INSTALLATION = {
    str(path): path
    for path in (
        # Their parts, since a temporary environment itself is closed to other users.
        *(
            Path(prefix, part)
            for prefix in (sys.base_prefix, sys.prefix)
            for part in ("bin", "lib", "lib64", "pyvenv.cfg")
        ),
        *(ROOT / folder for folder in ("actors", "raft", "runtime", "shm", "tools")),
    )
    if path.exists()
}
"""The mounts that give a machine the Python and the leftfold of this test."""
BOOT = """
umask 022
mount -t tmpfs -o mode=755 root "$0"
cd "$0"
share() {
    if [ -d "$2" ]; then mkdir -p ".$3"; else mkdir -p ".${3%/*}"; [ -e ".$3" ] || : > ".$3"; fi
    mount --bind -o "$1" "$2" ".$3"
}
mkdir -p proc dev/shm etc/systemd/system var/lib
mkdir -m 1777 tmp var/tmp
mount -t proc proc proc
mount -t tmpfs -o size=64m shm dev/shm
share rw /dev/null /dev/null
share rw /dev/urandom /dev/urandom
echo root:x:0:0::/:/bin/sh > etc/passwd
echo root:x:0: > etc/group
echo 'hosts: files' > etc/nsswitch.conf
ip link set lo up
"""


@define
class Machine:
    """One machine; `log` has the output of all that runs in its background."""

    address: str
    process: "subprocess.Popen[bytes]"
    pid: int
    log: Path
    started: list["subprocess.Popen[bytes]"] = field(factory=list)

    def shell(self, script: str) -> str:
        """Run a script there as root; what it prints."""
        ran = subprocess.run(
            self._entering(script),
            env={"PATH": PATH},
            capture_output=True,
            text=True,
            timeout=3 * DEADLINE_S,
            check=False,
        )
        assert ran.returncode == 0, f"{script}\n{ran.stdout}{ran.stderr}"
        return ran.stdout

    def spawn(self, script: str) -> None:
        """The same in the background."""
        with self.log.open("ab") as log:
            self.started.append(
                subprocess.Popen(self._entering(script), env={"PATH": PATH}, stdout=log, stderr=log)
            )

    def wait_for(self, text: str) -> None:
        """Wait until this is in the output."""
        wait_until(lambda: text in self.log.read_text(), f"{text} in {self.log}")

    def end(self, number: int = signal.SIGKILL) -> int:
        """Send a signal to its first process; the exit code of that."""
        if self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)
        for process in (*self.started, self.process):
            process.wait(DEADLINE_S)
        self.process.stdin.close()
        return self.process.returncode

    def _entering(self, script: str) -> list[str]:
        return [
            "nsenter",
            f"--target={self.pid}",
            "-m",
            "-n",
            "-p",
            "-i",
            "-u",
            "-r",
            "-w",
            "sh",
            "-ec",
            f"umask 022\n{script}",
        ]


@define
class Machines:
    """The machines of one test."""

    directory: Path
    addresses: dict[str, str] = field(factory=dict)
    all: list[Machine] = field(factory=list)

    def boot(
        self,
        name: str,
        readable: Mapping[str, Path],
        writable: Mapping[str, Path],
        command: Sequence[str] = ("cat",),
        user: str = "",
    ) -> Machine:
        """Start a machine at a new address, with `command` as PID 1. With a user, as UID:GID, it is a
        container, whose root is read-only."""
        number = len(self.all) + 2
        address = self.addresses[name] = f"192.0.2.{number}"
        hosts, root, log = (
            self.directory / one for one in ("hosts", "root", f"{number}-{name}.log")
        )
        root.mkdir(exist_ok=True)
        hosts.touch()
        with hosts.open("r+") as file:  # In place, and never empty: the others have it mounted.
            file.write("".join(f"{at:<16}{host}\n" for host, at in self.addresses.items()))
        system = {path: Path(path) for path in SYSTEM if Path(path).exists()}
        mounts = {"ro": {**system, "/etc/hosts": hosts, **readable}, "rw": writable}
        script = [
            BOOT,
            *(
                shlex.join(["share", mode, str(source), target])
                for mode, some in mounts.items()
                for target, source in some.items()
            ),
            'mount -o remount,bind,ro "$0"' if user else "",
            f"hostname {name}; echo mounted; read connected",
            f"ip address add {address}/24 dev eth0; ip link set eth0 up",
            f"""exec chroot --userspec={user or "0:0"} . sh -c 'echo booted; exec "$@"' sh "$@" """,
        ]
        with log.open("ab") as out:
            process = subprocess.Popen(
                [*UNSHARE, "sh", "-ec", "\n".join(script), root, *command],
                env={"PATH": PATH},
                stdin=subprocess.PIPE,
                stdout=out,
                stderr=out,
                bufsize=0,
            )
        machine = Machine(address, process, process.pid, log)
        self.all.append(machine)
        machine.wait_for("mounted\n")
        machine.pid = int(subprocess.check_output(["pgrep", "-P", str(process.pid)]))
        _ip(
            f"link add name port{number} up master switch type veth peer name eth0 netns {machine.pid}"
        )
        process.stdin.write(b"\n")
        machine.wait_for("booted\n")
        return machine


def _ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


@contextlib.contextmanager
def machines(directory: Path) -> Generator[Machines]:
    """This thread is on the machines' network meanwhile. Skips the test where that is not allowed."""
    with network():
        try:
            subprocess.run(
                [*UNSHARE, "--mount-proc", "ip", "link", "add", "type", "veth"], check=True
            )
            _ip("link add name switch address 02:00:00:00:00:01 up type bridge")
        except subprocess.CalledProcessError:
            pytest.skip("this test needs namespaces, a bridge and the right to mount")
        _ip("address add 192.0.2.1/24 dev switch")
        made = Machines(directory)
        mask = os.umask(0o022)
        try:
            yield made
        finally:
            os.umask(mask)
            for machine in made.all:
                machine.end()
                print(f"--- {machine.log.name}\n{machine.log.read_text()}")
