"""The context: a handler's access to everything except its actor's own fields.

Time, random numbers and ids follow from the position in the log, so they are deterministic. What a
handler sends, emits or schedules is encoded at once, so a later change to the object has no effect.
It takes effect only when the whole command has succeeded; a command that fails leaves nothing
behind.

These effects of a handler are its *outputs*. The context collects them in `_outputs`, as instances
of the small classes below, and machine/committer.py applies them.

A handler runs either for a client's command, or for another *cause*: a timer, a step of a job, an
effect's result or an imported message. A cluster that is restored from a backup runs those other
causes again. The effects that they start must then get the same idempotency keys as before, or a
card could be charged twice. So the keys are derived from the cause, in `_identify_start`.

Each machine has one context, which is reset for each handler. Do not keep it. Calls between actors
need the undo log, so machine/transaction_context.py implements them. Logs of cluster versions 1 to
5 get the subclass in machine/replay_only/context.py.

This file has the base class. The machine uses one of those subclasses, which override some methods.

A test of `_rules` keeps the behavior of an older cluster version for the entries that were written
under it (protocol/rules.py). For today's behavior, read every `_rules.x` as true.

The public methods come first, each followed by its own helpers: time and identity, random numbers,
calls and jobs, events, timers, and then effects and posts. The shared helpers that encode outputs
and check limits are at the end. Most limits warn at half of their value, which is why sizes are
first compared with `limit // 2`.

Some terms of the helpers:

- A *route* (schema/routes.py) joins a message class to the actor class and method that take it.
- A *body* is the encoded form of a message.
- An event's *audience* is the callers who may receive it (access/private_events.py).
- A *shape* describes a class's declared types to C, which can then test whether a value fits them.
- An *open record* is an attrs instance that may have attributes besides its fields. msgspec would
  encode those too, so the shortcuts of the encoders do not apply to it.
- A *hold* keeps outputs in the state until an exporter or another cluster has taken them.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterable
from datetime import datetime, timedelta, timezone
from hashlib import blake2b
from random import Random
from typing import Any, Literal, TypeVar, cast, overload
from uuid import UUID

import attrs
from attrs import define, setters
from msgspec import UNSET, UnsetType

from . import _native
from .access.private_events import (
    AUDIENCE_BYTES_MAX,
    CURRENT_AUDIENCE,
    FROM_CLASS,
    NOBODY,
    Receivers,
    UsualAudience,
    encode_audience,
    named_receivers,
    with_sender,
)
from .checks.notices.limit_warnings import (
    AUDIENCE_REMEDY,
    BYTES_REMEDY,
    CLASS_AUDIENCE_REMEDY,
    CLASS_AUDIENCE_RISK,
    DEPTH_REMEDY,
    KEY_REMEDY,
    OUTPUTS_REMEDY,
    near_limit,
)
from .clock.instants import datetime_of, duration_ns, instant_ns
from .clock.read_time import ReadTime
from .clock.schedules import mark_of, new_schedule
from .codec.extended_codec import FormOf, encoded_in_c
from .codec.integers import encode_64_bits, encode_only_fields, encode_zoneless, usual_form
from .codec.message_codec import codec_for
from .codec.message_sizes import outside_bytes_max
from .codec.records import may_hold_open_records
from .determinism.secure_random import SecureRandom
from .effect import Effect, named_key, patience_ns
from .errors import (
    ContextMisuse,
    EffectPending,
    LimitExceeded,
    NoHoldsLeft,
    NoTimersLeft,
    TargetQuarantined,
)
from .fields.constraints import checker, checker_under
from .fields.text_keys import Key, key_as_sent
from .limits import HOLDS_MAX, MESSAGE_BYTES_MAX, SMALL_MESSAGE_BYTES_MAX, Limits
from .machine_state.jobs import Job, Origin, StoredJob
from .machine_state.pending_effects import EFFECT, NEVER_NS, PendingEffect
from .machine_state.ticks import tick_after, tick_at
from .machine_state.timer_causes import cause_of, due_ns_of, inherited_cause
from .machine_state.timers import Schedule, Timer
from .machine_state.wills import OnBehalf
from .message import Command, as_inherited, message_id
from .post import (
    CLUSTER_NAME,
    CLUSTER_NAME_RULE,
    KEY_TYPES,
    EncodedCommand,
    Post,
    by_name,
    hold_name,
)
from .protocol import wordings
from .protocol.failure import Undecodable, WrongValue
from .protocol.rules import FIRST, Rules
from .schema.declared_values import as_declared
from .schema.routes import ActorType, Route, encode_body, encode_key
lazy from .app import App
lazy from .machine_state.state import State

R = TypeVar("R")
INT64_MAX = (1 << 63) - 1
EMPTY_HASH = blake2b(digest_size=16)
WRONG_TIME = "a timer's time is an integer of nanoseconds, 0 or more"


@define(on_setattr=setters.NO_OP)
class Send:
    """A message for another actor, delivered within the same command."""

    route: Route
    key: bytes
    body: bytes
    depth: int


Emit = tuple[int, bytes, int, bytes]
"""An event for subscribers: actor type, key, message id, body. It is a tuple because C reads it
(machine/execution.c)."""


@define(on_setattr=setters.NO_OP)
class EmitTo:
    """An event that only the callers of its audience receive (private_events.py)."""

    event: Emit
    audience: bytes


@define(on_setattr=setters.NO_OP)
class EmitToCurrent:
    """An event for whoever is in the actor's audience when it is read, so it stores no callers. It
    may be the actor's first such event, which has to be recorded, so C leaves it to
    committer.py."""

    event: Emit


@define(on_setattr=setters.NO_OP)
class SetTimer:
    """A timer to set."""

    id: int
    deadline_ns: int
    actor_type: int
    key: bytes
    message_id: int
    body: bytes
    schedule: Schedule | None = attrs.field(default=None, repr=False)
    effect: PendingEffect | None = attrs.field(default=None, repr=False)
    """The decoded body, if this timer stands for an effect."""
    cause: bytes | UnsetType = attrs.field(default=UNSET, repr=False)
    """The encoded `TimerCause`, if the timer is not its own cause (machine_state/timer_causes.py)."""
    tick: int | UnsetType = attrs.field(default=UNSET, repr=False)
    """The mark of a timer that repeats quickly (machine_state/ticks.py)."""

    def as_timer(self) -> Timer:
        """Return the timer as the state will hold it."""
        call = self.actor_type, self.key, self.message_id, self.body
        return Timer(self.id, self.deadline_ns, *call, self.cause, self.tick)

    def commit(self, state: State) -> None:
        """Set the timer, unless its actor has been deleted."""
        if self.key in state.actors[self.actor_type]:
            state.timers.restore(self.as_timer(), self.effect)
            if self.schedule is not None:
                state.timers.schedules[self.id] = self.schedule


@define(on_setattr=setters.NO_OP)
class CancelTimer:
    """A timer or an effect to cancel. An effect's id is its key."""

    id: int | str
    actor_type: int
    key: bytes


@define(on_setattr=setters.NO_OP)
class Lifetime:
    """An actor was created, or deleted."""

    actor_type: int
    key: bytes
    begins: bool


@define(on_setattr=setters.NO_OP)
class CancelJob:
    """A job to cancel."""

    id: int


@define(on_setattr=setters.NO_OP)
class JobSteps:
    """The cause of consecutive steps of a job: one for each of these keys."""

    job: StoredJob
    keys: list[bytes]
    first_ordinal: int
    is_final: bool
    """Whether this is the call of the job's final method (`then=`)."""
    has_read_counts: bool = False
    """Whether the final method has read `context.job`, and so knows of any missed actors."""

    def identity(self, ordinal: int) -> object:
        """Return what identifies the step with this ordinal in the keys of its effects."""
        job = self.job
        key = self.keys[ordinal - self.first_ordinal]
        if job.cause:
            return job.cause, self.is_final, key
        # This job was started under cluster version 8, which stored no cause.
        return job.id, job.started_ns, job.retries, self.is_final, key


class NoFinalMethod:
    """The default of `for_each(then=...)`. The default is not None, since None may be a mistake:
    `then=self.finish()` calls the method at once, and passes its result."""


JobChange = StoredJob | CancelJob
Output = (
    Lifetime
    | Send
    | Emit
    | EmitTo
    | EmitToCurrent
    | SetTimer
    | Timer
    | CancelTimer
    | Post
    | JobChange
)
"""Any output of a handler. `Timer` is among them because C sets a timer by adding the finished
`Timer`, and not a `SetTimer` (machine/timer_calls.c)."""
Mode = Literal["handler", "query"]
OnTimerSet = Callable[[int, object], None]


def _by_rule(rule: str, active: object, before: object) -> Any:
    """Make the default of a field of `Context`: `active` if the named rule applies, or else
    `before`."""

    def default(context: Any) -> object:
        return active if getattr(context._rules, rule) else before

    return attrs.Factory(default, takes_self=True)


@define(eq=False, on_setattr=setters.NO_OP)
class Context:
    """Gives handlers deterministic access to time, randomness, events, timers and other actors.

        class Door(Actor[str]):
            @command
            def knock(self) -> str:
                return f"{self.context.caller} knocked at {self.context.now:%H:%M}"

        print(Folded(App(actors=[Door])).at(Door, "front", caller="ann").knock())

    An `Actor` uses `self.context`, and a `@handler` receives the context as an argument. The
    context's attributes that start with an underscore are internal.
    """

    _app: App
    _state: State
    _limits: Limits
    _seed: int
    # The machine's position in the entry, as three words. The second is the command's ordinal.
    _position: memoryview
    # A handler may put its context's repr into a reply, and a replay must give the same text. So
    # fields that were added later have `repr=False`.
    _rules: Rules = attrs.field(default=Rules(FIRST), alias="rules", kw_only=True, repr=False)
    time_ns: int = 0
    """The log entry's timestamp ("log time"), in nanoseconds since 1970. All commands in an entry
    see the same time."""
    _index: int = 0
    _actor: ActorType | None = None
    _key: bytes = b""
    _depth: int = 0
    _mode: Mode = "handler"
    _outputs: list[Output] = attrs.field(factory=list[Output])
    _rng: Random | None = None
    _rng_position: tuple[int, int] = (-1, -1)
    # The constructor has been released, so its arguments keep their order, and new ones go last.
    _no_timers_left: type[LimitExceeded] = attrs.field(
        default=_by_rule("timers_refused", NoTimersLeft, LimitExceeded), repr=False
    )
    _no_holds_left: type[LimitExceeded] = attrs.field(
        default=_by_rule("shared_limits_refused", NoHoldsLeft, LimitExceeded), repr=False
    )
    # Whether the running code may exceed the limits on timers and holds. Only the replay of old
    # logs uses this reserve, for code that cannot be refused (machine/replay_only/shared_limits.py).
    # The subclass for transactions turns it off.
    _has_reserve: bool = attrs.field(
        default=_by_rule("shared_limits_refused", True, False), repr=False
    )
    _encode_body: Callable[[object], bytes] = attrs.field(
        default=_by_rule("any_integer", encode_body, encode_64_bits), repr=False
    )
    _encode_reply: Callable[[object], bytes] | None = attrs.field(
        default=None, init=False, repr=False
    )
    # A function that says, for a message class, how datetimes outside of UTC are encoded.
    _form_of: FormOf = attrs.field(default=usual_form, init=False, repr=False)
    _own_timer_ids: bool = attrs.field(
        default=_by_rule("timer_ids_per_command", True, False), repr=False
    )
    # The caller of the running query, or None if the query is part of a command.
    _asking: str | None = attrs.field(default="", repr=False)
    # The cause of the running handler. Its class says what kind of cause it is:
    #
    # - None: a client's command, from the caller of its session.
    # - `str` or `OnBehalf`: a client's command that names another caller. A `str` is that name.
    # - `Timer`: the timer that has fired.
    # - `JobSteps`: some steps of a job.
    # - Anything else identifies an effect's result or an imported message.
    _cause: object = attrs.field(default=None, repr=False)
    # How many effects this command has started, by actor and class. An effect's key depends on this
    # count alone, so new code can add events or timers without changing any key.
    _starts: dict[Origin, int] = attrs.field(factory=dict[Origin, int], repr=False)
    _starts_position: tuple[int, int] = attrs.field(default=(-1, -1), repr=False)
    # The named keys of this command's effects, including those that a failed call has rolled back.
    _named_starts: set[str] = attrs.field(factory=set[str], init=False, repr=False)
    _now: datetime | None = attrs.field(default=None, init=False, repr=False)
    _now_ns: int = attrs.field(default=0, init=False, repr=False)
    # The position of the last command whose UUIDs did not come from `_rng`, and how many it drew.
    _uuid_position: tuple[int, int] = attrs.field(default=(-1, -1), init=False, repr=False)
    _uuid_count: int = attrs.field(default=0, init=False, repr=False)
    # The UUIDs that a test wants next, in reverse order (`Scenario.given_uuids`).
    _given_uuids: list[UUID] = attrs.field(factory=list[UUID], init=False, repr=False)
    _secure_rng: SecureRandom | None = attrs.field(default=None, init=False, repr=False)
    _timer_routes: dict[type, Route] = attrs.field(
        factory=dict[type, Route], init=False, repr=False
    )
    # In a migration, a callback that gets each new timer's id, and its `at`, `cron` or `every`.
    _on_timer_set: OnTimerSet | None = attrs.field(default=None, init=False, repr=False)
    _checks_outgoing: bool = attrs.field(
        default=_by_rule("outgoing_values_checked", True, False), init=False, repr=False
    )
    # The shapes (declared types) of the events, timers and replies that C may be unable to encode.
    _message_shapes: dict[type, _native.Shape | None] = attrs.field(
        factory=dict[type, Any], init=False, repr=False
    )
    # Whether a nested query is checked against its guard. That is so within a client's query, and
    # in tests, which warn of a refusal.
    _checks_queries: bool = attrs.field(default=False, init=False, repr=False)
    _read_time: ReadTime = attrs.field(factory=ReadTime, init=False, repr=False)

    @property
    def position(self) -> tuple[int, int]:
        """The index of the log entry, and this command's ordinal within that entry."""
        return self._index, self._position[1]

    @property
    def now(self) -> datetime:
        """Log time as a datetime in UTC: `time_ns`, rounded down to a microsecond."""
        if self._now is None or self._now_ns != self.time_ns:
            self._now, self._now_ns = datetime_of(self.time_ns), self.time_ns
        return self._now

    @property
    def due(self) -> datetime:
        """The time for which the running timer was set, in UTC. A job that a timer has started keeps
        that timer's. Elsewhere, it equals `now`."""
        cause = self._cause
        if isinstance(cause, Timer):
            return datetime_of(due_ns_of(cause))
        if type(cause) is JobSteps and cause.job.schedule and self._rules.due_times_kept:
            return datetime_of(cause.job.run_ns)
        return self.now

    @property
    def local_due(self) -> datetime:
        """`due` as the clocks show it in the `zone` of the schedule that is running, or whose run
        has started this job. Take a date from it. Elsewhere, it is in UTC."""
        if not self._rules.due_times_kept:
            raise AttributeError(f"'{type(self).__name__}' object has no attribute 'local_due'")
        cause, offset_s = self._cause, 0
        if isinstance(cause, Timer):
            offset_s = cause_of(cause).utc_offset_s
        elif type(cause) is JobSteps:
            offset_s = cause.job.utc_offset_s
        return self.due.astimezone(timezone(timedelta(seconds=offset_s)))

    @property
    def key(self) -> Key:
        """The key of this actor."""
        assert self._actor is not None
        return self._actor.decode_key(self._key)

    @property
    def caller(self) -> str | None:
        """Who sent the command or query; None for an anonymous client, and in timers.

        Handlers reached through `send` see the same caller.
        """
        if self._mode == "query" and self._asking is not None:
            return self._asking or None
        if type(self._cause) is str:  # named_callers.c sets only the name, which is cheaper.
            return self._cause or None
        if type(self._cause) is OnBehalf:
            return self._cause.caller or None
        return self._state.sessions.table.caller

    @property
    def rng(self) -> Random:
        """Random numbers that clients cannot predict, also for secrets and games of chance. They are
        still deterministic: a secret key in the replicated state seeds them."""
        if self._mode == "query":
            self._check_handler("rng")
        if not self._rules.access_offered:
            return self._public_rng()
        origin = self._index, self._position[1], 0
        if self._secure_rng is None or self._secure_rng.origin != origin:
            # Each leader refreshes the key of UUIDs. Only a test's machine has none.
            key = self._state.uuid_key or self._state.random_key or b"seed %d" % self._seed
            self._secure_rng = SecureRandom(key, origin)
            self._secure_rng.draw_in_c()
        return self._secure_rng

    def _public_rng(self) -> Random:
        """Return the command's generator whose numbers follow from the log position. It serves
        entries of older cluster versions, and UUIDs in tests."""
        position = self._index, self._position[1]
        if self._rng is None or self._rng_position != position:
            self._rng = seeded(self._seed << 96 | self._index << 32 | position[1])
            self._rng_position = position
            # Skip the numbers that this command's earlier UUIDs would have drawn from here.
            if self._uuid_position == position:
                for _ in range(self._uuid_count):
                    self._rng.getrandbits(128)
        return self._rng

    @property
    def secure_rng(self) -> Random:
        """Another name for `rng`."""
        self._check_handler("secure_rng")
        if self._rules.access_offered:
            return self.rng
        origin = (*self.position, self.time_ns)
        if self._secure_rng is None or self._secure_rng.origin != origin:
            self._secure_rng = SecureRandom(self._state.random_key or self._state.uuid_key, origin)
        return self._secure_rng

    def uuid(self) -> UUID:
        """A version 4 UUID that clients cannot guess. Restoring a backup does not cause UUIDs to
        repeat. In `Folded`, UUIDs follow from the log position."""
        if self._mode == "query":
            self._check_handler("rng")
        # This is the fallback for tests and old logs, whose state has no secret key for UUIDs. The
        # override in machine/transaction_context.py uses that key wherever there is one.
        return UUID(int=self._public_rng().getrandbits(128), version=4)

    def send(self, key: Key, message: object) -> None:
        """Send a message to the actor with this key. The message determines the actor's class.

        Messages are delivered in order after this handler returns, within the same log entry.
        Replies are dropped. If a receiver fails, the whole command is rolled back.
        """
        self._check_handler("send")
        route = self._app.route_for(type(message))
        if route.method.kind != "handler":
            raise ContextMisuse(f"{route.method.name} is a {route.method.kind}; send to a @handler")
        self._check_send_depth(self._depth)
        encoded = self._check_key(encode_key(route.actor.key, key))
        quarantine = self._state.quarantined.get((route.actor.id, encoded))
        if quarantine is not None:
            raise TargetQuarantined(f"{route.actor.name} {key!r} is quarantined: {quarantine}")
        self._put(Send(route, encoded, self._encode(message), self._depth + 1))

    @overload
    def ask(self, key: Key, command: Command[R], *, guarded: bool | None = None) -> R: ...
    @overload
    def ask(self, key: Command[R], *, guarded: bool | None = None) -> R: ...
    @abstractmethod
    def ask(self, key: Any, command: Any = None, *, guarded: bool | None = None) -> Any:
        """Run a command on the actor with this key now, and return its reply.

        If the command raises, its changes are rolled back and the exception propagates to your
        handler. If you catch the exception, your handler's own changes are kept. With
        `guarded=True`, the command's guard applies, as in `query`.
        """
        raise NotImplementedError

    @overload
    def query(self, key: Key, query: Command[R], *, guarded: bool | None = None) -> R: ...
    @overload
    def query(self, key: Command[R], *, guarded: bool | None = None) -> R: ...
    @abstractmethod
    def query(self, key: Any, query: Any = None, *, guarded: bool | None = None) -> Any:
        """Run a query on the actor with this key. Raises `Rejected` if there is no such actor.

        With `guarded=True`, it raises `Forbidden` unless the query's guard admits `caller`. That is the
        default in a client's command or query. `guarded=False` skips the guard, also for the calls that
        the query makes.
        """
        raise NotImplementedError

    @abstractmethod
    def delete(self, *, cancel_effects: bool = False) -> None:
        """Delete this actor, with its timers and index entries. Lookups no longer find it, and the next
        command for its key creates a new one. Do this last: changing the actor afterwards fails.

        It fails while the actor has a pending effect that was not cancelled. With `cancel_effects`,
        those effects end too, and no method gets their results.
        """
        raise NotImplementedError

    @abstractmethod
    def for_each(self, command: object, /, *, then: object = NoFinalMethod, **filters: Any) -> int:
        """Start a job that sends a command, such as `Account.deposit(5)`, to every actor of that
        class. `filters` are conditions as in `find`, and limit the job to the actors that match
        now. To visit several classes, use a command of their common base, which must not be in
        `App(actors=...)`. Returns an id for `cancel_job`.

        Each actor gets the command exactly once, in a later transaction of its own.

        `then` is the job's final method: a call to this actor or to a standalone function. It runs
        even if the job has missed some actors, and then fails unless it reads `context.job`.
        """
        raise NotImplementedError

    def cancel_job(self, id: int) -> None:
        """Stop a job from visiting more actors. Its final method (`then=`) is still called."""
        self._check_jobs("cancel_job")
        self._check_handler("cancel_job")
        if type(id) is not int:
            raise ContextMisuse("cancel_job takes the id that context.for_each returned")
        self._put(CancelJob(id))

    @property
    def job(self) -> Job:
        """The totals of the job that just ended. Available in its final method (`then=`)."""
        self._check_jobs("job")
        steps = self._cause
        if type(steps) is not JobSteps or not steps.is_final:
            raise ContextMisuse("context.job is for the method that for_each names in `then`")
        steps.has_read_counts = True
        return steps.job.progress()

    def _check_jobs(self, name: str) -> None:
        if not self._rules.jobs:
            raise AttributeError(f"{name} needs cluster version 8: upgrade all replicas")

    def emit(self, event: object, *, to: Receivers = UsualAudience) -> None:
        """Send an event to the clients that subscribe to this actor.

        To restrict who receives it, list the callers in `to`, or give the event or the actor
        `allow=`. With `to=[]`, no page receives it.
        """
        if self._mode == "query":
            self._check_handler("emit")
        actor = self._actor
        assert actor is not None
        id = actor.emits.get(type(event))
        if id is None:
            name = type(event).__qualname__
            if objection := actor.shared.withheld.get(type(event)):
                raise ContextMisuse(". ".join(objection))
            if issubclass(actor.cls, _native.ActorBase):
                raise ContextMisuse(
                    f"{actor.name} emits {name}: mark that class with @event; if the actor's code does "
                    f"not name it, write `class {actor.name}(Actor[...], emits=[{name}])`"
                )
            raise ContextMisuse(f"{actor.name} emits {name}: declare it, @actor(emits=({name},))")
        body = self._encode_output(event, id)
        if self._outputs_count() >= self._limits.outputs_per_command_max:
            self._check_room()
        callers = named_receivers(event, to)
        is_for_nobody = callers is None and self._app.lacks_receivers(actor, type(event))
        if is_for_nobody and self._rules.access_offered:
            raise ContextMisuse(
                f"no page would receive this {type(event).__qualname__}: give it `allow=`, or "
                "name the receivers in `to=`"
            )
        if callers is None and actor.audience_of(id).callers is None:
            self._outputs.append((actor.id, self._key, id, body))
        else:
            self._emit_to(event, (actor.id, self._key, id, body), callers)

    def _emit_to(self, event: object, output: Emit, to: Iterable[str | None] | None) -> None:
        """Emit an event that only some callers may receive: those in `to`, or else those whom the
        actor's class names as its audience. `output` is the event, already encoded."""
        actor = self._actor
        assert actor is not None
        _, _, event_id, body = output
        rule = actor.audience_of(event_id)
        # An audience that the class has named, and not the handler, is marked as such. Whoever
        # fetches the event later must then still be in the class's audience.
        is_from_class = to is None and self._rules.class_audiences_marked
        if is_from_class and rule.is_current:
            self._put(self._to_current_audience(actor.id, output))
            return

        # Find the callers, and encode them. The rule's own queries are not checked against guards.
        if to is None and rule.callers is not None:
            checked_queries_before = self._checks_queries
            self._checks_queries = False
            try:
                to = rule.callers(self._state.actors[actor.id], self._key, self)
            finally:
                self._checks_queries = checked_queries_before
        audience = encode_audience(to)
        if is_from_class:
            audience = FROM_CLASS + audience

        # Check the size. The `remedy` is the advice in the error or the warning. It suggests
        # audience="current" only where that can be used: for a class whose rule is a function.
        if is_from_class and (rule is actor.audience or actor.audience.is_function):
            remedy = CLASS_AUDIENCE_REMEDY
        else:
            remedy = AUDIENCE_REMEDY
        if len(audience) > AUDIENCE_BYTES_MAX:
            problem = f"an audience has at most {AUDIENCE_BYTES_MAX} bytes"
            raise LimitExceeded(self._with_remedy(problem, remedy))
        if not self._has_one_size_limit():
            # The audience counts toward the event's own limit, so blame the larger of the two.
            if len(audience) <= len(body):
                remedy = BYTES_REMEDY
            self._check_size(event, body + audience, remedy=remedy)
        elif len(audience) > AUDIENCE_BYTES_MAX // 2:
            if remedy == CLASS_AUDIENCE_REMEDY:
                remedy += CLASS_AUDIENCE_RISK
            near_limit("bytes in an audience", len(audience), AUDIENCE_BYTES_MAX, remedy)

        # A rule may depend on who has sent the command, so the later check needs that sender.
        if is_from_class and rule.has_sender and self._rules.senders_stored:
            audience = with_sender(audience, self.caller)
        self._put(EmitTo(output, audience))

    def _to_current_audience(self, actor_type: int, output: Emit) -> EmitTo | EmitToCurrent:
        """Make the output for an event that stores no callers."""
        state, key = self._state, self._key
        # If the actor's first such event is already recorded, use an `EmitTo`, which C commits
        # faster. That is only safe for a command's first output: an earlier one may delete the
        # actor, and with it that record.
        if not self._outputs and state.first_events.has((actor_type, key)):
            return EmitTo(output, CURRENT_AUDIENCE)
        # After `delete`, the event would count as the first of the next actor with this key.
        exists = key in state.actors[actor_type]
        return EmitToCurrent(output) if exists else EmitTo(output, NOBODY)

    def set_timer(
        self,
        message: object,
        *,
        at_ns: int | None = None,
        after_ns: int | None = None,
        at: datetime | None = None,
        after: timedelta | None = None,
    ) -> int:
        """Deliver the message to this actor's timer method once, and return an id for
        `cancel_timer`.

        Pass `at` (an aware datetime) or `after` (a timedelta), or `at_ns` or `after_ns` in
        nanoseconds. A time in the past is due immediately. If a timer method gives a time up to its
        own `due`, the new timer keeps that time, but takes its turn after those that are due now.
        """
        _native.note_sent(message)
        if [at, after, at_ns, after_ns].count(None) != 3:
            raise ContextMisuse("set_timer takes exactly one of at, after, at_ns and after_ns")
        at_ns = at_ns if at is None else instant_ns(at, "at")
        after_ns = after_ns if after is None else duration_ns(after, "after")
        route = self._timer_routes.get(type(message))
        if route is None or route.actor is not self._actor or self._mode == "query":
            if self._actor is not None and self._rules.bases_stand_for_subclasses:
                message = as_inherited(message, self._actor.cls)
            route = self._timer_route(message)
            self._timer_routes[route.message] = route
        self._check_constraints(message)
        deadline_ns = at_ns if after_ns is None else self.time_ns + after_ns
        if type(deadline_ns) is not int:
            raise ContextMisuse(WRONG_TIME)
        deadline_ns = min(max(deadline_ns, 0), NEVER_NS)  # Log time ends in the year 2262.
        id = self._put_timer(deadline_ns, route, route.message_id, message)
        # The new timer is now the last output, and is adjusted there. One that is set for a point
        # in time inherits the handler's cause, since a restored cluster would set the same timer.
        if after_ns is None and self._is_repeated_by_restore() and self._rules.timer_causes_kept:
            self._pass_on_cause(cast(SetTimer, self._outputs[-1]))
        cause = self._cause
        if type(cause) is Timer and self._rules.timers_ordered:
            self._follow_timer(cause, cast(SetTimer, self._outputs[-1]), after_ns)
        if self._on_timer_set is not None:
            self._on_timer_set(id, at)
        return id

    def _is_repeated_by_restore(self) -> bool:
        """Return whether a restored cluster would run the current handler again. It does so for a
        timer, a job, a result or an imported message, but not for a client's command."""
        return self._cause is not None and not isinstance(self._cause, str | OnBehalf)

    def _pass_on_cause(self, timer: SetTimer) -> None:
        """Derive a new timer's cause from the running handler's, so that the timer's effects keep
        their keys after a restore (machine_state/timer_causes.py)."""
        # Timers are counted separately for each time and message. So if the handler omits one timer
        # after a restore, no other timer inherits that one's keys.
        call = hash_of((timer.key, timer.deadline_ns, timer.body))
        identity = self._identify_start((timer.actor_type, call, timer.message_id))
        timer.cause = inherited_cause(timer.actor_type, timer.key, hash_of(identity))

    def _follow_timer(self, running: Timer, timer: SetTimer, after_ns: int | None) -> None:
        """Adjust a timer that the running timer is setting. Mark it as a tick if it repeats the
        running method quickly (machine_state/ticks.py), and keep it from jumping the queue."""
        step_ns = timer.deadline_ns - due_ns_of(running)
        is_same_method = (timer.message_id, timer.key) == (running.message_id, running.key)
        if is_same_method and self._rules.timers_awaited:
            timer.tick = tick_at(step_ns) if after_ns is None else tick_after(after_ns)
        # A timer that keeps setting itself for no later a time would starve all others.
        if step_ns <= 0:
            self._move_turn_to_now(timer)

    def _move_turn_to_now(self, timer: SetTimer) -> None:
        """Make a timer due now instead of in the past. Its cause records the difference, so that
        its effects keep the keys of the requested time. A restored cluster requests that same
        time."""
        delay_ns = self.time_ns - timer.deadline_ns
        timer.deadline_ns = self.time_ns
        cause = cause_of(timer.as_timer())
        # Both kinds of delay keep the keys. They differ in what the timer's method sees as
        # `context.due`: the requested time with `turn_delay_ns`, and the new deadline with
        # `delay_ns`, as under older rules.
        if self._rules.due_times_kept and delay_ns:
            timer.cause = cause._replace(turn_delay_ns=delay_ns).encode()
        elif timer.cause is not UNSET:
            timer.cause = cause._replace(delay_ns=delay_ns).encode()

    def _timer_route(self, message: object) -> Route:
        """Return the route to the running actor's timer method that takes this message, or
        raise."""
        self._check_handler("set_timer")
        actor = self._actor
        assert actor is not None
        route = self._app.timers.get(
            self._app.id_of(type(message)) or message_id(type(message)) or 0
        )
        if route is None or route.actor is not actor:
            name = type(message).__qualname__
            if issubclass(actor.cls, _native.ActorBase):
                raise ContextMisuse(
                    f"a timer takes the message of one of {actor.name}'s @timer methods, not {name}: "
                    f"call the method on the class, as in {actor.name}.expire()"
                )
            raise ContextMisuse(f"{actor.name} has no @on_timer method that takes {name}")
        return route

    def schedule(
        self,
        message: object,
        cron: str | None = None,
        *,
        every: timedelta | None = None,
        zone: str | None = None,
        catch_up: bool = True,
    ) -> int:
        """Set a recurring timer. Pass a `cron` expression and its time `zone` (default: UTC), or
        pass `every` for a fixed interval from now. Returns an id for `cancel_timer`.

        After an outage, the schedule catches up: the missed runs happen in order, each with its
        original `due` time. With `catch_up=False`, only the first missed run happens.
        """
        self._check_handler("schedule")
        _native.note_sent(message)
        schedule, first_ns = new_schedule(
            cron, every, zone, catch_up, self.time_ns, self._state, self._rules
        )
        id = Context.set_timer(self, message, at_ns=first_ns)
        timer = cast(SetTimer, self._outputs[-1])
        timer.schedule = attrs.evolve(schedule, timer_id=id)
        timer.tick = mark_of(schedule, self._rules)
        if self._on_timer_set is not None:
            self._on_timer_set(id, cron or every)
        return id

    def cancel_timer(self, id: int) -> None:
        """Cancel a timer or a schedule that this actor has set. Cancelling a one-time timer that
        has already fired does nothing. Another actor's timer fails the command."""
        self._check_handler("cancel_timer")
        assert self._actor is not None
        self._put(CancelTimer(id, self._actor.id, self._key))

    def cancel_effect(self, key: str | UUID) -> None:
        """Cancel one of this actor's effects, given the key that `start` returned, or the name that it
        got there. No new attempt begins.

        The @on_result method still gets exactly one result, in a later log entry. The result is
        `Cancelled`, unless a running attempt succeeds. If the effect already has its result,
        cancelling it does nothing.
        """
        self._check_handler("cancel_effect")
        assert self._actor is not None
        if type(key) is UUID and self._rules.effects_cancelled_by_uuid:
            key = str(key)
        if type(key) is not str:
            raise ContextMisuse("cancel_effect takes the key that context.start returned")
        self._put(CancelTimer(key, self._actor.id, self._key))

    def start(self, effect: Effect[Any], *, key: str | None = None) -> str:
        """Start an effect. A worker runs it, and this actor's @on_result method receives the
        result.

        Returns the effect's key, a UUID that is passed to every attempt. If the effect moves money,
        give it a name, as in `key=f"refund-{order}"`. The same name always gives the same UUID, so
        the provider can detect a duplicate even after you restore a backup. Raises `EffectPending`
        if an effect with that name has not ended yet.
        """
        self._check_handler("start")
        route, body = self._encode_outgoing(effect, "on_result")
        key = self._key_of_effect(route, key)
        # The effect is stored as a timer, which is due when the effect is to be given up.
        give_up_after_ns = patience_ns(route.message)
        give_up_ns = NEVER_NS if give_up_after_ns is None else self.time_ns + give_up_after_ns
        version = route.versions.current
        pending = PendingEffect(key, route.message_id, version, body, self.time_ns, give_up_ns)
        self._put_timer(give_up_ns, route, EFFECT, pending)
        return key

    def _key_of_effect(self, route: Route, name: object) -> str:
        """Return the idempotency key of the effect that is being started."""
        # Count a named effect too. Otherwise a release that names it would shift its former key to
        # the next effect of the command.
        identity = self._identify_start((route.actor.id, self._key, route.message_id))
        return effect_key(self._state, identity) if name is None else self._claim_key(name)

    def _claim_key(self, name: object) -> str:
        """Return the idempotency key for this name. Raise EffectPending if another effect has that
        key."""
        if not self._rules.effect_keys_named:
            raise TypeError("start takes a key from cluster version 10 on")
        if not isinstance(name, str) or not name:
            raise ContextMisuse('the key of an effect is a string such as f"refund-{order}"')
        key = named_key(name)
        if key in self._state.timers.effects.by_key or self._has_started(key):
            raise EffectPending(f"the effect {name} is still pending")
        self._named_starts.add(key)
        return key

    def _has_started(self, key: str) -> bool:
        """Return whether this command has started an effect with this named key, and not rolled it
        back."""
        if key not in self._named_starts:
            return False
        effects = (output.effect for output in self._outputs if type(output) is SetTimer)
        return any(effect is not None and effect.key == key for effect in effects)

    def post(self, cluster: str, key: Key, command: object) -> None:
        """Send a command to an actor in another cluster, which executes it exactly once.

        The sender gets no reply. A command that fails comes back to the sender's @returned method.
        """
        self._check_handler("post")
        _native.note_sent(command)
        route, body = self._encode_outgoing(command, "on_returned")
        if not CLUSTER_NAME.fullmatch(cluster):
            raise ContextMisuse(f"post to {cluster!r}: {CLUSTER_NAME_RULE}")
        key = key_as_sent(route.message, key) if self._rules.enums_as_keys else key
        if type(key) not in KEY_TYPES.values() or (type(key) is UUID and not self._rules.uuid_keys):
            raise ContextMisuse(f"a key is str, int or bytes, not {type(key).__name__}")
        if not self._state.streams.has_room_for(hold_name(cluster), with_reserve=self._has_reserve):
            # The name of the class is in the reply.
            raise self._no_holds_left(f"at most {HOLDS_MAX} exporters and other clusters")
        encoded = EncodedCommand(
            cast(Any, type(key).__name__),
            self._check_key(encode_key(type(key), key)),
            route.message_id,
            route.versions.current,
            body,
        )
        if len(body) > SMALL_MESSAGE_BYTES_MAX:
            self._count_large_output(body)
        self._put(Post(cluster, by_name(encoded, route.message), route.actor.id, self._key))

    def _identify_start(self, origin: Origin) -> object:
        """Return a value that tells the effect, job or timer that is being started from all others.

        It consists of the machine's seed, the running handler's cause, the `origin` (the actor and
        the message class), and how often this command has used that origin.
        """
        position = self._index, self._position[1]
        starts = self._starts
        if self._starts_position != position:
            starts.clear()
            self._named_starts.clear()
            self._starts_position = position
        # A restored cluster fires timers, gets results and imports messages again, at other log
        # positions. Their effects must get the same keys as before, so their identity has no
        # position. A client's command is identified by its position. After a restore, new commands
        # reuse the positions of lost ones, so the time is added to give their effects other keys.
        cause = self._cause
        cause_identity: object
        if type(cause) is str:  # A client's command that names its caller.
            cause_identity = OnBehalf.of_call(cause, position, self.time_ns)
        elif not cause:  # An ordinary command of a client.
            cause_identity = (*position, self.time_ns)
        elif type(cause) is Timer:
            # A timer is identified as it was first set, whatever has changed it since.
            original = cause_of(cause)
            actor_type, key, message_id = origin
            # A migration may have moved the timer to this actor, so use the actor that first had
            # it.
            if (actor_type, key) == cause.owner:
                origin = original.actor_type, original.key, message_id
            original_due_ns = cause.deadline_ns - original.turn_delay_ns - original.delay_ns
            cause_identity = original.id, original_due_ns, original.body
        elif type(cause) is JobSteps:
            # The starts of a job's final method are counted in the job, and not in this command.
            if cause.is_final and self._rules.jobs_accounted:
                starts = cause.job.final_starts
            cause_identity = cause.identity(self._position[1])
        else:  # Any other cause is its own identity.
            cause_identity = cause
        return self._seed, cause_identity, origin, self._count_start(starts, origin)

    def _count_start(self, starts: dict[Origin, int], origin: Origin) -> int:
        """Count one more start from this origin, and return its number, beginning with 1."""
        starts[origin] = count = starts.get(origin, 0) + 1
        return count

    def _encode_outgoing(self, message: object, kind: str) -> tuple[Route, bytes]:
        """Encode an effect or a post. Return the route to the method that will receive its outcome,
        and its body. `kind` is that method's decorator: "on_result" for an effect, and
        "on_returned" for a post."""
        actor, name = self._actor, type(message).__qualname__
        assert actor is not None
        route = self._app.result_route(actor.id, self._app.id_of(type(message)) or 0, self._rules)
        if route is None or route.method.kind != kind or route.message is not type(message):
            is_effect = isinstance(message, Effect)
            if kind == "on_result" and issubclass(actor.cls, _native.ActorBase) and not is_effect:
                raise ContextMisuse(f"`start` takes an instance of an @effect class, not {name}")
            raise ContextMisuse(f"{actor.name} has no @{kind} method that takes {name}")
        self._check_constraints(message)
        # The receiver must be able to decode the body. Two fast ways guarantee that: the message
        # fits its shape, or C encodes it, which gives None for anything doubtful.
        if self._rules.mistaken_values_refused and self._is_exact(message):
            trusted_body = encode_zoneless(message)
        else:
            converts = self._rules.outgoing_values_declared
            trusted_body = encoded_in_c(message, self._form_of, converts=converts)
        body = trusted_body or self._encode_body(message)
        bytes_max = outside_bytes_max(self._rules)
        self._check_size(message, body, bytes_max)
        if trusted_body:
            return route, body
        # Any other body is tested by decoding it, and is then stored as it was decoded.
        try:
            decoded = route.decode(body)
        except ValueError as error:
            raise Undecodable(f"{name} has a wrong value: {error}") from error
        if self._rules.outgoing_values_declared:
            body = self._encode_decoded(decoded)
            self._check_size(message, body, bytes_max)
        return route, body

    def _is_exact(self, message: object) -> bool:
        """Return whether encoding and decoding this message would surely give the same message."""
        shape = self._message_shapes.get(type(message))
        return bool(shape and not may_hold_open_records(type(message)) and shape.fits(message))

    def _put_timer(self, deadline_ns: int, route: Route, message_id: int, message: object) -> int:
        """Add the output that sets a timer, and return the timer's id. An effect is stored as a
        timer too, with a `PendingEffect` as its message."""
        timers = self._state.timers
        # In the replay of an old log, code that `_has_reserve` may go on to twice the limit.
        timers_max = self._limits.timers_max * (2 if self._has_reserve else 1)
        if len(timers.by_id) >= timers_max and not self._replaces_timer():
            raise self._no_timers_left(f"more than {self._limits.timers_max} timers")
        effect = message if type(message) is PendingEffect else None
        if effect is None:
            body = self._encode_readable(message, message_id)
        else:  # Our own record needs none of the conversions and checks of the app's messages.
            body = encode_64_bits(effect)
        # `_encode_outgoing` has checked the effect's own size, and its envelope does not count.
        is_exempt = effect is not None and self._has_one_size_limit()
        if len(body) > self._limits.message_bytes_max // 2 and not is_exempt:
            self._check_size(message, body)
        if len(body) > SMALL_MESSAGE_BYTES_MAX:
            self._count_large_output(body)
        position = (self._index, self._position[1]) if self._own_timer_ids else None
        id = timers.reserve(position, self._rules)
        self._put(
            SetTimer(id, deadline_ns, route.actor.id, self._key, message_id, body, None, effect)
        )
        return id

    def _replaces_timer(self) -> bool:
        """Return whether this command has cancelled a timer and not yet set another in its place.
        It may then set one even at the limit."""
        if not self._rules.limits_adjustable:
            return False
        # Going back from the last output, count the cancelled timers less the new ones. A
        # cancellation counts only if the timer exists, is no effect, and belongs to the actor that
        # has cancelled it.
        surplus = 0
        for output in reversed(self._outputs):
            if isinstance(output, Timer | SetTimer):
                surplus -= 1
            elif type(output) is CancelTimer and type(output.id) is int:
                timer = self._state.timers.by_id.get(output.id)
                if timer is not None and timer.message_id != EFFECT:
                    is_own = (timer.actor_type, timer.key) == (output.actor_type, output.key)
                    if is_own:
                        surplus += 1
            if surplus > 0:
                return True
        return False

    def _check_handler(self, operation: str) -> None:
        """Refuse this operation in a query, since it would change the state."""
        if self._mode == "query":
            raise ContextMisuse(wordings.WRITE_IN_QUERY.text(self._rules, operation=operation))

    def _check_key(self, encoded: bytes) -> bytes:
        limit = self._limits.key_bytes_max
        if len(encoded) > limit // 2:
            if len(encoded) > limit:
                problem = f"a key has at most {limit} bytes"
                raise LimitExceeded(self._with_remedy(problem, KEY_REMEDY))
            near_limit("bytes in a key", len(encoded), limit, KEY_REMEDY)
        return encoded

    def _encode(self, message: object) -> bytes:
        body = self._encode_body(message)
        self._check_size(message, body)
        return body

    def _encode_output(self, message: object, id: int) -> bytes:
        """Check and encode an event or a timer. C calls this for the messages that it cannot
        encode."""
        if checker(type(message)):
            self._check_constraints(message)
        body = self._encode_readable(message, id)
        if len(body) > self._limits.message_bytes_max // 2:
            self._check_size(message, body)
        if len(body) > SMALL_MESSAGE_BYTES_MAX:
            self._count_large_output(body)
        return body

    def _encode_readable(
        self, message: object, id: int, failure: type[TypeError] = Undecodable
    ) -> bytes:
        """Encode an event, a timer or a reply. Raise `failure` if its receiver could not decode it.

        The fast encoders are tried first. If none applies, the message is encoded and decoded
        again. An event or a timer is then stored as it was decoded, with its class's conversions
        and defaults. A reply is not: it is encoded after its handler has ended, when nothing would
        refuse a random default.
        """
        if not self._checks_outgoing:
            return self._encode_body(message)
        is_reply = failure is not Undecodable  # Only the caller for replies passes `failure`.
        # To *convert* is to store the message as its receiver would decode it.
        converts = not is_reply and self._rules.outgoing_values_declared
        # 1. The class's own codec in C, which encodes only values that fit their types.
        codec = codec_for(type(message))
        if codec:
            body = codec.encode_declared(message) if converts else codec.encode(message)
            if body:
                return body
        # 2. msgspec without further checks, if the message fits its shape.
        shape = self._message_shapes.get(type(message))
        may_have_extra_attributes = converts and may_hold_open_records(type(message))
        if shape is not None and not may_have_extra_attributes and shape.fits(message):
            return encode_zoneless(message)
        # 3. The extended codec in C, which also takes models, `Any` and local datetimes.
        if body := encoded_in_c(message, self._form_of, converts=converts):
            return body
        # 4. The general encoder, whose result is tested by decoding it.
        body = self._encode_body(message)
        try:
            decoded = self._app._decoders[id](body)  # pyright: ignore[reportPrivateUsage]
        except MemoryError:
            raise
        except Exception as error:
            raise failure(f"{type(message).__qualname__} has a wrong value: {error}") from error
        return self._encode_decoded(decoded) if converts else body

    def _encode_decoded(self, message: object) -> bytes:
        """Encode a message that has just been decoded. Decoding has run its hooks, which may have
        added fields or other attributes."""
        may_have_extra_attributes = may_hold_open_records(type(message))
        shape = self._message_shapes.get(type(message))
        if shape is not None and not may_have_extra_attributes and not shape.deviations(message):
            return encode_zoneless(message)
        try:
            message = as_declared(message, type(message))
        except (TypeError, AttributeError) as error:
            name = type(message).__qualname__
            raise Undecodable(f"{name} has a wrong value from a hook or a default") from error
        if may_have_extra_attributes:
            return encode_only_fields(message, self._form_of)
        return self._encode_body(message)

    def _check_constraints(self, message: object) -> None:
        check = checker_under(self._rules, type(message))
        if check and (problem := check(message)):
            raise WrongValue(f"{type(message).__qualname__}{problem}")

    def _check_size(
        self, message: object, body: bytes, limit: int = 0, remedy: str = BYTES_REMEDY
    ) -> None:
        """Raise if a body exceeds the limit, and warn if it exceeds half of it. A `limit` of 0
        stands for the app's limit on messages."""
        limit = limit or self._limits.message_bytes_max
        if len(body) > limit // 2:
            name = type(message).__qualname__
            if len(body) > limit:
                problem = f"{name} has {len(body)} bytes, {limit} are allowed"
                raise LimitExceeded(self._with_remedy(problem, remedy))
            near_limit(f"bytes in {name}", len(body), limit, remedy)

    def _has_one_size_limit(self) -> bool:
        """Return whether each message may have MESSAGE_BYTES_MAX, not counting its audience or
        envelope."""
        return self._rules.messages_enlarged and self._limits.message_bytes_max == MESSAGE_BYTES_MAX

    def _count_large_output(self, body: bytes) -> None:
        """Count a large message toward the command's limit. The subclass for transactions does
        that. The cluster versions without transactions have no such limit."""

    def _with_remedy(self, problem: str, remedy: str) -> str:
        return f"{problem}: {remedy}" if self._rules.limits_adjustable else problem

    def _check_send_depth(self, depth: int) -> None:
        limit = self._limits.send_depth_max
        if depth >= limit:
            problem = f"sends are nested deeper than {limit}"
            raise LimitExceeded(self._with_remedy(problem, DEPTH_REMEDY))
        if depth >= limit // 2:
            near_limit("nested sends", depth + 1, limit, DEPTH_REMEDY)

    def _put(self, output: Output) -> None:
        """Add an output, unless the command has reached its limit on outputs."""
        self._check_room()
        self._outputs.append(output)

    def _outputs_count(self) -> int:
        return len(self._outputs)

    def _check_room(self) -> None:
        if self._outputs_count() >= (limit := self._limits.outputs_per_command_max):
            problem = f"one command has at most {limit} sends, events and timers"
            raise LimitExceeded(self._with_remedy(problem, OUTPUTS_REMEDY))


def seeded(seed: int) -> Random:
    """Return `Random(seed)`, without the checks of its `seed`, which take half as long as seeding."""
    rng: Any = Random.__new__(Random)
    super(Random, rng).__init__(seed)  # pyright: ignore[reportCallIssue]
    rng.gauss_next = None
    return rng


def hash_of(identity: object) -> bytes:
    """Return the 16 bytes that stand for the identity of an effect or a job."""
    hasher = EMPTY_HASH.copy()
    hasher.update(encode_64_bits(identity))
    return hasher.digest()


def effect_key(state: State, identity: object) -> str:
    """Return a key for an effect with this identity that no pending effect uses. It is a UUID,
    since some services accept no other idempotency keys.

    If the key is taken, it is hashed again until one is free.
    """
    while True:
        key = _native.uuid4_text(hash_of(identity))
        if key not in state.timers.effects.by_key:
            return key
        identity = key
