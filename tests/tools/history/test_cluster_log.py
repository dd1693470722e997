"""Tools that read a log choose a replica in the directory of `leftfold up`."""

import pytest
from processes.command import leftfold
from samples.written_log import LEDGER, WrittenLog

from leftfold.actors import ledger
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.tools.commands import console
from leftfold.tools.history import cluster_log
from leftfold.tools.replicas import local_cluster, status_file
from leftfold.tools.replicas.local_cluster import Layout


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Replica 1 has the longest log, and 3 the most up-to-date one; 4 has none."""
    layout = Layout(tmp_path_factory.mktemp("cluster"), LEDGER, bytes(16), {})
    for id, terms in {1: [1, 1, 1], 2: [2], 3: [2, 2]}.items():
        log = WrittenLog.create(layout.add(id, 0).directory, ledger.app, LEDGER)
        log.commands(log.command("main", ledger.Deposit("alice", 1)))
        for term in terms:
            log.append(EntryKind.TIME, term=term)
        log.close()
    layout.add(4, 0).directory.mkdir()
    layout.save()
    return layout.directory


def test_the_leader_comes_before_the_most_up_to_date_log(cluster, monkeypatch):
    assert cluster_log.replica_in(cluster) == cluster / "replica-3"
    monkeypatch.setattr(cluster_log, "leader_of", lambda layout: 2)
    assert cluster_log.replica_in(cluster) == cluster / "replica-2"


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "command",
    [
        ["log"],
        ["log", "stat"],
        ["replay"],
        ["backup", "copy.tar"],
        ["diff", "--from=4"],
        ["state", "Ledger", "main", "--at=3"],
        ["sql", "select 1"],
    ],
    ids=" ".join,
)
def test_a_tool_says_once_which_replica_it_reads(cluster, command, tmp_path):
    result = leftfold(*command, "--dir", cluster, cwd=tmp_path)

    assert result.returncode == 0, result.stderr
    assert result.stderr.count(f"Using {cluster}/replica-3.") == 1


@pytest.mark.campaign
def test_the_console_takes_a_cluster(cluster, monkeypatch, capsys):
    monkeypatch.setattr(console.ConsoleServer, "serve_forever", lambda server: None)

    console.console(cluster, port=0)

    assert f"Using {cluster}/replica-3." in capsys.readouterr().err


@pytest.mark.campaign
def test_the_console_finds_a_stopped_cluster_by_default(cluster, monkeypatch, capsys):
    monkeypatch.setattr(console.ConsoleServer, "serve_forever", lambda server: None)
    monkeypatch.setattr(status_file, "DEFAULT_DIRECTORY", cluster / "absent")
    monkeypatch.setattr(local_cluster, "DEFAULT_DIRECTORY", cluster)

    console.console(port=0)

    assert f"Using {cluster}/replica-3." in capsys.readouterr().err
