"""The units of `leftfold deploy systemd` under a real systemd, with the manual's nginx in front."""

import shlex
import shutil
import sys
from pathlib import Path

import pytest
from documentation.deployed_bank import RECEIPTS, bank_with_receipts, manual
from faults.machines import INSTALLATION, machines
from faults.systemd import boot_systemd, cgroup_for_machines
from processes.replica import wait_until
from processes.turns import CLUSTER_TURNS

from leftfold.tools.cli import call

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

HOSTS = "bank-1", "bank-2", "bank-3"
OPERATOR = manual("Check the cluster")[0]
BALANCE = "curl -sS --cacert /public-ca.pem https://bank.example/query/Account/alice/balance"
TEST_PYTHON = f"[Service]\nProtectHome=tmpfs\nBindReadOnlyPaths={' '.join(INSTALLATION)}"
"""The Python and the leftfold of this test may be in /home or /tmp, which the units hide."""


def install(world, cgroup, name):
    files = ["bank.py", *Path().glob("deploy/*.service"), f"deploy/{name}"]
    mounts = {f"/copied/{Path(file).name}": Path(file).resolve() for file in files}
    machine = boot_systemd(world, cgroup, name, mounts | INSTALLATION)
    lines = [line.replace("bank-1", name) for line in manual("Install them") if "venv" not in line]
    machine.shell(f"mkdir -p /opt/bank /mnt/backups; ln -s {sys.prefix} /opt/bank/venv")
    machine.shell(f"echo '{TEST_PYTHON}' >/etc/systemd/system/service.d/python.conf")
    machine.shell("\n".join(["cd /copied", *lines]))
    return machine


def start_proxy(world):
    assert call(["certificates", "public", "--name", "bank.example"]) == 0
    Path("bank.conf").write_text("\n".join(manual("The web server", language="nginx")))
    Path("nginx.conf").write_text(
        "user root root; error_log /log; events {} http { include /bank.conf; }"
    )
    files = {
        "/bank.conf": "bank.conf",
        "/nginx.conf": "nginx.conf",
        "/etc/ssl/bank.pem": "public/bank.example.pem",
        "/etc/ssl/bank.key": "public/bank.example.key",
        "/etc/ssl/bank-ca.pem": "deploy/certificates/ca.pem",
        "/public-ca.pem": "public/ca.pem",
    }
    proxy = world.boot("bank.example", {at: Path(file).resolve() for at, file in files.items()}, {})
    proxy.shell("mkdir -p /run /var/log/nginx /var/lib/nginx; nginx -c /nginx.conf >/log 2>&1")
    return proxy


def deposit(machine, cents):
    command = f"call Account alice deposit cents={cents} --connect {HOSTS[1]}:7700"
    machine.shell(f"{OPERATOR}; /opt/bank/venv/bin/leftfold {command}")


@pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx")
def test_an_effect_runs_and_the_proxy_is_answered_even_after_a_machine_is_lost(
    tmp_path, monkeypatch
):
    CLUSTER_TURNS.wait()
    monkeypatch.chdir(tmp_path)
    with cgroup_for_machines() as cgroup, machines(tmp_path) as world:
        Path("bank.py").write_text(bank_with_receipts())
        Path("leftfold.toml").write_text('[web]\norigin = ["https://bank.example"]')
        assert call(shlex.split(manual("Write the files")[0])[1:]) == 0
        replicas = [install(world, cgroup, name) for name in HOSTS]

        def receipts():
            written = (machine.shell(f"cat {RECEIPTS} || true") for machine in replicas)
            return sorted("".join(written).split())

        try:
            for machine in replicas:
                machine.shell("\n".join([*manual("Start the service"), *manual("The worker")]))
            for machine in replicas:
                machine.shell("systemctl start bank")  # It returns once the replica is ready.
            deposit(replicas[0], 100)
            wait_until(lambda: receipts() == ["100"], "the effect has run")
            proxy = start_proxy(world)
            wait_until(
                lambda: proxy.shell(BALANCE).strip() == "100", "the proxy reaches a web server"
            )

            for machine in replicas:
                machine.shell(f"rm -f {RECEIPTS}; systemctl kill --signal KILL bank-worker")
            replicas.pop(0).end()
            deposit(replicas[0], 5)
            wait_until(lambda: receipts() == ["5"], "a restarted worker has run the next effect")
            assert [int(proxy.shell(BALANCE)) for _ in HOSTS] == [105] * 3
            stop = "systemctl stop bank-worker; systemctl show --property Result bank-worker"
            assert replicas[0].shell(stop) == "Result=success\n"
        finally:
            for machine in replicas:
                print(machine.shell("systemctl status 'bank*' || true; cat /var/services.log"))
