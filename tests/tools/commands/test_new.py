"""`leftfold new` writes a project whose test passes, and which `leftfold dev` serves as it is."""

import os
import subprocess
import sys
from contextlib import ExitStack, suppress
from urllib.request import Request, urlopen

import pytest
import yaml
from documentation.new_project import LOGIN, assert_project_works
from processes.replica import wait_until

from leftfold.runtime.errors import OperatorError
from leftfold.tools.commands.new import new
from leftfold.tools.replicas.local_cluster import free_ports


@pytest.mark.long
def test_the_project_passes_its_test_and_runs_without_arguments(tmp_path):
    new(tmp_path / "My-Poll")

    assert_project_works(tmp_path / "My-Poll", sys.executable)


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("2fast", "cannot name"),
        ("json", "try json-app"),
        ("login", "try login-app"),
        ("taken", "overwrite .*README"),
    ],
)
def test_a_bad_name_is_refused_before_anything_is_written(tmp_path, name, reason):
    (tmp_path / "taken").mkdir()
    (tmp_path / "taken/README.md").write_text("mine")
    with pytest.raises(OperatorError, match=reason):
        new(tmp_path / name)
    assert [path.read_text() for path in tmp_path.rglob("*") if path.is_file()] == ["mine"]


@pytest.mark.long
def test_the_pytest_settings_of_a_folder_above_do_not_apply(tmp_path):
    (tmp_path / "pyproject.toml").write_text('[tool.pytest.ini_options]\naddopts = "--unknown"\n')
    new(tmp_path / "shop")

    subprocess.run([sys.executable, "-m", "pytest", "--co"], cwd=tmp_path / "shop", check=True)


def test_an_existing_compose_file_is_kept(tmp_path):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/compose.yaml").write_text("mine")
    new(tmp_path / "shop")

    assert (tmp_path / "shop/compose.yaml").read_text() == "mine"


@pytest.mark.long
def test_the_commands_of_the_compose_file_serve_the_project(tmp_path):
    """Without containers, so on loopback addresses and free ports."""
    project = tmp_path / "poll"
    new(project)
    check = [f"{sys.prefix}/bin/check-jsonschema", "--builtin-schema", "compose-spec"]
    subprocess.run([*check, project / "compose.yaml"], check=True)
    (port, inner), (outer,) = free_ports("127.0.0.1", 2), free_ports("127.0.0.2", 1)
    settings = project / "leftfold.toml"
    settings.write_text(settings.read_text().replace("8080", str(inner)))
    text = (project / "compose.yaml").read_text().replace("dev:7700", "127.0.0.1:7700")
    text = text.replace('0.0.0.0, --port, "8080"', f'127.0.0.2, --port, "{outer}"')
    text = text.replace("0.0.0.0", "127.0.0.1").replace("7700", str(port))

    def has_voted():
        url, body = f"http://127.0.0.2:{outer}/ask/Poll/a/vote", b'{"choice": "b"}'
        with suppress(OSError), urlopen(Request(url, body, LOGIN)):
            return True

    with ExitStack() as stack:
        for service in yaml.safe_load(text)["services"].values():
            command = [sys.executable, "-P", "-m", "leftfold.tools", *service["command"][1:]]
            variables = os.environ | service.get("environment", {})
            process = stack.enter_context(subprocess.Popen(command, cwd=project, env=variables))
            stack.callback(process.terminate)

        assert wait_until(has_voted, "the web service takes a vote")
