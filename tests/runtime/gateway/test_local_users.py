"""Without tokens, a replica serves only its own user and root, on every port that has no login."""

import contextlib
import os
import socket
from unittest import mock

import pytest
from processes.replica import refusal, replica

from leftfold import BlockingClient, ClientError
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.gateway import local_users
from leftfold.runtime.gateway.local_users import is_own_user
from leftfold.runtime.protocol import client_frames as frames
from leftfold.tools.cli import call
from leftfold.tools.commands import run
from leftfold.tools.commands.certificates import certificates

NOBODY = 65534
UNKNOWN_PROTOCOL = 32
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")


@pytest.fixture(params=["diagnostics", "tables"])
def either_way(request, monkeypatch):
    if request.param == "tables":
        monkeypatch.setattr(local_users, "NETLINK_SOCK_DIAG", UNKNOWN_PROTOCOL)
    local_users._user_finder.cache_clear()
    yield
    local_users._user_finder.cache_clear()


def socket_of(user, family=socket.AF_INET):
    """A socket belongs to whoever has created it."""
    own = os.geteuid()
    os.seteuid(user)
    try:
        return socket.socket(family)
    finally:
        os.seteuid(own)


@contextlib.contextmanager
def connection(client, listening_on="127.0.0.1", dialed=None):
    family = socket.AF_INET6 if ":" in listening_on else socket.AF_INET
    try:
        listener = socket.create_server(
            (listening_on, 0), family=family, dualstack_ipv6=bool(dialed)
        )
    except OSError, ValueError:
        client.close()
        pytest.skip("this machine has no IPv6")
    with listener, client:
        client.connect((dialed or listening_on, listener.getsockname()[1]))
        with listener.accept()[0] as accepted:
            yield accepted


def reply_to(request, port, user):
    with socket_of(user) as client:
        client.connect(("127.0.0.1", port))
        client.sendall(request)
        return client.recv(1000)


@pytest.mark.parametrize(
    ("family", "listening_on", "dialed"),
    [
        (socket.AF_INET, "127.0.0.1", None),
        (socket.AF_INET, "127.0.0.7", None),
        (socket.AF_INET6, "::1", None),
        (socket.AF_INET, "::ffff:127.0.0.1", "127.0.0.1"),
    ],
)
@pytest.mark.usefixtures("either_way")
def test_the_own_user_is_recognized_even_after_half_closing(family, listening_on, dialed):
    client = socket.socket(family)
    with connection(client, listening_on, dialed) as accepted:
        assert is_own_user(accepted.fileno())
        client.shutdown(socket.SHUT_WR)
        assert is_own_user(accepted.fileno())


@as_root
@pytest.mark.usefixtures("either_way")
def test_another_user_is_not_taken_for_root_once_its_socket_is_closed():
    client = socket_of(NOBODY)
    with connection(client) as accepted:
        assert not is_own_user(accepted.fileno())
        client.close()
        assert not is_own_user(accepted.fileno())


@pytest.mark.later_cases_long
@as_root
@pytest.mark.parametrize("config", [{}, {"insecure": True}])
def test_another_user_is_refused_with_the_remedy_unless_the_operator_consents(tmp_path, config):
    app = "leftfold.actors.cache:app"
    with replica(tmp_path / "replica", app, resp_port=0, **config) as running:
        resp_port = running.status()["resp_port"]
        assert reply_to(b"PING\r\n", resp_port, os.geteuid()) == b"+PONG\r\n"
        replies = [
            reply_to(b"PING\r\n", resp_port, NOBODY),
            reply_to(frames.greeting(), running.port, NOBODY),
        ]

    assert [b"set LEFTFOLD_TOKEN" in reply for reply in replies] == [not config] * 2


@pytest.mark.long
@as_root
def test_a_client_of_another_user_needs_a_token_that_the_replica_requires(tmp_path):
    def connect(port):
        os.seteuid(NOBODY)
        try:
            with BlockingClient("127.0.0.1", port, token="secret", deadline_s=0.5):
                pass
        finally:
            os.seteuid(0)

    with replica(tmp_path / "required", tokens=("secret",)) as running:
        connect(running.port)
    refused = pytest.raises(ClientError, match="serves only its own user")
    with replica(tmp_path / "ignored") as running, refused:
        connect(running.port)


@pytest.mark.parametrize("either_way", ["tables"], indirect=True)
@pytest.mark.parametrize("has_tables", [True, False])
def test_the_consent_that_the_refusal_names_reaches_the_replicas_of_up(
    either_way, has_tables, tmp_path, monkeypatch
):
    if not has_tables:
        monkeypatch.setattr(local_users, "SOCKET_TABLES", (tmp_path / "tcp",))
        with pytest.raises(OperatorError, match="set LEFTFOLD_INSECURE_I_KNOW=true"):
            local_users.require_known_users()
    monkeypatch.setenv("LEFTFOLD_INSECURE_I_KNOW", "true")
    for name in ("die_with_parent", "raise_file_limit"):
        monkeypatch.setattr(run, name, mock.Mock())
    monkeypatch.setattr(run, "Supervisor", supervisor := mock.MagicMock())
    supervisor().run.return_value = 0

    call(["run", "leftfold.actors.ledger:app", f"--dir={tmp_path / 'data'}", "--end-with=1"])

    assert supervisor.call_args.args[0].serves_own_user_only == has_tables


def test_a_network_address_needs_a_token_besides_certificates(tmp_path):
    certificates(tmp_path / "tls", name=("127.0.0.1",))
    error = refusal(
        tmp_path / "replica",
        host="0.0.0.0",
        tls_certificate=str(tmp_path / "tls/127.0.0.1.pem"),
        tls_key=str(tmp_path / "tls/127.0.0.1.key"),
        tls_authority=str(tmp_path / "tls/ca.pem"),
    )

    assert "without a token anybody there could read and write" in error
