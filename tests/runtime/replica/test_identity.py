"""A replica keeps its identity, and only one replica can run in a directory."""

import errno
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from leftfold.runtime.errors import (
    DirectoryInUse,
    LostJournal,
    NewerFormat,
    NotAReplica,
    OperatorError,
)
from leftfold.runtime.replica.identity import (
    load_identity,
    lock_directory,
    mark_begun,
    new_identity,
    open_identity,
    refuse_lost_journal,
)


def test_a_new_directory_becomes_a_replica_and_keeps_its_identity(tmp_path):
    directory = tmp_path / "some" / "replica"

    first = open_identity(directory, "bank:app")

    assert open_identity(directory, "bank:app") == first == load_identity(directory)
    assert len(first.cluster_id) == 16
    assert first.app == "bank:app"
    assert sorted(path.name for path in directory.iterdir()) == ["fresh", "identity.json"]


def test_two_new_replicas_get_different_cluster_ids(tmp_path):
    first, other = (open_identity(tmp_path / name, "bank:app") for name in "ab")

    assert first.cluster_id != other.cluster_id


def test_an_explicit_identity_is_stored_with_its_limits(tmp_path):
    identity = new_identity("bank:app", replica_id=3, cluster_id=b"x" * 16, limits={"window": 64})

    assert open_identity(tmp_path / "r", "bank:app", identity) == identity
    assert load_identity(tmp_path / "r").limits == {"window": 64}


def test_an_unrelated_directory_is_not_touched(tmp_path):
    (tmp_path / "holiday.jpg").write_bytes(b"")

    with pytest.raises(NotAReplica, match=r"holiday\.jpg"):
        open_identity(tmp_path, "bank:app")
    with pytest.raises(NotAReplica, match="leftfold run"):
        load_identity(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["holiday.jpg"]


def test_a_replica_that_lost_its_identity_gets_no_new_one(tmp_path):
    (tmp_path / "journal").mkdir()

    with pytest.raises(NotAReplica, match="lost its identity"):
        open_identity(tmp_path, "bank:app")


@pytest.mark.parametrize("text", ["", "[]", "{", "null", '{"format": 1}', '{"format": "x"}'])
def test_an_identity_that_does_not_decode_is_refused(tmp_path, text):
    (tmp_path / "identity.json").write_text(text)

    with pytest.raises(NotAReplica, match=r"identity\.json"):
        open_identity(tmp_path, "bank:app")


def test_an_identity_in_a_newer_format_is_refused(tmp_path):
    open_identity(tmp_path, "bank:app")
    path = tmp_path / "identity.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | {"format": 99}))

    with pytest.raises(NewerFormat, match="99"):
        open_identity(tmp_path, "bank:app")


def test_a_file_system_without_hard_links_is_named_as_the_cause(tmp_path, monkeypatch):
    def link(source, target):
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(os, "link", link)

    with pytest.raises(OperatorError, match=r"no hard links.*on another one"):
        open_identity(tmp_path, "a:b")
    assert os.listdir(tmp_path) == []


def test_a_file_in_place_of_the_directory_is_an_operator_error(tmp_path):
    (tmp_path / "file").write_bytes(b"")

    with pytest.raises(OperatorError, match="Choose a directory"):
        open_identity(tmp_path / "file", "bank:app")
    with pytest.raises(OperatorError, match="Choose a directory"):
        lock_directory(tmp_path / "file")


@pytest.mark.campaign
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can switch to another user")
def test_an_unwritable_directory_is_an_operator_error(tmp_path):
    """The check runs in a subprocess that drops root privileges."""
    script = (
        "import os, pathlib, sys\n"
        "from leftfold.runtime.replica.identity import open_identity\n"
        "from leftfold.runtime.errors import OperatorError\n"
        "os.setuid(65534)\n"
        "try:\n"
        "    open_identity(pathlib.Path(sys.argv[1]), 'bank:app')\n"
        "except OperatorError as error:\n"
        "    print(error)\n"
    )
    result = subprocess.run(
        [sys.executable, "-c", script, str(tmp_path / "replica")],
        capture_output=True,
        text=True,
        check=True,
    )

    assert "Permission denied" in result.stdout
    assert "Choose a directory that this user can read and write." in result.stdout


def test_a_locked_directory_reports_the_lock_holder(tmp_path):
    lock = lock_directory(tmp_path)

    with pytest.raises(DirectoryInUse, match=f"in use by pid {os.getpid()}"):
        lock_directory(tmp_path, wait_s=0)
    os.close(lock)
    os.close(lock_directory(tmp_path, wait_s=0))


def test_the_lock_is_held_as_long_as_any_child_has_it(tmp_path):
    """The supervisor was killed and a child still runs, so no other replica may start."""
    lock = lock_directory(tmp_path)
    child = subprocess.Popen(
        [sys.executable, "-c", "import sys; sys.stdin.read()"],
        stdin=subprocess.PIPE,
        pass_fds=[lock],
    )
    os.close(lock)

    with pytest.raises(DirectoryInUse):
        lock_directory(tmp_path, wait_s=0.05)
    child.communicate()
    os.close(lock_directory(tmp_path, wait_s=0))


def test_startup_waits_for_a_predecessor_that_is_about_to_exit(tmp_path):
    """The previous replica exits during the wait, so the lock is acquired without an error."""
    lock = lock_directory(tmp_path)
    child = subprocess.Popen(
        [sys.executable, "-c", "import sys; sys.stdin.readline()"],
        stdin=subprocess.PIPE,
        pass_fds=[lock],
    )
    os.close(lock)
    assert child.stdin is not None
    child.stdin.close()

    new_lock = lock_directory(tmp_path, wait_s=60)

    assert Path(f"/proc/self/fd/{new_lock}").exists()
    assert os.get_inheritable(new_lock)
    os.close(new_lock)
    child.wait()


def test_a_replica_that_had_a_journal_does_not_start_without_it(tmp_path):
    """The journal held the replica's votes. A replica that never had a journal does start."""
    open_identity(tmp_path, "bank:app")
    refuse_lost_journal(tmp_path, 0)

    mark_begun(tmp_path)
    mark_begun(tmp_path)

    refuse_lost_journal(tmp_path, 1)
    with pytest.raises(LostJournal, match="term and vote are lost"):
        refuse_lost_journal(tmp_path, 0)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["begun", "identity.json"]


def test_a_replica_with_only_its_identity_left_does_not_start(tmp_path):
    """This happens if an operator has emptied the directory."""
    open_identity(tmp_path, "bank:app")
    mark_begun(tmp_path)
    (tmp_path / "begun").unlink()
    open_identity(tmp_path, "bank:app")
    with pytest.raises(LostJournal, match="term and vote are lost"):
        refuse_lost_journal(tmp_path, 0)


def test_a_cluster_directory_is_refused_with_its_replicas_directories(tmp_path: Path) -> None:
    """`leftfold log leftfold-cluster`: the replicas of `leftfold up` are one folder deeper."""
    (tmp_path / "replica-1").mkdir()
    (tmp_path / "replica-1" / "identity.json").touch()

    with pytest.raises(NotAReplica, match=r"Name one of \S+/replica-1\."):
        load_identity(tmp_path)
