"""Paths to data stay with the data, and those to tokens and certificates follow each release."""

import shutil
from pathlib import Path

import pytest

from leftfold.tools.replicas.lasting_path import lasting_path, renewable_path


@pytest.fixture(autouse=True)
def release(tmp_path, monkeypatch):
    for name in ("release", "shared"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "release")
    Path("linked").symlink_to("../shared")
    Path("unmounted").symlink_to("../volume")


@pytest.mark.parametrize("given", ["linked/new", "../shared/new"])
def test_a_path_that_leaves_the_folder_is_resolved(tmp_path, given):
    assert lasting_path(Path(given)) == tmp_path.resolve() / "shared/new"


@pytest.mark.parametrize("given", ["data", "unmounted", "unmounted/data"])
def test_any_other_stays_as_it_was_written(given):
    assert lasting_path(Path(given)) == Path(given)


def test_a_renewable_file_is_found_in_a_folder_that_replaces_the_release(tmp_path):
    path = renewable_path("linked/tokens")

    shutil.rmtree(tmp_path / "release")
    (tmp_path / "release/linked").mkdir(parents=True)
    (tmp_path / "release/linked/tokens").write_text("new")

    assert Path(path).read_text() == "new"


def test_a_renewable_file_follows_the_link_by_which_the_release_was_entered(tmp_path, monkeypatch):
    (tmp_path / "current").symlink_to("release")
    monkeypatch.setenv("PWD", str(tmp_path / "current"))
    assert renewable_path("tokens") == str(tmp_path / "current/tokens")

    monkeypatch.setenv("PWD", str(tmp_path / "shared"))  # As after `chdir` in a parent process.
    assert renewable_path("tokens") == str(Path.cwd() / "tokens")
