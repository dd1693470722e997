"""Machines with a real systemd, on which the manual's bank is installed by the manual's commands.

The current directory is the project, with the files that `leftfold deploy` has written.
"""

import compileall
import shlex
import sys
from pathlib import Path

from faults.machines import INSTALLATION, Machine, Machines
from faults.systemd import boot_systemd
from paths import ROOT

from leftfold.tools.cli import call

from .deployed_bank import manual

HOSTS = "bank-1", "bank-2", "bank-3"
OPERATOR = manual("Check the cluster")[0]
TEST_PYTHON = f"[Service]\nProtectHome=tmpfs\nBindReadOnlyPaths={' '.join(INSTALLATION)}"
"""The Python and the leftfold of this test may be in /home or /tmp, which the units hide."""


def write_files_for_a_site(*options: str) -> None:
    """The manual's command for a deployment with a proxy, which must be the fourth machine."""
    _, *arguments = shlex.split(manual("The web server")[0].replace("deploy-web", "deploy"))
    assert call([*arguments, *options]) == 0


def install(world: Machines, cgroup: Path, name: str) -> Machine:
    """Boot a machine, and install the units and the project's modules. No service runs yet.

    What its worker writes appears in workers/NAME, which outlasts the machine.
    """
    for folder in ("actors", "raft", "runtime", "shm", "tools"):
        compileall.compile_dir(
            ROOT / folder, quiet=2
        )  # As pip does. The machine cannot write there.
    worker = Path("workers", name).resolve()
    worker.mkdir(parents=True)
    files = [*Path().glob("*.py"), *Path().glob("deploy/*.service"), f"deploy/{name}"]
    files += Path().glob("deploy/certificates/routes")
    mounts = {f"/copied/{Path(file).name}": Path(file).resolve() for file in files}
    machine = boot_systemd(
        world, cgroup, name, mounts | INSTALLATION, {"/var/lib/bank-worker": worker}
    )
    lines = [line.replace("bank-1", name) for line in manual("Install them") if "venv" not in line]
    machine.shell(f"mkdir -p /opt/bank /mnt/backups; ln -s {sys.prefix} /opt/bank/venv")
    machine.shell(f"echo '{TEST_PYTHON}' >/etc/systemd/system/service.d/python.conf")
    machine.shell("\n".join(["cd /copied", *lines, "cp *.py /opt/bank"]))
    return machine


def start_proxy(world: Machines) -> Machine:
    """nginx, as bank.example. The authority of its certificate is public/ca.pem."""
    assert call(["certificates", "public", "--name", "bank.example"]) == 0
    Path("nginx.conf").write_text(
        "user root root; error_log /log; events {} http { include /etc/nginx/conf.d/*.conf; }"
    )
    files = {
        "/etc/nginx/conf.d/bank.conf": "deploy/nginx.conf",
        "/nginx.conf": "nginx.conf",
        "/etc/ssl/bank.pem": "public/bank.example.pem",
        "/etc/ssl/bank.key": "public/bank.example.key",
        "/etc/ssl/bank-ca.pem": "deploy/certificates/ca.pem",
        "/public-ca.pem": "public/ca.pem",
    }
    proxy = world.boot("bank.example", {at: Path(file).resolve() for at, file in files.items()}, {})
    assert f"--proxy {proxy.address} " in manual("The web server")[0]
    proxy.shell("mkdir -p /run /var/log/nginx /var/lib/nginx; nginx -c /nginx.conf >/log 2>&1")
    return proxy


def operate(machine: Machine, *lines: str) -> str:
    """Run commands in an operator's shell; what they print."""
    return machine.shell("\n".join([OPERATOR, *lines]))


def on_each(replicas: list[Machine], *lines: str) -> None:
    """The same on one machine after another."""
    for machine in replicas:
        operate(machine, *lines)


def print_logs(replicas: list[Machine]) -> None:
    """For the report of a test that has failed."""
    for machine in replicas:
        print(machine.shell("systemctl status 'bank*' || true; cat /var/services.log"))
