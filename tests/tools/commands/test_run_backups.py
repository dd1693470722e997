"""`leftfold run` keeps its backups across restarts, and founds no cluster beside them."""

import os
import shutil
import signal
from contextlib import ExitStack
from datetime import UTC, datetime

import pytest
from attrs import evolve
from processes.cluster import cluster
from processes.command import start
from processes.replica import DEADLINE_S, wait_until
from samples.journal_samples import entries, write

from leftfold import BlockingClient
from leftfold.actors import ledger
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.protocol.slots import pack_hard_state
from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.replica.identity import mark_begun, new_identity, open_identity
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


class Members:
    """The two members of CLUSTER, under `leftfold run`."""

    def __init__(self, stack, directory):
        self.stack, self.directory, self.ports = stack, directory, free_ports("127.0.0.1", 4)

    def run(self, id, *options):
        with (self.directory / f"{id}.out").open("w") as file, open(os.devnull) as nothing:
            arguments = "run", APP, "--dir", self.directory / str(id), *options
            process = start(arguments, (nothing, file, file))
        self.stack.callback(self.stop, process)
        return process

    def first_run(self, id, *options):
        ports = self.ports
        members = [f"--member={each}=127.0.0.1:{ports[each - 1]}" for each in (1, 2)]
        addresses = f"--peer-address=127.0.0.1:{ports[id - 1]}", f"--port={ports[id + 1]}"
        return self.run(id, *members, f"--cluster={CLUSTER}", *addresses, *options)

    def stop(self, process):
        process.send_signal(signal.SIGINT)
        process.wait(DEADLINE_S)

    def wait_for(self, id, text):
        wait_until(lambda: text in (self.directory / f"{id}.out").read_text(), text)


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


@pytest.mark.parametrize("has_entries", [False, True])
def test_a_member_that_has_only_learned_a_term_still_objects(tmp_path, backups, has_entries):
    directory, members = tmp_path / "data", {id: f"127.0.0.1:{id}" for id in (1, 2, 3)}
    fresh = evolve(new_identity(APP), cluster_id=bytes.fromhex(CLUSTER), founders=members)
    journal = Journal.open(directory / "journal", open_identity(directory, APP, fresh))
    write(journal, pack_hard_state(5, 0, 0) + entries(1, 2, term=5) * has_entries)
    journal.close()
    mark_begun(directory)

    config = guard_founding(ReplicaConfig(directory=directory, app=APP), backups, "")
    assert bool(config.objection_to_founding) == (not has_entries)


@pytest.mark.long
def test_a_member_that_cannot_list_the_backups_holds_the_others_until_it_can(tmp_path):
    not_a_folder = tmp_path / "backups"
    not_a_folder.touch()
    with ExitStack() as stack:
        members = Members(stack, tmp_path)
        members.first_run(1, "--backup", not_a_folder), members.first_run(2)
        members.wait_for(1, "cannot tell whether it has backups")
        members.wait_for(2, "starts a new cluster once")

        not_a_folder.unlink()
        members.wait_for(1, "Ready on"), members.wait_for(2, "Ready on")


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


@pytest.mark.long
def test_empty_members_found_no_cluster_until_the_one_with_backups_is_told_to(tmp_path, backups):
    with ExitStack() as stack:
        members = Members(stack, tmp_path)
        first, second = members.first_run(1, "--backup", backups), members.first_run(2)
        members.wait_for(1, "--start-empty"), members.wait_for(2, "starts a new cluster once")
        members.stop(first)
        members.run(1, "--start-empty")
        members.wait_for(1, "Ready on"), members.wait_for(2, "Ready on")

        with BlockingClient("127.0.0.1", members.ports[2], deadline_s=DEADLINE_S) as client:
            client.ask("main", ledger.Deposit("alice", 1))
        for id in "12":
            result = run_sql(tmp_path / id, "select count(*) from commands")
            assert (result.rows, result.notes) == ([["1"]], [])
        assert StartOptions.read(tmp_path / "1").backup == backups

        members.stop(second)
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
