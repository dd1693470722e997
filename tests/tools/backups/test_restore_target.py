"""Directories that exist before leftfold fills them: volumes, links, and those of another user."""

import os
from pathlib import Path

import pytest
from faults.disks import mounted
from samples.written_log import LAST, restored_to, written_deposits

from leftfold.runtime.replica.identity import open_identity
from leftfold.tools.backups.targets import open_target
from leftfold.tools.cli import call

NOBODY = 65534


@pytest.fixture
def archive(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    log = written_deposits(tmp_path / "data")
    assert call(["backup", str(log.directory), "copy.tar"]) == 0
    return str(tmp_path / "copy.tar")


@pytest.fixture
def volume(tmp_path):
    (tmp_path / "volume/lost+found").mkdir(parents=True)
    return tmp_path / "volume"


@pytest.mark.parametrize("name", [".", "../link"])
def test_a_restore_fills_the_directory_itself(archive, volume, name):
    Path("link").symlink_to(volume)
    (volume / ".leftfold-restore.1.fetched").mkdir()  # As a killed restore leaves it.
    os.chdir(volume)
    assert call(["restore", archive, name]) == 0
    assert restored_to(Path()) == LAST
    assert Path("lost+found").is_dir() and not list(volume.glob(".*"))
    assert Path("identity.json").stat().st_mode & 0o077 == 0


def test_root_restores_to_a_mounted_volume_for_its_owner(archive, tmp_path):
    with mounted(tmp_path / "disk", "-t", "tmpfs", "-o", f"uid={NOBODY}", "none") as disk:
        assert call(["restore", archive, str(disk)]) == 0
        assert {path.stat().st_uid for path in disk.rglob("*")} == {NOBODY}


def test_a_failure_leaves_the_volume_as_it_was(archive, volume):
    assert call(["restore", archive, str(volume), "--to", str(LAST + 1)]) == 1
    with pytest.raises(KeyboardInterrupt), open_target(str(volume)) as target:
        target.add("identity.json", 1, [b"x"])
        raise KeyboardInterrupt
    assert os.listdir(volume) == ["lost+found"]


def test_a_new_volume_can_hold_a_backup(archive, volume):
    assert call(["backup", "data", str(volume)]) == 0
    assert call(["restore", str(volume), "restored"]) == 0


def test_a_new_volume_can_hold_a_replica(volume):
    assert open_identity(volume, "shop:app").app == "shop:app"


def test_an_empty_moment_does_not_mean_the_default(archive):
    assert call(["restore", archive, "restored", "--to", ""]) == 1
    assert call(["backup", "data", "other.tar", "--from", ""]) == 1


def test_status_does_not_deny_that_a_restored_replica_exists(archive, capsys):
    assert call(["restore", archive, "restored"]) == 0
    assert call(["status", "restored"]) == 1
    assert "has never run" in capsys.readouterr().err
