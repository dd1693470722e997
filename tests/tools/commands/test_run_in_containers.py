"""What containers need of `leftfold run`, without an engine. tests/system/test_containers.py has one."""

import contextlib
import json
import os
import re
import shutil
import socket
import urllib.error
import urllib.request
from collections.abc import Generator
from pathlib import Path

import pytest
from documentation.manual import readme_file
from fix_engines.peers import SocketPeer
from paths import APPS
from processes.command import start
from processes.replica import DEADLINE_S, wait_until
from processes.turns import CLUSTER_TURNS

from leftfold.tools.cli import call
from leftfold.tools.replicas.local_cluster import free_ports
from leftfold.tools.replicas.servers import Servers, listening_servers
from leftfold.tools.replicas.sidecar import Sidecar

LEDGER = "leftfold.actors.ledger:app"
CLUSTER = f"--cluster {'a' * 32} --member 1=127.0.0.1:1"
CONFIG = """
[run]
dir = "data"
tls-authority = "tls/ca.pem"
tls-certificate = "tls/localhost.pem"
tls-key = "tls/localhost.key"
token-file = "tokens"
"""
VENUE = """
class Clock(Actor[str], allow="anyone"):
    @query(web=True)
    def hour(self) -> int:
        return 9

app = App(actors=[Book, Member, Clock])
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("tokens").write_text("name=shop role=read token=weak\nname=ops role=operator token=strong")


@contextlib.contextmanager
def running(app: str, directory: str, options: str) -> Generator[Path]:
    """Run a replica, and yield the file with its output."""
    output = Path(f"{directory}.out")
    arguments = ["run", app, "--dir", directory, "--port", "0", *options.split()]
    with open(os.devnull) as nothing, output.open("w") as file:
        process = start(arguments, (nothing, file, file), Path.cwd())
    try:
        yield output
    finally:
        process.terminate()
        process.wait(DEADLINE_S)


def printed(output: Path, pattern: str = r"Ready on (\S+),") -> str:
    return wait_until(lambda: re.search(pattern, output.read_text()), pattern, output.read_text)[1]


def get(url: str) -> str | None:
    try:
        with urllib.request.urlopen(url, timeout=DEADLINE_S) as response:
            return response.read().decode()
    except urllib.error.HTTPError as refusal:
        return refusal.close()


@pytest.mark.long
def test_a_ready_replica_serves_browsers_prometheus_and_its_operator(capsys, monkeypatch) -> None:
    Path("bank.py").write_text(
        readme_file("bank.py").replace("@query", '@query(web=True, allow="anyone")')
    )
    Path("leftfold.toml").write_text(CONFIG)
    assert call(["certificates", "tls", "--name", "localhost,127.0.0.1"]) == 0
    (web,) = free_ports("127.0.0.1", 1)

    with running("bank:app", "data", f"--health 0 --metrics 0 --web {web}") as output:
        health = printed(output, r"Health at (\S+)/livez")
        wait_until(lambda: get(f"{health}/readyz"), "it is ready", output.read_text)
        assert get(f"http://127.0.0.1:{web}/leftfold.js")
        assert "leftfold_up 1" in get(printed(output, r"Metrics at (\S+/metrics)"))

        assert call(["members"]) == call(["jobs"]) == call(["snapshot"]) == 0
        capsys.readouterr()
        call(["status", "--json"])
        assert not re.search("TLS|token", json.loads(capsys.readouterr().out)["unanswered"] or "")

        # The replica's token goes to no other address, and does not override the user's own.
        monkeypatch.setenv("LEFTFOLD_TLS_AUTHORITY", "tls/ca.pem")
        assert call(["members", "--connect", printed(output)]) == 1
        assert "set LEFTFOLD_TOKEN" in capsys.readouterr().err
        monkeypatch.setenv("LEFTFOLD_TOKEN", "weak")
        assert call(["snapshot"]) == 1


@pytest.mark.long
def test_a_deleted_token_file_is_reported_until_it_is_back(capsys) -> None:
    def is_reported() -> bool:
        call(["status", "data"])
        is_in_status = "The token file is missing" in capsys.readouterr().out
        assert "leftfold_gateway_token_file_unusable" in get(metrics)
        return is_in_status

    Path("bank.py").write_text(readme_file("bank.py"))
    Path("tokens").write_text("old-secret\n")
    with running("bank:app", "data", "--token-file tokens --metrics 0") as output:
        metrics = printed(output, r"Metrics at (\S+/metrics)")
        assert not is_reported()

        Path("tokens").unlink()
        printed(output, "(The previous tokens stay valid. To revoke them)")
        wait_until(is_reported, "status reports the file", output.read_text)
        assert "leftfold_gateway_token_file_unusable 1" in get(metrics)

        Path("tokens").write_text("new-secret\n")
        wait_until(lambda: not is_reported(), "the report ends", output.read_text)


@pytest.mark.long
def test_a_replicas_servers_get_a_new_token_only_when_theirs_is_removed() -> None:
    def rotate(*names: str) -> None:
        Path("tokens").write_text(tokens(*names))
        printed(output, f"(Reloaded the tokens .*: {names[0]} )")

    def tokens(*names: str) -> str:
        return "".join(f"name={name} role=gateway token={name}-secret\n" for name in names)

    def starts() -> tuple[int, int]:
        text = output.read_text()
        return text.count("For browsers on"), text.count("For FIX on")

    shutil.copy(APPS / "fix_desk.py", ".")
    desk = "from fix_desk import Book, Member\nfrom leftfold import Actor, App, query\n"
    Path("venue.py").write_text(desk + VENUE)
    Path("leftfold.toml").write_text('[web]\nport = 0\n[fix]\nport = 0\ncomp-id = "VENUE"')
    Path("tokens").write_text(tokens("old"))

    with running("venue:app", "data", "--token-file tokens") as output:
        url = printed(output, r"For browsers on (http://[\d.]+:\d+)")
        port = int(printed(output, r"For FIX on [\d.]+:(\d+)"))
        rotate("second", "old")
        rotate("third", "old")
        assert "Restarting it" not in output.read_text()
        rotate("new")
        wait_until(lambda: starts() == (2, 2), "both have restarted", output.read_text)

        wait_until(lambda: get(f"{url}/healthz"), "the web server is connected", output.read_text)
        with SocketPeer(port, name="ANN") as member:
            assert member.log_on()[35] == "A"
    assert output.read_text().count("needs another token. Restarting it.") == 2
    assert "-secret" not in output.read_text()


def test_a_server_is_missing_before_it_listens_and_after_it_exits(tmp_path: Path) -> None:
    (tmp_path / "web.down").touch()
    (tmp_path / "fix.up").touch()
    servers = Servers.expecting(tmp_path, web=False, fix=True)
    servers.record()
    assert listening_servers(tmp_path) == {"fix": False}
    acceptor = Sidecar(["fix"])
    servers.watch(acceptor)
    assert servers.missing() == ["the FIX acceptor"]
    acceptor.on_event("ready", {})
    assert servers.missing() == [] and listening_servers(tmp_path) == {"fix": True}
    for _ in range(2):
        acceptor.on_event("exited", {})
        assert servers.missing() == ["the FIX acceptor"]
        assert listening_servers(tmp_path) == {"fix": False}


@pytest.mark.campaign
@pytest.mark.long
def test_a_web_server_that_cannot_start_is_reported_until_it_listens(capsys) -> None:
    def is_down() -> bool:
        call(["status", "data"])
        return "the web server is DOWN" in capsys.readouterr().out

    clock = VENUE.replace("Book, Member, ", "")
    Path("clock.py").write_text(f"from leftfold import Actor, App, query\n{clock}")
    with (
        socket.create_server(("127.0.0.1", 0)) as taken,
        running("clock:app", "data", f"--web {taken.getsockname()[1]} --metrics 0") as output,
    ):
        metrics = printed(output, r"Metrics at (\S+/metrics)")
        printed(output, "(The web server exited)")
        assert is_down() and 'leftfold_server_up{server="web"} 0' in get(metrics)

        taken.close()
        printed(output, "(For browsers on)")
        assert not is_down() and 'leftfold_server_up{server="web"} 1' in get(metrics)


def test_a_replica_beyond_the_initial_members_is_told_to_join(capsys) -> None:
    assert call(["run", LEDGER, *CLUSTER.split(), "--peer-address", "127.0.0.1:2"]) == 1
    assert "set `join` in the config file" in capsys.readouterr().err


@pytest.mark.long
def test_a_member_rejoins_is_removed_by_its_address_and_is_restored(capsys) -> None:
    def voters() -> list[int]:
        capsys.readouterr()
        if call(["members", "--dir", "a", "--json"]):
            return []
        cluster = json.loads(capsys.readouterr().out)
        members = cluster["members"] if cluster["settled"] else []
        return [member["id"] for member in members if member["kind"] == "voter"]

    CLUSTER_TURNS.wait()
    first, second, third = (f"127.0.0.1:{port}" for port in free_ports("127.0.0.1", 3))
    with running(LEDGER, "a", f"--token-file tokens --peer-address {first}") as output:
        joining = f"--token-file tokens --join {printed(output)} --rejoin --peer-address"
        with running(LEDGER, "b", f"{joining} {second}"):
            wait_until(lambda: voters() == [1, 2], "the second has joined")
            with running(LEDGER, "c", f"{joining} {third}"):
                wait_until(lambda: voters() == [1, 2, 3], "the third has joined")
            shutil.rmtree("c")
            with running(LEDGER, "c", f"{joining} {third}") as output:
                wait_until(lambda: voters() == [1, 2, 4], "it has rejoined", output.read_text)
            assert call(["members", "remove", third, "--dir", "a"]) == 0
            assert voters() == [1, 2]

    assert call(["backup", "a", "backup.tar"]) == call(["restore", "backup.tar", "restored"]) == 0
    assert call(["run", LEDGER, "--dir", "restored", *CLUSTER.split()]) == 1
    assert "remove `cluster` and `member`" in capsys.readouterr().err
