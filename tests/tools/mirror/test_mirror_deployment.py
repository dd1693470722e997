"""What `leftfold deploy` writes for a project with a [mirror] section."""

import json
import tomllib

import pytest
import yaml
from processes.command import leftfold

SETTINGS = {"classes": ["Account"], "omit": ["Account.pin"], "to": "postgresql://m:$PW@db/reports"}


def deploy(folder, platform, settings=SETTINGS):
    lines = (f"{name} = {json.dumps(value)}\n" for name, value in settings.items())
    (folder / "leftfold.toml").write_text("[mirror]\n" + "".join(lines))
    return leftfold(
        "deploy", platform, "bank:app", "--backup=beside-data", "--no-worker", "--json", cwd=folder
    )


def files_for(folder, platform):
    return json.loads(deploy(folder, platform).stdout)["files"]


def test_each_machine_gets_a_unit_and_the_settings(tmp_path):
    files = files_for(tmp_path, "systemd")
    assert "ExecStart=/opt/bank/venv/bin/leftfold mirror\n" in files["bank-mirror.service"]
    assert tomllib.loads(files["bank-2/leftfold.toml"])["mirror"] == SETTINGS


def test_each_replica_of_compose_shares_its_volume_with_a_mirror(tmp_path):
    files = files_for(tmp_path, "compose")
    services = yaml.safe_load(files["compose.yaml"])["services"]
    for number in 1, 2, 3:
        assert f"bank-{number}:/data" in services[f"mirror-{number}"]["volumes"]
    assert "postgresql]" in files["Containerfile"]


def test_each_pod_has_a_mirror(tmp_path):
    objects = yaml.safe_load_all(files_for(tmp_path, "kubernetes")["kubernetes.yaml"])
    (pods,) = (each for each in objects if each["kind"] == "StatefulSet")
    containers = pods["spec"]["template"]["spec"]["containers"]
    assert [each["name"] for each in containers] == ["replica", "metrics", "mirror"]


@pytest.mark.parametrize(
    ("change", "words"),
    [({"to": "postgresql://m:pw@db/x"}, "PGPASSWORD"), ({"omitt": []}, "Did you mean omit?")],
)
def test_a_password_or_a_misspelled_setting_is_refused(tmp_path, change, words):
    assert words in deploy(tmp_path, "systemd", SETTINGS | change).stderr
