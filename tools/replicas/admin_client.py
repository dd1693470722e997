"""Sends an operator's requests to one running replica.

A request is a query, or a *control request*, which the replica's consensus process answers itself,
such as one for its status or its members. No request enters the log as a command, so the client
opens no session: it sends a random number as its session id. TLS and tokens are configured by
LEFTFOLD_TLS_AUTHORITY (a PEM file) and LEFTFOLD_TOKEN.
"""

import os
import socket
import ssl
import time
from functools import cache
from pathlib import Path
from typing import Any, Self

from attrs import define, field

from ...actors.message import Command
from ...actors.protocol.slot_layout import COMMAND, SlotType, Status
from ...actors.system_messages.system_requests import NO_KEY, SYSTEM
from ...runtime.client.codec import Reply, call
from ...runtime.client.reconnecting.failover import reason_of
from ...runtime.client.transport.credentials import (
    AUTHORITY_VARIABLE,
    Credentials,
)
from ...runtime.client.transport.greeting import BAD_TOKEN, OTHER_USER, Greeting, Trust
from ...runtime.errors import OperatorError
from ...runtime.protocol import client_frames as frames
from ...runtime.protocol.slots import CONTROL
from ...runtime.replica.host_address import address_text, host_and_port, is_unspecified
from ...runtime.replica.server_socket import local_host
from ...runtime.replica.start_options import StartOptions
from ...runtime.supervisor.status_record import read_status
from .member_address import MemberAddress
from .status_file import FINAL_STATES, is_leftfold
from .token_refusals import BadToken, OtherUser, refusal_text

DEADLINE_S = 30.0
RECEIVE_BYTES = 1 << 20
ATTEMPTS_MAX = 50
"""How many connections to make in search of one member. Behind a proxy that picks one of five
replicas at random, all the attempts miss that member once in 70,000 searches.
"""
REFUSALS = {
    1: "it is not the leader",
    2: "it is not ready yet",
    3: "its disk is full",
    4: "it is stopping",
}
"""The wording for each `reason` in a `Refused` frame."""
Address = tuple[str, int]


def _status_of(directory: Path) -> dict[str, Any]:
    try:
        return read_status(directory)
    except OperatorError:
        return {}


def is_running(directory: Path) -> bool:
    """Whether a directory's replica runs, even if it is not ready."""
    record = _status_of(directory)
    if not record or record["state"] in FINAL_STATES:
        return False
    return is_leftfold(record["pids"]["supervisor"])


def is_under_dev(directory: Path) -> bool:
    """Whether a directory's replica was last started by `leftfold dev`."""
    return _status_of(directory).get("under_dev", False)


def address_of(directory: Path) -> Address | None:
    """The client address of a directory's replica; None unless it is running and ready."""
    if _status_of(directory).get("state") != "ready" or not is_running(directory):
        return None
    return recorded_address(directory)


def recorded_address(directory: Path) -> Address | None:
    """The client address of a replica's latest start; None if it has not listened since."""
    record = _status_of(directory)
    if not record.get("port"):
        return None
    options = StartOptions.load(directory)
    if options.tls_certificate and options.peer_address:
        # The certificate is for the name that peers use, not for the address it resolves to.
        name, _ = host_and_port(options.peer_address)
        if options.host == name or is_unspecified(record["address"]):
            return name, record["port"]
    return local_host(record["address"]), record["port"]


@cache
def _trust_for(credentials: Credentials) -> Trust:
    """Return the one `Trust` for these credentials, so that all connections of a command share what
    they learn about the members.
    """
    return Trust()


@define
class AdminClient:
    """A connection to one replica, for one request at a time."""

    address: Address
    deadline_s: float = DEADLINE_S
    credentials: Credentials = field(factory=Credentials.from_environment)
    _session: bytes = field(factory=lambda: os.urandom(16), init=False)
    _request: int = field(default=0, init=False)
    _socket: socket.socket | None = field(default=None, init=False)
    _greeting: Greeting = field(factory=Greeting, init=False)
    _decoder: frames.Decoder = field(factory=frames.Decoder, init=False)
    _received: list[frames.Frame] = field(factory=list[frames.Frame], init=False)
    """The frames that are decoded, and that `_next_frame` has yet to return."""

    def __enter__(self) -> Self:
        try:
            # A MemberAddress also says which member of which cluster is expected there.
            if isinstance(self.address, MemberAddress):
                self._reach(self.address)
            else:
                self._connect()
                self._greet(frames.ANY_CLUSTER, None)
        except BaseException:
            self.__exit__()
            raise
        return self

    def _reach(self, member: MemberAddress) -> None:
        """Connect until this member answers. The address may be a proxy that picks another member
        for each connection.
        """
        # An address that only a replica has advertised may lead to an unrelated server. Unless TLS
        # vouches for that server, the greeting must not simply send it the token.
        is_trusted = member.is_given or self.credentials.authority is not None
        for _ in range(ATTEMPTS_MAX):
            self._connect()
            untrusted = None if is_trusted else member
            self._greet(member.cluster_id, untrusted)
            if self._welcome().replica_id == member.replica_id:
                return
            self.__exit__()
        raise OperatorError(f"{self._name} does not lead to replica {member.replica_id}.")

    def _greet(self, cluster_id: bytes, untrusted: Address | None) -> None:
        """Begin the greeting, the exchange that opens a connection. `_next_frame` continues it.
        `untrusted` is the server's address if the server must not simply be sent the token.
        """
        trust = _trust_for(self.credentials)
        self._greeting = Greeting(cluster_id, self.credentials.token, untrusted, trust)
        self._send(self._greeting.begin())

    def _welcome(self) -> frames.Welcome:
        """Wait for the frame that ends the greeting, in which the replica names itself."""
        deadline = time.monotonic() + self.deadline_s
        while True:
            frame = self._next_frame(deadline)
            if isinstance(frame, frames.Error):
                raise self._closed(frame)
            if isinstance(frame, frames.Welcome):
                return frame

    def _connect(self) -> None:
        self._decoder = frames.Decoder()
        self._received = []
        context = self.credentials.context()
        try:
            self._socket = socket.create_connection(self.address, self.deadline_s)
            if context is not None:
                self._socket = context.wrap_socket(self._socket, server_hostname=self.address[0])
        except ssl.SSLError as error:
            raise self._unreachable(reason_of(error)) from None
        except OSError as error:
            raise OperatorError(
                f"No replica answers at {self._name}: {error.strerror or error}. "
                "Start it, or correct the address."
            ) from None

    def __exit__(self, *exc_info: object) -> None:
        if self._socket is not None:
            self._socket.close()

    def inspect(self, actor: str, key: bytes) -> frames.Answer:
        """Return the state of one live actor as JSON."""
        return self._ask(SlotType.QUERY, 0, key, actor.encode())

    def query(self, request: Command[Reply]) -> Reply:
        """Return the leader's answer to a system request that changes nothing."""
        encoded = call(NO_KEY, request)
        answer = self._ask(SlotType.QUERY, SYSTEM, NO_KEY, encoded.body, encoded.version)
        if answer.status != Status.OK:
            raise OperatorError(frames.failure_text(answer.body))
        return encoded.decode(answer)

    def control(self, operation: int, body: bytes = b"{}") -> frames.Answer:
        """Send an operator's request to consensus, which answers in JSON.

        Raises OperatorError with the reason if it is refused.
        """
        answer = self._ask(CONTROL, operation, b"", body)
        if answer.status != Status.OK:
            raise OperatorError(frames.failure_text(answer.body))
        return answer

    def _ask(self, kind: int, tag: int, key: bytes, body: bytes, version: int = 0) -> frames.Answer:
        """Send one request, and wait for its answer. A request has the header of a command. `kind`
        is the frame's type, and `tag` is a query's message id or a control request's operation.
        """
        self._request += 1
        length = COMMAND.size + len(key) + len(body)
        header = COMMAND.pack(length, kind, tag, self._session, self._request, 0, len(key), version)
        self._send(header + key + body)
        deadline = time.monotonic() + self.deadline_s
        while True:
            match self._next_frame(deadline):
                case frames.Answer() as answer if answer.request == self._request:
                    return answer
                case frames.Refused() as refused:
                    reason = REFUSALS.get(
                        refused.reason, f"it refused the request ({refused.reason})"
                    )
                    hint = f"; ask the leader with --connect {refused.hint}" if refused.hint else ""
                    raise OperatorError(
                        f"The replica at {self._name} cannot answer: {reason}{hint}."
                    )
                case frames.Error() as error:
                    raise self._closed(error)
                case _:
                    pass

    def _send(self, data: bytes) -> None:
        assert self._socket is not None
        try:
            self._socket.sendall(data)
        except OSError as error:
            raise self._unreachable(error.strerror or str(error)) from None

    def _next_frame(self, deadline: float) -> frames.Frame:
        """Return the next frame from the replica. If the greeting needs an answer to that frame,
        send the answer first.
        """
        assert self._socket is not None
        while not self._received:
            self._socket.settimeout(max(0.001, deadline - time.monotonic()))
            try:
                data = self._socket.recv(RECEIVE_BYTES)
            except TimeoutError:
                raise self._unreachable(
                    f"there was no answer within {self.deadline_s:.0f} s"
                ) from None
            except OSError as error:
                raise self._unreachable(error.strerror or str(error)) from None
            if not data:
                hint = f" (if it uses TLS, set {AUTHORITY_VARIABLE})"
                plain = self.credentials.authority is None
                raise self._unreachable(f"it closed the connection{hint if plain else ''}")
            try:
                self._received = self._decoder.receive(data)
            except frames.ProtocolError as error:
                raise self._unreachable(f"it is not a leftfold replica ({error})") from None
        frame = self._received.pop(0)
        try:
            if answer := self._greeting.answer(frame):
                self._send(answer)
        except frames.ProtocolError as error:
            raise OperatorError(f"Cannot use {self._name}: {error}.") from None
        return frame

    def _closed(self, error: frames.Error) -> OperatorError:
        if error.code == BAD_TOKEN:
            return BadToken(refusal_text(self.address, self.credentials.token))
        if error.code == OTHER_USER:
            return OtherUser(f"The replica at {self._name} refuses this user: {error.text}.")
        return OperatorError(f"The replica at {self._name} closed the connection: {error.text}.")

    def _unreachable(self, reason: str) -> OperatorError:
        return OperatorError(f"The replica at {self._name} does not answer: {reason}.")

    @property
    def _name(self) -> str:
        return address_text(self.address)
