"""Answers the requests that are for the machine itself (system_requests.py).

Whatever bytes a client sends, the answer is a reply: a request that does not decode is refused, and
changes nothing. The tables COMMANDS and QUERIES at the end say what answers each request. This file
itself answers the requests about events, ids, types of keys, and *holds*, which keep events until
an exporter has read them.

Most requests go to a class in a neighboring file, which `answer` creates for the one request. Such
a method returns a reply object, a `Refusal`, or a finished `Answer`, or it raises `Rejected`.
"""

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, cast

import attrs
import msgspec
from attrs import evolve, fields, frozen

from ...app import App
from ...codec.integers import encode_64_bits
from ...codec.message_codec import record_codec
from ...errors import Rejected
from ...limits import ANSWER_BYTES_MAX, HOLD_BYTES, HOLDS_MAX, NO_LIMIT, OUTSIDE_BYTES_MAX
from ...machine_state.state import State
from ...machine_state.streams import Hold
from ...message import message_version
from ...post import EncodedCommand, by_id, is_hold_of_posts, posts_in
from ...protocol.assigned_ids import ACTOR, Claim, assign
from ...protocol.failure import shortened
from ...protocol.slot_layout import Status, events_of
from ...schema.routes import encode_body
from ...system_messages import (
    access_requests,
    effect_requests,
    job_requests,
    operator_requests,
    web_requests,
)
from ...system_messages import system_requests as requests
from ...system_messages.system_requests import SYSTEM, Done
from ..answers import OK, Answer
from ..execution import Executor
from . import restores
from .access_verdicts import AccessRequests
from .effects import Effects
from .event_classes import EventClasses
from .given_up_effects import GivenUpEffects
from .imports import Imports, check_name
from .jobs import JobRequests
from .operator_commands import OperatorCommands
from .origins import Origins
from .parked_timers import ParkedTimers
from .quarantined_actors import QuarantinedActors
from .row_queries import RowQueries
from .terminal_queries import TerminalQueries
from .tracked_queries import TrackedQueries
from .web_requests import WebRequests

DECODERS: dict[int, Callable[[bytes], Any]] = {
    number: msgspec.msgpack.Decoder(cls).decode for number, cls in requests.REQUESTS.items()
}
SET_PURPOSE = message_version(effect_requests.SetPurpose)
"""The number of the request that says what a restored cluster is for. A cluster that was not
restored treats it as unknown."""
READ_AHEAD_BYTES = 512 << 10
"""The most bytes of events in one answer to a reader that asks to read ahead."""
WRAPPERS = (
    requests.ImportMessage,
    requests.RetryDeadLetter,
    web_requests.RunOnce,
    operator_requests.AskAs,
    operator_requests.CallAsOperator,
)
"""The requests that hold a command of the application."""


@frozen
class Refusal:
    """The answer to a request that exists only to be refused."""

    status: Status
    body: bytes


def answer(
    app: App, state: State, executor: Executor, number: int, body: bytes, *, is_query: bool = False
) -> Answer:
    """Execute the request with this number, and return (status, the reply's message id, body).

    All system requests and replies share the message id SYSTEM. A request's number travels in
    place of a message's version.
    """
    handler = (QUERIES if is_query else COMMANDS).get(requests.REQUESTS.get(number, object))
    cluster_version = executor.context._rules.version  # pyright: ignore[reportPrivateUsage]
    if number == SET_PURPOSE and state.restore is None:
        handler = None
    if handler is None or cluster_version < requests.FIRST_VERSIONS.get(number, 0):
        return Status.UNKNOWN_MESSAGE, 0, b"there is no system request %d" % number
    try:
        request = _decoder(number, cluster_version)(body)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return Status.BAD_REQUEST, 0, b"system request %d does not decode" % number
    handler_class, method = handler
    try:
        if handler_class is None:
            reply = method(state, request)
        else:
            reply = method(handler_class(app, state, executor), request)
    except Rejected as rejected:
        return Status.REJECTED, 0, shortened(rejected.reason).encode()
    if type(reply) is tuple:  # This is the answer to the application's message inside the request.
        return cast(Answer, reply)
    if type(reply) is web_requests.Outcome:  # The most frequent reply, which C can mostly write.
        return OK, SYSTEM, record_codec(type(reply)).encode(reply) or encode_64_bits(reply)
    if isinstance(reply, Refusal):
        return reply.status, 0, reply.body
    if handler_class is TrackedQueries:  # This request needs none of the app's conversions.
        return OK, SYSTEM, encode_64_bits(reply)
    encoded = encode_body(reply)
    if handler_class in (TerminalQueries, RowQueries) and len(encoded) > ANSWER_BYTES_MAX:
        sizes = len(encoded), ANSWER_BYTES_MAX
        return Status.REPLY_TOO_LARGE, 0, b"the answer has %d bytes, and %d are allowed" % sizes
    return OK, SYSTEM, encoded


@cache
def _decoder(number: int, version: int) -> Callable[[bytes], Any]:
    """Decodes a request without the fields that this cluster version does not know."""
    cls: Any = requests.REQUESTS[number]
    known = [field for field in fields(cls) if field.metadata.get("since", 0) <= version]
    if len(known) == len(fields(cls)):
        return DECODERS[number]
    # Decode into a class with only the known fields, so that the newer ones keep their defaults.
    older = {field.name: attrs.field(type=field.type, default=field.default) for field in known}
    decode = msgspec.msgpack.Decoder(attrs.make_class(cls.__name__, older)).decode
    return lambda body: cls(**attrs.asdict(decode(body), recurse=False))


def inner_command(
    id: int, version: int | None, body: bytes, ids: Mapping[str, int] = {}
) -> EncodedCommand | None:
    """The application's command within one of the WRAPPERS, for tools that display the log. A plain
    method may come by name, and gets its id from `ids`. The `version` of a system request is its
    number. Returns None for any other message, and for a post that has come back after failing."""
    if id != SYSTEM or not version or requests.REQUESTS.get(version) not in WRAPPERS:
        return None
    try:
        request = DECODERS[version](body)
    except ValueError, RecursionError:
        return None
    if getattr(request, "post", None) is None:
        return request.command and by_id(request.command, ids)
    return by_id(request.post.command, ids) if request.post.failure is None else None


def _read_events(state: State, request: requests.ReadEvents) -> requests.Events:
    bytes_max = READ_AHEAD_BYTES if request.read_ahead else OUTSIDE_BYTES_MAX
    run = state.events.read(request.after, bytes_max, private=request.private)
    return requests.Events(run, state.events.floor)


@frozen
class Holds:
    """Answers exporters' and operators' requests about retention holds."""

    app: App
    state: State
    executor: Executor

    def keep(self, request: requests.KeepHold) -> requests.HoldPosition:
        """Create, move or renew a hold, and return its position.

        The events up to `events.floor` are gone. If the requested position is before that, the hold
        begins at the floor if the exporter accepts the gap. Otherwise the position is None.
        """
        state = self.state
        check_name(request.name)
        if not state.streams.has_room_for(request.name):
            raise Rejected(f"there are {HOLDS_MAX} holds: release one whose exporter has ended")
        requested_index, _, _ = request.position
        if requested_index >= state.index:
            raise Rejected("the log has not reached this position")
        position = max(request.position, state.events.floor)
        if position != request.position and not request.accept_gap:
            return requests.HoldPosition(None)
        existing = state.streams.holds.get(request.name)
        hold = Hold(
            position if existing is None else existing.start,
            position,
            request.sink_end,
            request.bytes_max if request.limits_bytes else NO_LIMIT,
            request.age_max_ns,
            state.clock_ns,
        )
        # Posts to another cluster must not be lost, so their hold gets no limits.
        keeps_posts = is_hold_of_posts(request.name) and self.executor.rules.owed_work_kept
        state.streams.holds[request.name] = hold.unlimited() if keeps_posts else hold
        state.streams.protect(state.events)
        return requests.HoldPosition(position)

    def release(self, request: requests.ReleaseHold) -> Done:
        """Remove a hold. `request.checked` is the position up to which the sender has found no
        unsent post. If the hold has a post after that, the request is rejected."""
        state = self.state
        if request.checked is not None:
            newer = events_of(state.events.read(request.checked, HOLD_BYTES))
            if any(posts_in(newer, request.name)):
                raise Rejected("a post has just been added to this hold, so it is still in use")
        hold = state.streams.holds.pop(request.name, None)
        state.streams.protect(state.events)
        return Done(hold is not None)


def _overview(state: State, _: requests.ReadOverview) -> requests.Overview:
    """Summarize the effects, holds and imported sources for an operator. A source is shown with
    only its latest dead letter, and without its origin."""
    holds, sources = state.streams.holds, state.streams.sources_to_show()
    return requests.Overview(
        len(state.timers.effects.by_key),
        holds,
        {name: state.events.kept.bytes_after(hold.position) for name, hold in holds.items()},
        {
            name: evolve(source, dead_letters=source.dead_letters[-1:], origin=msgspec.UNSET)
            for name, source in sources.items()
        },
        state.events.floor,
        {
            name: state.streams.pending_dead_letters(name)
            for name in sources
            if state.streams.tracking_of(name)
        },
    )


def _deny(_: State, request: requests.Denied) -> Refusal:
    """Answer the request that a gateway has put in place of a command which the client's token
    does not permit."""
    return Refusal(Status.FORBIDDEN, shortened(request.reason).encode())


def _fence(_: State, request: requests.Fence) -> Refusal:
    """Use up a request number without running anything. The session keeps the reply, so whoever
    resumes the session can read the memo in it."""
    return Refusal(Status.UNKNOWN_MESSAGE, request.memo[:OUTSIDE_BYTES_MAX])


def _read_ids(state: State, request: requests.ReadIds) -> requests.Ids:
    """Return the ids that the log has given to these names. For the other names, return the ids
    that the next build would give them, without storing those."""
    unknown = sorted(set(request.names) - state.ids.keys())
    table = state.ids
    if unknown:
        claims = (Claim((name,), None, name.startswith(ACTOR), name) for name in unknown)
        table = assign(state.ids, claims)
    assigned = {name: table[name] for name in request.names if name in state.ids}
    return requests.Ids(assigned, {name: table[name] for name in unknown})


class Keys:
    """Tells clients that lack an actor's class whether their keys fit."""

    def __init__(self, app: App, _state: State, _executor: Executor) -> None:
        self._app = app

    def check(self, request: requests.CheckKey) -> Done:
        """Return whether an actor takes the message, and reject the request if its keys have
        another type."""
        id = request.message_id
        route = self._app.commands.get(id) or self._app.queries.get(id)
        if route is not None and route.actor.key.__name__ != request.key_type:
            raise Rejected(
                f"{route.message.__qualname__} goes to {route.actor.name}, whose keys are "
                f"{route.actor.key.__name__}, not {request.key_type}"
            )
        return Done(route is not None)


Methods = dict[
    type, tuple[Callable[[App, State, Executor], object] | None, Callable[[Any, Any], object]]
]
"""What answers each request: a class and its method, or None and a function of the state. The
class's instance lives for one request. A long-lived instance would form a reference cycle with the
executor, but a machine that is replaced has to be freed without a garbage collection."""

COMMANDS: Methods = {
    requests.LeaseEffect: (Effects, Effects.lease),
    requests.FinishEffect: (Effects, Effects.finish),
    requests.FailEffect: (Effects, Effects.fail),
    requests.RenewLeases: (Effects, Effects.renew),
    requests.AwaitResults: (Effects, Effects.await_results),
    requests.RetryEffect: (Effects, Effects.retry),
    requests.GiveUpEffect: (Effects, Effects.give_up),
    effect_requests.RetryEffects: (Effects, Effects.retry_many),
    effect_requests.GiveUpEffects: (Effects, Effects.give_up_many),
    effect_requests.RetryGivenUp: (GivenUpEffects, GivenUpEffects.retry),
    effect_requests.DiscardGivenUp: (GivenUpEffects, GivenUpEffects.discard),
    effect_requests.SetPurpose: (None, restores.set_purpose),
    requests.RetryParked: (ParkedTimers, ParkedTimers.retry),
    requests.DiscardParked: (ParkedTimers, ParkedTimers.discard),
    requests.ReleaseActor: (QuarantinedActors, QuarantinedActors.release),
    requests.RetryDropped: (ParkedTimers, ParkedTimers.retry_dropped),
    requests.DiscardDropped: (ParkedTimers, ParkedTimers.discard_dropped),
    requests.RetryDroppedTimers: (ParkedTimers, ParkedTimers.retry_dropped),
    requests.DiscardDroppedTimers: (ParkedTimers, ParkedTimers.discard_dropped),
    job_requests.StartJob: (JobRequests, JobRequests.start),
    job_requests.CancelJob: (JobRequests, JobRequests.cancel),
    job_requests.RetryJob: (JobRequests, JobRequests.retry),
    job_requests.ResumeJob: (JobRequests, JobRequests.resume),
    job_requests.DiscardJob: (JobRequests, JobRequests.discard),
    requests.KeepHold: (Holds, Holds.keep),
    requests.ReleaseHold: (Holds, Holds.release),
    requests.ImportMessage: (Imports, Imports.take),
    requests.BeginSource: (Origins, Origins.begin),
    requests.ResumeSource: (Origins, Origins.resume),
    requests.NameCluster: (Imports, Imports.name_cluster),
    requests.ForgetSource: (Imports, Imports.forget),
    requests.StoredDeadLetters: (Imports, Imports.note_stored),
    requests.RetryDeadLetter: (Imports, Imports.retry),
    requests.DiscardDeadLetters: (Imports, Imports.discard),
    requests.Denied: (None, _deny),
    requests.Fence: (None, _fence),
    web_requests.RunOnce: (WebRequests, WebRequests.run_once),
    web_requests.SetWill: (WebRequests, WebRequests.set_will),
    web_requests.KeepPresent: (WebRequests, WebRequests.keep_present),
    operator_requests.AskAs: (OperatorCommands, OperatorCommands.ask_as),
    operator_requests.CallAsOperator: (OperatorCommands, OperatorCommands.call),
    operator_requests.Correct: (OperatorCommands, OperatorCommands.correct),
    operator_requests.PassRows: (OperatorCommands, OperatorCommands.pass_rows),
}
QUERIES: Methods = {
    web_requests.TrackQuery: (TrackedQueries, TrackedQueries.track),
    web_requests.ReadChanges: (WebRequests, WebRequests.read_changes),
    web_requests.ReadBuild: (WebRequests, WebRequests.read_build),
    web_requests.FindActor: (WebRequests, WebRequests.find_actor),
    web_requests.FindKeys: (WebRequests, WebRequests.find_keys),
    web_requests.ReadCreations: (WebRequests, WebRequests.read_creations),
    access_requests.ReadAccessRules: (AccessRequests, AccessRequests.read_rules),
    access_requests.CheckReaders: (AccessRequests, AccessRequests.check_readers),
    access_requests.FindSession: (AccessRequests, AccessRequests.find_session),
    operator_requests.QueryAs: (OperatorCommands, OperatorCommands.query_as),
    operator_requests.PrepareCall: (TerminalQueries, TerminalQueries.prepare_call),
    operator_requests.ShowReply: (TerminalQueries, TerminalQueries.show_reply),
    operator_requests.ShowAnswer: (TerminalQueries, TerminalQueries.show_answer),
    operator_requests.ShowAnswerAs: (TerminalQueries, TerminalQueries.show_answer),
    operator_requests.ListMethods: (TerminalQueries, TerminalQueries.methods),
    operator_requests.PrepareCorrection: (TerminalQueries, TerminalQueries.prepare_correction),
    operator_requests.PrepareRows: (RowQueries, RowQueries.prepare),
    operator_requests.DescribeColumns: (RowQueries, RowQueries.describe),
    requests.ReadyEffects: (Effects, Effects.ready),
    requests.ListEffects: (Effects, Effects.rows),
    effect_requests.ListEffectsOf: (Effects, Effects.rows_of_class),
    effect_requests.CountEffects: (Effects, Effects.counts),
    effect_requests.ListGivenUp: (GivenUpEffects, GivenUpEffects.rows),
    effect_requests.ReadRestore: (None, restores.read),
    requests.ListParked: (ParkedTimers, ParkedTimers.rows),
    requests.ListQuarantined: (QuarantinedActors, QuarantinedActors.rows),
    job_requests.ListJobs: (JobRequests, JobRequests.rows),
    job_requests.ListMissed: (JobRequests, JobRequests.missed),
    requests.ListDropped: (ParkedTimers, ParkedTimers.dropped_rows),
    requests.ListDroppedTimers: (ParkedTimers, ParkedTimers.dropped_rows),
    requests.FindCancelled: (Effects, Effects.find_cancelled),
    requests.ReadEvents: (None, _read_events),
    requests.ReadFormerClasses: (EventClasses, EventClasses.read),
    requests.ReadSource: (Imports, Imports.read),
    requests.FindSources: (Origins, Origins.find),
    requests.ReadOverview: (None, _overview),
    requests.ReadIds: (None, _read_ids),
    requests.CheckKey: (Keys, Keys.check),
}
