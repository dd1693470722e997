"""Machines (machines.py) whose first process is a real systemd.

It sees only the units that a test installs, so it starts none of the host's services. Its cgroups lie
below those of the test, and the kernel's settings are read-only for it.
"""

import contextlib
import os
from collections.abc import Generator, Mapping
from pathlib import Path

import pytest
from processes.replica import wait_until

from faults.machines import Machine, Machines

SYSTEMD = Path("/lib/systemd/systemd")
BOOT = f"""
echo $$ >/cgroup/cgroup.procs
umount /cgroup
mount --bind -o ro /proc/sys /proc/sys
mount --mkdir -t tmpfs -o mode=755 run /run
mount --mkdir -t sysfs -o ro sysfs /sys
mknod -m 666 /dev/zero c 1 5
mknod -m 666 /dev/random c 1 8
mkdir /dev/pts
mount -t devpts -o newinstance,ptmxmode=0666 devpts /dev/pts
ln -s pts/ptmx /dev/ptmx
cd /etc/systemd/system
for name in sysinit basic multi-user; do echo '[Unit]' >$name.target; done
mkdir service.d
printf '[Service]\\nStandardOutput=append:/var/services.log\\n' >service.d/log.conf
exec unshare --cgroup sh -ec '
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    export container=test SYSTEMD_UNIT_PATH=/etc/systemd/system
    export SYSTEMD_GENERATOR_PATH=/none SYSTEMD_ENVIRONMENT_GENERATOR_PATH=/none
    exec {SYSTEMD} --system --unit=multi-user.target --log-target=null'
"""


@contextlib.contextmanager
def cgroup_for_machines() -> Generator[Path]:
    """A cgroup for `boot_systemd`, which must outlive the machines. Skips the test without one."""
    mounts = (line.split() for line in Path("/proc/mounts").read_text().splitlines())
    root = next((mount[1] for mount in mounts if mount[2] == "cgroup2"), None)
    if root is None or not SYSTEMD.exists() or os.geteuid() != 0:
        pytest.skip("this test needs systemd, cgroup v2 and root")
    own = Path("/proc/self/cgroup").read_text().partition("0::/")[2].strip()
    folder = Path(root, own, f"leftfold-machines-{os.getpid()}")

    def is_removed() -> bool:
        with contextlib.suppress(OSError):  # Its last processes are still exiting.
            for child, _, _ in os.walk(folder, topdown=False):
                os.rmdir(child)
        return not folder.exists()

    folder.mkdir()
    try:
        yield folder
    finally:
        wait_until(is_removed, f"{folder} is empty")


def boot_systemd(
    world: Machines,
    cgroup: Path,
    name: str,
    readable: Mapping[str, Path],
    writable: Mapping[str, Path],
) -> Machine:
    """Start a machine, and wait until systemctl works. Its services write to /var/services.log."""
    (cgroup / name).mkdir()
    machine = world.boot(
        name, readable, {**writable, "/cgroup": cgroup / name}, ("sh", "-ec", BOOT)
    )
    state = "systemctl is-system-running || true"
    wait_until(lambda: machine.shell(state).strip() == "running", f"systemd runs on {name}")
    return machine
