"""The units of `leftfold deploy systemd` under a real systemd, with its nginx.conf in front, and
the manual's runbooks for them."""

import contextlib
import json
import re
import shlex
import shutil
from pathlib import Path

import psycopg
import pytest
from documentation.bank_machines import (
    HOSTS,
    install,
    on_each,
    operate,
    print_logs,
    start_proxy,
    write_files_for_a_site,
)
from documentation.deployed_bank import RECEIPTS, bank_with_receipts, manual
from documentation.manual import assert_same
from faults.machines import machines
from faults.systemd import cgroup_for_machines
from processes.replica import wait_until
from processes.turns import CLUSTER_TURNS
from services.external_services import Postgresql

from leftfold.tools.cli import call

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

BACKUP = "leftfold backup /var/lib/bank/data /mnt/backups --keep all"
BALANCE = "curl -sS --cacert /public-ca.pem https://bank.example/query/Account/alice/balance"
BRIDGE = "192.0.2.1"
"""This test's own address on the machines' network."""
WRITER = """
select distinct host(client_addr) from pg_stat_activity join pg_locks using (pid)
where locktype = 'advisory' and granted
"""


def deposit(machine, cents):
    return int(operate(machine, f"leftfold call Account alice deposit cents={cents}"))


@pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx")
def test_an_effect_runs_and_the_proxy_is_answered_even_after_a_machine_is_lost(
    tmp_path, monkeypatch
):
    CLUSTER_TURNS.wait()
    monkeypatch.chdir(tmp_path)
    with cgroup_for_machines() as cgroup, machines(tmp_path) as world:
        Path("bank.py").write_text(bank_with_receipts())
        write_files_for_a_site()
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
            print_logs(replicas)


def mirrored_cents(database):
    with contextlib.suppress(psycopg.errors.UndefinedTable):
        return database.call("select cents from leftfold.account")


def test_the_mirrors_and_the_metrics_are_served_even_after_a_machine_is_lost(tmp_path, monkeypatch):
    CLUSTER_TURNS.wait()
    monkeypatch.chdir(tmp_path)
    with (
        cgroup_for_machines() as cgroup,
        machines(tmp_path) as world,
        Postgresql(tmp_path, host=BRIDGE) as database,
    ):
        Path("bank.py").write_text(bank_with_receipts())
        settings = f'[mirror]\nto = "{database.url}"\nclasses = ["Account"]\n'
        Path("leftfold.toml").write_text(settings)
        assert call(shlex.split(manual("Write the files")[0])[1:]) == 0
        replicas = [install(world, cgroup, name) for name in HOSTS]
        try:
            on_each(replicas, *manual("Start the service"))
            on_each(replicas, "systemctl start bank bank-mirror")
            deposit(replicas[0], 100)
            wait_until(lambda: mirrored_cents(database) == [(100,)], "the table has the deposit")
            metrics = "curl -sS 127.0.0.1:9464/metrics || true"
            wait_until(
                lambda: "leftfold_ready 1" in replicas[0].shell(metrics), "metrics are served"
            )

            ((writer,),) = database.call(WRITER)
            (lost,) = (machine for machine in replicas if machine.address == writer)
            replicas.remove(lost)
            lost.end()
            deposit(replicas[0], 5)
            wait_until(
                lambda: mirrored_cents(database) == [(105,)], "another mirror has taken over"
            )
        finally:
            print_logs(replicas)


def assert_sample(machine, heading):
    """A console block of the manual prints its lines, apart from numbers and ids."""
    typed, *shown = manual(heading, language="console")
    printed = operate(machine, f"{typed.removeprefix('$ ')} 2>&1 || true")
    for line in shown:
        assert_same(re.sub(r"\w*\d[\w.,-]*", "...", f"...{line}..."), printed)


@pytest.fixture
def replicas(tmp_path, monkeypatch):
    """Three machines that serve, without workers. Alice has 100 cents."""
    CLUSTER_TURNS.wait()
    monkeypatch.chdir(tmp_path)
    with cgroup_for_machines() as cgroup, machines(tmp_path) as world:
        Path("bank.py").write_text(bank_with_receipts())
        assert call(shlex.split(manual("Write the files")[0])[1:]) == 0
        installed = [install(world, cgroup, name) for name in HOSTS]
        try:
            on_each(installed, *manual("Start the service"))
            on_each(installed, "systemctl start bank")
            deposit(installed[0], 100)
            yield installed
        finally:
            print_logs(installed)


def test_the_runbook_of_a_release_and_its_rollback(replicas):
    first = replicas[0]
    transfer = "leftfold call Account alice transfer to=bob cents=30 2>&1 || true"
    on_each(replicas, *manual("The worker"))
    copy = "mkdir /opt/bank-next; cd /opt/bank-next; cp /opt/bank/bank.py ."
    on_each(replicas, copy, manual("Change the code")[1])

    check = "cd /opt/bank-next; leftfold upgrade --check bank:app --allow-differences"
    assert "would accept" in operate(first, check)
    assert first.shell("find /var/lib/bank ! -user bank") == ""
    on_each(replicas, *manual("Restart the replicas"))
    wait_until(lambda: "All reachable" in operate(first, "leftfold upgrade"), "it is active")
    assert_sample(first, "Confirm the release")
    on_each(replicas, *manual("Confirm the release"))
    assert "insufficient funds" in operate(first, transfer)

    operate(first, *manual("Rolling back"))
    assert "insufficient funds" not in operate(first, transfer)


def test_the_runbook_of_an_outage(replicas):
    first, *others = replicas
    operate(first, "leftfold snapshot", BACKUP)
    wait_until(lambda: "backups: last" in operate(first, "leftfold status"), "the first backup")
    assert_sample(first, "Reading the status")
    assert_sample(first, "Effects do not run")

    on_each(others, "systemctl stop bank")
    status = "leftfold status || true"
    wait_until(lambda: "no leader is known" in operate(first, status), "it has no leader")
    assert_sample(first, "No leader")
    on_each(others, "systemctl start bank")

    assert deposit(first, 1) == 101


def test_the_runbook_of_a_restore(replicas):
    first = replicas[0]
    start, finish = "3. Start the replicas", "6. Start the workers, and then the clients"
    moment = json.loads(operate(first, "leftfold members --json"))["commit"]
    operate(first, BACKUP)
    deposit(first, 5)

    on_each(replicas, *manual("1. Stop everything"))
    typed = manual("2. Restore, and read what is forgotten", language="console")[0]
    assert "1 command" in operate(first, typed.removeprefix("$ ").replace("14:00", str(moment)))
    on_each(replicas, *manual(start, 0))
    operate(first, *manual(start, 1))
    on_each(replicas, *manual(start, 2))
    operate(first, *manual("5. Reconcile"), "leftfold log /var/lib/bank/old")
    assert "has replaced its original" in operate(first, *manual(finish))
    on_each(replicas, *manual(finish, 1))
    operate(first, *manual(finish, 2))

    assert deposit(first, 1) == 101
    assert operate(first, "leftfold members").count("voter") == 3
