"""`leftfold new` writes a project whose test passes, and which `leftfold dev` serves as it is."""

import sys

import pytest
from documentation.new_project import assert_project_works

from leftfold.runtime.errors import OperatorError
from leftfold.tools.commands.new import new


@pytest.mark.campaign
def test_the_project_passes_its_test_and_runs_without_arguments(tmp_path):
    new(tmp_path / "My-Poll")

    assert_project_works(tmp_path / "My-Poll", sys.executable)


@pytest.mark.parametrize(
    ("name", "reason"),
    [("2fast", "cannot name"), ("json", "try json-app"), ("taken", "overwrite .*README")],
)
def test_a_bad_name_is_refused_before_anything_is_written(tmp_path, name, reason):
    (tmp_path / "taken").mkdir()
    (tmp_path / "taken/README.md").write_text("mine")
    with pytest.raises(OperatorError, match=reason):
        new(tmp_path / name)
    assert [path.read_text() for path in tmp_path.rglob("*") if path.is_file()] == ["mine"]
