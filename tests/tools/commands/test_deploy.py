"""`leftfold deploy`: its files pass their platforms' checks. tests/system/ runs them."""

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml
from documentation.manual import PAGE

from leftfold.runtime.fix.members import Members
from leftfold.runtime.replica.token_file import read_token_file
from leftfold.tools.cli import call, cli
from leftfold.tools.deployment.kubernetes import ALERTS

ROUTES = '[routes]\npaths = ["/auth/"]\napp = "routes:service"'


@pytest.fixture(autouse=True)
def empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def deploy(*arguments: str) -> int:
    backup = [] if "--backup" in arguments else ["--backup", "beside-data"]
    return call(["deploy", *arguments, *backup])


def checked(*command: str) -> str:
    process = subprocess.run(command, capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stdout + process.stderr
    return process.stdout + process.stderr


@pytest.mark.later_cases_long
@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
@pytest.mark.parametrize(
    "name", ["bank.service", "bank-metrics.service", "bank-worker.service", "bank-routes.service"]
)
def test_systemd_finds_nothing_wrong_with_the_unit(name, capsys) -> None:
    Path("leftfold.toml").write_text(ROUTES)
    assert call(["deploy", "systemd", "bank:app", "--backup", "/mnt/b", "--worker", "--json"]) == 0
    unit = json.loads(capsys.readouterr().out)["files"][name]
    assert os.listdir() == ["leftfold.toml"]
    Path(name).write_text(unit.replace("/opt/bank/venv", sys.prefix))

    assert name not in checked("systemd-analyze", "verify", f"./{name}")


def test_the_routes_have_their_own_user_and_see_no_secret_of_the_replica(capsys) -> None:
    Path("leftfold.toml").write_text(ROUTES)
    assert deploy("systemd", "bank:app", "--json") == 0
    unit = json.loads(capsys.readouterr().out)["files"]["bank-routes.service"]

    assert {
        "User=bank-routes",
        "InaccessiblePaths=-/var/lib/bank",
        "TemporaryFileSystem=/etc/bank:ro",
        "BindReadOnlyPaths=/etc/bank/leftfold.toml /etc/bank/ca.pem",
    } <= set(unit.splitlines())
    assert deploy("systemd", "bank:app", "--name", "b" * 24) == 0
    assert deploy("systemd", "bank:app", "--name", "b" * 25) == 1
    assert "shorter --name" in capsys.readouterr().err


@pytest.mark.skipif(sys.platform != "linux", reason="needs GNU sed")
def test_a_restore_under_kubernetes_stops_the_routes_and_brings_all_pods_back(capsys) -> None:
    Path("leftfold.toml").write_text(ROUTES)
    assert deploy("kubernetes", "bank:app", "--worker", "--json") == 0
    manifests = Path("kubernetes.yaml")
    manifests.write_text(json.loads(capsys.readouterr().out)["files"][manifests.name])
    runbook = PAGE["containers"].read_text().rpartition("### A restore")[2]
    stop, start = re.findall(r"^sed .* kubernetes.yaml$", runbook, re.MULTILINE)

    def pods_after(command: str) -> dict[str, int]:
        checked("sh", "-c", command)
        objects = yaml.safe_load_all(manifests.read_text())
        scaled = [one for one in objects if one["kind"] in ("Deployment", "StatefulSet")]
        return {one["metadata"]["name"]: one["spec"]["replicas"] for one in scaled}

    assert "kubectl delete deployment bank-worker bank-routes " in runbook
    for _attempt in range(2):
        assert pods_after(stop) == {"bank": 3, "bank-worker": 0, "bank-routes": 0}
    assert pods_after(start) == {"bank": 3, "bank-worker": 1, "bank-routes": 2}


@pytest.mark.parametrize("platform", ["systemd", "kubernetes"])
def test_the_metrics_are_served_from_the_replicas_directory(platform, capsys) -> None:
    assert deploy(platform, "bank:app", "--json") == 0
    text = "\n".join(json.loads(capsys.readouterr().out)["files"].values())
    command = re.search(r"metrics /.*", text)[0].split()

    options = cli.parse_args(command)[1].arguments
    assert f'dir = "{options["directory"]}"' in text and options["host"] == "::"


@pytest.mark.long
def test_the_manifests_fit_their_schemas() -> None:
    Path("leftfold.toml").write_text(ROUTES)
    for platform in ("compose", "kubernetes"):
        assert deploy(platform, "bank:app", "--web", "--worker", "--to", platform) == 0

    assert "ok" in checked(
        f"{sys.prefix}/bin/check-jsonschema",
        "--builtin-schema",
        "compose-spec",
        "compose/compose.yaml",
    )
    output = checked(
        f"{sys.prefix}/bin/kubernetes-validate",
        "--strict",
        "kubernetes/kubernetes.yaml",
        "kubernetes/restore.yaml",
    )
    assert output.count("passed") == 9, output


@pytest.mark.campaign
def test_a_machine_gets_its_own_secrets_and_nothing_is_overwritten() -> None:
    command = [
        "deploy",
        "--backup=beside-data",
        "systemd",
        "bank:app",
        "--host",
        "a",
        "--host",
        "fd00::2",
        "--to",
        "d",
    ]
    assert call(command) == 0
    token = Path("d/certificates/token").read_text()

    assert call(command) == 1

    assert Path("d/a/token").read_text() == token
    secrets = {"a.key", "operator.token", "worker.token", "token", "tokens"}
    assert set(os.listdir("d/a")) == {"a.pem", "ca.pem", "leftfold.toml", *secrets}
    assert {Path("d/a", name).stat().st_mode & 0o777 for name in secrets} == {0o600}
    roles = {entry.secret: entry.role for entry in read_token_file(Path("d/a/tokens"))}
    assert roles.pop(token.strip()) == "client" and len(roles) == 4
    assert all(
        Path(f"d/certificates/{roles[key]}.token").read_text() == f"{key}\n" for key in roles
    )
    options = cli.parse_args(["run", "--config", "d/a/leftfold.toml"])[1].arguments
    assert (options["host"], options["member"]) == ("::", ("1=a:7800", "2=[fd00::2]:7800"))


@pytest.mark.long
@pytest.mark.parametrize(
    ("platform", "config", "host", "static"),
    [
        ("systemd", "d/bank-1/leftfold.toml", "::", "/opt/bank/site"),
        ("compose", "d/leftfold.toml", "::", "/app/site"),
        ("kubernetes", "d/leftfold.toml", "::", "/app/site"),
    ],
)
def test_the_web_section_is_carried_over_without_its_secret(platform, config, host, static):
    Path("leftfold.toml").write_text(
        '[web]\nport = 8080\ncaller = "bank:who"\nstatic = "site"\ntoken-file = "local"\n'
        'origin = ["https://bank.example"]\n'
    )

    assert deploy(platform, "bank:app", "--to", "d") == 0
    assert deploy(platform, "bank:app", "--no-web", "--to", "without") == 0

    options = cli.parse_args(["web", "--config", config])[1].arguments
    assert (options["host"], options["port"], options["static"]) == (host, 8000, Path(static))
    assert (options["caller"], options["origin"]) == ("bank:who", ("https://bank.example",))
    assert "token" not in options and options["token_file"].name == "web-tokens"
    if platform == "systemd":
        assert Path(options["tls_certificate"]).samefile("d/bank-1/bank-1.pem")
    else:
        assert "prometheus,web]" in Path("d/Containerfile").read_text()
    assert "[web]" not in Path(config.replace("d/", "without/", 1)).read_text()


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("platform", "config", "members", "written"),
    [
        ("systemd", "d/bank-1", "d/bank-1", "d/bank-1"),
        ("compose", "d", "d/access", "d/certificates/access"),
        ("kubernetes", "d", "d", "d/certificates"),
    ],
)
def test_the_fix_section_gets_an_empty_list_of_members(platform, config, members, written):
    Path("leftfold.toml").write_text('[fix]\ncomp-id = "FX"\nmembers = "local.toml"\n')

    assert deploy(platform, "bank:app", "--to", "d") == 0

    options = cli.parse_args(["fix", "--config", f"{config}/leftfold.toml"])[1].arguments
    assert (options["comp_id"], options["port"]) == ("FX", 9878)
    assert options["members"] == Path(members, "fix-members.toml")
    file = Path(written, "fix-members.toml")
    assert file.stat().st_mode & 0o777 == 0o600 and "BANK" not in Members(file)
    assert platform != "kubernetes" or file.name in Path("d/kustomization.yaml").read_text()


@pytest.mark.long
@pytest.mark.parametrize(
    ("platform", "config", "writable"),
    [
        ("systemd", "d/bank-1", "/var/lib/bank"),
        ("compose", "d", "/data"),
        ("kubernetes", "d", "/data"),
    ],
)
def test_the_fix_message_log_goes_where_the_acceptor_can_write(platform, config, writable):
    Path("leftfold.toml").write_text('[fix]\nmessage-log = "logs/fix"\n')

    assert deploy(platform, "bank:app", "--to", "d") == 0

    options = cli.parse_args(["fix", "--config", f"{config}/leftfold.toml"])[1].arguments
    assert options["message_log"] == Path(writable, "fix-log")


@pytest.mark.campaign
def test_the_manual_names_the_data_directory_and_how_to_pass_a_flag(monkeypatch):
    page = PAGE["deploy"].read_text()
    assert deploy("systemd", "bank:app", "--to", "d") == 0
    monkeypatch.setenv(*re.search(r"`(LEFTFOLD_SKIP)=(.*?)`", page).groups())

    options = cli.parse_args(["run", "--config", "d/bank-1/leftfold.toml"])[1].arguments

    assert f"the data directory, {options['directory']}." in page
    assert f"`--skip {options['skip'][0]}`" in page


@pytest.mark.long
def test_renewed_certificates_are_in_the_folder_that_a_container_mounts() -> None:
    assert deploy("compose", "bank:app", "--to", "d") == 0
    volumes = yaml.safe_load(Path("d/compose.yaml").read_text())["services"]["bank-1"]["volumes"]
    (folder,) = [
        Path("d", volume.split(":")[0]) for volume in volumes if ":/etc/leftfold/tls:" in volume
    ]
    key, before = folder / "bank-1.key", (folder / "bank-1.key").stat()
    old, mounted = key.read_text(), folder.stat()

    assert call(["certificates", "d/certificates", "--name", "bank-1"]) == 0

    assert old != key.read_text() == Path("d/certificates/bank-1.key").read_text()
    assert (key.stat().st_uid, key.stat().st_mode) == (before.st_uid, before.st_mode)
    assert os.path.samestat(mounted, folder.stat())
    assert sorted(os.listdir(folder)) == ["bank-1.key", "bank-1.pem", "ca.pem"]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("systemd bank.py", "module:attribute"),
        ("systemd bank:app --name Bank", "lowercase letters"),
        ("systemd bank:app --host a --host a", "twice"),
        ("systemd bank:app --host a/b", "is not a valid replica address"),
        ("systemd bank:app --host a:7800", "is not a valid replica address"),
        ("systemd bank:app --host ca", "choose another for the replica"),
        ("systemd bank:app --backup here", "absolute path"),
        ("systemd bank:app --web --site https://bank.example", "is not a host name"),
        ("systemd bank:app --web --proxy nginx", "--proxy takes an IP address or a network"),
        ("systemd bank:app --site bank.example", "add --web"),
        ("compose bank:app --host a", "--name"),
        ("kubernetes bank:app --backup /mnt", "No volume"),
        ("kubernetes bank:app --storage-class Fast!", "not a valid storage class"),
        ("compose bank:app --prometheus", "--prometheus only applies to kubernetes"),
    ],
)
def test_wrong_options_write_nothing(
    arguments: str, expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert deploy(*arguments.split(), "--to", "d") == 1
    assert expected in capsys.readouterr().err
    assert os.listdir() == []


@pytest.mark.parametrize("platform", ["systemd", "compose", "kubernetes"])
def test_encryption_and_the_periods_of_forgetting_are_carried_over(platform, capsys):
    Path("leftfold.toml").write_text(
        '[run]\nport = 1\nforget-after = "14d"\nbackup-max-age = "7d"\n'
        'keep-history = "3d"\nkeep-before-release = "2d"\n'
        'backup-encrypt-to = ["age1a", "ssh-ed25519 AAAA ops@bank"]\n'
    )

    assert deploy(platform, "bank:app", "--json") == 0

    files = json.loads(capsys.readouterr().out)["files"]
    config = next(text for name, text in files.items() if name.endswith("leftfold.toml"))
    run = tomllib.loads(config)["run"]
    assert (run["port"], run["forget-after"], run["backup-max-age"]) == (7700, "14d", "7d")
    assert (run["keep-history"], run["keep-before-release"]) == ("3d", "2d")
    assert run["backup-encrypt-to"] == ["age1a", "ssh-ed25519 AAAA ops@bank"]
    assert platform == "systemd" or "leftfold[age," in files["Containerfile"]


@pytest.mark.later_cases_long
@pytest.mark.parametrize("platform", ["systemd", "compose", "kubernetes"])
def test_every_setting_is_carried_over_or_named(platform, capsys, monkeypatch):
    run = {"backup": "s3://b/p", "backup-every": "15m", "memory-max-gib": 4, "fast-path": False}
    lines = [f"{name} = {json.dumps(value)}" for name, value in run.items()]
    app = 'rate = 1.5\nfees = {"a b" = [1, 2]}'
    text = "\n".join(["[run]", "resp = 6379", *lines, "[web]", "port = 1", "[app]", app])
    Path("leftfold.toml").write_text(text)
    monkeypatch.setenv("LEFTFOLD_BACKUP_ENCRYPT_TO", "age1a")

    assert call(["deploy", platform, "bank:app", "--json"]) == 0

    written = json.loads(capsys.readouterr().out)
    files = written["files"]
    config = tomllib.loads(next(files[name] for name in files if name.endswith("leftfold.toml")))
    assert config["run"].items() >= run.items() and config["run"]["backup-encrypt-to"] == ["age1a"]
    assert config["app"] == tomllib.loads(app) and written["left_out"] == ["resp", "web.port"]
    assert platform != "kubernetes" or "limits: {memory: 12800Mi}" in files["kubernetes.yaml"]

    Path("leftfold.toml").write_text('[run]\nbackup = "local"')
    assert deploy(platform, "bank:app") == 0
    assert capsys.readouterr().err.endswith("belong to this machine: backup.\n")


def generated(capsys: pytest.CaptureFixture[str], arguments: str) -> dict[str, Any]:
    assert deploy(*arguments.split(), "--json") == 0
    return json.loads(capsys.readouterr().out)


def specs_by_kind(text: str) -> dict[str, Any]:
    return {each["kind"]: each["spec"] for each in yaml.safe_load_all(text)}


@pytest.mark.later_cases_long
@pytest.mark.parametrize("platform", ["systemd", "compose", "kubernetes"])
def test_backups_stay_with_the_data_only_by_choice(platform, capsys):
    command = ["deploy", platform, "bank:app", "--no-worker", "--to", "d"]

    assert call(command) == 1
    assert "--backup beside-data" in capsys.readouterr().err and not os.listdir()

    assert call([*command, "--backup", "beside-data"]) == 0
    config = tomllib.loads(next(Path("d").rglob("leftfold.toml")).read_text())
    assert config["run"]["backup"].endswith("/backups")


@pytest.mark.parametrize(
    ("spread", "are_hosts_apart", "zones_min"),
    [("hosts", True, None), ("zones", True, 3), ("none", False, None)],
)
def test_placement_and_storage_are_options(spread, are_hosts_apart, zones_min, capsys):
    options = f"--spread {spread} --storage-class fast --storage-gib 5"
    files = generated(capsys, f"kubernetes bank:app {options}")["files"]

    replicas = specs_by_kind(files["kubernetes.yaml"])["StatefulSet"]
    pod, claim = replicas["template"]["spec"], replicas["volumeClaimTemplates"][0]["spec"]
    assert ("affinity" in pod) == are_hosts_apart
    assert pod["topologySpreadConstraints"][0].get("minDomains") == zones_min
    assert (claim["storageClassName"], claim["resources"]["requests"]["storage"]) == ("fast", "5Gi")


@pytest.mark.campaign
def test_prometheus_gets_the_pods_and_every_alert(capsys):
    files = generated(capsys, "kubernetes bank:app --prometheus")["files"]

    specs = specs_by_kind(files["kubernetes.yaml"]) | specs_by_kind(files["prometheus.yaml"])
    assert specs["PodMonitor"]["selector"] == specs["StatefulSet"]["selector"]
    assert specs["PrometheusRule"] == yaml.safe_load(ALERTS.read_text())
    assert "prometheus.yaml" in yaml.safe_load(files["kustomization.yaml"])["resources"]


def test_a_project_with_npm_keeps_its_wheels_where_no_build_removes_them(capsys):
    assert "LEFTFOLD=dist\n" in generated(capsys, "compose bank:app")["files"]["Containerfile"]
    Path("package.json").touch()
    assert "LEFTFOLD=wheels\n" in generated(capsys, "compose bank:app")["files"]["Containerfile"]


@pytest.mark.parametrize(("pinned", "python"), [("# Ours\n3.16.4\n", "3.16"), ("system", "3.15")])
def test_each_stage_of_an_image_has_the_python_of_the_project(capsys, pinned, python):
    Path(".python-version").write_text(pinned)
    assert (
        generated(capsys, "compose bank:app")["files"]["Containerfile"].count(
            f"FROM python:{python}"
        )
        == 3
    )


def test_a_project_that_names_an_older_python_gets_no_image(capsys):
    Path(".python-version").write_text("3.13\n")

    assert call(["deploy", "compose", "bank:app", "--backup", "s3://bank/backups"]) == 1
    assert "change it to 3.15" in capsys.readouterr().err


LETTERS = """
from leftfold import Actor, App, Effect, GaveUp, effect, on_result
print("An app may print.")

@effect
class Letter(Effect[int]):
    text: str

class Desk(Actor[str]):
    @on_result
    def sent(self, letter: Letter, result: int | GaveUp) -> None: ...

app = App(actors=[Desk])
"""
COURIER = """
from deployed_letters import Letter
from leftfold import runs

@runs(Letter)
def send(letter: Letter, key: str) -> int:
    return 1
"""


@pytest.mark.campaign
def test_an_app_with_effects_gets_a_worker_with_its_token(capsys):
    Path("deployed_letters.py").write_text(LETTERS)
    Path("deployed_courier.py").write_text(COURIER)
    command = "compose deployed_letters:app"
    without = generated(capsys, command)
    assert "worker" not in yaml.safe_load(without["files"]["compose.yaml"])["services"]
    assert without["warnings"][-1].startswith("No worker runs Letter")

    files = generated(capsys, f"{command} --worker-module deployed_courier --to d")["files"]

    worker = yaml.safe_load(files["compose.yaml"])["services"]["worker"]
    assert worker["command"][:3] == ["work", "deployed_letters:app", "deployed_courier"]
    token = Path("d/certificates/worker.token").read_text()
    assert Path("d", worker["env_file"]).read_text() == f"LEFTFOLD_TOKEN={token}"
    assert Path(worker["env_file"]).name in Path("d/.gitignore").read_text().split()


@pytest.mark.parametrize(
    ("platform", "setting"),
    [
        ("systemd", "TimeoutStopSec={}\n"),
        ("compose", "stop_grace_period: {}s\n"),
        ("kubernetes", "terminationGracePeriodSeconds: {}\n"),
    ],
)
def test_one_option_sets_both_grace_periods_and_a_longer_lease_is_named(capsys, platform, setting):
    Path("deployed_letters.py").write_text(LETTERS)
    Path("deployed_courier.py").write_text(COURIER)
    command = f"{platform} deployed_letters:app --worker-module deployed_courier --worker-grace-s"
    short, enough = (generated(capsys, f"{command} {seconds}") for seconds in (17, 30))

    text = "".join(short["files"].values())
    assert setting.format(27) in text and re.search(r"--grace-s\W+17", text)
    assert re.search("lease_s of Letter .* --worker-grace-s 30", short["warnings"][-1])
    assert not any("lease_s" in warning for warning in enough["warnings"])


@pytest.mark.campaign
@pytest.mark.parametrize("choice", ["--worker", "--no-worker"])
def test_a_broken_app_gets_files_only_if_its_need_for_a_worker_is_stated(choice, capsys) -> None:
    Path("broken_bank.py").write_text("import a_missing_library")
    command = ["deploy", "--backup=beside-data", "systemd", "broken_bank:app", "--to=d"]

    assert call(command) == 1
    assert "needs a_missing_library" in capsys.readouterr().err and not Path("d").exists()
    assert call([*command, choice]) == 0
    assert Path("d/broken-bank-worker.service").exists() == (choice == "--worker")
