"""Says whether a caller may now send a command to an actor, or receive its events.

Guarantees: the verdict is the same for a missing actor as for one that refuses the caller. It is the
answer to a query, so it is not replicated state.

The *audience* of an event is the users who may receive it. It is named either by a guard, which
runs with the reader as its caller, or by an @audience method, which runs with the *sender*: the
caller of the command that emitted the event.

A *verdict* is True, False, or None for undecided. It is None if an @audience method depends on a
sender who is unknown, who has left, or whose audience may have changed, as after a move to another
team.

`judge_readers` takes one of three routes for an event:

1. The event has stored its sender. The @audience method runs for that sender (`_judge_by_sender`).
2. There are several readers, and the function turns out not to read `context.caller`. One run then
   decides for all of them (`_named_at_once`).
3. Otherwise the function runs once for each reader (`_may_read`).

The executor runs such a function only as a guard, which yields a yes or a no for one caller. To get
all the names, `_named_by` and `_audience_of` wrap the function in a guard that collects them.

The time is hidden from these functions while the leader cannot bring log time up to date. The
`refusals` below count how often a function has asked for the time in vain. Its result is then not
to be trusted.
"""
# pyright: reportPrivateUsage=false

from collections import deque
from collections.abc import Container, Generator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

import msgspec
from attrs import define, field

from ...access import Admits, Guard, is_among
from ...access.private_events import AudienceRule
from ...app import App
from ...context import Context
from ...errors import Rejected
from ...machine_state.state import State
from ...protocol.guest_sessions import alias_of
from ...protocol.slot_layout import Status
from ...schema.routes import ActorType
from ...system_messages import access_requests as requests
from ...system_messages.web_requests import FindActor
from ..answers import Answer
from ..execution import Executor
from ..recording.read_log import ContextReads, noting_reads
from ..withdrawn_methods import stamp_of
from .web_rules import access_rules, build_checksum

NAMES_MAX = 2_000
"""No further sender is tried once an @audience method has returned this many names for the others."""
UNKNOWN_USER = "\0"
"""A name that no user has, which stands in for a sender about whom nothing is known."""

Verdicts = dict[str, bool | None]
"""The verdict for each caller."""

_decode = msgspec.msgpack.Decoder(FindActor).decode


@define(eq=False)
class AccessRequests:
    """Answers system_messages/access_requests.py. An instance lives for one request."""

    app: App
    state: State
    executor: Executor
    _for_any_sender: dict[tuple[int, bytes], set[str]] = field(
        factory=dict[tuple[int, bytes], set[str]], init=False
    )
    """A cache of the audiences that are the same for every sender, by actor type and key. An
    audience is stored here if the @audience method has named it without asking for the sender."""
    _hears_anyone: dict[tuple[int, bytes, str], bool] = field(
        factory=dict[tuple[int, bytes, str], bool], init=False
    )
    """The result of `_hears_some_sender`, which can take many runs, by actor and reader."""

    def read_rules(self, _: requests.ReadAccessRules) -> requests.AccessRules:
        """The rules of the active build."""
        rules = self.executor.context._rules  # pyright: ignore[reportPrivateUsage]
        stamp = stamp_of(self.state) if rules.withdrawn_methods_refused else 0
        return access_rules(self.app, stamp, build_checksum(self.state.build))

    def check_readers(self, request: requests.CheckReaders) -> requests.AdmittedReaders:
        """Return the callers who are in the audience of each actor.

        The request is *outdated* if another build is active than the one under which the readers
        have subscribed, or if a function no longer names the audience. In the answer, an actor's
        number is its position in the request. `undecided` has the actors whose audience depends on
        the hidden time, and `doubtful` has the callers whose verdict is None.
        """
        if request.build not in (None, build_checksum(self.state.build)):
            return requests.AdmittedReaders([], is_outdated=True)
        if not len(request.actors) == len(request.events) == len(request.senders):
            raise Rejected("this web server is too old: upgrade it to leftfold 0.11.0 or later")
        for (id, _, _), event in zip(request.actors, request.events, strict=True):
            actor = self.app.actor_types.get(id)
            if actor and actor.audience_of(event).admits not in (Admits.LISTED, Admits.CURRENT):
                return requests.AdmittedReaders([], is_outdated=True)
        read_time = self.executor.read_time
        admitted: list[list[str]] = []
        undecided: list[int] = []
        doubtful: list[tuple[int, str]] = []
        questions = zip(request.actors, request.events, request.senders, strict=True)
        for number, ((actor_type, key, readers), event, sender) in enumerate(questions):
            verdicts, refusals = read_time.count_refusals(
                self.judge_readers, actor_type, key, readers, event, sender
            )
            admitted.append(_admitted(verdicts))
            doubtful += ((number, caller) for caller in verdicts if verdicts[caller] is None)
            if refusals:
                undecided.append(number)
        positions = (
            self.state.first_events.position_of((id, key)) for id, key, _ in request.actors
        )
        return requests.AdmittedReaders(
            admitted,
            first_events=tuple(positions),
            undecided=tuple(undecided),
            obstacle=read_time.obstacle,
            doubtful=tuple(doubtful),
        )

    def find_session(self, request: requests.FindSession) -> requests.SessionOwner:
        """Say whether a session belongs to a user, and whether a guest who chooses its id gets an
        *alias*: another id that is derived from the chosen one (protocol/guest_sessions.py)."""
        session = self.state.sessions.find(request.session)
        has_caller = session is not None and bool(session.caller)
        rules = self.executor.context._rules  # pyright: ignore[reportPrivateUsage]
        # An alias that is open outlasts a return to an older cluster version.
        has_alias = alias_of(request.session) in self.state.sessions.table
        uses_alias = session is None and (rules.guest_sessions_aliased or has_alias)
        return requests.SessionOwner(has_caller, rules.session_callers_checked, uses_alias)

    def judge_readers(
        self, actor_type: int, key: bytes, callers: list[str], event: int, sender: str | None = None
    ) -> Verdicts:
        """Whether the callers are in an actor's audience now, for an event with this id and sender."""
        try:
            actor = self.app.actor_types[actor_type]
            actor.decode_key(key)
        except ValueError, KeyError:  # A release has removed its class, or changed its keys.
            return dict.fromkeys(callers, False)
        rule = actor.audience_of(event)
        if rule.has_sender and sender is not None:
            return self._judge_by_sender(actor, key, callers, sender)
        named = self._named_at_once(actor, rule, key, callers) if len(callers) > 1 else None
        if named is not None:
            return {caller: caller in named for caller in callers}
        return {caller: _may_read(self.executor, actor, rule, key, caller) for caller in callers}

    def _judge_by_sender(
        self, actor: ActorType, key: bytes, callers: list[str], sender: str
    ) -> Verdicts:
        """Judge the readers of an event whose sender is known, by running the actor's @audience
        method for that sender."""
        if named := self._for_any_sender.get((actor.id, key)):
            return {caller: caller in named for caller in callers}
        audience = _audience_guard(self.executor, actor.audience, key)
        assert audience is not None
        audience_of = partial(_audience_of, self.executor, audience, actor, key)
        with _noting_caller(self.executor.context) as has_read:
            named = audience_of(sender)
        if not has_read.caller:
            self._for_any_sender[actor.id, key] = named
            return {caller: caller in named for caller in callers}
        if not named:
            # The method may name nobody because the sender has left. Each reader then stands in
            # for the sender, which can show that the reader is admitted, but not the opposite.
            return {caller: True if caller in audience_of(caller) else None for caller in callers}

        def judge(reader: str) -> bool | None:
            if reader in named:
                return True
            cache_key = actor.id, key, reader
            if cache_key not in self._hears_anyone:
                self._hears_anyone[cache_key] = _hears_some_sender(
                    self.executor, audience, actor, key, reader
                )
            # The reader is not in this sender's audience now. If another sender still reaches the
            # reader, it may be the sender who has moved since the event, so the verdict is None.
            return None if self._hears_anyone[cache_key] else False

        return {caller: judge(caller) for caller in callers}

    def _named_at_once(
        self, actor: ActorType, rule: AudienceRule, key: bytes, callers: list[str]
    ) -> set[str] | None:
        """Return the callers that an audience's function names, from a single run of it. Returns
        None if each caller needs a run of its own."""
        guard = _audience_guard(self.executor, rule, key)
        if guard is None or key not in self.state.actors[actor.id]:
            return None
        with _noting_caller(self.executor.context) as has_read:
            named = _named_by(self.executor, guard, actor, key, callers)
        return None if has_read.caller else named


def _admitted(verdicts: Verdicts) -> list[str]:
    return [caller for caller in verdicts if verdicts[caller]]


def verdict(
    app: App, executor: Executor, body: bytes, caller: str, reads: set[tuple[int, bytes | None]]
) -> Answer:
    """Answer the `FindActor` in `body` with OK or FORBIDDEN, and add its actor to `reads`.

    If its message id is 0, or is that of an event with its own guard, the question is whether the
    caller may receive events. Any other id asks whether the caller may send that message.
    """
    try:
        request = _decode(body)
        actor, id, key = app.actor_types[request.actor_type], request.message_id, request.key
        actor.decode_key(key)
    except ValueError, KeyError:
        return Status.BAD_REQUEST, 0, b"this is not the key of an actor"
    reads.add((actor.id, key))
    is_about_sending = id and id not in actor.event_audiences
    if is_about_sending:
        # `check_query_access` returns the refusal, if there is one.
        is_allowed = id not in executor.guarded or not executor.check_query_access(id, key, caller)
    else:
        is_allowed = _may_read(executor, actor, actor.audience_of(id), key, caller)
    if is_allowed:
        return Status.OK, 0, b""
    return Status.FORBIDDEN, 0, executor.read_time.cause.encode()


def named_callers(executor: Executor, id: int, key: bytes, callers: list[str]) -> set[str]:
    """Run the `allow` function of a message once, as the first caller, and return the callers that it
    names. The set is empty if that cannot be done, so the others are not necessarily refused."""
    target = executor.guarded[id]
    guard = target.route.guard
    has_actor = not key if target.actor.is_keyless else key in target.instances
    if guard is None or not guard.is_function or not has_actor:
        return set()
    return _named_by(executor, guard, target.actor, key, callers)


def _named_by(
    executor: Executor, guard: Guard, actor: ActorType, key: bytes, callers: list[str]
) -> set[str]:
    """Run a guard's function once, as the first of the callers, and return the callers that it
    names. The set is empty if the function fails, or asks for the time while that is hidden."""
    named: set[str] = set()

    def collect(instance: object = None) -> None:
        with suppress(Exception):  # The check of each caller reports it.
            names = guard.names(instance)
            if isinstance(names, list | tuple) or not isinstance(names, Container):
                names = set(names)  # It is searched once for each caller.
            named.update([caller for caller in callers if caller and is_among(caller, names)])

    collecting = Guard(collect, guard.takes_actor)
    _, refusals = executor.read_time.count_refusals(
        _lists, executor, collecting, actor, key, callers[0]
    )
    return set() if refusals else named


def _may_read(
    executor: Executor, actor: ActorType, rule: AudienceRule, key: bytes, caller: str
) -> bool | None:
    """Return whether a caller may read an event whose sender is unknown, or None if that cannot be
    told."""
    if rule.admits is Admits.OWNER:
        return caller == str(actor.decode_key(key))
    guard = _audience_guard(executor, rule, key)
    if guard is None:
        return True
    if not rule.has_sender:
        return _lists(executor, guard, actor, key, caller)
    # The reader stands in for the unknown sender. If the method then leaves the reader out, that is
    # a sure refusal only if it has not looked at the sender.
    with _noting_caller(executor.context) as has_read:
        is_listed = _lists(executor, guard, actor, key, caller)
    if is_listed or not has_read.caller:
        return is_listed
    return True if _hears_some_sender(executor, guard, actor, key, caller) else None


def _hears_some_sender(
    executor: Executor, audience: Guard, actor: ActorType, key: bytes, reader: str
) -> bool:
    """Whether an @audience method would name the reader for some sender.

    It tries the reader, and then the users that the method names itself, or else a name that
    belongs to no user. It never runs without a caller, since an app may give the events of timers
    and back ends a wider audience.
    """
    senders = deque([reader])
    tried = {reader}
    names_count = 0
    while senders and names_count < NAMES_MAX:
        sender = senders.popleft()
        named = _audience_of(executor, audience, actor, key, sender)
        if reader in named:
            return True
        if sender != reader:
            names_count += len(named)
        candidates = sorted(named) or [UNKNOWN_USER]
        untried = [name for name in candidates if name not in tried]
        senders += untried
        tried.update(untried)
    return False


def _audience_of(
    executor: Executor, audience: Guard, actor: ActorType, key: bytes, sender: str
) -> set[str]:
    """Return the users whom an @audience method names for a command of this sender."""
    named: set[str] = set()

    def collect(instance: object) -> None:
        with suppress(Exception):  # The method may not expect this sender.
            named.update(
                [name for name in audience.names(instance) if isinstance(name, str) and name]
            )

    collecting = Guard(collect, takes_actor=True)
    _, refusals = executor.read_time.count_refusals(
        _lists, executor, collecting, actor, key, sender
    )
    return set() if refusals else named


@contextmanager
def _noting_caller(context: Context) -> Generator[ContextReads]:
    """Record whether the code in this block reads `context.caller`. If it does not, its result
    holds for any caller."""
    original = type(context)
    # For the block, the context becomes an instance of a subclass that notes reads in `has_read`.
    context.__class__, has_read = noting_reads(original)
    has_read.caller = False
    try:
        yield has_read
    finally:
        context.__class__ = original


def _audience_guard(executor: Executor, rule: AudienceRule, key: bytes) -> Guard | None:
    """Return the function that names an actor's audience as a guard, or None if there is no such
    function. An @audience method is wrapped in a guard here."""
    if not rule.is_function:
        return None
    if rule.guard is not None:
        return rule.guard

    def callers(instance: Any) -> object:
        assert rule.callers is not None
        return rule.callers({key: instance}, key, executor.context)

    return Guard(callers, takes_actor=True)


def _lists(executor: Executor, guard: Guard, actor: ActorType, key: bytes, caller: str) -> bool:
    """Return whether a function names the caller, when it runs for this actor with that caller in
    its context."""
    context = executor.context
    saved_attributes = context._asking, context._actor, context._key
    context._asking, context._actor, context._key = caller, actor, key
    try:
        return executor.guard_lists(guard, actor, key, caller, actor.name)
    finally:
        context._asking, context._actor, context._key = saved_attributes
