"""What a migration sees of the previous build: the fields and the timers that its own build removes.

The state of the previous build is only read, and each value is copied. A field that the upgrade does
not convert may be shared by both states, and a migration may have changed it in place. So a strict
build must not ask for one, and any other gets it from the new state: what a migration sees never
depends on how a replica has converted its state.
"""

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from datetime import timedelta
from enum import Enum
from functools import cached_property
from types import SimpleNamespace
from typing import Any, cast

import msgspec.inspect
from attrs import Factory, define, evolve

from .... import _native
from ....clock.instants import datetime_of
from ....codec.records import field_names, is_record
from ....codec.set_order import in_order, sort_key
from ....errors import BuildRefused, ContextMisuse
from ....fields.hooks import state_decoder
from ....machine_state.timers import Timer
from ....migration import FormerTimer, Migrating
from ....schema.field_compatibility import FieldComparison, Schema
from ....schema.routes import ActorType, encode_body
from ....schema.schema import Description
from ....snapshot.writer import named
from ....table import Table
from ..judge_protocol import Judge, PendingTimer
from .lost_fields import losing_fields
from .timer_successors import TimerSuccessors

MAPPINGS: tuple[Any, ...] = (Counter, OrderedDict, Table, dict)
COLLECTIONS: tuple[Any, ...] = (list, tuple, deque)
SETS: tuple[Any, ...] = (set, frozenset)


@contextmanager
def serving_former_state(former: "FormerState | None") -> Generator[None]:
    """Migrations run in this block. Under older rules there is no former state."""
    Migrating.previous = former
    try:
        yield
    finally:
        Migrating.previous = None


class FormerFields:
    """The result of `former`."""

    def __init__(self, read: Callable[[str], object]) -> None:
        self.__read = read

    def __getattr__(self, name: str) -> object:
        return self.__read(name)


class FormerKey(SimpleNamespace):
    """Stands in for a record that may be in a set, or the key of a dict. Each former class has a
    subclass, so that records of different classes stay apart."""

    def __eq__(self, other: object) -> bool:
        return type(other) in (type(self), SimpleNamespace) and vars(self) == vars(other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:  # pyright: ignore[reportIncompatibleVariableOverride]
        return hash(self._rank())  # The hash of None may be an address.

    def __lt__(self, other: "FormerKey") -> bool:
        """For an app whose sets are read in sorted order (codec/set_order.py)."""
        return self._rank() < other._rank()

    def _rank(self) -> tuple[Any, ...]:
        return sort_key((*vars(self).values(),))


@define(eq=False, slots=False)
class FormerState:
    """Serves `former` and `take_timers` (migration.py) during one upgrade."""

    _judge: Judge
    _successors: TimerSuccessors
    _is_strict: bool
    seen: defaultdict[int, set[bytes]] = Factory(lambda: defaultdict(set))
    """The keys of the actors that `former` was called for, by actor type."""
    lacked_a_field: bool = False
    """Whether a migration has asked for a field that the previous build did not have."""
    _refusal: str = ""
    _timers: dict[int, dict[bytes, list[Timer]]] = Factory(dict[int, dict[bytes, list[Timer]]])
    """The timers of the methods that were asked for, by message id and key."""
    _copiers: dict[type, Callable[[Any], object]] = Factory(dict[type, Callable[[Any], object]])

    def fields_of(self, actor: Any) -> FormerFields:
        """Implement `former`: the fields that this actor had in the previous build."""
        judge = self._judge
        new, key = self._identify(actor)
        instances = judge.state.actors.get(new.id)
        stored = instances.get(key) if instances else None
        if stored is None:
            raise ContextMisuse(f"{named(new, key)} did not exist in the previous build")
        self.seen[new.id].add(key)
        old = judge.old.actor_types[new.id]
        check = judge.checks.get(new.id)

        def read(name: str) -> object:
            if name not in old.versions.fields:
                self.lacked_a_field = True
                raise AttributeError(f"{old.name} had no field {name!r} in the previous build")
            if check is not None and key in check.findings.rewritten.get(name, ()):
                self._refuse(
                    f"a migration asks `former` for the field {name} of {named(new, key)}, which "
                    "an upcaster has changed, and would get the unconverted value: read it from "
                    "the actor, or first activate a release that has the upcaster and not the "
                    "migration"
                )
            is_kept = old.version == new.version and name in new.versions.fields
            is_converted = not is_kept or judge.loses_within(new.id, name)
            if self._is_strict and not is_converted:
                self._refuse(
                    f"a migration asks `former` for {new.name}.{name}, which this release keeps, so "
                    "there is no copy of its old value: read it from the actor, before you change it"
                )
            return self._copy(getattr(stored if is_converted else actor, name))

        return FormerFields(read)

    def _refuse(self, reason: str) -> None:
        self._refusal = reason
        self.check_reads()

    def check_reads(self) -> None:
        """Raises BuildRefused if `former` has refused a read, even if the migration has caught that."""
        if self._refusal:
            raise BuildRefused(self._refusal)

    def take_timers(self, actor: Any, method: str) -> list[FormerTimer]:
        """Implement `take_timers`: cancel and return this actor's timers for a former method."""
        new, key = self._identify(actor)
        id = self._timer_ids.get((new.id, method))
        if id is None:
            return []  # A cluster that has skipped releases may never have had the method.
        if id not in self._timers:
            by_key = self._timers[id] = {}
            for timer in self._judge.timers_with({id}):
                by_key.setdefault(timer.key, []).append(timer)
        pending = map(self._judge.with_details, self._timers[id].pop(key, ()))
        taken = [self._successors.note_taken(each, self._describe(each)) for each in pending]
        for each in taken:
            actor.context.cancel_timer(each.id)
        return sorted(taken, key=lambda each: (each.due, each.id))

    def _identify(self, actor: Any) -> tuple[ActorType, bytes]:
        if not isinstance(actor, _native.ActorBase):
            raise ContextMisuse(f"give an actor, as in Account.at(key), not {type(actor).__name__}")
        new = self._judge.new.actor_type(type(actor))
        return new, new.encode_key(cast(Any, actor).key)

    @cached_property
    def _timer_ids(self) -> dict[tuple[int, str], int]:
        routes = self._judge.old.timers.items()
        return {(route.actor.id, route.method.name.rpartition(".")[2]): id for id, route in routes}

    def _describe(self, pending: PendingTimer) -> FormerTimer:
        timer = pending.timer
        message = self._judge.old.timers[timer.message_id].decode(timer.body)
        due = datetime_of(pending.due_ns)
        described = FormerTimer(timer.id, due, self._fields(message))
        if (schedule := pending.schedule) is None:
            return described
        if schedule.cron:
            described = evolve(described, cron=schedule.cron, zone=schedule.zone or None)
        else:
            described = evolve(described, every=timedelta(microseconds=schedule.every_ns // 1000))
        return evolve(described, catch_up=schedule.catch_up)

    # Values

    def _copy(self, value: object) -> Any:
        cls = type(value)
        if cls not in self._copiers:
            self._copiers[cls] = self._copier(cls)
        return self._copiers[cls](value)

    def _fields(self, record: object) -> dict[str, Any]:
        return {name: self._copy(getattr(record, name)) for name in field_names(type(record))}

    def _copier(self, cls: type) -> Callable[[Any], object]:
        copy = self._copy
        heir = self._classes.get(cls.__name__)
        if Enum in cls.__mro__:
            members = cast(Any, heir) if heir and issubclass(heir, Enum) else None
            return lambda member: _member_of(members, member.value)
        if is_record(cls):
            if heir is not None and self._holds_all(heir, cls):
                decode = state_decoder(heir)
                return lambda record: decode(encode_body(record))
            is_hashable = cast(object, cls.__hash__) is not None
            namespace = type(cls.__name__, (FormerKey,), {}) if is_hashable else SimpleNamespace
            return lambda record: namespace(**self._fields(record))
        if hasattr(cls, "_fields"):
            make = cast(Any, heir) if hasattr(heir, "_fields") else cls
            return lambda items: make(*map(copy, items))
        for mapping in MAPPINGS:
            if mapping in cls.__mro__:
                return lambda items: mapping({copy(key): copy(item) for key, item in items.items()})
        for collection in COLLECTIONS:
            if collection in cls.__mro__:
                return lambda items: collection(map(copy, items))
        for kind in SETS:
            if kind in cls.__mro__:  # The order of the copy must not depend on a replica's history.
                return lambda items: kind(map(copy, in_order([*items])))
        return lambda scalar: scalar

    def _holds_all(self, heir: type, cls: type) -> bool:
        """Whether the new class can hold all that the old one did, at any depth."""
        if not is_record(heir):
            return False
        old, was = _schema_of(cls)
        new, now = _schema_of(heir)
        faults = FieldComparison(old, new).fields(was, now, "")
        return not any(fault.breaks for fault in faults) and not losing_fields(old, new, was, now)

    @cached_property
    def _classes(self) -> dict[str, type]:
        """The new build's classes by name: those of its state and its messages, and then those in
        the modules of its migrations."""
        new = self._judge.new
        description = Description()
        roots = [*(actor.cls for actor in new.actor_types.values()), *new.messages.values()]
        for info in msgspec.inspect.multi_type_info(roots):
            description.body(info)
        modules = (route.method.function.__globals__ for route in new.migrations.values())
        found = [*description.described, *(value for each in modules for value in each.values())]
        return {cls.__name__: cls for cls in reversed(found) if isinstance(cls, type)}


def _schema_of(cls: type) -> tuple[Schema, Schema]:
    """The schema of what a class contains, and its own description."""
    description = Description()
    body = description.body(msgspec.inspect.type_info(cls)) | {"name": cls.__name__}
    return {"classes": description.classes, "enums": description.enums}, body


def _member_of(members: Any, value: object) -> object:
    with suppress(ValueError):
        return value if members is None else members(value)
    return value
