"""One HTTP command or query: it waits for its turn, passes the gate (access/gate.py), and gets the
cluster's answer.

Under overload, only some requests may be at the cluster at a time. A *turn* is the right to be one
of them (load/overload.py).

A command with an `Idempotency-Key` runs once: the cluster keeps the key, a fingerprint of the request
and the reply (actors/machine_state/receipts.py), so any web server may get the second attempt.

Guarantee: if an earlier attempt with its key has run, a command gets that reply, even if the gate or
its arguments would refuse it now.

A call takes these steps. `Gate.admit` calls the middle three, and repeats `read` and `look_up` if
the app's build changes meanwhile:

    run       waits for a turn
    read      finds the route that the path names, and decodes the arguments
    look_up   asks whether the idempotency key is new, if the caller has no keys left
    send      gets the gate's verdict, and sends the request
    _recall   looks for the stored reply, if a command with an idempotency key was refused

`verb` is the path's first part, "ask" or "query", and `names` are its other parts: ACTOR/KEY/NAME,
or App/NAME for a function. A *route* describes the method that they name. A request is *dense* if
it has so many values that it is decoded in a thread (load/dense_bodies.py). A *stamp* tells a
replica by which build's rules the gate has admitted the call.

Two things are called a key here. A plain `key` is an actor's. An idempotency key is the header's
value, and its hash (`_stored_key`) is what `RunOnce` and `IdempotencyKeys` call a key.
"""

from collections.abc import Awaitable, Callable, Container
from functools import partial
from http import HTTPStatus
from typing import Any, TypeVar, cast
from urllib.parse import parse_qsl, unquote

import msgspec
from attrs import define, field, frozen

from ....actors.codec.extended_codec import is_read_by_c
from ....actors.codec.message_sizes import arguments_too_large
from ....actors.codec.parser_limits import too_deep
from ....actors.errors import Rejected
from ....actors.limits import MESSAGE_BYTES_MAX
from ....actors.machine_state.receipts import UNIT_BYTES
from ....actors.post import EncodedCommand
from ....actors.protocol.slot_layout import Status
from ....actors.schema.extreme_numbers import extreme_number, may_be_extreme
from ....actors.schema.routes import Route, encode_body
from ....actors.system_messages.web_requests import KEY_REUSED, NO_KEYS_LEFT, Outcome, RunOnce
from ...client import tracing
from ...client.default_marks import with_omissions_marked
from ...protocol import client_frames as frames
from ..access.client import Client
from ..access.gate import Gate
from ..access.gate_requests import Call, GateRequest, Purpose
from ..access.policy import Policy, Refusal
from ..access.principal import digest
from ..access.quotas import BYTES_PER_REQUEST
from ..cluster.cluster_calls import ClusterCalls, TooLarge, system_reply
from ..config import WebConfig
from ..load.dense_bodies import DenseBodies, is_dense, is_dense_query
from ..load.overload import Overload
from ..wire.http_messages import Problem, Request, bad_request, too_many
from .http_access import refused
from .idempotency_keys import IdempotencyKeys
from .json_requests import (
    body_of,
    fields_of_body,
    key_of,
    message_of_body,
    message_of_parameters,
)

TOO_MANY_KEYS = (
    "This caller has used too many idempotency keys within an hour. "
    f"Every {UNIT_BYTES} bytes of a command's reply count as one more key."
)
PURPOSES = {"ask": Purpose.COMMAND, "query": Purpose.QUERY}
T = TypeVar("T")
Answered = tuple[int, Outcome]
"""A log index, and the outcome there."""
NO_LONGER_EXPOSED = (
    b"A command has run with this Idempotency-Key, but the app does not expose this path now."
)


@frozen
class CallParts:
    """What all HTTP calls share."""

    config: WebConfig
    gate: Gate
    calls: ClusterCalls
    keys: IdempotencyKeys
    overload: Overload
    dense_bodies: DenseBodies


@define
class Body:
    """The JSON of a command."""

    text: bytes = field(repr=False)
    size_bytes: int
    """The body's size, including its compressed form, which stays in memory too."""
    is_dense: bool


@define
class Decoded:
    """A request as one build has read it."""

    route: Route
    key: bytes
    body: bytes = field(repr=False)
    fingerprint: bytes = b""
    """A digest of the request. Only a command with an idempotency key has one."""

    def command(self) -> EncodedCommand:
        """The form in which the cluster takes it with its idempotency key."""
        route = self.route
        key_type = cast(Any, route.actor.key.__name__)
        version = route.versions.current
        return EncodedCommand(key_type, self.key, route.message_id, version, self.body)


class HttpCall(GateRequest[Awaitable[Answered]]):
    """A command if the verb is "ask", else a query."""

    def __init__(
        self, parts: CallParts, client: Client, request: Request, verb: str, names: list[str]
    ) -> None:
        super().__init__(client)
        self._parts, self._request, self._verb, self._names = parts, request, verb, names
        self._is_command = verb == "ask"
        self.user = client.account or request.remote
        """The user whose turns this call takes under overload."""
        self.idempotency_key = (
            request.headers.get("Idempotency-Key", "") if self._is_command else ""
        )
        self._is_traced = tracing.is_on()
        self._has_turn = False
        self._text: bytes | None = None
        """A command's body, once it has been decompressed and charged."""
        self._decoded: Decoded | None = None
        self._is_probe = False
        """Whether the idempotency key is new, although its caller had no keys left
        (idempotency_keys.py)."""

    async def run(self) -> Answered:
        """Wait for a turn, and run the call. Raises Problem, Rejected, and the exceptions of
        `ClusterCalls.user_command`."""
        await self._parts.overload.wait_for_turn(self.user)
        self._has_turn = True
        try:
            answered = await (self._execute_in_span() if self._is_traced else self._execute())
        except BaseException:
            self._end_turn(is_answered=False)
            raise
        self._end_turn(is_answered=True)
        return answered

    def _end_turn(self, *, is_answered: bool) -> None:
        if self._has_turn:
            self._has_turn = False
            self._parts.overload.end_turn(is_answered=is_answered)

    async def _execute_in_span(self) -> Answered:
        try:
            route, _ = self.screen()
        except Problem:
            route = None
        # Do not trace a request that is refused, or an outsider could fill the traces.
        if route is None:
            return await self._execute()
        attributes = tracing.rpc_attributes(route.message)
        attributes["http.request.method"] = self._request.method
        name, headers = route.message.__qualname__, self._request.headers
        with tracing.current(name, "SERVER", attributes, headers):
            index, outcome = await self._execute()
            if outcome.status not in (Status.OK, Status.REJECTED, KEY_REUSED):
                tracing.note_failure(Status(outcome.status).name)
        return index, outcome

    async def _execute(self) -> Answered:
        """Pass the gate and await the cluster's answer, or else look for a stored reply."""
        gate = self._parts.gate
        try:
            if gate.is_open and not gate.is_ready(self.needs_leader):
                await self.read(gate.policy)  # An invalid request need not wait for a leader.
            answer = await gate.admit(self)
        except (Problem, Rejected) as error:
            # With an idempotency key, look for a stored reply. An earlier attempt may have passed,
            # at another time or under another build.
            if not self.idempotency_key:
                raise
            # These refer to the parsed values, which must not stay in memory during the wait.
            error.__traceback__ = error.__context__ = error.__cause__ = None
            if stored := await self._recall():
                return stored
            raise
        return await answer

    # Reading

    def screen(self) -> tuple[Route, Call]:
        """What the path names in the current build. Raises Problem if that is refused."""
        route = self._route()
        call = Call(PURPOSES[self._verb], route.message_id)
        if refusal := self._parts.gate.screen(self.client, call):
            raise refused(refusal)
        call.key = self._key(route)
        return route, call

    def _route(self) -> Route:
        """Find the method that the path names, by its current or a former name. Raises Problem."""
        exposure, verb, names = self._parts.gate.exposure, self._verb, self._names
        actor, message = names[0], names[-1]
        if (route := exposure.routes.get((actor, message))) is None:
            actor, message = exposure.current_names(unquote(actor), unquote(message))
            route = exposure.routes.get((actor, message))
        listed = exposure.commands if self._is_command else exposure.queries
        if (
            route is None
            or route.message_id not in listed
            or len(names) != (2 if route.actor.is_keyless else 3)  # App/NAME, or ACTOR/KEY/NAME
        ):
            what = "command" if self._is_command else "query"
            detail = f"{actor} has no {what} {message}: see /openapi.json."
            if len(names) == 1:
                detail = f"Use /{verb}/ACTOR/KEY/NAME, or /{verb}/App/{message} for a function."
            raise Problem(HTTPStatus.NOT_FOUND, "NoSuchMessage", detail)
        return route

    def _key(self, route: Route) -> bytes:
        return b"" if route.actor.is_keyless else key_of(route.actor.key, self._names[1])

    async def read(self, policy: Policy) -> None:
        """Check the path, and decode the request with the current build. Raises Problem, Rejected,
        TooLarge and TurnedAway."""
        route, call = self.screen()
        self.calls = (call,)
        # An earlier `read` has decoded the request for this same build.
        if self._decoded is not None and self._decoded.route is route:
            return
        if self._is_command:
            body = self._charged_body()
            decode = self._decode_command
            needs_thread = body.is_dense
            size_bytes = body.size_bytes
        else:
            text = self._request.query_string
            decode = self._decode_query
            needs_thread = is_dense_query(text)
            size_bytes = len(text) + len(self._request.body)
        if needs_thread:
            self._decoded = await self._in_thread(partial(decode, route, call.key), size_bytes)
        else:
            self._decoded = decode(route, call.key)

    def _charged_body(self) -> Body:
        """Return the request's body, which is decompressed and charged only once. Raises
        Problem."""
        request, text = self._request, self._text
        if text is None:
            text = self._text = body_of(request, self._parts.config.limits.body_bytes_max)
            self._charge_bytes(len(text))
        compressed_bytes = 0 if text is request.body else len(request.body)
        return Body(text, len(text) + compressed_bytes, is_dense(text))

    def _charge_bytes(self, size: int) -> None:
        """Charge a large body or answer to the caller's rate, as further requests."""
        if size >= BYTES_PER_REQUEST:
            self._parts.gate.throttle(self.client, size // BYTES_PER_REQUEST)

    async def _in_thread(self, work: Callable[[], T], size_bytes: int) -> T:
        """Read a *dense* request, one with very many values, in a thread. Raises TurnedAway.

        Turns ration the cluster's time, and this work takes none of it. So the call gives up its
        turn, and takes a new one if the reading succeeds.
        """
        parts = self._parts
        self._end_turn(is_answered=False)
        has_room = partial(parts.gate.has_room_for, self.client)
        with parts.dense_bodies.http_place(size_bytes, has_room):
            result = await parts.dense_bodies.read(work, self.client.principal.caller)
            await parts.overload.wait_for_turn(self.user)
        self._has_turn = True
        return result

    def _decode_query(self, route: Route, key: bytes) -> Decoded:
        """Decode a query from its parameters. This may run in a thread."""
        text = self._request.query_string
        parameters = parse_qsl(text, keep_blank_values=True) if text else ()
        message = message_of_parameters(route.message, parameters)
        return Decoded(route, key, self._encoded(route, message, dict(parameters)))

    def _decode_command(self, route: Route, key: bytes) -> Decoded:
        """Decode a command from its body. This may run in a thread."""
        assert self._text is not None
        message, fields = message_of_body(route.message, self._text)
        body = self._encoded(route, message, fields)
        fingerprint = self._fingerprint(route, key, fields) if self.idempotency_key else b""
        return Decoded(route, key, body, fingerprint)

    def _encoded(self, route: Route, message: object, given: Container[str]) -> bytes:
        """Encode a request's message for the cluster, and check its numbers and its size. `given`
        has the names of the fields that the client has sent."""
        try:
            body = with_omissions_marked(message, encode_body(message), given)
        except RecursionError:
            raise bad_request(f"The request is {too_deep()}.") from None
        except (OverflowError, UnicodeError, TypeError) as error:
            raise bad_request(str(error)) from None
        # The decoder in C takes no extreme numbers, so a body that it reads need not be searched.
        needs_search = may_be_extreme(route.message) and not is_read_by_c(route.message, body)
        if needs_search and (reason := extreme_number(message)):
            raise bad_request(reason)
        # Before cluster version 13, a frame has a lower limit. The error must then name that limit,
        # so it is not raised here.
        if len(body) > MESSAGE_BYTES_MAX and self._parts.calls.frame_bytes_max > MESSAGE_BYTES_MAX:
            raise TooLarge(f"{arguments_too_large(len(body)).capitalize()}.")
        return body

    # Sending

    async def look_up(self) -> None:
        """Find out whether the idempotency key is new, if the caller has no keys left."""
        if self.idempotency_key:
            account = self._guest() or self.client.principal.caller.encode()
            self._is_probe = await self._parts.keys.needs_probe(self._stored_key(), account)

    def send(self) -> Awaitable[Answered]:
        """Have the gate judge the call, and return an awaitable for its answer. Raises Problem.

        The caller must await the result at once. It sends the request before it first waits.
        """
        (call,) = self.calls
        permit = self._parts.gate.judge(self.client, call, self.findings)
        if isinstance(permit, Refusal):
            raise refused(permit)
        decoded = self._decoded
        assert decoded is not None
        if decoded.fingerprint:  # The command has an idempotency key.
            return self._ask_once(self._once(decoded.command(), decoded.fingerprint, permit.stamp))
        return self._ask(decoded, permit.stamp)

    async def _ask(self, decoded: Decoded, stamp: int) -> Answered:
        """Send a query, or a command without an idempotency key, and return its outcome."""
        calls, caller = self._parts.calls, self.client.principal.caller.encode()
        id, version = decoded.route.message_id, decoded.route.versions.current
        send = calls.user_command if self._is_command else calls.query
        response = await send(id, version, decoded.key, decoded.body, caller, self.user, stamp)
        if not self._is_command:
            self._charge_bytes(len(response.body))
        return self._answered(response)

    async def _ask_once(self, once: RunOnce) -> Answered:
        """Send a command that has an idempotency key, and return its reply, which may be a stored
        one."""
        parts, command, caller = self._parts, once.command, self.client.principal.caller.encode()
        reply = await parts.keys.run_once(once, caller, self.user, is_probe=self._is_probe)
        if reply is None:
            raise too_many(TOO_MANY_KEYS, 60)
        if reply.status in (Status.UNKNOWN_MESSAGE, Status.FORBIDDEN):
            # Before cluster version 6, the cluster refuses `RunOnce`. The idempotency key then
            # serves as the id of a session with one request, which keeps that request's reply.
            plain = command.message_id, command.version, command.key, command.body, caller
            return self._answered(await parts.calls.command(*plain, session=once.key))
        index, outcome = self._answered(reply)
        # The command's outcome is inside the reply, unless `RunOnce` itself has failed.
        return index, system_reply(RunOnce, reply) or outcome

    def _answered(self, response: frames.Reply | frames.Answer) -> Answered:
        if self._is_traced:
            tracing.note_reply(response)
        outcome = Outcome(response.status, response.message_id, response.version, response.body)
        return response.index, outcome

    # Idempotency keys

    def _stored_key(self) -> bytes:
        """Return the idempotency key as the cluster stores it: hashed with the principal's key
        space, so that users cannot reach each other's keys."""
        key = self.idempotency_key.encode(errors="surrogateescape")
        return digest(key + b"\0" + self.client.principal.key_space)

    def _guest(self) -> bytes:
        """Return the id under which the cluster counts a guest's idempotency keys. It is empty for
        clients that are not guests."""
        if self.client.principal.guest is None:
            return b""
        return digest(self.client.account.encode(errors="surrogatepass"))

    def _fingerprint(self, route: Route, key: bytes, fields: object) -> bytes:
        """Return a digest of the request. It covers the fields as they were sent, since a default
        may be random."""
        client, principal = self.client, self.client.principal
        # Clients that share a key space differ in the fingerprint, so that none gets another's
        # reply.
        sender = client.token if self._parts.config.has_tokens and not principal.caller else ""
        if principal.guest is not None and not principal.key_space:
            sender = digest(self._guest() + client.token.encode(errors="surrogatepass")).hex()
        request = route.actor.id, key, route.message_id, fields, sender
        return digest(msgspec.json.encode(request, order="sorted"))

    def _once(self, command: EncodedCommand, fingerprint: bytes, stamp: int = 0) -> RunOnce:
        """Wrap a command in the system request that runs it only once for its idempotency key."""
        limits = self._parts.config.limits
        keys_max = limits.caller_keys_max if self.client.account else limits.anonymous_keys_max
        key, guest = self._stored_key(), self._guest()
        return RunOnce(
            key, fingerprint, keys_max, command, with_details=True, guest=guest, stamp=stamp
        )

    async def _recall(self) -> Answered | None:
        """The outcome of a command that is refused now, if an earlier attempt has run."""
        try:
            route = self._route()
        except Problem:
            # Without a route there is no fingerprint, so the stored reply cannot be fetched. The
            # client can still be told that its command has run.
            if not await self._has_run():
                return None
            return 0, Outcome(Status.ANSWER_FORGOTTEN, 0, 0, NO_LONGER_EXPOSED)
        body, key, keys = self._charged_body(), self._key(route), self._parts.keys

        def read_fingerprint() -> bytes:
            return self._fingerprint(route, key, fields_of_body(body.text))

        # A dense body is slow to parse, so first ask whether a reply may be stored at all.
        if not body.is_dense:
            fingerprint = read_fingerprint()
        elif await keys.may_be_used(self._stored_key()):
            fingerprint = await self._in_thread(read_fingerprint, body.size_bytes)
        else:
            return None
        # The command is empty, since this request is only to find a stored reply.
        empty = EncodedCommand(cast(Any, route.actor.key.__name__), key, 0, 0, b"")
        caller = self.client.principal.caller.encode()
        reply = await keys.recall(self._once(empty, fingerprint), caller)
        if reply and (outcome := system_reply(RunOnce, reply)):
            return reply.index, outcome
        return None

    async def _has_run(self) -> bool:
        """Return whether a command of this principal has run with the idempotency key.

        Looking the key up is not enough, since that would also find a session to which a guest has
        given the same id. So this sends an empty command with the key and a quota of 0 keys. A new
        key is then refused with NO_KEYS_LEFT, and any other outcome shows that the key was used.
        """
        empty = RunOnce(self._stored_key(), digest(b""), 0, EncodedCommand("bytes", b"", 0, 0, b""))
        reply = await self._parts.keys.recall(empty, self.client.principal.caller.encode())
        outcome = system_reply(RunOnce, reply) if reply else None
        return outcome is not None and outcome.status != NO_KEYS_LEFT
