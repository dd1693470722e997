"""leftfold.toml and LEFTFOLD_*: precedence, validation, and the app's settings in the log."""

import contextlib
import inspect
import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from counters import first
from processes.replica import DEADLINE_S, replica, wait_until

from leftfold import BlockingClient, DefinitionError
from leftfold.actors.settings import AppSettings, setting, use_settings
from leftfold.tools.cli import call, cli
from leftfold.tools.commands.run import run
from leftfold.tools.replicas.local_cluster import free_ports

LEFTFOLD = (sys.executable, "-P", "-m", "leftfold.tools")
APP = """
import os
from leftfold import App, Command, Context, actor, handler, message
from leftfold.actors.settings import setting

STEP = setting("step", 1)
COLOUR = os.getenv("SHOP_COLOUR")

@message(id=2)
class Total:
    n: int

@message(id=1)
class Count(Command[Total]):
    n: int

@actor(id=1, key=str)
class Counter:
    n: int = 0

    @handler
    def count(self, command: Count, context: Context) -> Total:
        assert setting("step", 1) == STEP
        self.n += STEP * command.n
        return Total(self.n)

app = App(actors=[Counter])
"""


@pytest.fixture(autouse=True)
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    Path("stepping.py").write_text(APP)
    return Path("leftfold.toml")


def parsed(*flags: str) -> dict[str, Any]:
    return cli.parse_args(["run", *flags], exit_on_error=False)[1].arguments


def leftfold(*arguments: str) -> "subprocess.CompletedProcess[str]":
    return subprocess.run(
        [*LEFTFOLD, *arguments], capture_output=True, text=True, timeout=DEADLINE_S, check=False
    )


@contextlib.contextmanager
def running(**variables: str) -> Iterator["subprocess.Popen[bytes]"]:
    """`leftfold run` without a flag; it is killed at the end, so the next start replays the log."""
    log = Path("log")
    with log.open("wb") as out:
        process = subprocess.Popen(
            [*LEFTFOLD, "run"], stdout=out, stderr=out, env=os.environ | variables
        )
    try:
        wait_until(lambda: "Ready on" in log.read_text() or process.poll() is not None, "ready")
        assert process.poll() is None, log.read_text()
        yield process
    finally:
        process.kill()
        process.wait()


def count(key: str) -> int:
    port = json.loads(Path("leftfold-data/replica.json").read_text())["port"]
    with BlockingClient("127.0.0.1", port, deadline_s=DEADLINE_S) as client:
        return client.ask(key, first.messages[1](1)).n


def test_flags_override_variables_which_override_the_file(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    Path("etc").mkdir()
    Path("etc/a.toml").write_text(
        '[run]\napp = "a:b"\nport = 1\nresp = 1\nhealth = 1\ndir = "data"\ndrain-s = 2\n'
        'snapshot-at-stop = false\nmember = ["1=a:1", "2=b:1"]\njoin = "a:1"\n'
    )
    for name, value in {"PORT": "2", "RESP": "2", "JSON": "yes", "JOIN": "b:1, c:1"}.items():
        monkeypatch.setenv(f"LEFTFOLD_{name}", value)

    assert parsed("--config", "etc/a.toml", "--port", "3") == {
        "app": "a:b",
        "config": Path("etc/a.toml"),
        "port": 3,
        "resp": 2,
        "health": 1,
        "directory": Path("etc/data"),
        "drain_s": 2.0,
        "snapshot_at_stop": False,
        "member": ("1=a:1", "2=b:1"),
        "join": ("b:1", "c:1"),
        "json": True,
    }
    monkeypatch.setenv("LEFTFOLD_CONFIG", "etc/a.toml")
    assert parsed("--alone") == {"app": "a:b", "alone": True}
    assert parsed("c:d", "--end-with", "7") == {"app": "c:d", "end_with": 7}


def test_variables_meant_for_other_programs_are_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LEFTFOLD_TLS_AUTHORITY", "ca.pem")
    monkeypatch.setenv("LEFTFOLD_PORT", "tcp://127.0.0.1:7700")

    assert parsed("a:b") == {"app": "a:b"}
    assert parsed("a:b", "--tls-certificate", "a.pem")["tls_authority"] == "ca.pem"


def test_a_token_replaces_tokens_of_lower_precedence(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file.write_text('[run]\ntoken-file = "old"\n')
    monkeypatch.setenv("LEFTFOLD_TOKEN", "secret")

    assert parsed("a:b") == {"app": "a:b"}
    assert parsed("a:b", "--token-file", "new") == {"app": "a:b", "token_file": Path("new")}


@pytest.mark.parametrize("command", ["run", "config"])
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("[app]\nprot = 1\n[run]\n\nprot = 1", ":5: there is no setting prot. Did you mean port?"),
        (
            "run.peer_address = 'a:1'",
            ":1: there is no setting peer_address. Did you mean peer-address?",
        ),
        ("[run]\nport = '1'", ":2: port must be an integer."),
        ("[run]\nport = true", ":2: port must be an integer."),
        ("[run]\nport = 70000", ":2: port cannot be 70000. Allowed: 0 to 65535."),
        ("[run]\nskip = [1.10]", ":2: skip must be a list of quoted strings"),
        ("\n[rnu]", ":2: there is no table [rnu]. Did you mean run?"),
        ("port = 1", ":1: port is not in a table."),
        ("[run]\nport = \n", " is not valid TOML: Invalid value (at line 2"),
        ("run.app = 'a:b'\napp.day = 2027-01-01", ":2: day holds a date"),
    ],
)
def test_a_mistake_is_refused_with_its_line(
    command: str, text: str, expected: str, file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file.write_text(text)

    assert call([command]) == 1
    assert f"leftfold.toml{expected}" in capsys.readouterr().err
    assert not Path("leftfold-data").exists()


def test_config_shows_every_option_with_its_source_and_no_token(
    file: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    file.write_text('[run]\ndir = "."\n')
    monkeypatch.setenv("LEFTFOLD_TOKEN", "sesame")
    Path("start.json").write_text('{"host": "a", "port": 5}')
    monkeypatch.setenv("LEFTFOLD_PORT", "6")
    monkeypatch.setenv("LEFTFOLD_HELTH", "7")

    assert call(["config", "--json"]) == call(["config"]) == 0

    output = capsys.readouterr()
    options = json.loads(output.out.splitlines()[0])["run"]
    assert "sesame" not in output.out
    assert "Did you mean LEFTFOLD_HEALTH?" in output.err
    assert [tuple(options[name].values()) for name in ("dir", "host", "port", "election-ms")] == [
        (".", "leftfold.toml:2"),
        ("a", "start.json"),
        (6, "LEFTFOLD_PORT"),
        (0, "default"),
    ]
    flags = {name.replace("_", "-") for name in inspect.signature(run).parameters}
    hidden = {"end-with", "listed", "lazy-rings", "under-dev"}
    assert flags - options.keys() == {"directory", "config", "alone", *hidden}


@pytest.mark.long
def test_a_setting_that_the_app_does_not_ask_for_is_refused(file: Path) -> None:
    file.write_text("[app]\nstpe = 2\n")

    process = leftfold("run", "stepping:app", "--port", "0")

    assert process.returncode == 1
    assert "leftfold.toml:2: " in process.stderr
    assert process.stderr.endswith("Did you mean step?\n")


def test_a_setting_has_the_type_of_its_default() -> None:
    before = use_settings(AppSettings({"rate": "2", "names": '["a"]'}))
    try:
        setting("names", ["b"]).clear()
        assert (
            repr([setting("rate", 0.5), setting("names", []), setting("n", 3)]) == "[2.0, ['a'], 3]"
        )
        with pytest.raises(DefinitionError, match="write true or false"):
            setting("rate", False)
    finally:
        use_settings(before)


@pytest.mark.long
def test_old_entries_are_replayed_with_the_settings_of_their_time(file: Path) -> None:
    text = '[run]\napp = "stepping:app"\nport = 0\n[app]\nstep = {}\n'
    file.write_text(text.format(10))
    with running(SHOP_COLOUR="red"):
        assert count("a") == 10
    assert "stepping.py:7 reads SHOP_COLOUR from the environment" in Path("log").read_text()

    file.write_text(text.format(200))
    with running():
        wait_until(lambda: count(os.urandom(8).hex()) == 200, "the new value takes effect")
        assert count("a") == 210
    assert "environment" not in Path("log").read_text()

    file.unlink()
    replayed = leftfold("replay", "leftfold-data", "--json")
    assert '"n":210' in replayed.stdout.replace(" ", ""), replayed


@pytest.mark.long
def test_systemd_is_notified_of_readiness_liveness_and_shutdown() -> None:
    name = f"leftfold-test-{os.urandom(8).hex()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{name}")
        systemd.settimeout(DEADLINE_S)

        def expect(line: bytes) -> None:
            wait_until(lambda: line in systemd.recv(4096).split(), line.decode())

        with running(
            NOTIFY_SOCKET=f"@{name}",
            WATCHDOG_USEC="100000",
            LEFTFOLD_APP="stepping:app",
            LEFTFOLD_PORT="0",
        ) as process:
            expect(b"READY=1")
            assert count("a") == 1
            for _ in range(3):
                expect(b"WATCHDOG=1")
            process.terminate()
            expect(b"STOPPING=1")
            assert process.wait(DEADLINE_S) == 0


@pytest.mark.long
def test_the_same_settings_join_a_cluster_once(file: Path, tmp_path: Path) -> None:
    """Even after a start without `join`, which left an initial member's identity in the directory."""
    seed_address, own_address, unused_address = (
        f"127.0.0.1:{port}" for port in free_ports("127.0.0.1", 3)
    )
    identity = Path("leftfold-data/identity.json")
    with replica(
        tmp_path / "one", "stepping:app", app_directory=".", peer_address=seed_address
    ) as seed:
        cluster = json.loads(Path("one/identity.json").read_text())["cluster_id"]
        file.write_text(
            f'[run]\napp = "stepping:app"\nport = 0\npeer-address = "{own_address}"\n'
            f'cluster = "{cluster}"\nmember = ["7={unused_address}", "8={own_address}"]\n'
        )
        with subprocess.Popen([*LEFTFOLD, "run"]) as initial_member:
            try:
                wait_until(Path("leftfold-data/begun").exists, "a journal")
            finally:
                initial_member.terminate()
        assert json.loads(identity.read_text())["replica_id"] == 8

        for _ in range(2):
            with running(LEFTFOLD_JOIN=f"{unused_address},127.0.0.1:{seed.port}"):
                assert json.loads(identity.read_text())["replica_id"] == 2


def test_config_checks_and_shows_the_web_section(file: Path, capsys: pytest.CaptureFixture[str]):
    file.write_text('[web]\nport = 8081\norgin = ["https://play.example"]\n')
    assert call(["config"]) == 1
    assert ":3: there is no setting orgin. Did you mean origin?" in capsys.readouterr().err

    file.write_text("[web]\nport = 80800\n")
    assert call(["config"]) == 1
    assert "leftfold.toml:2: port cannot be 80800" in capsys.readouterr().err

    file.write_text("[web]\nport = 8081\n")
    assert call(["config", "--json"]) == 0
    output = capsys.readouterr().out
    assert json.loads(output)["web"]["port"] == {"value": 8081, "source": "leftfold.toml:2"}


def test_every_switch_that_is_on_by_default_can_be_turned_off():
    assert parsed("a:b", "--no-fast-path")["fast_path"] is False
    assert parsed("a:b", "--fast-path=false")["fast_path"] is False
    for option in cli["run"].assemble_argument_collection():
        assert option.field_info.default is not True or option.negatives, option.name


@pytest.mark.parametrize(
    ("text", "keys"),
    [
        ("age1a, age1b age1c", ("age1a", "age1b", "age1c")),
        ("ssh-ed25519 AAAA a laptop, age1b", ("ssh-ed25519 AAAA a laptop", "age1b")),
        ("ssh-rsa AAAA\nssh-rsa BBBB\n", ("ssh-rsa AAAA", "ssh-rsa BBBB")),
        (",", (",",)),
    ],
)
def test_a_variable_neither_splits_nor_loses_a_key_for_backups(monkeypatch, text, keys):
    monkeypatch.setenv("LEFTFOLD_BACKUP_ENCRYPT_TO", text)

    assert parsed("stepping:app")["backup_encrypt_to"] == keys
