"""The context of handlers that run as transactions (cluster version 6 and later).

`send`, `emit`, `ask`, `set_timer`, `cancel_timer`, `start` and `delete` are C (the files
*_calls.c), which leaves all but the common case to the methods here. transaction.c also calls this
class whenever it needs Python. So the context must not refer to the executor: that would be a
reference cycle, and a machine that is replaced would be freed only by a garbage collection.

The class has three parts: the calls that a handler makes, the lookups behind plain actors (`at`,
`find` and the like), and the checks and warnings that transaction.c calls. A name such as `_emit`
or `_delete` is the Python version to which the C method of that name falls back.

These attributes describe what is running:

- `_actor` and `_key`: the actor whose method runs.
- `_position`: the entry's index, the command's ordinal in the entry, and its message id.
- `_asking`: the caller of a client's query, or None while an entry of the log is applied.
- `_mode`: "query" while nothing may be changed, which includes a query that a handler has called.
- `_checks_queries`: whether the guards (`allow=`) of nested queries apply.
- `_rules`: the behaviors of the active cluster version. An old log has to replay as it first ran,
  so a test of a rule keeps the old behavior in its other branch.

Other terms:

- The *outputs* (`_outputs`) are what a command has asked for besides its writes, such as events,
  timers and effects. They take effect at the commit. C keeps some of them in a buffer of its own.
- A `Route` says which method takes a message. The *keyless* actor holds the app's functions.
- `_native.note_sent` says that a message has reached the context. A handler that builds a message
  and never sends it fails (unsent_messages.c).
- A *shape* is the description of a type by which C checks values (declared/shapes.py).
- *Strict mode* (`_is_watched`) adds slow checks for development and tests.

Context attributes are not in the undo log. A method that must have one rolled back registers that
with `_native.on_rollback`.
"""
# pyright: reportPrivateUsage=false

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from copy import deepcopy
from functools import partial
from itertools import filterfalse
from types import CodeType
from typing import Any, TypeVar
from uuid import UUID, SafeUUID

from attrs import define, field, setters

from .. import _native
from ..app import App
from ..checks.notices.app_warnings import UNKNOWN
from ..checks.notices.limit_warnings import (
    ACTORS_REMEDY,
    CHANGES_REMEDY,
    DEPTH_REMEDY,
    LEVELS_REMEDY,
    OUTPUTS_REMEDY,
    near_limit,
)
from ..checks.warnings.strict_schedule import Serialized, StrictSchedule
from ..codec.message_codec import codec_for
from ..codec.unions import UNTOUCHED
from ..context import Context, EmitTo, JobSteps, Lifetime, NoFinalMethod, Output, SetTimer, hash_of
from ..declared.shapes import message_shape
from ..determinism.secure_random import secret_uuid
from ..effect import Effect
from ..errors import ContextMisuse, LimitExceeded, Rejected, TargetQuarantined, is_field_name
from ..fields.constraints import StateCheck
from ..fields.required_fields import NOT_SET, UNSET
from ..fields.text_keys import Key
from ..indexes import indexes
from ..indexes.combined_lookups import CombinedLookup
from ..indexes.lookups import SCAN_MAX, Lookup
from ..indexes.tracked_lookups import Reads, TrackedLookup
from ..limits import LARGE_OUTPUTS_BYTES_MAX, OUTPUTS_MAX, SMALL_MESSAGE_BYTES_MAX
from ..machine_state.jobs import Origin
from ..machine_state.pending_effects import EFFECT
from ..machine_state.timers import Timer
from ..message import is_boxed
from ..plain.missing_actor import MissingActor
from ..plain.unsent import unsent_error
from ..protocol.client_errors import Forbidden
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.error_texts import is_nested_too_deeply, is_undecided_guard
from ..protocol.failure import Undecodable, WrongReply, WrongValue, supply_reason
from ..protocol.plain_text import shown
from ..schema.declared_values import may_gain_fields
from ..schema.routes import ActorType, Route, decode_key, key_and_message
from ..transaction.finalizers import release_locals
from . import lost_writes
from .cancellations import Cancellations
from .jobs.starting import JobStarter
from .message_encoding import HandlerEncoders, form_in_handler
from .nested_guards import admits, not_allowed_to_call
from .recording.creation_log import CreationLog

T = TypeVar("T")
Touched = list[tuple[ActorType, bytes, Any]]
"""The actors that a transaction has reached: the type, the key and the instance of each."""

Depths = dict[tuple[int, bytes], tuple[int, int]]
"""Two numbers for each actor of a recursive type, by its type id and key. Nesting is limited, but
measuring it means walking the whole actor. So the first number is an upper bound on the actor's
depth, which each command raises by the most that it can have added. The actor is only measured
again once that bound exceeds the second number."""

DEPTHS_KEPT_MAX = 100_000
PATH_STEPS_MAX = 12
UNKNOWN_SAFETY = SafeUUID.unknown
NESTED_QUERY_REMEDY = (
    "to skip a nested query's guard, the handler must use `context.query(..., guarded=False)`"
)
"""The remedy for a refused nested query. A page sees this text too, so it must not reveal whether
the actor exists."""
_new_object, _set_field = object.__new__, object.__setattr__


@define(eq=False, repr=False, on_setattr=setters.NO_OP)
class TransactionContext(Context):
    """A `Context` whose handlers can call each other."""

    _call_mode: int = field(default=0, kw_only=True, alias="call_mode")
    _indexes: dict[int, dict[str, _native.Index]] = field(kw_only=True, alias="indexes")
    _lookups: dict[type, Lookup] = field(factory=dict[type, Lookup], init=False)
    _posting: set[int] = field(init=False)
    """The actor types to which an undelivered *post*, a command for another cluster, may return."""
    _scan_max: int = field(default=SCAN_MAX, init=False)
    """The most actors that a lookup may scan."""
    _reads: set[object] | None = field(default=None, init=False)
    """If reads are recorded, this set gets (actor type id, key) of each actor that a query reaches,
    and (actor type id, None) for a lookup."""
    _changes: set[object] | None = field(default=None, init=False)
    """If changes are recorded, this set gets (actor type id, key) of each actor that a transaction
    reaches, provided that the transaction changes something."""
    _live_reads: Reads | None = field(default=None, init=False)
    """Where a lookup adds the ranges that it reads, instead of adding its type to `_reads`. None if
    ranges are not recorded."""
    _tracked_lookups: dict[type, Lookup] = field(factory=dict[type, Lookup], init=False)
    _on_change: Callable[[], None] | None = field(default=None, init=False)
    """See `Machine.follow_changes`."""
    _creations: CreationLog = field(factory=CreationLog, init=False)
    _large_outputs: tuple[tuple[int, int] | None, int] = field(
        default=(None, 0), init=False, repr=False
    )
    """The position of the last command that had large outputs, and their bytes."""
    _depths: Depths = field(factory=Depths, init=False)
    _before: Serialized = field(factory=Serialized, init=False)
    """The bytes of the actors that the transaction has reached, as they were at its start. They are
    kept only in strict mode. A large actor that is not checked this time has None."""
    _strict_schedule: StrictSchedule = field(factory=StrictSchedule, init=False)

    _is_watched: bool = field(default=False, kw_only=True, alias="strict")

    _emit, _set_timer = Context.emit, Context.set_timer

    def __attrs_post_init__(self) -> None:
        self._has_reserve, self._asking = False, None
        if self._app.keeps_zones(self._rules):
            self._form_of = form_in_handler(self._app)
        encoders = HandlerEncoders(self._app, self._rules, self._form_of)
        self._encode_body = encoders.for_all()
        self._encode_reply = encoders.for_only(_reply_classes(self._app))
        if self._checks_outgoing:
            # Make shapes for the outgoing messages whose values C's codecs do not check.
            classes = [*filter(_may_need_python, _outgoing_classes(self._app))]
            if self._rules.mistaken_values_refused:
                classes += (route.message for route in self._app.results.values())
            self._message_shapes = {cls: message_shape(cls) for cls in classes}
        actors, results = self._app.actor_types, self._app.results
        if self._rules.outgoing_values_declared:
            for cls in (*self._message_shapes, *(route.message for route in results.values())):
                # The result is cached, so that no handler has to inspect the class.
                may_gain_fields(cls)
        self._indexes = self._indexes or {
            id: indexes.build(actor, self._state, self._rules) for id, actor in actors.items()
        }
        self._posting = {
            id for (id, _), route in results.items() if route.method.kind == "on_returned"
        }

    def __repr__(self) -> str:
        return f"<Context at {self.position}>"

    def uuid(self) -> UUID:
        """Return the running command's next UUID. It is derived from the cluster's secret key if
        there is one. Otherwise it is one that `supply_uuids` has given, or else a random one."""
        index, ordinal = position = self._index, self._position[1]
        if self._mode == "query":
            self._check_handler("rng")
        count = self._uuid_count if position == self._uuid_position else 0
        has_rng = position == self._rng_position
        # `count` is how many UUIDs this command has drawn so far, so each gets another number.
        if key := self._state.uuid_key:
            number = secret_uuid(key, index, ordinal, count)
        elif self._given_uuids:
            number = self._given_uuids.pop().int
        else:
            return Context.uuid(self)
        # Whatever its source, a UUID uses up 128 bits of the command's random generator, so that
        # later random numbers do not depend on that source. If the command has no generator yet,
        # the bits are skipped when it gets one.
        if has_rng:
            self._public_rng().getrandbits(128)
        self._uuid_position = position
        self._uuid_count = count + 1
        # The constructor would take several times as long.
        uuid = _new_object(UUID)
        _set_field(uuid, "int", number)
        _set_field(uuid, "is_safe", UNKNOWN_SAFETY)
        return uuid

    def query(self, key: Any, query: Any = None, *, guarded: bool | None = None) -> Any:
        _native.note_sent(key, query)
        if guarded is not None:
            return self._call_as_declared(self.query, key, query, guarded)
        key, query = key_and_message(key, query)
        route, key_bytes, decoded = self._prepare_call("query", key, query)
        if not route.actor.is_keyless and not self._exists(route.actor.cls, key):
            if self._checks_queries and not route.method.internal:
                # The guard comes first, so that a refusal hides that the actor is missing.
                self._check_query(route.message, key_bytes)
            raise Rejected(f"there is no {route.actor.name} {key!r}")
        return _unboxed(_native.call_actor(key_bytes, decoded))

    def delete(self, *, cancel_effects: bool = False) -> None:
        if cancel_effects and not self._rules.lost_calls_fail:
            raise TypeError("delete takes `cancel_effects` from cluster version 16 on")
        if self._mode == "query":
            self._check_handler("delete")
        actor, key, state = self._actor, self._key, self._state
        assert actor is not None
        instance = state.actors[actor.id].get(key)
        if instance is None:
            return
        # Refuse if this very command has started an effect of the actor. `_starts_position` is the
        # position of the last command that has started anything, which mostly saves the search.
        if self._starts_position == (self._index, self._position[1]) and any(
            (output.actor_type, output.key, output.message_id) == (actor.id, key, EFFECT)
            for output in self._outputs
            if type(output) is SetTimer  # An effect is stored as a timer.
        ):
            raise self._effect_would_be_lost()
        if state.timers.effects.by_key and self._rules.lost_calls_fail and not cancel_effects:
            self._cancellations().check_deletion()
        self._put(Lifetime(actor.id, key, begins=False))
        if actor.indexes:
            _native.unindex_actor(instance)
        del state.actors[actor.id][key]
        state.actors_count -= 1
        if self._rules.lost_calls_fail:
            _native.note_deletion(instance)

    _delete = delete

    def _cancel_timer(self, id: int) -> None:
        if self._rules.lost_calls_fail:
            self._cancellations().check_timer(id)
        Context.cancel_timer(self, id)

    def cancel_effect(self, key: str | UUID) -> None:
        if self._rules.lost_calls_fail and type(key) in (str, UUID):
            key = self._cancellations().key_of_effect(str(key))
        Context.cancel_effect(self, key)

    def cancel_job(self, id: int) -> None:
        if self._rules.lost_calls_fail and type(id) is int:
            self._cancellations().check_job(id)
        Context.cancel_job(self, id)

    def _cancellations(self) -> Cancellations:
        """Return the checks for what the running actor cancels (cancellations.py)."""
        assert self._actor is not None
        return Cancellations(self._app, self._state, self._outputs, (self._actor.id, self._key))

    def for_each(self, command: object, /, *, then: object = NoFinalMethod, **filters: Any) -> int:
        _native.note_sent(command, then)
        self._check_jobs("for_each")
        self._check_handler("for_each")
        assert self._actor is not None
        starter = JobStarter(
            app=self._app,
            state=self._state,
            rules=self._rules,
            running_message_id=self._position[2],
            running_job=self._cause.job if type(self._cause) is JobSteps else None,
            running_timer=self._cause if type(self._cause) is Timer else None,
            outputs=self._outputs,
            position=self.position,
            time_ns=self.time_ns,
            actor=self._actor,
            key=self._key,
            subclasses_of=self._subclasses,
            lookup_of=self._own_lookup,
            encode=self._encode_checked,
            cause_of=self._job_cause,
        )
        job = starter.new_job(command, filters, then)
        self._put(job)
        return job.id

    def _job_cause(self, message_id: int) -> bytes:
        """Return a hash that identifies a job which the running handler starts."""
        assert self._actor is not None
        return hash_of(self._identify_start((self._actor.id, self._key, message_id)))

    def _encode_checked(self, message: object) -> bytes:
        self._check_constraints(message)
        return self._encode_kept(message)

    def _encode_kept(self, message: object) -> bytes:
        """Encode a message that outlasts its call, and so counts among the outputs."""
        body = self._encode(message)
        if len(body) > SMALL_MESSAGE_BYTES_MAX:
            self._count_large_output(body)
        return body

    def start(self, effect: Effect[Any], *, key: str | None = None) -> str:
        actor = self._actor
        if actor and not actor.is_keyless and self._key not in self._state.actors[actor.id]:
            raise self._effect_would_be_lost()
        return Context.start(self, effect, key=key)

    _start = start

    def _effect_would_be_lost(self) -> ContextMisuse:
        return ContextMisuse(
            "deleting an actor cancels its effects, so this one would never run: delete the actor "
            "in its @on_result method, or have another actor start the effect"
        )

    def _ask(self, key: Any, command: Any = None, *, guarded: bool | None = None) -> Any:
        _native.note_sent(key, command)
        self._check_handler("ask")
        if guarded is not None:
            return self._call_as_declared(self._ask, key, command, guarded)
        _, key_bytes, decoded = self._prepare_call("handler", *key_and_message(key, command))
        return _unboxed(_native.call_actor(key_bytes, decoded))

    def _call_as_declared(
        self, call: Callable[[Any, Any], Any], key: Any, message: object, guarded: bool
    ) -> Any:
        """Make a nested call whose author has said whether its guard applies."""
        if not self._rules.nested_calls_guarded:
            raise TypeError("a call takes `guarded` from cluster version 14 on")
        if not guarded:
            return self._without_checks(call, key, message)
        key, message = key_and_message(key, message)
        route = self._app.route_for(type(message))
        if route.method.internal:
            raise ContextMisuse(f"{route.method.name} is internal, so it has no guard to apply")
        self._apply_guard(route, self._encode_key(route.actor, key))
        return call(key, message)

    def _apply_guard(self, route: Route, key: bytes, *, remedy: str = "") -> None:
        """Raise Forbidden unless the guard of a nested call admits the running request's caller."""
        self._note_read(route.actor, key)
        instances = self._state.actors[route.actor.id]
        if not self._without_checks(admits, route, instances, key, self.caller, self._read_time):
            reason = not_allowed_to_call(route, self._read_time)
            # A guard may be undecided, rather than refuse. Clients and web servers recognize that
            # by the end of the text, so nothing may be appended to it.
            has_remedy = remedy and not is_undecided_guard(reason)
            raise Forbidden(f"{reason}; {remedy}" if has_remedy else reason)

    def _without_checks(self, function: Callable[..., T], *arguments: object) -> T:
        """Call a function without applying the guards of the nested queries that it makes."""
        checks_queries, self._checks_queries = self._checks_queries, False
        try:
            return function(*arguments)
        finally:
            self._checks_queries = checks_queries

    def _send(self, key: Any, message: object = None) -> None:
        _native.note_sent(key, message)
        self._check_handler("send")
        _, key_bytes, decoded = self._prepare_call(
            "handler", *key_and_message(key, message), is_kept=True
        )
        self._check_send_depth(_native.send_depth())
        self._check_room()
        _native.queue_send(key_bytes, decoded)

    def _prepare_call(
        self, kind: str, key: Key, message: object, *, is_kept: bool = False
    ) -> tuple[Route, bytes, object]:
        """Return the route, the key as bytes, and the message as its receiver would decode it.

        The message is encoded and decoded, so the receiver shares no object with the sender. `kind`
        is the kind of method that the call needs. `is_kept` is for a send, which is delivered
        later, and so counts among the outputs.
        """
        route = self._app.route_for(type(message))
        if route.method.kind != kind:
            verbs = {"handler": "ask or send", "query": "query"}
            remedy = f"use context.{verbs.get(route.method.kind, 'set_timer')}"
            raise ContextMisuse(f"{route.method.name} is a {route.method.kind}: {remedy}")
        key_bytes = self._encode_key(route.actor, key)
        self._check_not_quarantined(route.actor, key_bytes)
        body = self._encode_kept(message) if is_kept else self._encode(message)
        try:
            return route, key_bytes, route.decode(body)
        except MemoryError:
            raise
        except Exception as error:
            name = route.message.__qualname__
            raise Undecodable(f"{name} was sent with a wrong value: {error}") from error

    def _outputs_count(self) -> int:
        return len(self._outputs) + _native.buffered_outputs()

    def _put(self, output: Output) -> None:
        """Add an output, or raise if the command has reached its limit of outputs."""
        outputs = self._outputs
        if len(outputs) + _native.buffered_outputs() >= self._limits.outputs_per_command_max:
            self._check_room()
        outputs.append(output)

    def _count_large_output(self, body: bytes) -> None:
        """Add a large send, event or timer to the running command's total, and raise if that
        exceeds the limit."""
        if not self._has_one_size_limit():
            return
        position, earlier_bytes = self._large_outputs
        total = len(body) + (earlier_bytes if position == self.position else 0)
        # An app that allows more outputs than the default gets more bytes in proportion.
        outputs_max = max(OUTPUTS_MAX, self._limits.outputs_per_command_max)
        limit = LARGE_OUTPUTS_BYTES_MAX * outputs_max // OUTPUTS_MAX
        if total > limit:
            problem = f"one command has at most {limit} bytes in large sends, events and timers"
            raise LimitExceeded(self._with_remedy(problem, OUTPUTS_REMEDY))
        if total > limit // 2:
            near_limit("bytes in large sends, events and timers", total, limit, OUTPUTS_REMEDY)
        _native.on_rollback(partial(setattr, self, "_large_outputs"), self._large_outputs)
        self._large_outputs = self.position, total

    def _count_start(self, starts: dict[Origin, int], origin: Origin) -> int:
        """Count one more start for this origin, and return the count. A rollback undoes it."""
        starts[origin] = count = starts.get(origin, 0) + 1
        _native.on_rollback(starts.update, ((origin, count - 1),))
        return count

    def _check_not_quarantined(self, actor: ActorType, key: bytes) -> None:
        quarantine = self._state.quarantined.get((actor.id, key))
        if quarantine is not None:
            raise TargetQuarantined(f"{_named(actor, key)} is quarantined: {quarantine}")

    # Support for plain actors.

    def _actor_type(self, cls: type) -> ActorType:
        try:
            return self._app.actor_type(cls)
        except TypeError as error:
            if subclasses := self._subclasses(cls):
                raise ContextMisuse(
                    f"{error}: call `at` on a subclass, such as {subclasses[0].__qualname__}"
                ) from None
            raise ContextMisuse(f"{error}: list it in App(actors=[...])") from None

    def _encode_key(self, actor: ActorType, key: Key) -> bytes:
        return self._check_key(actor.encode_key(key, takes_enums=self._rules.enums_as_keys))

    def _exists(self, cls: type, key: Key) -> bool:
        if subclasses := self._subclasses(cls):
            return any(self._exists(subclass, key) for subclass in subclasses)
        actor = self._actor_type(cls)
        try:
            key_bytes = actor.encode_key(key, takes_enums=self._rules.enums_as_keys)
        except OverflowError:
            if self._rules.huge_keys_missing:
                return False
            raise
        self._note_read(actor, key_bytes)
        return key_bytes in self._state.actors[actor.id]

    def _subclasses(self, cls: type) -> list[type]:
        """Return the App's classes that a base stands for, or none if the App lists the base
        itself."""
        if cls in self._app._types or not self._rules.bases_stand_for_subclasses:
            return []
        return [listed for listed in self._app._types if cls in listed.__mro__]

    def _lookup(self, cls: type) -> Lookup | CombinedLookup:
        """Return what finds the actors of a class by their fields. For a base class, it combines
        the lookups of the subclasses."""
        # Try the cache. It is passed over if the read has to be noted in `_reads`.
        cached = None
        if self._live_reads is not None:
            cached = self._tracked_lookups.get(cls)
        elif self._reads is None:
            cached = self._lookups.get(cls)
        if cached is not None and cached.scan_max == self._scan_max:
            return cached
        if cls not in self._app._types and (subclasses := self._subclasses(cls)):
            return CombinedLookup([self._own_lookup(subclass) for subclass in subclasses])
        return self._own_lookup(cls)

    def _own_lookup(self, cls: type) -> Lookup:
        """Return the lookup of a class that the App itself lists. While ranges are recorded, it is
        one that notes each range it reads. Otherwise the read counts as one of the whole type."""
        actor = self._actor_type(cls)
        if self._live_reads is None:
            self._note_read(actor, None)
            lookups, make = self._lookups, Lookup
        else:
            lookups, make = self._tracked_lookups, partial(TrackedLookup, reads=self._live_reads)
        if cls not in lookups or lookups[cls].scan_max != self._scan_max:
            indexes = self._indexes[actor.id]
            lookups[cls] = make(actor, self._state, indexes, self._scan_max, self._rules)
        return lookups[cls]

    def _note_read(self, actor: ActorType, key: bytes | None) -> None:
        """Note that a client's query depends on an actor, or without a key on its whole type."""
        if self._reads is not None and self._asking is not None:
            self._reads.add((actor.id, key))

    def _is_gone(self, actor: ActorType, key: bytes) -> None:
        """Raise for the use of an actor that is no longer in the state."""
        raise ContextMisuse(
            f"{_named(actor, key)} was deleted, or its creation was rolled back: get it again with `at`"
        )

    def _exists_already(self, actor: ActorType, key: bytes) -> None:
        raise Rejected(f"{_named(actor, key)} already exists")

    def _missing(self, cls: type, key: Key) -> MissingActor:
        """Return the stand-in for an actor that does not exist."""
        # Asking notes the read, so that a live query runs again once the actor is created.
        _native.actor_exists(cls, key)
        return MissingActor(cls, key)

    def _bound_to(self, instance: object) -> ContextOf:
        return ContextOf(self, instance)

    # What transaction.c calls

    def _admit(self, actor: ActorType, key: bytes) -> None:
        """Raise if the actor is out of service, or is missing and may not be created by any use."""
        self._check_not_quarantined(actor, key)
        if actor.is_created_explicitly and key not in self._state.actors[actor.id]:
            raise Rejected(f"there is no {_named(actor, key)}")

    def _check_query(self, message: type, key: bytes) -> None:
        """Apply the guard of a query that is nested in a client's request."""
        route = self._app.route_for(message)
        if self._guards_nested_queries and not self._has_admitted_command(route, key):
            self._apply_guard(route, key, remedy=NESTED_QUERY_REMEDY)

    @property
    def _guards_nested_queries(self) -> bool:
        return self._rules.access_offered and self._app.guards_by_default

    def _has_admitted_command(self, route: Route, key: bytes) -> bool:
        """Whether the client's command has passed this very guard. That verdict stands, even if the
        command has since removed its caller from the members."""
        if self._asking is not None or route.actor is not self._actor or key != self._key:
            return False
        command = self._app.commands.get(self._position[2])
        return command is not None and (command.actor, command.guard) == (route.actor, route.guard)

    def _check_creation(self, actor: ActorType, key: bytes) -> None:
        """Raise if an actor with this key may not be created."""
        state = self._state
        self._check_not_quarantined(actor, key)
        if key in state.actors[actor.id]:
            self._exists_already(actor, key)
        if state.actors_count >= self._limits.actors_max:
            raise Rejected(self._with_remedy("there are too many actors", ACTORS_REMEDY))
        if actor.has_text_keys:
            try:
                actor.decode_key(key)
            except ValueError as error:
                raise Rejected(str(error)) from None

    def _note_creation(self, actor: ActorType, key: bytes, caller: str | None) -> None:
        """Record that an actor was created. `caller` is None unless a handler has created it."""
        if caller:
            self._creations.add(self.position, caller, self._position[2])
            _native.on_rollback(CreationLog.undo, self._creations)
        self._depths.pop((actor.id, key), None)
        if actor.id in self._posting:
            self._outputs.append(Lifetime(actor.id, key, begins=True))

    def _check_actors(self, touched: Touched, growth: int, has_wrong_write: bool) -> None:
        """Check whole actors: all of them after a wrong write, and otherwise any that may have
        become too deep.

        A *wrong write* has stored a value that does not fit its declared type or constraint. It
        fails the command only if the value is still in an actor, which this check finds out. Of
        the constraints, the first pass tests only the one that was violated.
        """
        violated = StateCheck.violated
        StateCheck.violated = None
        with StateCheck.searching(lambda constraint: constraint is violated):
            self._check_whole(touched, growth, has_wrong_write)
        if has_wrong_write and self._app.shapes.has_constraints:
            # The first pass has raised nothing, so the wrong write was to an object outside the
            # state. But C stopped checking at that write, so now all constraints are tested.
            with StateCheck.searching(lambda _: True):
                self._check_whole(touched, growth, True)

    def _check_whole(self, touched: Touched, growth: int, has_wrong_write: bool) -> None:
        """Check the touched actors that need it. `growth` is the most that the command can have
        added to an actor's depth."""
        shapes, depths = self._app.shapes, self._depths
        if len(depths) > DEPTHS_KEPT_MAX:
            depths.clear()
        # A command may delete an actor and create it again, so one key may have several instances
        # in `touched`, and `instances` keeps only the last. A rollback may have restored an earlier
        # one, though, so newer rules first leave out those that are not in the state.
        if self._rules.restored_actors_checked:
            touched = [
                (actor, key, instance)
                for actor, key, instance in touched
                if self._state.actors[actor.id].get(key) is instance
            ]
        instances = {(actor, key): instance for actor, key, instance in touched}
        for (actor, key), instance in instances.items():
            address = actor.id, key
            is_recursive = shapes.is_recursive(actor.cls)
            if self._state.actors[actor.id].get(key) is not instance:
                continue  # The actor was deleted, or its creation was rolled back.
            # An actor without an entry gets a threshold of -1, so that it is measured now.
            depth, measure_above = depths.get(address, (0, -1))
            depth += growth
            if has_wrong_write or (is_recursive and depth > measure_above):
                depth, measure_above = self._measure(actor, key, instance)
                # After a rollback the actor may be deeper again.
                _native.on_rollback(self._forget_depth, address)
            if is_recursive:
                depths[address] = depth, measure_above

    def _measure(self, actor: ActorType, key: bytes, instance: object) -> tuple[int, int]:
        """Check an actor, and return its entry in `_depths`."""
        limit = _native.DEPTH_MAX
        try:
            depth = check_actor(self._app.shapes.classes[actor.cls], _named(actor, key), instance)
        except WrongValue as error:
            if is_nested_too_deeply(str(error)) and isinstance(error.__cause__, OverflowError):
                error.args = (self._with_remedy(str(error), LEVELS_REMEDY),)
            raise
        # The warning is due at half of the limit. The margin of a sixteenth keeps an actor that
        # stays just below half from being measured at each commit.
        if depth <= limit // 2:
            return depth, max(limit // 2, depth + limit // 16)
        near_limit("levels of nesting", depth, limit, LEVELS_REMEDY, at=self._handler())
        return depth, limit

    def _forget_depth(self, address: tuple[int, bytes]) -> None:
        self._depths.pop(address, None)

    def _copy_answer(self, answer: object, touched: Touched) -> object:
        """Return a deep copy of an answer that still refers to the same actors."""
        return deepcopy(answer, {id(instance): instance for _, _, instance in touched})

    def _check_deletions(self, deletions: lost_writes.Logged, writes: lost_writes.Logged) -> None:
        lost_writes.check_deletions(deletions, writes, self._handler())

    def _check_query_writes(self, writes: lost_writes.Logged, touched: Touched) -> None:
        lost_writes.check_query_writes(writes, (instance for _, _, instance in touched))

    _shares_parts = staticmethod(lost_writes.shares_parts)
    _store_defaults = staticmethod(lost_writes.store_defaults)

    def _refuse_unsent(self, message: object, code: CodeType | None, line: int) -> None:
        """Fail the handler for a message that it has built but never sent. `code` and `line` say
        where the message was built, if that is known."""
        raise unsent_error(message, (code.co_filename, line) if code else self._handler())

    def _keep_fields(
        self, error: BaseException, touched: Touched, written: list[object] | None = None
    ) -> None:
        """Copy the fields of a rejection before the rollback. They may be parts of the state, and
        must still show what the handler saw.

        `written` is None if the whole command has failed. For a nested call, whose caller may catch
        the rejection, it has the objects that the call wrote. Only the fields that may lead to one
        of those are copied then.
        """
        if not isinstance(error, Rejected) or not self._rules.typed_rejections:
            return
        supply_reason(error)
        for name in filter(is_field_name, [*vars(error)]):
            value = vars(error)[name]
            if type(value) in UNTOUCHED:  # A scalar needs no copy.
                continue
            if written is None or lost_writes.may_hold(value, written):
                with suppress(Exception):  # What cannot be copied is not part of the state.
                    vars(error)[name] = self._copy_answer(value, touched)

    def _release_locals(self, error: BaseException) -> None:
        """Free the local variables of a failed handler before its rollback, so that the writes of
        their finalizers are undone too."""
        if self._rules.all_writes_undone:
            # Finalizers are the app's code. A refused call must not replace the first error.
            mode = _native.swap_call_mode(self._call_mode & ~_native.CHECKED_CALLS)
            try:
                release_locals(error, is_debugged=self._is_watched)
            finally:
                _native.swap_call_mode(mode)

    def _fail_shared(
        self, actor: ActorType, key: bytes, found: tuple[object, list[Any], list[Any]]
    ) -> None:
        """Fail the command for an object with two references in one actor. `found` has the object
        and both paths."""
        shared, first, second = found
        raise _wrong_value_at(
            [*first, *second],
            f"{_named(actor, key)}{_path_text(first)} and {_path_text(second)} are one "
            f"{shared.__class__.__name__}, of which a restart would make two: keep it in one place "
            "and its key in the other, or store a copy",
        )

    def _handler(self) -> object:
        """Return what a warning should name: the function of the running command, timer or query,
        or else the actor's class."""
        app, id, actor = self._app, self._position[2], self._actor
        route = app.commands.get(id) or app.timers.get(id)
        if route is not None and self._asking is None:
            return route.method.function
        return UNKNOWN if actor is None else actor.cls

    def _logged_position(self) -> tuple[int, int] | None:
        """Return the running position, or None in a client's query, which is not in the log."""
        return self.position if self._asking is None else None

    def _wrong_reply(self, reply: object) -> None:
        raise WrongReply(f"returned {type(reply).__name__}, which it does not promise")

    def _too_deep(self) -> None:
        problem = f"calls are nested deeper than {_native.CALL_DEPTH_MAX}"
        raise LimitExceeded(self._with_remedy(problem, DEPTH_REMEDY))

    def _deep_calls(self) -> None:
        """Warn that the nested calls have passed half of their limit."""
        limit = _native.CALL_DEPTH_MAX
        near_limit("nested calls", limit // 2 + 1, limit, DEPTH_REMEDY)

    def _many_changes(self, count: int) -> None:
        what, limit = "changes in one command", _native.CHANGES_MAX
        near_limit(what, count, limit, CHANGES_REMEDY, at=self._handler())

    def _many_outputs(self, count: int) -> None:
        what = "sends, events and timers in one command"
        limit = self._limits.outputs_per_command_max
        near_limit(what, count, limit, OUTPUTS_REMEDY, at=self._handler())

    def _watch_actor(self, actor: ActorType, key: bytes) -> None:
        """In strict mode, record an actor's bytes when a transaction first reaches it, to check
        later that a rollback or a query has left it unchanged."""
        if self._reads is not None:
            self._reads.add((actor.id, key))
        if (actor, key) not in self._before:
            instance = self._state.actors[actor.id].get(key)
            # A test may have set the actor's fields directly, so their values are not tracked yet.
            if instance is not None:
                self._app.shapes.classes[actor.cls].adopt(instance)
            encode = partial(self._strict_schedule.encode_if_due, actor, key, self.position[0])
            self._before[actor, key] = _native.unlogged(encode, instance)


_native.add_context_methods(TransactionContext)
_native.set_private_event_class(EmitTo)


@define
class ContextOf:
    """The context of an actor other than the one whose method runs. It reads each attribute of the
    real context, and calls each method, as if that other actor were running."""

    _context: Context
    _instance: object

    def __getattr__(self, name: str) -> Any:
        value = _native.call_as(self._instance, getattr, self._context, name)
        return partial(_native.call_as, self._instance, value) if callable(value) else value


def _outgoing_classes(app: App) -> Iterator[type]:
    """Yield the classes of events, timers and replies."""
    for actor in app.actor_types.values():
        yield from actor.emits
    yield from (route.message for route in app.timers.values())
    yield from filterfalse(is_boxed, _reply_classes(app))


def _reply_classes(app: App) -> Iterator[type]:
    for route in (*app.commands.values(), *app.queries.values()):
        yield from (cls for cls, id in route.replies.items() if id)


def _may_need_python(cls: type) -> bool:
    """Whether C lacks a codec for such messages, or their containers may be too large for it."""
    codec = codec_for(cls)
    return codec is None or codec.has_containers


def _unboxed(reply: Any) -> Any:
    """Return the value of a reply that merely wraps a plain method's return value, or else the
    reply itself."""
    return reply.value if is_boxed(reply.__class__) else reply


def check_actor(shape: _native.Shape, name: str, instance: object) -> int:
    """Check an actor, and return its depth. Raises WrongValue, with the path, if no snapshot can
    hold it."""
    path: list[Any] = []
    try:
        return shape.check(instance, path)
    except MemoryError:
        raise
    except Exception as error:
        where = name + _path_text(path)
        if len(path) == 1 and getattr(instance, path[0], None) is UNSET:
            raise WrongValue(f"{where}: {NOT_SET}") from None
        raise _wrong_value_at(path, f"{where}: {error}") from error


def _path_text(path: list[Any]) -> str:
    """Return a path as text. C lists the steps from the inside out. Each is a field's name, or a
    tuple that holds a key or an index."""
    steps = [f".{step}" if type(step) is str else f"[{shown(step[0])}]" for step in path[::-1]]
    # If the innermost step is a key that has violated a constraint, the error must not quote it.
    if path and type(path[0]) is not str and _is_secret(path[0][0]):
        steps[-1] = "[a key]"
    return "".join(steps[:PATH_STEPS_MAX]) + ("..." if len(steps) > PATH_STEPS_MAX else "")


def _wrong_value_at(path: list[Any], text: str) -> WrongValue:
    error = WrongValue(text)
    error.fields = frozenset(step for step in path if type(step) is str)
    return error


def _is_secret(key: object) -> bool:
    """Return whether a key is the value that has violated a constraint. An int never counts, since
    it may be a list's index."""
    is_culprit = any(
        type(culprit) is type(key) and culprit == key for culprit in StateCheck.culprits
    )
    return is_culprit and type(key) is not int and RUNNING_ENTRY.rules.access_offered


def _named(actor: ActorType, key: bytes) -> str:
    return f"{actor.name} {decode_key(actor.key, key)!r}"


def secret_uuids_of(context: Context, position: tuple[int, int]) -> list[UUID]:
    """The secret UUIDs of the command at this position, which has just run."""
    key = context._state.uuid_key
    drawn = context._uuid_count if key and position == context._uuid_position else 0
    return [UUID(int=secret_uuid(key, *position, count)) for count in range(drawn)]


def supply_uuids(context: Context, uuids: Sequence[UUID]) -> None:
    """Make these the next UUIDs of a context that has no secret key."""
    context._given_uuids = list(reversed(uuids))
