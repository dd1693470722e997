"""What `leftfold deploy` writes serves on three machines, by the commands of the manual.

systemd does not run here: the tests read the unit, and start what it describes, in namespaces
(machines.py). test_systemd.py runs the units under systemd, and test_containers.py the containers.
"""

import contextlib
import http.client
import json
import os
import re
import shlex
import shutil
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
from built_wheels import WHEELS_TIMEOUT_S, built_wheels, shares_wheels
from documentation.deployed_bank import RECEIPTS, bank_with_receipts, manual
from documentation.manual import PAGE, readme_file, replace_words, steps_of
from faults.machines import INSTALLATION, Machine, Machines, machines
from processes.replica import DEADLINE_S, wait_until
from processes.turns import CLUSTER_TURNS

from leftfold.tools.backups.series import backups_among
from leftfold.tools.cli import call

pytestmark = pytest.mark.campaign


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Machines]:
    CLUSTER_TURNS.wait()
    monkeypatch.chdir(tmp_path)
    with machines(tmp_path) as made:
        Path("bank.py").write_text(readme_file("bank.py"))
        yield made


def wait_ready(*replicas: Machine) -> None:
    def is_ready(machine: Machine) -> bool:
        connection = http.client.HTTPConnection(machine.address, 8080, timeout=DEADLINE_S)
        with contextlib.closing(connection), contextlib.suppress(OSError):
            connection.request("GET", "/readyz")
            with connection.getresponse() as answer:
                return answer.status == 200
        return False

    wait_until(lambda: all(map(is_ready, replicas)), "the replicas serve")


def move(
    machine: Machine, python: str, cents: int, host: str, secrets: str = "", port: int = 7700
) -> int:
    """Alice's balance after a client on this machine has moved so much."""
    tls = f"authority='{secrets}/ca.pem', token=open('{secrets}/token').read().strip()"
    call = f"deposit({cents})" if cents > 0 else f"transfer('bob', {-cents})"
    client = (
        "from bank import Account; from leftfold import BlockingClient\n"
        f"with BlockingClient({host!r}, {port}, deadline_s=60, {tls if secrets else ''}) as client:\n"
        "    alice = client.at(Account, 'alice')\n"
        f"    {f'alice.{call}' if cents else 'pass'}\n"
        "    print(alice.balance())"
    )
    return int(machine.shell(f"{python} -c {shlex.quote(client)}"))


def type_in(machine: Machine, lines: list[str]) -> None:
    """Run commands of the manual; for `systemctl enable --now`, what the unit says."""
    for line in lines:
        if not line.startswith("systemctl enable --now"):
            machine.shell(f"cd /copied; {line}")
            continue
        text = machine.shell(f"cat /etc/systemd/system/{line.split()[-1]}.service")
        unit = dict(re.findall(r"^(\w+)=-?(.*)", text, re.MULTILINE))
        machine.spawn(
            """install -d -o {User} -m {StateDirectoryMode} /var/lib/{StateDirectory}
            cd {WorkingDirectory}; umask {UMask}; set -a; {Environment}; . {EnvironmentFile}
            exec setpriv --reuid {User} --regid {User} --clear-groups --no-new-privs {ExecStart}
            """.format_map(unit)
        )


@pytest.fixture(
    scope="module",
    params=[
        "installed",
        pytest.param(
            "wheels", marks=[pytest.mark.long, pytest.mark.timeout(WHEELS_TIMEOUT_S), shares_wheels]
        ),
    ],
)
def wheels(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path | None:
    """What `make wheel` makes, which takes minutes; or None for the leftfold of this test."""
    if request.param == "installed":
        return None
    return built_wheels(tmp_path_factory)


def test_three_machines_by_the_manual(wheels: Path | None, world: Machines, tmp_path: Path) -> None:
    """One is lost and replaced, and a backup is restored beside it. An hour takes five seconds."""
    Path("bank.py").write_text(bank_with_receipts())
    Path("leftfold.toml").write_text('[web]\norigin = ["https://bank-2:8000"]')
    assert call(shlex.split(manual("Write the files")[0])[1:]) == 0
    backups = tmp_path / "backups"
    backups.mkdir()

    def install(name: str) -> Machine:
        files = ["bank.py", *Path().glob("deploy/*.service"), f"deploy/{name}"]
        mounts = {f"/copied/{Path(file).name}": tmp_path / file for file in files}
        lines = [line.replace("bank-1", name) for line in manual("Install them")]
        if wheels is None:
            mounts |= INSTALLATION
            lines = [line for line in lines if "venv" not in line]
            lines.insert(0, f"mkdir -p /opt/bank; ln -s {sys.prefix} /opt/bank/venv")
        else:
            prefix = Path(sys.base_prefix)
            mounts |= {str(prefix / part): prefix / part for part in ("bin", "lib")}
            mounts["/copied/dist"] = wheels
            lines = [line.replace("python3.15 ", f"{prefix}/bin/python3.15 ") for line in lines]
        machine = world.boot(name, mounts, {"/mnt/backups": backups})
        type_in(
            machine,
            [
                *lines,
                "echo LEFTFOLD_BACKUP_EVERY=5s LEFTFOLD_BACKUP_KEEP=24 > /etc/bank/environment",
            ],
        )
        return machine

    def voters() -> list[str]:
        members = one.shell("\n".join(manual("Check the cluster")[:2]))
        return re.findall(r"^(\d) +voter", members, re.MULTILINE)

    python = "cd /opt/bank; venv/bin/python"
    one, two, three = [install(f"bank-{number}") for number in (1, 2, 3)]
    for machine in (one, two, three):
        type_in(machine, manual("Start the service"))
    wait_ready(one, two, three)
    assert move(one, python, 100, "bank-2", "/etc/bank") == 100
    client = shlex.quote("\n".join(manual("Connect the clients", language="python")))
    connect = f"cd /etc/bank; PYTHONPATH=/opt/bank /opt/bank/venv/bin/python -c {client}"
    assert one.shell(connect) == "100\n"
    then = datetime.now(UTC)
    for machine in (one, two, three):
        machine.wait_for("For browsers on")
    assert ": ready," in one.shell("\n".join(manual("Check the cluster")))
    query = "curl -sS --cacert /etc/bank/ca.pem https://bank-2:8000/query/Account/alice/balance"
    assert json.loads(one.shell(query)) == 100
    type_in(one, manual("The worker"))
    wait_until(lambda: one.shell(f"cat {RECEIPTS} || true") == "100\n", "the effect has run")

    two.end()
    assert move(one, python, -30, "bank-1", "/etc/bank") == 70
    later = datetime.now(UTC)
    new = install("bank-2")
    type_in(new, manual("Replace a machine"))
    wait_ready(new)
    wait_until(lambda: voters() == ["1", "3", "4"], "the new machine votes")
    three.end()  # From here on no command is committed without the new one.

    wait_until(
        lambda: any(backup.taken > later for backup in backups_among(os.listdir(backups))),
        "a backup",
    )
    new.spawn("\n".join(manual("Inspect a backup")).replace("14:00", f"{then:%T.%f}"))
    new.wait_for("Ready on 127.0.0.1:7711")
    assert move(new, python, 0, "127.0.0.1", port=7711) == 100
    assert move(new, python, 1, "bank-2", "/etc/bank") == 71


SHELL = f"cd /app; PATH={sys.prefix}/bin:$PATH"
"""Enters the application's directory on a machine without config files."""
PYTHON = f"{SHELL}; python"


def boot(world: Machines, number: int) -> Machine:
    """A machine at a new address, with the disk of its predecessor if that still exists."""
    disk = Path(f"bank-{number}").resolve()
    if not disk.exists():
        (disk / "pages").mkdir(parents=True)
        (disk / "pages/index.html").write_text("the bank's page")
        (disk / "token").write_text("SECRET")
        for file in (
            "bank.py",
            "certificates/ca.pem",
            *Path("certificates").glob(f"{disk.name}.*"),
        ):
            shutil.copy(file, disk)
    return world.boot(disk.name, INSTALLATION, {"/app": disk})


def start(replicas: list[Machine], commands: list[str]) -> None:
    for machine, command in zip(replicas, commands, strict=True):
        machine.spawn(f"{SHELL}; {command}")
    for machine in replicas:
        machine.wait_for("Ready on")


def for_each_machine(command: str) -> list[str]:
    """The first machine's command, with the name, address and id of each machine in turn."""
    own = r"(?<= )(bank-|10\.0\.1\.|(?<=--replica ))1"
    return [re.sub(own, rf"\g<1>{number}", command) for number in (1, 2, 3)]


@pytest.fixture
def cluster(world: Machines) -> list[Machine]:
    """Three machines without config files, on which Alice has 100 cents."""
    assert call(shlex.split(manual("Without a config file")[0])[1:]) == 0
    Path("bank.py").write_text(
        Path("bank.py").read_text().replace("@query", '@query(web=True, allow="anyone")')
    )
    replicas = [boot(world, number) for number in (1, 2, 3)]
    start(replicas, for_each_machine(manual("Without a config file", 1)[0]))
    assert move(replicas[0], PYTHON, 100, "bank-2", "/app") == 100
    return replicas


@pytest.mark.long
def test_a_web_server_a_replacement_and_quorum_loss(
    world: Machines, cluster: list[Machine]
) -> None:
    login, members = manual("TLS and tokens")
    first, second, third = cluster

    def voters() -> list[str]:
        return re.findall(
            r"^(\d) +voter", first.shell(f"{SHELL}; {login}; {members}"), re.MULTILINE
        )

    (web,) = [step.text for step in steps_of(PAGE["browsers"]) if "bank-1" in step.text]
    third.spawn(f"{SHELL}; {login}; {web.replace('lamps:app', 'bank:app')}")
    third.wait_for("http://127.0.0.1:8080")
    assert third.shell("curl -sS 127.0.0.1:8080") == "the bank's page"
    assert json.loads(third.shell("curl -sS 127.0.0.1:8080/query/Account/alice/balance")) == 100

    second.end()
    shutil.rmtree("bank-2")
    assert move(first, PYTHON, -30, "bank-1", "/app") == 70
    start([boot(world, 2)], manual("Replace a machine", 1))
    wait_until(lambda: voters() == ["1", "3", "4"], "the new machine votes")

    for machine in world.all:
        machine.end()
    first = boot(world, 1)
    start([first], ["; ".join(manual("Quorum loss"))])
    assert move(first, PYTHON, 1, "bank-1", "/app") == 71
    assert voters() == ["1"]


@pytest.mark.long
def test_all_machines_get_new_addresses(world: Machines, cluster: list[Machine]) -> None:
    for machine in cluster:
        machine.end()
    moved = [boot(world, number) for number in (1, 2, 3)]
    for number, machine in enumerate(moved, 1):
        assert call(["certificates", "certificates", "--name", machine.address]) == 0
        for suffix in ("pem", "key"):
            new = f"certificates/{machine.address}.{suffix}"
            shutil.copy(new, f"bank-{number}/bank-{number}.{suffix}")
    addresses = {f"10.0.1.{number}": machine.address for number, machine in enumerate(moved, 1)}
    commands = for_each_machine(manual("A new address")[0])
    start(moved, [replace_words(command, addresses) for command in commands])

    assert move(moved[0], PYTHON, -30, moved[1].address, "/app") == 70
