"""Lets a migration read what its own build removes: the previous build's fields and timers.

Suppose that a release replaces `User.city` with `User.cities`. The converted actors have no `city`,
so the migration calls `former(user).city`. That reads the actor in the previous build's state,
which still exists, and returns a copy made of the new build's classes.

The invariant: what a migration sees never depends on how a replica has converted its state. That
limits `former` to the fields that the release converts or removes. Any other field may be shared by
both states on one replica and copied on another, so after a change in place its former value would
differ between them. A *strict* build (every build from cluster version 16 on) is refused if it asks
for such a field. Any other build gets the field from the new state.

From cluster version 11 on, a strict build gets enum members and NamedTuple fields by name, and is
refused where that is impossible. Any other build gets them by number and position.

In this file, a class's *heir* is the class of the same name in the new build.

`FormerState` has two halves. The first answers `former` and `take_timers`. The second, from
"Values" on, copies the values that those return: it makes one *copier* for each class of the
previous build. An object that no new class can hold is returned as a namespace with the same
attributes.
"""

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Generator
from contextlib import contextmanager
from datetime import timedelta
from enum import Enum
from functools import cache, cached_property, partial
from types import SimpleNamespace
from typing import Any, cast

import msgspec.inspect
from attrs import Factory, define, evolve

from ... import _native
from ...app import App
from ...clock.instants import datetime_of
from ...codec.containers import is_named_tuple
from ...codec.integers import encode
from ...codec.records import field_names, is_record
from ...codec.set_order import in_order, sort_key
from ...codec.unfolding import holds_objects
from ...errors import BuildRefused, ContextMisuse
from ...fields.hooks import state_decoder
from ...machine_state.timers import Timer
from ...migration import FormerTimer, Migrating
from ...schema.field_compatibility import FieldComparison, Schema
from ...schema.routes import ActorType, encode_body
from ...schema.schema import Description
from ...snapshot.writer import named
from ...table import Table
from ..judge_protocol import Judge
from .former_timers import FormerTimers, PendingTimer
from .lost_fields import losing_fields
from .namesakes import holder_of, namesake, new_field_names, would_misplace, would_misread
from .timer_successors import TimerSuccessors

MAPPINGS: tuple[Any, ...] = (Counter, OrderedDict, Table, dict)
COLLECTIONS: tuple[Any, ...] = (list, tuple, deque)
SETS: tuple[Any, ...] = (set, frozenset)


@contextmanager
def serving_former_state(former: FormerState | None) -> Generator[None]:
    """Make a former state available to the migrations that run in this block. Older rules have
    none."""
    Migrating.previous = former
    try:
        yield
    finally:
        Migrating.previous = None


class FormerFields:
    """The object that `former(actor)` returns. It reads each field on demand."""

    def __init__(self, read: Callable[[str], object]) -> None:
        self.__read = read

    def __getattr__(self, name: str) -> object:
        return self.__read(name)


class FormerKey(SimpleNamespace):
    """A hashable stand-in for a record that has no heir, and may be in a set or the key of a dict.
    Each former class gets a subclass, so that records of different classes are unequal."""

    def __eq__(self, other: object) -> bool:
        return type(other) in (type(self), SimpleNamespace) and vars(self) == vars(other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:  # pyright: ignore[reportIncompatibleVariableOverride]
        # Hash the sort key and not the values, since the hash of None may be an address.
        return hash(self._rank())

    def __lt__(self, other: FormerKey) -> bool:
        """Order two keys, for an app whose sets are read in sorted order (codec/set_order.py)."""
        return self._rank() < other._rank()

    def _rank(self) -> tuple[Any, ...]:
        return sort_key((*vars(self).values(),))


@define(eq=False, slots=False)
class FormerState:
    """The implementation of `former` and `take_timers` (migration.py) during one upgrade."""

    _judge: Judge
    _former_timers: FormerTimers
    _successors: TimerSuccessors
    _is_strict: bool
    _by_name: bool
    """Whether enum members and NamedTuple fields are matched by name."""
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
        new_type, key = self._identify(actor)
        instances = judge.state.actors.get(new_type.id)
        stored = instances.get(key) if instances else None
        if stored is None:
            raise ContextMisuse(f"{named(new_type, key)} did not exist in the previous build")
        self.seen[new_type.id].add(key)
        old_type = judge.old.actor_types[new_type.id]
        # The judge's check of this type knows which fields an upcaster has rewritten.
        check = judge.checks.get(new_type.id)

        def read(name: str) -> object:
            if name not in old_type.versions.fields:
                self.lacked_a_field = True
                raise AttributeError(f"{old_type.name} had no field {name!r} in the previous build")
            if check is not None and key in check.findings.rewritten.get(name, ()):
                self._refuse(
                    f"a migration asks `former` for the field {name} of {named(new_type, key)}, which "
                    "an upcaster has changed, and would get the unconverted value: read it from "
                    "the actor, or first activate a release that has the upcaster and not the "
                    "migration"
                )
            # Only a field that the release converts or removes is sure to have its old value in
            # `stored` on every replica.
            is_kept = old_type.version == new_type.version and name in new_type.versions.fields
            is_converted = not is_kept or judge.loses_within(new_type.id, name)
            if self._is_strict and not is_converted:
                self._refuse(
                    f"a migration asks `former` for {new_type.name}.{name}, which this release keeps, so "
                    "there is no copy of its old value: read it from the actor, before you change it"
                )
            value = getattr(stored if is_converted else actor, name)
            if holds_objects(value):
                self._refuse(
                    f"a migration asks `former` for the field {name} of {named(new_type, key)}, which "
                    "holds shared or undeclared objects: keep the field in this release and read it "
                    "from the actor, or convert it with an upcaster"
                )
            return self._copy(value)

        return FormerFields(read)

    def _refuse(self, reason: str) -> None:
        self._refusal = reason
        self.check_reads()

    def check_reads(self) -> None:
        """Raise BuildRefused if `former` has refused a read, even if the migration has caught that
        error."""
        if self._refusal:
            raise BuildRefused(self._refusal)

    def take_timers(self, actor: Any, method: str) -> list[FormerTimer]:
        """Implement `take_timers`: cancel and return this actor's timers for a former method."""
        new_type, key = self._identify(actor)
        message_id = self._timer_ids.get((new_type.id, method))
        if message_id is None:
            return []  # A cluster that has skipped releases may never have had the method.
        if message_id not in self._timers:
            by_key = self._timers[message_id] = {}
            for timer in self._former_timers.with_messages({message_id}):
                by_key.setdefault(timer.key, []).append(timer)
        pending = map(self._former_timers.with_details, self._timers[message_id].pop(key, ()))
        taken = [self._successors.note_taken(timer, self._describe(timer)) for timer in pending]
        for former_timer in taken:
            actor.context.cancel_timer(former_timer.id)
        return sorted(taken, key=lambda timer: (timer.due, timer.id))

    def restore_timer(self, timer: FormerTimer, method: str, arguments: dict[str, Any]) -> None:
        """Implement `restore_timer`, which a migration itself cannot use."""
        raise ContextMisuse("`restore_timer` works only in the @inverse of a migration")

    def _identify(self, actor: Any) -> tuple[ActorType, bytes]:
        if not isinstance(actor, _native.ActorBase):
            raise ContextMisuse(f"give an actor, as in Account.at(key), not {type(actor).__name__}")
        new = self._judge.new.actor_type(type(actor))
        return new, new.encode_key(cast(Any, actor).key)

    @cached_property
    def _timer_ids(self) -> dict[tuple[int, str], int]:
        """The message ids of the previous build's timer methods, by actor type and method name."""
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
        """Make the function that copies values of a former class into the new build's classes."""
        copy = self._copy
        heir = self._classes.get(cls.__name__)
        if Enum in cls.__mro__:
            enum_heir = heir if heir and issubclass(heir, Enum) else None
            return cache(partial(self._member, enum_heir))
        if is_record(cls):
            return self._record_copier(cls, heir)
        if hasattr(cls, "_fields"):  # A NamedTuple.
            return self._tuple_copier(cls, heir if hasattr(heir, "_fields") else None)
        for mapping in MAPPINGS:
            if mapping in cls.__mro__:
                return lambda items: mapping({copy(key): copy(item) for key, item in items.items()})
        for collection in COLLECTIONS:
            if collection in cls.__mro__:
                return lambda items: collection(map(copy, items))
        for kind in SETS:
            # Sort the members, since a set's own order depends on what a replica has done before.
            if kind in cls.__mro__:
                return lambda items: kind(map(copy, in_order([*items])))
        return lambda scalar: scalar

    def _member(self, heir: type | None, member: Enum) -> object:
        """Return the new enum's member for a former one, or the former member's value if there is
        none."""
        value = member.value
        shown = f"{type(member).__name__}.{member.name}"
        if heir is None:
            for new_class in self._new_classes:  # The enum may have been renamed to this one.
                if issubclass(new_class, Enum) and would_misread(member, new_class):
                    self._refuse_misreading(
                        f"a migration reads {shown} as its value, {value!r}, which is another "
                        f"member of {new_class.__name__}: keep the class {type(member).__name__} in "
                        "the migration's module, and convert its members by name"
                    )
            return value
        same_name = namesake(member, heir)
        same_value = holder_of(value, heir)
        if same_name is not None and self._by_name:
            return same_name
        if same_value is not None and same_value is not same_name:
            self._refuse_misreading(
                f"a migration reads {shown}, whose value {value!r} now stands for {same_value.name}: "
                "keep each member's name and value (a renamed one needs an alias, OLD = NEW)"
            )
        return value if same_value is None else same_value

    def _tuple_copier(self, cls: Any, heir: Any) -> Callable[[Any], object]:
        """Make the copier for a NamedTuple. If the heir's fields do not match, the copy is a
        namespace."""
        copy = self._copy
        if heir is None:
            for new_class in self._new_classes:  # The class may have been renamed to this one.
                if is_named_tuple(new_class) and would_misplace(cls, new_class):
                    self._refuse_misreading(
                        f"a migration reads a {cls.__name__}, whose fields have other places in "
                        f"{new_class.__name__}: keep the name of the class in this release"
                    )
            return lambda items: cls(*map(copy, items))
        new_names: list[Any] = new_field_names(cls, heir)
        if not self._by_name:
            return lambda items: heir(*map(copy, items))
        loses_field = None in new_names
        if loses_field or not {*heir._fields} <= {*new_names, *heir._field_defaults}:
            # The heir cannot take all old fields, or needs one that the old class lacks.
            namespace = type(cls.__name__, (FormerKey,), {})
            return lambda items: namespace(**dict(zip(cls._fields, map(copy, items), strict=True)))
        return lambda items: heir(**dict(zip(new_names, map(copy, items), strict=True)))

    def _record_copier(self, cls: type, heir: type | None) -> Callable[[Any], object]:
        """Make the copier for a record. The copy is an instance of the heir if that can hold all of
        it, and otherwise a namespace.

        The heir is filled by decoding the old record's bytes. If those would be misread only
        because enum members or NamedTuple fields have moved, the fields are copied by name first.
        """
        is_hashable = cast(object, cls.__hash__) is not None
        namespace = type(cls.__name__, (FormerKey,), {}) if is_hashable else SimpleNamespace

        def as_namespace(record: object) -> object:
            return namespace(**self._fields(record))

        if heir is None or not is_record(heir):
            return as_namespace
        old_schema, old_class = _schema_of(cls)
        new_schema, new_class = _schema_of(heir)
        if losing_fields(old_schema, new_schema, old_class, new_class):
            return as_namespace
        decode = state_decoder(heir)

        def by_name(record: object) -> object:
            fields = self._fields(record)
            try:
                return decode(encode(fields))
            # An enum member or a NamedTuple field has no counterpart by name.
            except TypeError, msgspec.ValidationError:
                return namespace(**fields)

        comparison = FieldComparison(old_schema, new_schema, compares_names=self._by_name)
        faults = [fault for fault in comparison.fields(old_class, new_class, "") if fault.breaks]
        if faults:
            only_names_differ = self._by_name and all(fault.is_about_names for fault in faults)
            return by_name if only_names_differ else as_namespace
        return lambda record: decode(encode_body(record))

    def _refuse_misreading(self, reason: str) -> None:
        """Refuse a value that matching by number or by position would turn into something with
        another name. Older rules allow that."""
        if self._by_name:
            self._refuse(reason)

    @cached_property
    def _new_classes(self) -> list[type]:
        """The classes in the new build's state and messages that the previous build lacked."""
        known = {cls.__name__ for cls in _stored_classes(self._judge.old)}
        return [cls for cls in _stored_classes(self._judge.new) if cls.__name__ not in known]

    @cached_property
    def _classes(self) -> dict[str, type]:
        """The new build's classes by name: those of its state and its messages, and then those in
        the modules of its migrations."""
        new = self._judge.new
        modules = (route.method.function.__globals__ for route in new.migrations.values())
        global_values = [value for module in modules for value in module.values()]
        found = [*_stored_classes(new, with_tuples=self._by_name), *global_values]
        # The order is reversed so that the first class of each name wins.
        return {cls.__name__: cls for cls in reversed(found) if isinstance(cls, type)}


def _stored_classes(app: App, *, with_tuples: bool = True) -> list[type]:
    """List the records and the enums inside an App's actors and messages, and then the
    NamedTuples."""
    description = Description()
    roots = [*(actor.cls for actor in app.actor_types.values()), *app.messages.values()]
    for info in msgspec.inspect.multi_type_info(roots):
        description.body(info)
    return description.described + (description.named_tuples if with_tuples else [])


def _schema_of(cls: type) -> tuple[Schema, Schema]:
    """Return the schema of the classes inside a class, and the description of the class itself."""
    description = Description()
    body = description.body(msgspec.inspect.type_info(cls)) | {"name": cls.__name__}
    return {"classes": description.classes, "enums": description.enums}, body
