"""`Scenario`: a `Folded` that also does what production does to an App, and checks its invariants.

A `Folded` (testing.py) runs an App in one process, without a cluster. A `Scenario` adds restarts,
commands from older builds, imported messages, and *posts* (commands for another cluster) that come
back. The tests that `simulate` prints and that the console copies are written with it.

Two helpers of `Folded` recur here. `_turn` puts this machine's rules in force, which encoding and
decoding depend on. `_wait_for_timers` fires overdue timers before a request, as a cluster would.

The methods whose names begin with `given` change the state directly, outside the log. So each call
is *noted*, which lets a simulation repeat it, and the next entry first takes a snapshot, from which
a replay can start.
"""

from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from functools import partial
from typing import Any
from uuid import UUID

from attrs import evolve, frozen

from ..app import App
from ..clock.instants import instant_ns
from ..clock.read_time import TimeHidden
from ..effect import Cancelled, Effect, GaveUp
from ..errors import Rejected
from ..fields.text_keys import Key
from ..invariants import Invariant, Invariants
from ..limits import Limits
from ..machine.interruptions import Checkpoint
from ..machine.machine import Machine
from ..machine.transaction_context import supply_uuids
from ..machine_state.jobs import Job, StoredCall, StoredJob, encode_keys
from ..machine_state.pending_effects import CANCELLED_NS, EFFECT, NEVER_NS, PendingEffect, Phase
from ..machine_state.timers import Timer
from ..message import message_version
from ..post import EncodedCommand, Post, by_name
from ..protocol.slot_layout import COMMAND, EntryKind, SlotType, Status
from ..schema.routes import encode_body, key_and_message
from ..system_messages import system_requests as requests
from ..testing import START_NS, CommandFailed, Folded
from .idle_schedules import IdleSchedules
lazy from .saved_actors import read_saved

IGNORED_SLOT = COMMAND.pack(COMMAND.size, SlotType.PING, 0, bytes(16), 0, 0, 0, 0)
"""A slot that the machine skips. `given_position` puts these before a command to raise its
ordinal."""
IMPORTED = "imported"
"""The name of the stream from which a scenario imports."""


def pending_timers(
    app: App, timers: Iterable[Timer], now_ns: int
) -> list[tuple[Key, Any, timedelta]]:
    """List the timers that are not effects, in the form of `Scenario.timers`."""
    return [
        (
            app.decode_key(timer.actor_type, timer.key),
            app.decode(timer.message_id, timer.body),
            timedelta(microseconds=(timer.deadline_ns - now_ns) // 1000),
        )
        for timer in sorted(timers, key=lambda timer: (timer.deadline_ns, timer.id))
        if timer.message_id != EFFECT
    ]


@frozen
class NotedCall:
    """A call of a Scenario's method that its log does not show, or not in full."""

    position: int
    """The length of the log before the call."""
    method: str
    arguments: tuple[Any, ...]
    keywords: dict[str, Any]


class Scenario(Folded):
    """A `Folded` that checks the invariants after every entry, raising BrokenInvariant on failure.

    ```python
    scenario = Scenario(app)
    scenario.attempt("alice", Account.deposit(100))
    scenario.restart()
    ```
    """

    app: App
    _checks_strictly = True

    def __init__(
        self,
        app: App,
        *,
        invariants: Iterable[Invariant] = (),
        limits: Limits | None = None,
        seed: int = 1,
        time_ns: int = START_NS,
        now: datetime | None = None,
    ) -> None:
        """`invariants` are checked in addition to the App's own. `now` is the log time at the
        start, as in `Folded`. Alternatively, give that time as `time_ns`, in nanoseconds since
        1970."""
        if now is not None:
            if time_ns != START_NS:
                raise TypeError("give either `now` or `time_ns`, not both")
            time_ns = instant_ns(now, "now")
        self.refusal: str | None = None
        """Why the last `attempt` was rejected or refused; None if it succeeded."""
        # With these attributes and the log, `simulate` can repeat the scenario (fixtures.py).
        self.started_ns = time_ns
        self.added_invariants = tuple(invariants)
        self.noted_calls: list[NotedCall] = []
        self._invariants: Invariants | None = None
        self._idle = IdleSchedules()
        self._skips_idle = False
        self._padding = b""
        """The ignored slots that `given_position` puts before the next command."""
        self._returned = 0
        """How many posts `return_post` has returned."""
        self._start_ns = time_ns
        self._needs_checkpoint = False
        """Whether a `given` method has changed the state outside the log, so that a replay has to
        start from a snapshot."""
        super().__init__(app, limits=limits, seed=seed, strict=self._checks_strictly)
        self._invariants = Invariants(self.app, self.added_invariants)

    def _encode(self, message: object) -> tuple[int, bytes]:
        with self._turn():
            return self.app.encode(message)

    def _note(self, method: str, *arguments: object, **keywords: object) -> None:
        given = {name: value for name, value in keywords.items() if value not in (None, "")}
        self.noted_calls.append(NotedCall(len(self.log), method, arguments, given))
        if method.startswith("given"):
            self._needs_checkpoint = True

    def connect(self, caller: str) -> None:
        """Open a caller's session now, instead of at their first request. This shifts the log
        positions of later commands, which changes their `context.rng` values."""
        self._ensure_session(caller)

    def advance(
        self,
        by: timedelta = timedelta(),
        /,
        *,
        seconds: float = 0,
        ns: int = 0,
        skip_idle: bool = False,
    ) -> None:
        """As in `Folded`. With `skip_idle=True`, a schedule with `catch_up=False` skips most of its
        runs for as long as they change nothing. That is how `simulate` takes a long pause."""
        self._skips_idle = skip_idle
        self._idle.begin_pause()
        super().advance(by, seconds=seconds, ns=ns)

    def _delay_ns(self, deadline_ns: int, end_ns: int) -> int:
        return self._idle.delay_ns(self.machine, deadline_ns, end_ns) if self._skips_idle else 0

    def _warn_of_unanswered(self, next_ns: int) -> None:
        """Do nothing, since a simulation leaves effects unanswered on purpose."""

    def ask(self, key: Any, command: Any = None, *, caller: str | None = "") -> Any:
        """Like `Folded.ask`. After an upgrade, it also accepts commands of an older version."""
        caller = "" if caller is None else caller
        if len(self.apps) == 1:
            return super().ask(key, command, caller=caller)
        key, command = key_and_message(key, command)
        cls: type = command.__class__
        older = next((app for app in self.apps[:-1] if app.id_of(cls)), None)
        if older is None or self.app.id_of(cls):
            return super().ask(key, command, caller=caller)
        self._wait_for_timers()
        self._ensure_session(caller)
        # Encode the command with the older App, as a client that has not been updated would.
        with self._turn():
            self.app = older.numbered(self.machine.state.ids)
            try:
                slot = self.slot(key, command, caller)
            finally:
                self.app = self.machine.app
            return self._send(slot, caller)

    def ask_trusted(self, key: Any, command: Any = None, *, caller: str | None = "") -> Any:
        """Like `ask`, but skip the `allow=` check. Use it to imitate a cross-shard message or an
        import. `check_replay` cannot replay such a call.

        An internal command listed in `App(imports=[...])` is a special case. It runs as if
        `leftfold import` had sent it, so it returns no reply and can be replayed."""
        if self._is_imported(key_and_message(key, command)[1]):
            return self._import(*key_and_message(key, command))
        self._wait_for_timers()
        self._note("ask_trusted", key, command, caller=caller)
        executor = self.machine._executor  # pyright: ignore[reportPrivateUsage]
        guarded, executor.guarded = executor.guarded, {}
        try:
            return self.ask(key, command, caller=caller)
        finally:
            executor.guarded = guarded

    def _is_imported(self, command: object) -> bool:
        cls = type(command)
        return cls in self.app.imports and self.app.route_for(cls).method.internal

    def _import(self, key: Key, command: object) -> None:
        """Run a command as an imported message. Raise Rejected if it becomes a dead letter."""
        self._wait_for_timers()
        self._note("attempt", key, command)
        route = self.app.route_for(type(command))
        id, body = self._encode(command)
        key_type: Any = route.actor.key.__name__
        encoded = EncodedCommand(
            key_type, route.actor.encode_key(key), id, route.versions.current, body
        )
        before = self.ask_system(requests.ReadSource(IMPORTED)).source
        # An import names the stream's previous position and its new one.
        positions = before.position, str(before.taken + 1)
        failures = self.machine.failures.counts.total()
        self.ask_system(
            requests.ImportMessage(IMPORTED, *positions, 0, by_name(encoded, route.message))
        )
        self._raise_if_failed_since(failures)
        source = self.machine.state.streams.sources[IMPORTED]
        if source.set_aside > before.set_aside:  # That is the count of dead letters.
            raise Rejected(source.dead_letters[-1].reason)

    def attempt(self, key: Any, command: Any = None, *, caller: str | None = "") -> Any:
        """Like `ask`, but return None if the command is rejected or refused, and store the reason
        in `refusal`. Bugs still raise exceptions. An internal command listed in
        `App(imports=[...])` runs as if `leftfold import` had sent it."""
        self.refusal = None
        try:
            if self._is_imported(key_and_message(key, command)[1]):
                return self._import(*key_and_message(key, command))
            return self.ask(key, command, caller=caller)
        except Rejected as rejection:
            self.refusal = f"REJECTED: {rejection}"
        except CommandFailed as failure:
            if failure.status == Status.FAILED:
                raise
            self.refusal = str(failure)
        return None

    @property
    def timers(self) -> list[tuple[Key, Any, timedelta]]:
        """The timers and schedules in the order they will fire, excluding failed ones. Each is a
        tuple of the actor's key, the message, and the time until it is due."""
        timers = self.machine.state.timers
        waiting = (timer for id, timer in timers.by_id.items() if id not in timers.parked)
        with self._turn():
            return pending_timers(self.app, waiting, self.time_ns)

    def return_post(self, post: Post, reason: str = "rejected") -> None:
        """Bounce one of `posts` back to its sender, as if it had failed in the other cluster."""
        self._wait_for_timers()
        self._note("return_post", post, reason)
        self.posts.remove(post)
        self._returned += 1
        # A stamp is (log time, index, ordinal, number). Here it only has to increase.
        stamp = self._returned, 0, 0, 0
        last = self.machine.state.streams.senders.get(post.to)
        # The machine ignores a post whose stamp is not above the sender's last one. `carry` may
        # have delivered posts with higher stamps, so continue after those.
        if last is not None and last >= stamp:
            time_ns, index, ordinal, number = last
            stamp = time_ns, index, ordinal, number + 1
        back = evolve(post, failure=reason, stamp=stamp, posted=post.stamp[1:3])
        # The previous position in the made-up stream, which is "" at first, and the new one.
        positions = str(self._returned - 1 or ""), str(self._returned)
        failures = self.machine.failures.counts.total()
        self.ask_system(
            requests.ImportMessage("returned", *positions, 0, post=back, sender=post.to)
        )
        self._raise_if_failed_since(failures)

    def restart(self) -> None:
        """Continue from a snapshot, as a restarted replica does."""
        old, strict = self.machine, self._checks_strictly
        with self._turn():
            self.machine = Machine.restore(
                self.app, old.limits, old.seed, old.snapshot(), strict=strict
            )
        self.check_invariants()

    def upgrade(self, app: App, *, invariants: Iterable[Invariant] = ()) -> None:
        """Like `Folded.upgrade`, but also checks the given invariants. You can still send
        the previous build's messages afterwards."""
        self._switch(partial(super().upgrade, app), invariants)

    def roll_back(
        self,
        *,
        drop_values: bool = False,
        drop_actors: Iterable[type | str] = (),
        invariants: Iterable[Invariant] = (),
    ) -> None:
        """Like `Folded.roll_back`, but also checks the given invariants."""
        self._switch(
            partial(super().roll_back, drop_values=drop_values, drop_actors=drop_actors), invariants
        )

    def _switch(self, activate: Callable[[], None], invariants: Iterable[Invariant]) -> None:
        """Activate another build. No invariants are checked meanwhile, and the new build's apply
        afterwards."""
        before, self._invariants = self._invariants, None
        try:
            activate()
        except BaseException:
            self._invariants = before
            raise
        self.added_invariants = tuple(invariants)
        self._invariants = Invariants(self.app, self.added_invariants)
        self.check_invariants()

    def check_invariants(self) -> None:
        """Raise BrokenInvariant if an invariant does not hold. Every other method calls this
        automatically. An invariant that reads the time is not checked while an outage has left
        timers overdue, since it may rightly expect that they have fired."""
        if self._invariants:
            read = self._read_without_time if self._has_backlog else self.machine.read
            for broken in self._invariants.broken(self.machine.state, read):
                raise broken

    def _read_without_time(self, check: Callable[[], str | None]) -> str | None:
        """Run an invariant's check, and count it as passed if it asks for the time."""
        try:
            with self.machine.hiding_time():
                return self.machine.read(check)
        except TimeHidden:
            return None

    def _end_backlog(self) -> None:
        super()._end_backlog()
        self.check_invariants()

    def given(self, key: Key, actor: object) -> None:
        """Put an actor into the state, as if earlier commands had left it there. This turns off
        invariant checks, since a state built by hand may be incomplete."""
        self._note("given", key, actor)
        state, type_ = self.machine.state, self.app.actor_type(type(actor))
        instances, encoded = state.actors[type_.id], self.app.encode_key(type_.cls, key)
        if encoded not in instances:
            state.actors_count += 1
        shape = self.app.shapes.classes[type_.cls]
        # An actor that shares objects must be stored as a serialized graph. The snapshot in
        # `restart` does that only if the actor has been adopted as a graph.
        with self._turn():
            if not type_.graph_codec.is_always and shape.needs_graph_format(actor):
                shape.adopt_anew(actor)
        instances[encoded] = actor
        self._invariants = None
        self.restart()

    def given_saved(self, cls: type, key: Key, saved: str) -> None:
        """Put an actor into the state as `given` does, from the text that the console's "Copy as
        pytest" writes for an actor with many objects."""
        with self._turn():
            actor = read_saved(self.app.actor_type(cls), saved)
        self.given(key, actor)

    def given_timer(self, key: Key, message: object, *, due_ns: int | None = None) -> None:
        """Give an actor a timer that is due now, or at the log time `due_ns`; `advance` fires it."""
        self._note("given_timer", key, message, due_ns=due_ns)
        actor = self.app.route_for(type(message)).actor.cls
        due_ns = self.time_ns if due_ns is None else due_ns
        self._set_timer(actor, key, due_ns, *self._encode(message))

    def given_effect(
        self,
        cls: type,
        key: Key,
        effect: Effect[Any],
        effect_key: str,
        *,
        gave_up: GaveUp | None = None,
    ) -> None:
        """Give an actor a pending effect; `finish` delivers its result. For an abandoned or
        cancelled effect, pass the result as `gave_up`, and deliver it with `advance()`."""
        self._note("given_effect", cls, key, effect, effect_key, gave_up=gave_up)
        id, body = self._encode(effect)
        version = message_version(type(effect))
        pending = PendingEffect(effect_key, id, version, body, self.time_ns, NEVER_NS)
        if gave_up is not None:
            pending.give_up_ns = CANCELLED_NS if isinstance(gave_up, Cancelled) else self.time_ns
            pending.phase, pending.attempts = Phase.BACKOFF, gave_up.attempts
            pending.last_error = gave_up.last_error
        due_ns = max(pending.give_up_ns, self.time_ns)
        self._set_timer(cls, key, due_ns, EFFECT, encode_body(pending))

    def given_job(self, key: Key, message: object, *, ended: Job | None = None) -> None:
        """Create a job that visits this actor when you call `run_jobs`. With `ended`, the job has
        already finished, and `message` is its final method (`then=`). That method sees `ended` as
        `context.job`."""
        self._note("given_job", key, message, ended=ended)
        state, route = self.machine.state, self.app.route_for(type(message))
        id, body = self._encode(message)
        call = StoredCall(route.actor.id, id, route.versions.current, body)
        encoded = route.actor.encode_key(key)
        if ended is None:
            waiting = [encode_keys([encoded])]
            job = StoredJob(state.timers.reserve(), self.time_ns, call, None, b"", 1, waiting)
        else:
            job = StoredJob(ended.id, self.time_ns, call, call, encoded, ended.total, [])
            job.done, job.rejected, job.failed = ended.done, ended.rejected, ended.failed
            job.deleted, job.retries = ended.deleted, ended.retries
            job.is_cancelled = ended.cancelled
        state.jobs.add(job)

    def given_position(self, index: int, ordinal: int, *, caller: str = "") -> None:
        """Run the next command at this position, which determines `context.rng` and timer ids.
        Like `given`, this turns off invariant checks."""
        self._note("given_position", index, ordinal, caller=caller)
        self._invariants = None
        self._ensure_session(caller)
        self.machine.state.index = index - 1
        self._padding = IGNORED_SLOT * ordinal

    def given_uuids(self, *uuids: UUID) -> None:
        """Make `context.uuid()` return these values in the next step. A cluster's UUIDs depend on
        its secret key, so no seed reproduces them."""
        self._note("given_uuids", *uuids)
        supply_uuids(self.machine.context, uuids)

    def apply(self, kind: EntryKind, body: bytes) -> bytes:
        """Apply one entry, then check the invariants."""
        if self._needs_checkpoint:
            with self._turn():
                chunks = list(self.machine.snapshot(verify=False))
            self._checkpoint = Checkpoint(len(self.log), chunks)
            self._needs_checkpoint = False
        padding, self._padding = self._padding, b""
        egress = super().apply(kind, padding + body if kind == EntryKind.COMMANDS else body)
        self.check_invariants()
        return egress

    def _set_timer(self, cls: type, key: Key, deadline_ns: int, id: int, body: bytes) -> None:
        timers, actor = self.machine.state.timers, self.app.actor_type(cls)
        encoded = self.app.encode_key(cls, key)
        timers.set(Timer(timers.reserve(), deadline_ns, actor.id, encoded, id, body))
