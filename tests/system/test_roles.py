"""Each role is refused every request that it must not make. Tokens are reloaded, and their use is
audited."""

import json
import socket

import pytest
import redis
from patience import assert_times_out
from processes.replica import DEADLINE_S, replica, wait_until

from leftfold import BlockingClient, ClientError, Forbidden
from leftfold.actors.ledger import Balance, Held, PayIn
from leftfold.actors.limits import Limits
from leftfold.actors.protocol.slot_layout import COMMAND, SUBSCRIBE, SessionKind, SlotType, Status
from leftfold.actors.system_messages import system_requests as requests
from leftfold.runtime._native import lib
from leftfold.runtime.client.transport.credentials import Credentials
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.token_file import ROLES, read_token_file
from leftfold.tools.replicas.admin_client import AdminClient

LEDGER = "leftfold.actors.ledger:app"
SESSION = bytes(range(16))
EVERYBODY, WRITERS = set(ROLES), set(ROLES) - {"read"}
GATEWAYS, WORKERS, OPERATORS = {"gateway", "operator"}, {"worker", "operator"}, {"operator"}
WORK = {1, 2, 3, 4, 8, 9, 11, 15, 42, 43, 66, 157, 158, 181, 182}
"""The numbers of the system requests that workers, exporters and importers send."""
WEB = {32, 33, 34, 35, 37, 39, 45, 100, 101, 109, 171}
"""The numbers of those that web servers send, and clients that name a caller."""
PRIVATE = {86, 107, 120, 184}
"""The numbers of the queries that show an actor's fields, or list actors' keys."""
HARMLESS = {0, 40, 41}
"""The numbers of the commands that only use up a request number."""


def with_tokens(directory, app=LEDGER, **config):
    file = directory / "tokens"
    file.write_text("".join(f"name=my-{role} role={role} token={role}!\n" for role in ROLES))
    tokens = {"token_file": str(file), "file_tokens": read_token_file(file)}
    return replica(directory / "data", app, **tokens, **config)


def control(operation, body=b"{}"):
    return COMMAND.pack(40 + len(body), slots.CONTROL, operation, SESSION, 1, 0, 0, 0) + body


def subscription(flags, caller=b""):
    head = (SUBSCRIBE.size + len(caller), SlotType.SUBSCRIBE, 0, SESSION, 1, 0, 0, 0, 0, 0, flags)
    return SUBSCRIBE.pack(*head) + caller


class Connection:
    """Sends single frames, and reports whether each was forbidden."""

    def __init__(self, port, token):
        self.socket = socket.create_connection(("127.0.0.1", port), DEADLINE_S)
        self.decoder, self.received = frames.Decoder(), []
        assert isinstance(self.ask(frames.hello(token=token)), frames.Welcome)

    def ask(self, frame):
        self.socket.sendall(frame)
        while not self.received:
            data = self.socket.recv(1 << 16)
            assert data
            self.received = self.decoder.receive(data)
        return self.received.pop(0)

    def is_forbidden(self, frame):
        answer = self.ask(frame)
        if isinstance(answer, frames.Error):
            return answer.code == lib.WIRE_FORBIDDEN
        assert getattr(answer, "status", None) not in (Status.OUT_OF_ORDER, Status.SESSION_EXPIRED)
        return getattr(answer, "status", None) == Status.FORBIDDEN


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    with with_tokens(tmp_path_factory.mktemp("roles")) as running:
        yield running.port


@pytest.mark.parametrize("role", ROLES)
def test_a_role_is_refused_exactly_what_it_must_not_do(port, role):
    """The bodies are chosen to change nothing when the request is permitted."""
    session, other = role.encode().ljust(16), role.encode().rjust(16)
    cases = {
        "open": (frames.open_session(session), EVERYBODY),
        "open for a caller": (frames.open_session(other, b"ann"), GATEWAYS),
        "command": (frames.command(1, session, 1, 1, b"a", b""), WRITERS),
        "query": (frames.query(1, session, 1, b"a", b""), EVERYBODY),
        "query for a caller": (frames.query(1, session, 1, b"a", b"", 0, b"ann"), GATEWAYS),
        "inspect": (frames.query(0, session, 1, b"a", b"Account"), OPERATORS),
        "status": (control(slots.CONTROL_STATUS), EVERYBODY),
        "list members": (control(slots.CONTROL_MEMBERS), EVERYBODY),
        "change members": (control(slots.CONTROL_MEMBERS, b'{"operation": "remove"}'), OPERATORS),
        "transfer": (control(slots.CONTROL_TRANSFER), OPERATORS),
        "upgrade": (control(slots.CONTROL_UPGRADE), OPERATORS),
        "snapshot": (control(slots.CONTROL_SNAPSHOT), OPERATORS),
        "unknown control": (control(99), OPERATORS),
    }
    for request, number in enumerate([0, *requests.REQUESTS, 255, 65_535], 2):
        special = WORKERS if number in WORK else GATEWAYS if number in WEB else None
        special = OPERATORS if number in PRIVATE else special
        roles = special or (EVERYBODY if number in HARMLESS else OPERATORS)
        frame = frames.command(0, session, request, 1, b"", b"", number)
        cases[f"system command {number}"] = frame, roles
        if 0 < number < 256:
            frame = frames.query(0, session, 1, b"", b"", number)
            cases[f"system query {number}"] = frame, special or EVERYBODY
    cases["close"] = frames.close_session(session), EVERYBODY
    subscriptions = {
        "subscribe": (subscription(1), EVERYBODY),
        "subscribe for a caller": (subscription(1, b"ann"), GATEWAYS),
        "subscribe to all private events": (subscription(3), GATEWAYS),
    }

    refused = set()
    for group in (cases, *({name: case} for name, case in subscriptions.items())):
        connection = Connection(port, f"{role}!")
        with connection.socket:
            refused |= {
                name for name, (frame, _) in group.items() if connection.is_forbidden(frame)
            }

    assert refused == {
        name for name, (_, roles) in (cases | subscriptions).items() if role not in roles
    }


def test_the_reply_to_a_pages_forbidden_open_has_number_zero(port):
    connection = Connection(port, "client!")
    with connection.socket:
        reply = connection.ask(frames.open_session(SESSION, b"ann", SessionKind.EVICTABLE, 7))

    assert (reply.status, reply.request) == (Status.FORBIDDEN, 0)


def test_clients_raise_forbidden_and_stay_usable(port):
    with BlockingClient(port=port, token="client!") as client:
        with pytest.raises(Forbidden, match="my-client has the role client") as refused:
            client.ask(requests.NO_KEY, requests.ReleaseHold("export"))
        assert refused.value.applied is False and client.ask("bob", PayIn(5)) == Balance(5)
        with pytest.raises(Forbidden, match="needs the role gateway"):
            next(client.events(all_private=True))
        assert client.query("bob", Held()) == Balance(5)
    with BlockingClient(port=port, token="read!") as client:
        with pytest.raises(Forbidden, match="may only query and subscribe"):
            client.ask("bob", PayIn(5))
        assert client.query("bob", Held()) == Balance(5)
    names_remedy = pytest.raises(Forbidden, match="gateway for `caller=`")
    with names_remedy, BlockingClient(port=port, token="client!", caller="ann"):
        pass
    with names_remedy, BlockingClient(port=port, token="client!") as client:
        client.ask("bob", PayIn(5), caller="ann")


@pytest.mark.campaign
def test_a_reader_cannot_write_over_resp(tmp_path):
    with with_tokens(tmp_path, "leftfold.actors.cache:app", resp_port=0) as running:
        address = {"host": "127.0.0.1", "port": running.wait_for("ready")["resp_port"]}
        with (
            redis.Redis(**address, password="client!") as writer,
            redis.Redis(**address, password="read!") as reader,
        ):
            writer.set("a", 1)
            for command in (["SET", "a", 2], ["FLUSHALL"], ["EVAL", "return 1", 0]):
                with pytest.raises(redis.exceptions.NoPermissionError):
                    reader.execute_command(*command)
            with pytest.raises(redis.RedisError):
                reader.pipeline().incr("a").execute()
            assert reader.get("a") == b"1"


@pytest.mark.long
def test_a_changed_token_file_takes_effect_without_a_restart_and_operators_are_audited(tmp_path):
    def change(content, report):
        (tmp_path / "tokens").write_text(content)
        wait_until(lambda: report in running.output(), report)

    def admin(token):
        return AdminClient(("127.0.0.1", running.port), credentials=Credentials(None, token))

    def records(name):
        file = tmp_path / "data" / name
        lines = file.read_text().split("\n")[:-1] if file.exists() else []
        return [(record["token"], record["request"]) for record in map(json.loads, lines)]

    with (
        with_tokens(tmp_path) as running,
        BlockingClient(port=running.port, token="client!") as demoted,
        admin("worker!") as revoked,
    ):
        change("name=x role=boss token=client!\n", "line 1: the role must be one of")
        assert demoted.ask("a", PayIn(1)) == Balance(1)
        change("name=ann role=operator token=new!\nname=x role=read token=client!\n", "Reloaded")

        with pytest.raises(Forbidden):
            demoted.ask("a", PayIn(1))
        with pytest.raises(OperatorError):
            revoked.control(slots.CONTROL_STATUS)
        with admin("new!") as ann, BlockingClient(port=running.port, token="new!") as client:
            ann.control(slots.CONTROL_SNAPSHOT)
            client.ask(requests.NO_KEY, requests.ReleaseHold("export"))
        wait_until(lambda: len(records("audit.jsonl")) == 2, "both are recorded")
        wait_until(lambda: "Operator ann requests: snapshot" in running.output(), "it is shown")
        assert records("audit.jsonl") == [
            ("ann", "snapshot"),
            ("ann", "ReleaseHold(name='export')"),
        ]
        assert [name for name, _ in records("refused.jsonl")] == ["x"]

        running.kill("gateway")
        running.wait_for("ready", generation=2)
        assert_times_out(
            lambda connect_s: BlockingClient(
                port=running.port, token="worker!", connect_s=connect_s
            ).__enter__(),
            ClientError,
            "token",
        )
        assert "new!" not in running.output()


def narrow(running, directory, token, role):
    """Give one token another role, and remove all others but the operator's."""
    (directory / "tokens").write_text(f"operator!\nname=x role={role} token={token}\n")
    wait_until(lambda: "Reloaded" in running.output(), "the reload")


@pytest.mark.campaign
def test_a_private_subscription_ends_with_its_role(tmp_path):
    with with_tokens(tmp_path) as running:
        narrowed, kept = Connection(running.port, "gateway!"), Connection(running.port, "operator!")
        with narrowed.socket, kept.socket:
            assert not narrowed.is_forbidden(subscription(3))
            narrow(running, tmp_path, "gateway!", "worker")

            assert narrowed.socket.recv(1) == b""
            assert not kept.is_forbidden(subscription(3))


@pytest.mark.long
def test_a_redis_client_loses_its_access_and_its_queued_writes_and_no_token_is_stored(tmp_path):
    with with_tokens(tmp_path, "leftfold.actors.cache:app", resp_port=0) as running:
        address = "127.0.0.1", running.wait_for("ready")["resp_port"]
        with (
            socket.create_connection(address, DEADLINE_S) as narrowed,
            socket.create_connection(address, DEADLINE_S) as removed,
            redis.Redis(*address, password="operator!") as operator,
        ):
            for client, token in (narrowed, b"client!"), (removed, b"worker!"):
                for line in b"AUTH " + token, b"MULTI", b"SET a 1":
                    client.sendall(line + b"\r\n")
                    assert client.recv(99).startswith(b"+")
            narrow(running, tmp_path, "client!", "read")

            assert narrowed.recv(99) == b""
            assert b"valid token" in removed.recv(99) and removed.recv(99) == b""
            with pytest.raises(redis.RedisError):
                operator.pipeline().execute_command("AUTH", "operator!").set("a", 2).execute()
            assert operator.get("a") is None
            shown = f"{operator.client_list()} {operator.info()} {running.output()}".encode()
        assert running.stop() == 0
    stored = [file.read_bytes() for file in (tmp_path / "data").rglob("*") if file.is_file()]
    assert not any(f"{role}!".encode() in text for role in ROLES for text in (shown, *stored))


@pytest.mark.parametrize("role", ROLES)
def test_only_a_role_that_may_name_callers_can_use_a_session_that_has_one(port, role):
    session = f"ann's {role}".encode().ljust(16)
    first, second = (frames.command(0, session, number, 1, b"", b"") for number in (1, 2))
    opener, user = Connection(port, "gateway!"), Connection(port, f"{role}!")
    with opener.socket, user.socket:
        assert opener.ask(frames.open_session(session, b"ann")).status == Status.OK
        status = opener.ask(first).status
        assert status != Status.SESSION_EXPIRED

        expected = status if role in GATEWAYS else Status.SESSION_EXPIRED
        assert [user.ask(first).status, user.ask(second).status] == [expected] * 2


def test_the_commands_of_other_roles_still_confirm_their_answers(port):
    with BlockingClient(port=port, token="client!") as client:
        count = 2 * Limits().session_window
        assert client.ask_many([("many", PayIn(1))] * count)[-1] == Balance(count)


@pytest.mark.campaign
def test_a_client_stops_acting_for_its_caller_when_its_role_is_narrowed(tmp_path):
    with (
        with_tokens(tmp_path) as running,
        BlockingClient(port=running.port, token="gateway!", caller="ann") as client,
        BlockingClient(port=running.port, token="operator!") as operator,
    ):
        client.ask("a", PayIn(1))
        narrow(running, tmp_path, "gateway!", "client")

        with pytest.raises(ClientError):  # It may be in doubt, because the connection has closed.
            client.ask("a", PayIn(1))
        with pytest.raises(Forbidden):
            client.ask("a", PayIn(1))
        assert operator.query("a", Held()) == Balance(1)
