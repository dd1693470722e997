"""`leftfold run` keeps its backups across restarts, and founds no cluster beside them."""

import os
import shutil
import signal
from contextlib import ExitStack
from datetime import UTC, datetime

import pytest
from processes.cluster import cluster
from processes.command import start
from processes.replica import DEADLINE_S, wait_until

from leftfold import BlockingClient
from leftfold.actors import ledger
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.replica.start_options import StartOptions, save
from leftfold.tools.backups.series import StoredBackup
from leftfold.tools.cli import call
from leftfold.tools.commands.parts.run_backups import guard_founding, plan_backups
from leftfold.tools.replicas.health import health_of
from leftfold.tools.replicas.local_cluster import free_ports
from leftfold.tools.sql import run_sql

APP = "leftfold.actors.ledger:app"
CLUSTER = "ab" * 16


@pytest.fixture
def backups(tmp_path):
    """A series with one backup of CLUSTER."""
    now, folder = datetime.now(UTC), tmp_path / "backups"
    folder.mkdir()
    (folder / StoredBackup(now, now, 5, CLUSTER, 1).name).touch()
    return str(folder)


def test_a_replica_without_data_or_peers_does_not_start_beside_backups(tmp_path, backups, capsys):
    assert call(["run", APP, "--dir", str(tmp_path / "data"), "--backup", backups]) == 1

    assert "holds 1 backup" in capsys.readouterr().err
    assert not (tmp_path / "data").exists()


def test_only_backups_of_the_same_cluster_keep_members_from_founding_it(tmp_path, backups):
    def objection(cluster_id, *ids):
        members = {id: f"127.0.0.1:{id}" for id in ids}
        config = ReplicaConfig(directory=tmp_path / "data", app=APP, members=members)
        return guard_founding(config, backups, cluster_id).objection_to_founding

    assert "--start-empty" in objection(CLUSTER.upper(), 1, 2, 3)
    assert objection("cd" * 16, 1, 2, 3) == objection("cd" * 16, 1) == ""
    with pytest.raises(OperatorError, match="--start-empty"):
        objection(CLUSTER, 1)


def test_members_that_cannot_list_the_backups_ask_for_a_restart(tmp_path):
    members = {id: f"127.0.0.1:{id}" for id in (1, 2, 3)}
    config = ReplicaConfig(directory=tmp_path / "data", app=APP, members=members)
    not_a_folder = tmp_path / "backups"
    not_a_folder.touch()

    objection = guard_founding(config, str(not_a_folder), CLUSTER).objection_to_founding

    assert objection.index("start it again") < objection.index("--start-empty")


def test_backups_and_history_are_remembered_until_they_are_given_again(tmp_path, backups):
    given = StartOptions(backup=backups, backup_every="5m", backup_max_age="9d", keep_history="90d")
    save(ReplicaConfig(directory=tmp_path, app=APP, retention_options=given.retention))

    def planned(**options):
        restarted = StartOptions(**options).or_else(StartOptions.read(tmp_path))
        assert restarted.keep_history == "90d"
        return plan_backups(tmp_path, restarted, (), [])

    assert {backups, "5m", "9d"} <= set(planned())
    assert not {"5m", "9d"} & set(planned(backup=backups))
    assert planned(backup="never") == []


@pytest.mark.campaign
def test_empty_members_found_no_cluster_until_one_is_told_to(tmp_path, backups):
    ports = free_ports("127.0.0.1", 4)
    members = [f"--member={id}=127.0.0.1:{ports[id - 1]}" for id in (1, 2)]
    members.append(f"--cluster={CLUSTER}")

    def run(id, *options):
        output = tmp_path / f"{id}.out"
        with output.open("w") as file, open(os.devnull) as nothing:
            arguments = "run", APP, "--dir", tmp_path / str(id), *options
            process = start(arguments, (nothing, file, file))
        stack.callback(stop, process)
        return process

    def first_run(id, *options):
        addresses = f"--peer-address=127.0.0.1:{ports[id - 1]}", f"--port={ports[id + 1]}"
        return run(id, *members, *addresses, "--backup", backups, *options)

    def stop(process):
        process.send_signal(signal.SIGINT)
        process.wait(DEADLINE_S)

    def wait_for(id, text):
        wait_until(lambda: text in (tmp_path / f"{id}.out").read_text(), text)

    with ExitStack() as stack:
        first, second = first_run(1), first_run(2)
        wait_for(1, "--start-empty"), wait_for(2, "--start-empty")
        stop(first)
        run(1, "--start-empty")
        wait_for(1, "Ready on"), wait_for(2, "Ready on")

        with BlockingClient("127.0.0.1", ports[2], deadline_s=DEADLINE_S) as client:
            client.ask("main", ledger.Deposit("alice", 1))
        for id in "12":
            result = run_sql(tmp_path / id, "select count(*) from commands")
            assert (result.rows, result.notes) == ([["1"]], [])
        assert StartOptions.read(tmp_path / "1").backup == backups

        stop(second)
        wait_until(lambda: not health_of(tmp_path / "1").is_serving, "the loss of the quorum")
        with pytest.raises(OperatorError, match="may lack acknowledged commands"):
            run_sql(tmp_path / "1", "select 1")


@pytest.mark.campaign
def test_an_emptied_member_that_may_not_found_the_cluster_copies_from_its_peers(tmp_path):
    with cluster(tmp_path) as running:
        running.kill(3)
        shutil.rmtree(running.path(3))
        running.bootstrap(3)
        running.start(3, objection_to_founding="There are backups.")
        running.wait_ready(3)

        assert running.agree()[0] > 0
