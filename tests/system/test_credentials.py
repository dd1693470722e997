"""Clients and operator commands work with replicas that require TLS and a token, and give the
reason when they are refused."""

import asyncio
import json
import os
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import uvloop
from apps.counting import Add, Total
from harnesses.gateway_thread import Fold, RunningGateway
from patience import assert_times_out
from processes.cluster import STEADY, Cluster
from processes.replica import APPS, DEADLINE_S, read_metric, replica, wait_until
from services.certificates import Authority

from leftfold.actors import exchange
from leftfold.actors.ledger import BalanceOf, Deposit, app
from leftfold.actors.limits import Limits
from leftfold.runtime.client import cluster_client
from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.client.blocking_client import BlockingClient
from leftfold.runtime.client.errors import Disconnected
from leftfold.runtime.client.reconnecting import outage_log
from leftfold.runtime.client.transport.credentials import ClientTls, Credentials
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.gateway.tls import TlsFiles, client_context
from leftfold.runtime.gateway.tls_renewal import expiry_warning
from leftfold.runtime.protocol.slots import CONTROL_STATUS
from leftfold.runtime.replica.token_file import read_token_file
from leftfold.runtime.web.cluster import cluster_link
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.process import WebServer
from leftfold.tools.cli import call
from leftfold.tools.replicas import token_refusals
from leftfold.tools.replicas.find_leader import ask
from leftfold.tools.replicas.local_cluster import free_ports

TOKEN = "open sesame"


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"), "ours")


@pytest.fixture(scope="module")
def stranger(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("stranger"), "theirs")


@pytest.fixture
def secured(authority: Authority) -> Iterator[RunningGateway]:
    files = authority.issue("gateway", "127.0.0.1")
    fold = Fold(app, Limits(session_window=64))
    with RunningGateway(
        fold, window=64, tls=client_context(files), tokens=(TOKEN,), linger_ns=10**8
    ) as served:
        yield served


@pytest.mark.parametrize("command", ["members", "jobs"])
@pytest.mark.parametrize(
    ("token", "remedy"),
    [("", "set LEFTFOLD_TOKEN"), ("sesame", "does not know"), (f"\n{TOKEN}", "line break")],
)
def test_a_command_gives_up_on_a_refused_token_and_says_what_is_wrong(
    secured, authority, monkeypatch, capsys, command, token, remedy
):
    monkeypatch.setenv("LEFTFOLD_TLS_AUTHORITY", str(authority.certificate))
    monkeypatch.setenv("LEFTFOLD_TOKEN", token)
    monkeypatch.setattr(token_refusals, "RELOAD_S", 0.05)
    monkeypatch.setattr("leftfold.tools.replicas.find_leader.ELECTION_WAIT_S", float("inf"))

    assert call([command, "--connect", f"{secured.host}:{secured.port}"]) == 1

    error = capsys.readouterr().err
    assert remedy in error and "sesame" not in error


@pytest.mark.parametrize(
    ("known", "sent"),
    [
        (TOKEN, f"{TOKEN}\n"),
        (TOKEN, f"{TOKEN} \r\n"),
        (f"{TOKEN}\n", TOKEN),
        (f"{TOKEN}\n", f"{TOKEN}\n"),
        ("f" * 64, "f" * 64 + "\n"),
    ],
)
def test_a_token_from_a_file_may_end_in_a_line_break(known: str, sent: str) -> None:
    fold = Fold(app, Limits(session_window=64))
    with (
        RunningGateway(fold, window=64, tokens=(known,)) as gateway,
        BlockingClient(gateway.host, gateway.port, token=sent) as client,
    ):
        assert client.ask("alice", Deposit("alice", 5)).cents == 5


@pytest.mark.parametrize(("known", "sent"), [("\n", ""), (TOKEN, "\n"), (TOKEN, "open ")])
def test_trimming_admits_no_other_token(known: str, sent: str) -> None:
    with (
        RunningGateway(Fold(app, Limits(session_window=64)), window=64, tokens=(known,)) as gateway,
        pytest.raises(token_refusals.BadToken),
    ):
        ask((gateway.host, gateway.port), CONTROL_STATUS, credentials=Credentials(token=sent))


def test_a_command_waits_for_a_reload_and_for_its_other_addresses():
    first, second = given = [("127.0.0.1", 1), ("127.0.0.1", 2)]
    refusals = token_refusals.TokenRefusals()
    for address, now_s in [(first, 0), (first, 3), (second, 3), (second, 4)]:
        refusals.note(address, given, TOKEN, now_s)
    with pytest.raises(token_refusals.BadToken):
        refusals.note(second, given, TOKEN, 5)


def test_the_blocking_client_uses_tls_and_its_token(
    secured: RunningGateway, authority: Authority
) -> None:
    with BlockingClient(
        secured.host,
        secured.port,
        authority=authority.certificate,
        token=TOKEN,
        deadline_s=DEADLINE_S,
        connect_s=DEADLINE_S,
    ) as client:
        deposits = (("alice", Deposit("alice", 1)) for _ in range(500))
        assert len(list(client.ask_many(deposits))) == 500  # Many records at once.
        assert client.query("alice", BalanceOf("alice")).cents == 500


def test_clients_and_the_web_server_read_a_replaced_authority(
    secured: RunningGateway, authority: Authority, stranger: Authority, tmp_path: Path
) -> None:
    async def connect_both() -> None:
        running = asyncio.create_task(server.link.run())
        async with client:
            assert (await client.ask("ann", Deposit("ann", 1))).cents == 2
        while not server.link.connected:
            await asyncio.sleep(0.005)
        running.cancel()

    path, address = tmp_path / "ca.pem", f"{secured.host}:{secured.port}"
    path.write_text(stranger.certificate.read_text())
    access = {"authority": path, "token": TOKEN, "connect_s": DEADLINE_S}
    blocking, client = BlockingClient.connect(address, **access), Client.connect(address, **access)
    config = WebConfig(app="", connect=address, credentials=Credentials(path, TOKEN))
    server = WebServer(config, exchange.app)

    path.write_text(authority.certificate.read_text())

    with blocking:
        assert blocking.ask("ann", Deposit("ann", 1)).cents == 1
    asyncio.run(asyncio.wait_for(connect_both(), DEADLINE_S))


def test_an_authority_stays_while_its_file_is_unusable(
    authority: Authority, tmp_path: Path
) -> None:
    path = tmp_path / "ca.pem"
    path.write_text(authority.certificate.read_text())
    tls = ClientTls(Credentials(path))
    first = tls.context

    assert tls.refreshed() is first
    path.write_text("-----BEGIN")
    assert tls.refreshed() is first
    path.unlink()
    assert tls.refreshed() is first


def test_a_web_server_says_that_its_token_is_refused(
    secured: RunningGateway, authority: Authority, caplog: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def wait_for_warning() -> None:
        running = asyncio.create_task(WebServer(config, exchange.app).link.run())
        while "requires a valid token" not in caplog.text:
            await asyncio.sleep(0.005)
        running.cancel()

    monkeypatch.setattr(cluster_link, "DEADLINE_S", 0)
    monkeypatch.setattr(outage_log, "REPEAT_S", 0)
    credentials = Credentials(authority.certificate, "removed")
    config = WebConfig(app="", connect=f"{secured.host}:{secured.port}", credentials=credentials)
    asyncio.run(asyncio.wait_for(wait_for_warning(), DEADLINE_S))

    assert "No replica has served the web server's requests for" in caplog.text


@pytest.mark.later_cases_long
@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_the_asyncio_client_uses_tls_and_its_token(
    secured: RunningGateway, authority: Authority, run: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_client, "RECEIVE_BYTES", 100)  # Less than a TLS record holds.

    async def work() -> int:
        async with Client(
            secured.host,
            secured.port,
            authority=authority.certificate,
            token=TOKEN,
            deadline_s=DEADLINE_S,
            connect_s=DEADLINE_S,
        ) as client:
            pending = (client.ask("bob", Deposit("bob", 1)) for _ in range(200))
            await asyncio.gather(*pending)
            replies = await client.ask_many([("bob", Deposit("ann", 1))] * 500)
            assert [getattr(reply, "cents", reply) for reply in replies] == list(range(1, 501))
            balance = await client.query("bob", BalanceOf("bob"))
            return balance.cents

    assert run(work()) == 200


@pytest.mark.campaign
@pytest.mark.parametrize("blocking", [True, False])
@pytest.mark.parametrize(
    ("issuer", "token", "pattern"),
    [
        ("ours", "", "requires a valid token.*`token=`"),
        ("ours", "open says me", "requires a valid token.*its token file"),
        ("theirs", TOKEN, "its certificate is not accepted.*the cluster's ca.pem"),
        (None, TOKEN, "if the replica uses TLS.*`authority=`"),
    ],
)
def test_a_client_without_the_right_certificate_or_token_gets_the_reason(
    secured: RunningGateway,
    authority: Authority,
    stranger: Authority,
    issuer: str | None,
    token: str,
    pattern: str,
    blocking: bool,
) -> None:
    certificate = (authority if issuer == "ours" else stranger).certificate
    options = {"authority": issuer and certificate, "token": token}

    async def enter(connect_s: float) -> None:
        async with Client(secured.host, secured.port, connect_s=connect_s, **options):
            pass

    def connect(connect_s: float) -> None:
        if blocking:
            BlockingClient(secured.host, secured.port, connect_s=connect_s, **options).__enter__()
        else:
            asyncio.run(enter(connect_s))

    assert_times_out(connect, Disconnected, pattern)


@pytest.mark.campaign
def test_a_call_outside_of_a_with_block_names_the_missing_token(secured, authority):
    client = BlockingClient(secured.host, secured.port, authority=authority.certificate)

    def ask(deadline_s):
        client.ask("alice", Deposit("alice", 1), deadline_s=deadline_s)

    def ask_many(deadline_s):
        raise client.ask_many([("alice", Deposit("alice", 1))], deadline_s=deadline_s)[0]

    for send in (ask, ask_many):
        assert_times_out(send, Disconnected, "was not sent.*requires a valid token")
    client.close()


def test_a_certificate_for_another_host_is_not_accepted(authority: Authority) -> None:
    files = authority.issue("elsewhere", "127.0.0.9")
    with RunningGateway(Fold(app), tls=client_context(files), linger_ns=10**8) as served:
        assert_times_out(
            lambda connect_s: BlockingClient(
                served.host, served.port, authority=authority.certificate, connect_s=connect_s
            ).__enter__(),
            Disconnected,
            "not accepted: IP address mismatch",
        )


def test_invalid_certificate_and_token_files_are_reported_to_the_operator(tmp_path: Path) -> None:
    not_pem = tmp_path / "text"
    not_pem.write_text("hello")
    for wrong, pattern in ((not_pem, "it is not PEM"), (tmp_path / "none", "No such file")):
        with pytest.raises(OperatorError, match=pattern):
            Client(authority=wrong)
    with pytest.raises(OperatorError, match="at most 64 bytes"):
        Credentials(token="x" * 65)


# Whole replicas


def options(files: TlsFiles) -> dict[str, str]:
    return {
        "tls_certificate": str(files.certificate),
        "tls_key": str(files.key),
        "tls_authority": str(files.authority),
    }


@pytest.mark.long
def test_status_uses_the_certificate_name_and_warns_of_expiry(
    tmp_path: Path,
    authority: Authority,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    end_s = int(time.time()) + 10 * 86_400
    end = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(end_s))
    files = options(authority.issue("named", "localhost", end=end))
    directory, peer = tmp_path / "data", f"localhost:{free_ports('127.0.0.1', 1)[0]}"
    with replica(directory, host="localhost", peer_address=peer, **files) as running:
        wait_until(
            lambda: read_metric(directory, "gateway", "certificate_end_s") == end_s, "the metric"
        )
        warning = expiry_warning(end_s, time.time())
        wait_until(lambda: warning in running.output(), "the warning")
        monkeypatch.setenv("LEFTFOLD_TLS_AUTHORITY", "")
        call(["status", str(directory)])
        without_ca = capsys.readouterr().out
        monkeypatch.delenv("LEFTFOLD_TLS_AUTHORITY")  # It finds the replica's own.
        call(["status", str(directory)])
        with_ca = capsys.readouterr().out

    assert "disk and clock are unknown" in without_ca and "LEFTFOLD_TLS_AUTHORITY" in without_ca
    assert "of the app is active" in with_ca and "no leader" not in with_ca
    assert warning and warning in with_ca


@pytest.mark.long
def test_commands_on_a_followers_directory_use_its_authority_and_token(
    tmp_path, authority, monkeypatch, capsys
):
    def report(*command):
        with monkeypatch.context() as patch:
            patch.setattr(os, "environ", os.environ.copy())  # A command sets the variables.
            assert call([*command, "--json"]) == 0
        return json.loads(capsys.readouterr().out)

    token_file = tmp_path / "tokens"
    token_file.write_text("sesame\n")
    running = Cluster(tmp_path, token_file=str(token_file), **STEADY)
    try:
        for id in running.initial_members:
            running.start(id, **options(authority.issue(f"member-{id}", running.serves[id][0])))
        running.wait_ready()
        access = {"authority": authority.certificate, "token": "sesame", "deadline_s": DEADLINE_S}
        with BlockingClient.connect(running.addresses, **access) as client:
            client.ask("a", Add(amount=3))
        follower = running.leader() % 3 + 1
        directory = str(running.path(follower))

        assert report("sql", "select key from Counter", "--dir", directory) == [{"key": "a"}]
        others = report("kept", "--dir", directory)["other_members"]
        assert [each["indexes"] for each in others] == [[], []]
        assert "no difference or jump seen" in str(report("doctor", directory))
    finally:
        running.end()


@pytest.mark.long
def test_operators_can_inspect_and_extend_a_cluster_with_tls_and_a_token(
    tmp_path: Path, authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Operator commands take the certificate and token from the environment. A new replica gets its
    own as options."""
    running = Cluster(tmp_path, tokens=(TOKEN,))
    joining = None
    try:
        for id in running.initial_members:
            files = authority.issue(f"replica-{id}", running.serves[id][0])
            running.start(id, **options(files))
        running.wait_ready()
        with pytest.raises(OperatorError, match=r"does not answer|closed the connection"):
            ask(running.serves[1], CONTROL_STATUS)
        monkeypatch.setenv("LEFTFOLD_TLS_AUTHORITY", str(authority.certificate))
        with pytest.raises(OperatorError, match="requires a valid token"):
            ask(running.serves[1], CONTROL_STATUS)
        monkeypatch.setenv("LEFTFOLD_TOKEN", TOKEN)
        assert ask(running.serves[1], CONTROL_STATUS)["id"] == 1

        host, port = running.serves[1]
        peer = free_ports("127.0.0.5", 1)[0]
        files = authority.issue("replica-4", "127.0.0.5")
        tls_flags = [
            f"--{name.replace('_', '-')}={value}" for name, value in options(files).items()
        ]
        location_flags = [
            "--dir",
            str(tmp_path / "4"),
            "--peer-address",
            f"127.0.0.5:{peer}",
            "--port=0",
        ]
        command = [sys.executable, "-P", "-m", "leftfold.tools", "join", f"{host}:{port}"]
        joining = subprocess.Popen(
            [*command, *location_flags, *tls_flags, "--json"],
            stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": str(APPS), "LEFTFOLD_TOKEN": TOKEN},
            cwd=APPS,
        )
        assert joining.stdout is not None
        lines = iter(joining.stdout.readline, b"")
        assert any(json.loads(line)["event"] == "ready" for line in lines), (
            "the replica did not join"
        )

        async def count() -> Total:
            async with Client.connect(
                running.addresses,
                authority=authority.certificate,
                token=TOKEN,
                deadline_s=DEADLINE_S,
            ) as client:
                return await client.ask("a", Add(amount=3))

        assert asyncio.run(count()) == Total(value=3, commands=1)
        running.agree()
    finally:
        if joining is not None:
            joining.kill()
            joining.communicate()
        running.end()


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("flags", [["--host", "0.0.0.0"], ["--peer-address", "0.0.0.0:0"]])
def test_a_replica_on_a_public_address_does_not_start_without_certificates(
    tmp_path: Path, flags: list[str]
) -> None:
    command = [sys.executable, "-m", "leftfold.tools", "run", "leftfold.actors.ledger:app"]
    result = subprocess.run(
        [*command, "--dir", str(tmp_path / "r"), "--port", "0", *flags],
        capture_output=True,
        text=True,
        check=False,
        timeout=DEADLINE_S,
    )
    assert result.returncode == 1
    assert "can be reached from other machines" in result.stderr
    assert "--insecure-i-know" in result.stderr


@pytest.mark.campaign
def test_an_attempt_that_the_deadline_cuts_short_does_not_hide_the_reason(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_once(*args: object, **kwargs: object) -> None:
        monkeypatch.undo()
        raise OSError("the first reason")

    monkeypatch.setattr(ssl.SSLContext, "wrap_socket", fail_once)
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        pytest.raises(Disconnected, match="the first reason"),
        BlockingClient(*silent.getsockname(), authority=authority.certificate, connect_s=1.0),
    ):
        pass


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("is_missing", [False, True], ids=["empty", "missing"])
def test_a_crash_while_the_token_file_is_unusable_brings_back_no_removed_token(
    tmp_path: Path, is_missing: bool
) -> None:
    def rotate(secret: str) -> None:
        path.write_text(f"name={secret} role=client token={secret}\r\n")
        wait_until(lambda: f"{secret} (client)" in running.output(), "a reload", running.output)

    def add(secret: str, connect_s: float = DEADLINE_S) -> int:
        address = f"127.0.0.1:{running.port}"
        with BlockingClient.connect(address, token=secret, connect_s=connect_s) as client:
            return client.ask("a", Add(amount=1)).value

    path = tmp_path / "tokens"
    path.write_text("first")
    options = {"token_file": str(path), "file_tokens": read_token_file(path)}
    with replica(tmp_path / "replica", **options) as running:
        rotate("second")
        path.unlink()
        if not is_missing:
            path.touch()
        running.kill("logic")
        running.wait_for("ready", generation=2)
        with pytest.raises(Disconnected):
            add("first", connect_s=1)
        assert add("second") == 1
        rotate("third")
        assert add("third") == 2
