"""Every command means the same cluster. Each is stopped once it has chosen, so nothing is sent."""

import inspect
import json
import socket
from pathlib import Path

import pytest

from leftfold.runtime.replica.identity import open_identity
from leftfold.tools import cli
from leftfold.tools.commands import mirror, upgrade
from leftfold.tools.history import cluster_log
from leftfold.tools.replicas import admin_client, find_cluster
from leftfold.tools.replicas.find_cluster import Target
from leftfold.tools.replicas.local_cluster import Layout

APP = "leftfold.actors.ledger:app"
CHANGING = [
    *("call A a b", "set A a b=1 --reason r", "jobs --cancel 1", "parked --retry all"),
    *("effects --retry 1", "quarantined A a --release", "streams --release a", "snapshot"),
    *("dead-letters --discard 1 --name a", "members remove 1", "transfer", "skip 1.0"),
    *("upgrade --back", "restored copy"),
]
ASKING = ["jobs", "parked", "effects", "quarantined", "streams", "dead-letters", "members"]
WAITING = [
    *(f"web {APP}", f"fix {APP}", "work charging:app"),
    *(f"export {APP} --to out.jsonl", f"import {APP} --from in.jsonl"),
]
READING = [
    *("status", "stat", "top", "metrics", "profile", "console", "log", "log stat", "trace"),
    *("replay", "diff --from 1", "sql select", "state A a --at 1", f"upgrade --check {APP}"),
    *("kept", "mirror A --to postgresql://127.0.0.1:1/reports"),
]
SIGNALLING = ["kill 1", "pause 1"]
WITH_THEIR_OWN_PATHS = {
    *("run", "dev", "up", "join", "config", "doctor", "bench", "demo"),
    *("backup", "restore", "survivors", "certificates"),
}
"""These create their directory, or take paths instead of --dir."""

SINGLE = "leftfold-data"
LOCAL = "leftfold-cluster"
NAMES = ("flag", "variable", "config", SINGLE, LOCAL)
RUNNING_PID = 1 << 30


class Chosen(BaseException):
    """Ends a command with the address or the directory that it has chosen."""


@pytest.fixture(autouse=True)
def ports(tmp_path, monkeypatch):
    """The port of each directory, and the default one. All belong to this test."""
    monkeypatch.chdir(tmp_path)
    servers = {name: socket.create_server(("127.0.0.1", 0)) for name in (*NAMES, "default")}
    ports = {name: server.getsockname()[1] for name, server in servers.items()}
    monkeypatch.setattr(find_cluster, "DEFAULT_PORT", ports["default"])
    monkeypatch.setattr(admin_client, "is_leftfold", lambda pid: pid == RUNNING_PID)
    yield ports
    for server in servers.values():
        server.close()


def create(name, port, *, is_running):
    directory = Path(name)
    if name == LOCAL:
        directory.mkdir()
        replica = find_cluster.LocalReplica(1, directory / "replica-1", "127.0.0.1", port, "")
        Layout(directory, APP, bytes(16), {1: replica}).save()
        directory = replica.directory
    open_identity(directory, APP)
    pids = {"supervisor": RUNNING_PID if is_running else RUNNING_PID + 1}
    record = {"state": "ready", "address": "0.0.0.0", "port": port, "pids": pids}
    (directory / "replica.json").write_text(json.dumps(record))


def choice(line, method):
    """What the command gets from this method of Target, or passes to it; or its exit code."""
    original = getattr(Target, method)

    def stop(target, *arguments, **named):
        raise Chosen(original(target, *arguments, **named) or arguments[0])

    def stop_at_the_log(directory, *_, **__):
        raise Chosen(directory)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Target, method, stop)
        patch.setattr(upgrade, "open_history", stop_at_the_log)
        patch.setattr(cluster_log, "open_history", stop_at_the_log)
        # The mirror would replace this process with one in the replica's environment.
        patch.setattr(mirror, "load_identity", lambda directory: None)
        patch.setattr(mirror, "restart_in_environment_of", lambda identity: None)
        try:
            return cli.call(line.split())
        except Chosen as chosen:
            return chosen.args[0]


@pytest.mark.long
@pytest.mark.parametrize(
    ("running", "stopped", "expected"),
    [
        (NAMES, (), "flag"),
        (NAMES[1:], (), "variable"),
        (NAMES[2:], (), "config"),
        ((SINGLE,), ("config",), "config"),
        ((SINGLE, LOCAL), (), SINGLE),
        ((LOCAL,), (SINGLE,), LOCAL),
        ((SINGLE,), (), SINGLE),
        ((), (SINGLE, LOCAL), SINGLE),
        ((), (LOCAL,), LOCAL),
        ((), (), "default"),
    ],
)
def test_all_commands_agree(running, stopped, expected, ports, monkeypatch, capsys):
    present = (*running, *stopped)
    for name in present:
        create(name, ports[name], is_running=name in running)
    if "config" in present:
        Path("leftfold.toml").write_text("run.dir = 'config'")
    if "variable" in present:
        monkeypatch.setenv("LEFTFOLD_DIR", "variable")
    flag = " --dir flag" if "flag" in present else ""
    address = f"127.0.0.1:{ports[expected]}"
    had_choice = len(present) > 1 and not flag

    for line in (*CHANGING, *ASKING, *WAITING):
        chosen = choice(line + flag, "_address_list")
        said = capsys.readouterr().err
        if expected in stopped and line not in WAITING:
            assert chosen == 1 and f"No replica runs in {expected}" in said, line
        else:
            assert chosen == address, (line, said)
            assert (address in said) == (had_choice or line not in ASKING), line
    if expected in stopped:
        assert choice("state A a" + flag, "announce").parts[0] == expected
    else:
        assert choice("state A a" + flag, "_address_list") == address
    for line in READING:
        capsys.readouterr()
        assert choice(line + flag, "announce").parts[0] == (expected if present else SINGLE), line
        # These two are stopped before they say it, and so is any that compares several logs.
        if had_choice and expected != LOCAL and not line.startswith(("upgrade", "replay")):
            assert f"Using {expected}" in capsys.readouterr().err, line
    means_local = LOCAL in present and expected not in ("flag", "variable")
    for line in SIGNALLING:
        chosen = choice(line + flag, "local_replica")
        assert chosen == (Layout.load(Path(LOCAL)).replica(1) if means_local else 1)


@pytest.mark.campaign
def test_no_command_is_left_out():
    tested = {line.split()[0] for line in (*CHANGING, *WAITING, *READING, *SIGNALLING)}
    for name in dict(cli.COMMANDS).keys() - tested - WITH_THEIR_OWN_PATHS:
        if function := cli.cli[name].default_command:
            parameters = inspect.signature(function).parameters
            assert parameters.keys().isdisjoint(("directory", "connect", "address")), name


def test_without_a_directory_the_configured_port_comes_before_the_default(ports, monkeypatch):
    Path("leftfold.toml").write_text(f"[run]\nhost = '0.0.0.0'\nport = {ports['config']}\ntypo = 1")
    assert find_cluster.find_cluster().addresses() == [("127.0.0.1", ports["config"])]
    monkeypatch.setenv("LEFTFOLD_PORT", str(ports["variable"]))
    assert find_cluster.find_cluster().addresses() == [("127.0.0.1", ports["variable"])]


def test_a_command_says_why_the_configured_directory_is_not_used(monkeypatch, capsys):
    def refuse(path):
        raise PermissionError

    Path("leftfold.toml").write_text("run.dir = 'absent'")
    target = find_cluster.find_cluster()
    target.addresses()
    assert "absent (from leftfold.toml:1) holds no replica yet" in capsys.readouterr().err

    with monkeypatch.context() as patch:
        patch.setattr("os.stat", refuse)
        why = target._why_without_data()
    assert why.startswith("this user may not read ")


def test_a_servers_directory_in_the_config_does_not_hide_what_runs_here(ports):
    Path("leftfold.toml").write_text("run.dir = 'absent'")
    create(LOCAL, ports[LOCAL], is_running=True)
    assert find_cluster.find_cluster().directory == Path(LOCAL)


@pytest.mark.parametrize(
    "line", ["jobs --dir typo", "work charging:app --dir typo", "jobs --connect="]
)
def test_a_mistaken_flag_never_leads_to_the_default_address(line):
    assert choice(line, "_address_list") in (cli.EXIT_OPERATOR, cli.EXIT_USAGE)


@pytest.mark.campaign
def test_a_worker_with_the_replicas_variables_may_start_before_it(ports, monkeypatch):
    monkeypatch.setenv("LEFTFOLD_DIR", "variable")
    monkeypatch.setenv("LEFTFOLD_PORT", str(ports["variable"]))
    address = f"127.0.0.1:{ports['variable']}"
    assert choice("work charging:app", "_address_list") == address
    assert choice("jobs", "_address_list") == cli.EXIT_OPERATOR

    open_identity(Path("variable"), APP)  # The replica has begun, but does not listen yet.
    assert choice("work charging:app", "_address_list") == address


@pytest.mark.parametrize("is_running", [True, False])
def test_only_a_running_dev_or_up_is_for_development(ports, is_running):
    for name in SINGLE, LOCAL, "flag":
        create(name, ports[name], is_running=is_running)
    record = Path("flag/replica.json")
    record.write_text(json.dumps(json.loads(record.read_text()) | {"under_dev": True}))

    assert not Target(Path(SINGLE)).is_for_development
    for name in LOCAL, "flag":
        assert Target(Path(name)).is_for_development == is_running
        assert not Target(Path(name), "127.0.0.1:1").is_for_development
