"""Only a path that depends on a link or on the working directory's parent is replaced."""

from pathlib import Path

import pytest

from leftfold.tools.replicas.lasting_path import lasting_path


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
