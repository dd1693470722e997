"""The client of `leftfold call` and `leftfold set`, which sends commands whose classes it lacks.

These tools do not import the app. They ask the cluster to turn what the operator has typed into an
`EncodedCommand` (`prepare`), send that, and ask the cluster to turn the reply into JSON
(`print_reply`).

The cluster does those conversions in *system requests*, which leftfold answers itself and which
have no actor's key (NO_KEY). `ShowReply` is one: it holds an encoded reply, and asks for its JSON.
"""

import getpass
import socket
import sys
import zlib
from collections.abc import Generator
from contextlib import contextmanager, suppress
from typing import Any, TypeVar

import msgspec
from attrs import frozen

from ...actors.errors import Rejected
from ...actors.message import Command
from ...actors.post import EncodedCommand
from ...actors.protocol.plain_text import json_for_terminals
from ...actors.protocol.rejection import reason_in
from ...actors.protocol.slot_layout import Status
from ...actors.replies.rejections import describe_rejection
from ...actors.system_messages.operator_requests import (
    NAME_MAX,
    REASON_MAX,
    AskAs,
    Attribution,
    Json,
    ShowAnswer,
    ShowAnswerAs,
    ShowReply,
)
from ...actors.system_messages.system_requests import NO_KEY
from ...runtime.client import ClientError
from ...runtime.client.codec import Call, call
from ...runtime.client.errors import failure_of
from ...runtime.client.request import Request
from ...runtime.errors import OperatorError
from ...runtime.protocol import client_frames as frames
from .system_client import SystemClient, system_client

R = TypeVar("R")


@frozen
class _Undecoded(Call):
    """A call whose reply is left for the cluster to decode."""

    def result(self, reply: frames.Reply | frames.Answer) -> ShowReply:
        if reply.status == Status.REJECTED:
            details = ""
            # A subclass of Rejected has a name and fields, besides its reason.
            if typed := describe_rejection(reply.body):
                details = f" [{typed['name']} {msgspec.json.encode(typed['fields']).decode()}]"
            raise Rejected(f"{reason_in(reply.body)}{details}")
        if reply.status:
            raise failure_of(reply)
        return ShowReply(reply.message_id, reply.version, reply.body)


class OperatorClient(SystemClient):
    """An operator's client, which also sends commands that the cluster has encoded."""

    def prepare(self, request: Command[R]) -> R:
        """Have the cluster parse what the operator has typed. A mistake in that text raises
        OperatorError, so that it is not mistaken for a rejection by the app.
        """
        with reading_typed_text():
            return self.query(NO_KEY, request)

    def query_encoded(self, query: EncodedCommand, caller: str) -> Json:
        """Run an encoded query, on behalf of `caller` unless that is empty, and return its
        answer."""
        request = ShowAnswerAs(caller, query) if caller else ShowAnswer(query)
        return msgspec.msgpack.decode(self.send_wrapped(request, is_query=True).body, type=Json)

    def send_encoded(self, command: EncodedCommand, caller: str) -> ShowReply:
        """Send an encoded command as any client would."""
        if caller:
            return self.send_wrapped(AskAs(caller, command))
        sent: Any = _Undecoded(
            command.message_id, command.key, command.body, object, command.version
        )
        return self._outcome(self._call(NO_KEY, sent, False, None))

    def send_wrapped(self, request: Command[Any], *, is_query: bool = False) -> ShowReply:
        """Send a system request that is answered with the reply of the command in it."""
        encoded = call(NO_KEY, request)
        sent: Any = _Undecoded(encoded.message_id, NO_KEY, encoded.body, object, encoded.version)
        return self._outcome(self._call(NO_KEY, sent, is_query, None))

    def _request(
        self, key: Any, message: Any, is_query: bool, *others: Any, **named: Any
    ) -> Request:
        """Build a request as any client does, but take an `_Undecoded` call as it is."""
        if isinstance(message, _Undecoded):
            return message.request(is_query)
        return super()._request(key, message, is_query, *others, **named)

    def print_reply(self, reply: ShowReply, *, is_compact: bool) -> None:
        """Print a command's reply. A failure to show it must not look like a failure of the
        command."""
        try:
            shown = self.query(NO_KEY, reply) if reply.message_id else Json("null")
        except (ClientError, Rejected) as error:
            print(
                f"The call has succeeded, but its reply cannot be shown: {error}", file=sys.stderr
            )
            return
        print_json(shown, is_compact=is_compact)


def print_json(shown: Json, *, is_compact: bool) -> None:
    """Print a reply or an answer."""
    text = zlib.decompress(shown.compressed) if shown.compressed else shown.text.encode()
    text = text if is_compact else msgspec.json.format(text, indent=2)
    print(json_for_terminals(text).decode())


@contextmanager
def reading_typed_text() -> Generator[None]:
    """Report a rejection as a mistake in what the operator has typed."""
    try:
        yield
    except Rejected as mistake:
        raise OperatorError(_sentence(mistake.reason)) from None


def _sentence(text: str) -> str:
    return text if text.endswith((".", "?", "]")) else f"{text}."


@contextmanager
def operator_client(addresses: str) -> Generator[OperatorClient]:
    """A client whose errors are OperatorError."""
    with system_client(addresses, OperatorClient) as client:
        try:
            yield client
        except Rejected as rejected:
            raise OperatorError(f"Rejected: {_sentence(rejected.reason)}") from None


def attribution(action: str, reason: str) -> Attribution:
    """Attribute an action to this user's login and host. Only the audit file knows whose token was
    used."""
    if not reason.strip() or len(reason) > REASON_MAX:
        raise OperatorError(f"--reason takes 1 to {REASON_MAX} characters.")
    user = "unknown"
    with suppress(KeyError, OSError):  # A container's user may have no name.
        user = getpass.getuser()
    return Attribution(action, f"{user}@{socket.gethostname()}"[:NAME_MAX], reason)
