"""Draws a case from a seed."""

import math
from decimal import Decimal
from random import Random

from attrs import evolve

from .cases import FIELD_CHANGES, GUARDS, ActorType, Call, Case, Field
from .field_types import (
    FLAVORS,
    INT,
    NONE,
    STR,
    Choice,
    Class,
    Enumeration,
    Items,
    Itself,
    Mapping,
    NamedTuple,
    NoItems,
    Scalar,
    Tuple,
    TypedDict,
    Union,
    draw_comparable,
    without_none,
)
from .fix_orders import FIX, fix_can_carry
from .interruptions import INTERRUPTIONS
from .names import ACTOR_BASE, Names
from .readers import READERS
from .routes import ROUTES
from .scalars import SCALARS
from .searches import has_items
from .sources import SOURCES
from .text_keys import PARTS, text_of_key
from .undeclared import (
    DIARIES,
    ENTRY_CHANGES,
    BareDict,
    BareList,
    BaseModel,
    Diary,
    TupleEnum,
    Untyped,
)

FIELD, NESTED, KEY, MEMBER = "a field", "a nested value", "a dict's key", "a set's member"
MODELLED, UNTYPED, JSON = "a field of a model", "a value under Any", "a value of JSON"
"""The places in which a type may stand."""
JSON_SCALARS = ("None", "bool", "int", "float", "str")
ACTOR_KEYS = ("str", "int", "bytes", "UUID")
COLLECTIONS = ("deque", "defaultdict", "Counter")
"""In a union, their only alternative is None."""
SIZES = {"in-process": (3, 12), "replicas": (5, 30)}
"""At most so many fields in an actor, and steps in a history. A replica is costly to start."""


class TypeDrawer:
    def __init__(self, rng, names):
        self.rng, self.names = rng, names

    def draw(self, place, depth):
        kinds = [kind for kind, (places, _) in KINDS.items() if place in places]
        kinds += ["URL"] * 3 * (place == MODELLED)  # It has no other place.
        is_leaf = depth == 0 or self.rng.random() < 0.35
        kind = self.rng.choice([kind for kind in kinds if (kind in LEAVES) == is_leaf])
        return KINDS[kind][1](self, NESTED if place == FIELD else place, depth - 1)

    def key(self, place):
        """Of a dict or a set whose type is not declared."""
        others = [] if place == JSON else ["int", "date", "UUID", "bytes"]
        return Scalar(self.rng.choice(["str", "str", *others]))

    def constants(self):
        pool = self.rng.choice([(0, 1, -7, 2**40), ("a", "A", "", "two words", 'q"\\', "7")])
        return tuple(self.rng.sample(pool, self.rng.randint(1, 3)))

    def enum(self, place, depth):
        values = self.constants()
        base = self.rng.choice(["Enum", "StrEnum" if isinstance(values[0], str) else "IntEnum"])
        members = tuple(zip(("RED", "red", "default"), values, strict=False))
        if place in SENT and base == "Enum" and len(values) > 1:
            tuples = tuple((name, (value, name, None)) for name, value in members)
            return TupleEnum(self.names.of_class(), base, tuples)
        return Enumeration(self.names.of_class(), base, members)

    def tuple(self, place, depth):
        return Tuple(tuple(self.draw(place, depth) for _ in range(self.rng.randint(1, 3))))

    def record(self, place, depth, fields_min=1):
        if place == MODELLED or (place == NESTED and self.rng.random() < 0.25):
            model = self.structure(BaseModel, MODELLED, depth)
            return evolve(model, has_computed=len(model.fields) != 2)
        flavor, scope = "frozen" if place == MEMBER else self.rng.choice(list(FLAVORS)), []
        types = [self.draw(place, depth) for _ in range(self.rng.randint(fields_min, 3))]
        fields = tuple((self.names.of_member(scope), type_) for type_ in types)
        record = Class(self.names.of_class(), fields, flavor)
        is_tree = place != MEMBER and self.rng.random() < 0.25
        return self.tree(record, self.names.of_member(scope)) if is_tree else record

    def tree(self, record, name):
        """The record with one more field, which holds up to two levels of its own class."""
        branches = NoItems(self.rng.choice(["list", "sequence", "deque"]), NONE)
        for _ in range(2):
            inner = Itself(record.name, (*record.fields, (name, branches)), record.flavor)
            branches = Items(branches.kind, inner)
        return evolve(record, fields=(*record.fields, (name, branches)))

    def structure(self, cls, place, depth):
        scope, types = [], [self.draw(place, depth) for _ in range(self.rng.randint(1, 3))]
        fields = tuple((self.names.of_member(scope), type_) for type_ in types)
        return cls(self.names.of_class(), fields)

    def untyped(self, place, depth):
        spelling = self.rng.choice(["Any", "Any", "object", "Json", "list", "dict"])
        values = self.draw(JSON if spelling == "Json" else UNTYPED, depth + 1)
        if spelling == "list":
            return BareList("list", Untyped("Any", values))
        if spelling == "dict":
            return BareDict("dict", Untyped("Any", self.key(UNTYPED)), Untyped("Any", values))
        return Untyped(spelling, values)

    def text_key(self):
        kinds = self.rng.choices([*PARTS, "enum"], k=self.rng.randint(1, 3))
        parts = tuple(self.enum(KEY, 0) if kind == "enum" else Scalar(kind) for kind in kinds)
        if parts[0].kind == "enum" and parts[0].family == "text":
            return parts[0]
        if self.rng.random() < 0.7:
            return Tuple(parts)
        scope = []
        fields = tuple((self.names.of_member(scope), part) for part in parts)
        return NamedTuple(self.names.of_class(), fields)

    def union(self, place, depth):
        wanted = self.rng.choice([1, 1, 2, 3])
        if place in (NESTED, MEMBER, MODELLED) and self.rng.random() < 0.3:
            parts = [self.record(place, depth, fields_min=0) for _ in range(2)]
        else:
            parts = []
        while len(parts) < wanted:
            part = self.draw(place, depth)
            if place in (KEY, MEMBER) and part.kind == "enum" and part.base == "IntEnum":
                part = evolve(part, base="Enum")  # Its 1 would be the same key as True or 1.0.
            if part.kind in COLLECTIONS or isinstance(part, TupleEnum):
                return Union((part, NONE))
            taken = {other.family for other in parts} | {"union", "None"}
            if part.family not in taken and not {"class", "object"} <= {*taken, part.family}:
                parts.append(part)
        if place == KEY and {"bool", "float"} & {
            part.family for part in parts
        }:  # Refused with enums.
            parts = [part for part in parts if (part.kind, part.family) != ("enum", "int")]
        return Union((*parts, *[NONE] * (len(parts) == 1 or self.rng.random() < 0.3)))


def _items(kind):
    return lambda drawer, place, depth: Items(kind, drawer.draw(place, depth))


def _set(kind):
    def draw(drawer, place, depth):
        return Items(kind, drawer.key(place) if place == UNTYPED else drawer.draw(MEMBER, depth))

    return draw


def _mapping(kind):
    def draw(drawer, place, depth):
        is_declared = place not in (UNTYPED, JSON)
        key = drawer.draw(KEY, min(depth + 1, 1)) if is_declared else drawer.key(place)
        return Mapping(kind, key, INT if kind == "Counter" else drawer.draw(place, depth))

    return draw


def _structure(cls):
    return lambda drawer, place, depth: drawer.structure(cls, place, depth)


def _table(drawer, place, depth):
    key = Scalar(drawer.rng.choice(["str", "int", "bytes"]))
    return Mapping("Table", key, drawer.draw(place, depth))


def _places_of(scalar):
    if scalar == "URL":
        return (MODELLED,)
    places = EVERYWHERE if SCALARS[scalar].is_ordered else (*SENT, KEY)
    return *places, *[UNTYPED] * (scalar != "ZoneInfo"), *[JSON] * (scalar in JSON_SCALARS)


VALUES = FIELD, NESTED
SENT = *VALUES, MODELLED
EVERYWHERE = *SENT, KEY, MEMBER
LEAVES = {
    **{kind: (_places_of(kind), lambda *_, kind=kind: Scalar(kind)) for kind in SCALARS},
    "enum": (EVERYWHERE, TypeDrawer.enum),
    "literal": (EVERYWHERE, lambda drawer, place, depth: Choice(drawer.constants())),
}
KINDS = {
    **LEAVES,
    "list": ((*SENT, UNTYPED, JSON), _items("list")),
    "sequence": ((*EVERYWHERE, UNTYPED), _items("sequence")),
    "set": ((*SENT, UNTYPED), _set("set")),
    "frozenset": ((*SENT, UNTYPED), _set("frozenset")),
    "tuple": ((*EVERYWHERE, UNTYPED), TypeDrawer.tuple),
    "deque": (VALUES, _items("deque")),
    "dict": ((*SENT, UNTYPED, JSON), _mapping("dict")),
    **{kind: (VALUES, _mapping(kind)) for kind in ("defaultdict", "Counter")},
    "NamedTuple": ((*VALUES, KEY, MEMBER), _structure(NamedTuple)),
    "TypedDict": (VALUES, _structure(TypedDict)),
    "Table": ((FIELD,), _table),
    "class": ((*SENT, MEMBER), TypeDrawer.record),
    "union": ((*EVERYWHERE, UNTYPED, JSON), TypeDrawer.union),
    "any": (SENT, TypeDrawer.untyped),
}
"""By kind of type: the places in which the manual allows it, and how to draw one."""


def draw_case(seed, mode):
    rng = Random(f"{mode} {seed}")
    names, (fields_max, steps_max) = Names(rng), SIZES[mode]
    actors = tuple(_draw_actor(rng, names, fields_max) for _ in range(rng.randint(1, 2)))
    keys = [[_draw_key(rng, actor) for _ in range(3)] for actor in actors]
    count = rng.randint(steps_max // 2, steps_max)
    steps = [_draw_call(rng, mode, actors, keys) for _ in range(count)]
    for name, interruption in INTERRUPTIONS.items():
        if rng.random() < interruption.shares.get(mode, 0):
            steps.insert(at := rng.randint(1, len(steps)), name)
            if interruption.retries:
                dropped = _draw_call(rng, mode, actors, keys, rejected_by=interruption.retries)
                steps.insert(rng.randint(0, at), dropped)
    actors = tuple(_admitting(actor, number, steps) for number, actor in enumerate(actors))
    readers = [name for name, row in READERS.items() if rng.random() < row.shares.get(mode, 0)]
    return Case(
        mode, actors, tuple(steps), tuple(readers), seed, waits_for_timers=rng.random() < 0.5
    )


def _admitting(actor, number, steps):
    """The actor type, with `Unbounded` on each field that gets NaN or an infinity."""
    calls = [step for step in steps if isinstance(step, Call) and step.actor == number]
    fields = []
    for at, field in enumerate(actor.fields):
        values = [field.default, *(call.value for call in calls if call.field == at)]
        is_needed = not all(_is_finite(field.type, value) for value in values)
        fields.append(evolve(field, is_unbounded=field.is_unbounded or is_needed))
    return evolve(actor, fields=tuple(fields))


def _is_finite(type_, value):
    if isinstance(value, float | Decimal):
        return math.isfinite(value)
    return all(_is_finite(*child) for child in type_.children(value))


def _draw_key(rng, actor):
    key = actor.declared_key.draw(rng)
    if actor.text_key:
        return text_of_key(actor.text_key, key)
    return key if actor.key.kind != "int" or -(2**63) <= key < 2**63 else _draw_key(rng, actor)


def _draw_actor(rng, names, fields_max):
    name, is_plain, scope = names.of_class(), rng.random() < 0.65, []
    count = rng.randint(1, fields_max)
    fields = tuple(_draw_field(rng, names, scope, is_plain) for _ in range(count))
    actor = ActorType(name, Scalar(rng.choice(ACTOR_KEYS)), is_plain, fields, rng.random() < 0.3)
    if is_plain and rng.random() < 0.3:
        actor = evolve(actor, key=STR, text_key=TypeDrawer(rng, names).text_key())
    has_mixin, needs_creating = (is_plain and rng.random() < 0.3 for _ in range(2))
    if rng.random() < 0.5:
        diary = Diary(f"{name}Entry", rng.choice([*DIARIES]), rng.choice(ENTRY_CHANGES))
        actor = evolve(actor, diary=diary)
    return evolve(actor, has_mixin=has_mixin, needs_creating=needs_creating)


def _draw_field(rng, names, scope, is_plain):
    type_, index = TypeDrawer(rng, names).draw(FIELD, rng.randint(1, 3)), ""
    default = type_.plainest() if rng.random() < 0.6 else type_.draw(rng)
    if is_plain and can_be_indexed(type_) and rng.random() < 0.8:
        index = rng.choice(["plain", "ordered", "unique", "none"])
        if has_items(type_) and index != "none":
            index = "plain"
        default = draw_comparable(type_, rng)
    if index == "unique":
        type_, default = Union((without_none(type_), NONE)), None
    changes = [change for change in FIELD_CHANGES if rng.random() < 0.25]
    if type_.kind == "Table":  # Only a field can be one.
        changes = [change for change in changes if change != "copy it into a list"]
    name, method = (names.of_member(scope, ACTOR_BASE * is_plain) for _ in range(2))
    name = "_" * (rng.random() < 0.1) + name
    argument, event = names.of_member([]), names.of_class()
    is_private = rng.random() < 0.2
    field = Field(name, type_, default, method, argument, event, index, is_private, tuple(changes))
    allow = rng.choice(list(GUARDS)) if rng.random() < 0.4 else ""
    field = evolve(field, frees=rng.random() < 0.3)
    return evolve(
        field, is_constrained=rng.random() < 0.2, allow=allow, is_unbounded=rng.random() < 0.5
    )


def can_be_indexed(type_):
    value = without_none(type_).item if has_items(type_) else without_none(type_)
    if any(isinstance(part, TupleEnum) for part in value.walk()):
        return False
    if value.kind in ("tuple", "NamedTuple"):
        return all(part.kind in (*PARTS, "enum", "literal") for part in value.parts)
    return value.kind in LEAVES.keys() - {"None", "ZoneInfo"}


def _draw_call(rng, mode, actors, keys, rejected_by=""):
    number = rng.randrange(len(actors))
    field_number = rng.randrange(len(actors[number].fields))
    field = actors[number].fields[field_number]
    value = draw_comparable(field.type, rng) if field.index else field.type.draw(rng)
    while True:
        source = rng.choice([name for name, row in SOURCES.items() if mode in row.modes])
        route = rng.choice(["put", "merge"] if rng.random() < 0.4 else list(ROUTES))
        if rng.random() < 0.2 and fix_can_carry(Call(FIX, "put", 0, None, 0, value), field):
            source, route = FIX, "put"  # So few values fit that it would hardly ever be drawn.
        ending = "succeed" if rng.random() < 0.55 else rng.choice(ROUTES[route].endings)
        if rejected_by:
            route, ending = rejected_by, "reject"
        call = Call(source, route, number, rng.choice(keys[number]), field_number, value, ending)
        # The command that signals a user's leaving needs the actor.
        is_gone = actors[number].needs_creating and (source, route) == ("onLeave", "delete")
        needs_plain = route in ("roll_call", "give_up", "delegate") and not actors[number].is_plain
        if is_possible(call, field) and not is_gone and not needs_plain:
            return call


def is_possible(call, field):
    """Whether the source can carry the call, and the manual says how it ends."""
    if field.index == "unique" and ROUTES[call.route].later == "schedule":
        return False  # A rejected run would not cancel its schedule.
    if field.index == "unique" and call.ending == "store a wrong value":
        return False  # A duplicate would make it both a failure and a rejection.
    return SOURCES[call.source].can_carry(call, field)
