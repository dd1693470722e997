"""The types of fields. Each draws its values, writes them for a request, and checks what a reader
shows against one of them. drawing.py puts them together."""

import ast
import json
from contextlib import suppress

from attrs import frozen

from .findings import Wrong, pair_in_any_order
from .formats import parse_json
from .scalars import SCALARS
from .values import Member, Record, is_json, source

ITEMS_MAX = 3
NANS = ("nan", "Decimal('NaN')")


class Type:
    """A subclass has `kind`, `family`, `annotation`, `draw`, `plainest`, `holds` and `is_shown`."""

    parts = ()
    """The types directly inside this one."""
    is_open = False
    """Whether an actor stores its values as what they are, whatever they declare inside."""

    def walk(self):
        """This type and all inside it, innermost first."""
        for part in self.parts:
            yield from part.walk()
        yield self

    def children(self, value):
        """The values directly inside a value, as (type, value)."""
        return []

    def smaller(self, value):
        """Values like this one, with something left out."""
        return []

    def definition(self):
        """The source of the class that this type needs, if any."""
        return ""

    def fits_json(self, value):
        """Whether a request can hold the value. By the manual, an array that could be a list or
        the pairs of a dict is the list, and "inf" is text if it can be."""
        return all(type_.fits_json(item) for type_, item in self.children(value))

    def to_javascript(self, value):
        return json.dumps(self.to_json(value))

    def unmarked(self, value, shown):
        """An undeclared value as it would be shown if its type were declared."""
        return shown

    def without_marks(self, value, shown, format):
        has_marks = isinstance(shown, dict) and any(name.startswith("$") for name in shown)
        return self.unmarked(value, shown) if has_marks or not format.is_for_people else shown

    def check(self, value, shown, format):
        """Raise Wrong, which names the innermost kind that differs, unless `shown` is the value."""
        if self.is_open and format.is_state:
            format = format.under_any()
        readings = [shown]
        if format.is_text and isinstance(shown, str):
            readings += _readings_of(shown)
        error = Wrong(f"wrong {self.kind}", f"{shown!r}, expected {source(value)}")
        for reading in readings:
            try:
                if format.names_classes:
                    reading = self.without_marks(value, reading, format)
                if self.is_shown(value, reading, format):
                    return
            except Wrong as inner:
                error = inner
            except ValueError, TypeError, ArithmeticError:
                continue
        raise error


def _readings_of(text):
    """What a string may stand for, where only strings are possible."""
    readings = []
    with suppress(Wrong):
        readings.append(parse_json(text))
    if text in ("True", "False", "None") or text.startswith("["):
        with suppress(ValueError, SyntaxError):
            readings.append(ast.literal_eval(text))
    return readings


def _marked(shown, cls, part=None):
    """That part of an object which names this class, or all its attributes."""
    if not isinstance(shown, dict) or shown.get("$class") != cls:
        raise ValueError(f"it is not marked as a {cls}")
    return shown.get(part) if part else {name: shown[name] for name in shown if name != "$class"}


def _check_all(children, shown, format):
    if not isinstance(shown, list) or len(shown) != len(children):
        return False
    for (type_, value), item in zip(children, shown, strict=True):
        type_.check(value, item, format)
    return True


def _has_nan(value):
    if isinstance(value, Record):
        return _has_nan(value.fields)
    if isinstance(value, tuple | frozenset):
        return any(map(_has_nan, value))
    return repr(value) in NANS


def draw_comparable(type_, rng):
    """A value that equals itself, as a dict's key and an indexed value must."""
    while _has_nan(value := type_.draw(rng)):
        pass
    return value


@frozen
class Scalar(Type):
    kind: str

    @property
    def family(self):
        return SCALARS[self.kind].family

    def annotation(self):
        return SCALARS[self.kind].annotation

    def draw(self, rng):
        row = SCALARS[self.kind]
        return rng.choice(row.edges) if rng.random() < 0.7 else row.random(rng)

    def plainest(self):
        return SCALARS[self.kind].edges[0]

    def holds(self, value):
        return type(value) is SCALARS[self.kind].cls

    def is_shown(self, value, shown, format):
        return SCALARS[self.kind].is_shown(value, shown, format)

    def unmarked(self, value, shown):
        cls = SCALARS[self.kind].annotation.rpartition(".")[2]
        return shown if is_json(value) else _marked(shown, cls, "$value")

    def to_json(self, value):
        return SCALARS[self.kind].to_json(value)

    def to_javascript(self, value):
        return (SCALARS[self.kind].to_javascript or super().to_javascript)(value)


@frozen
class Choice(Type):
    """A `Literal` of strings or of integers."""

    values: tuple
    kind = "literal"

    @property
    def family(self):
        return "text" if isinstance(self.values[0], str) else "int"

    def annotation(self):
        return f"Literal[{', '.join(map(repr, self.values))}]"

    def draw(self, rng):
        return rng.choice(self.values)

    def plainest(self):
        return self.values[0]

    def holds(self, value):
        return type(value) is type(self.values[0])

    def is_shown(self, value, shown, format):
        return shown == value and type(shown) is not bool

    def to_json(self, value):
        return value


@frozen
class Enumeration(Type):
    name: str
    base: str
    members: tuple  # Of (name, value).
    kind = "enum"

    @property
    def family(self):
        return "text" if isinstance(self.members[0][1], str) else "int"

    def annotation(self):
        return self.name

    def definition(self):
        lines = [f"    {name} = {value!r}" for name, value in self.members]
        return "\n".join([f"class {self.name}(enum.{self.base}):", *lines])

    def draw(self, rng):
        return Member(self.name, rng.choice(self.members)[0])

    def plainest(self):
        return Member(self.name, self.members[0][0])

    def holds(self, value):
        return isinstance(value, Member) and value.cls == self.name

    def is_shown(self, value, shown, format):
        return shown == self.to_json(value) and type(shown) is not bool

    def to_json(self, value):
        return dict(self.members)[value.name]

    def unmarked(self, value, shown):
        return dict(self.members).get(_marked(shown, self.name, "$value"))


@frozen
class Items(Type):
    """Any number of one type: a list, a deque, a set, a frozenset, or a `sequence`, which is a
    tuple. The model holds a deque as a list."""

    kind: str
    item: Type
    family = "array"

    @property
    def parts(self):
        return (self.item,)

    @property
    def cls(self):
        return {"list": list, "deque": list, "sequence": tuple, "set": set, "frozenset": frozenset}[
            self.kind
        ]

    @property
    def is_set(self):
        return self.cls in (set, frozenset)

    @property
    def class_name(self):
        return "deque" if self.kind == "deque" else self.cls.__name__

    def annotation(self):
        return f"{self.class_name}[{self.item.annotation()}{', ...' * (self.cls is tuple)}]"

    def draw(self, rng):
        return self.cls(self.item.draw(rng) for _ in range(rng.randint(0, ITEMS_MAX)))

    def plainest(self):
        return self.cls()

    def holds(self, value):
        return type(value) is self.cls

    def children(self, value):
        return [(self.item, item) for item in (sorted(value, key=source) if self.is_set else value)]

    def smaller(self, value):
        items = [item for _, item in self.children(value)]
        for at, item in enumerate(items):
            for replacement in ([], *([less] for less in self.item.smaller(item))):
                yield self.cls([*items[:at], *replacement, *items[at + 1 :]])

    def unmarked(self, value, shown):
        return shown if self.kind == "list" else _marked(shown, self.class_name, "$items")

    def is_shown(self, value, shown, format):
        if not self.is_set:
            return _check_all(self.children(value), shown, format)
        if format.is_javascript and not format.is_undeclared:
            shown = dict(shown).get("$Set")
        if not isinstance(shown, list):
            return False
        pair_in_any_order("members", value, shown, lambda *pair: self.item.check(*pair, format))
        return True

    def to_json(self, value):
        return [type_.to_json(item) for type_, item in self.children(value)]

    def to_javascript(self, value):
        items = ", ".join(type_.to_javascript(item) for type_, item in self.children(value))
        return f"new Set([{items}])" if self.is_set else f"[{items}]"


@frozen
class Tuple(Type):
    parts: tuple
    kind = "tuple"
    family = "array"

    def annotation(self):
        return f"tuple[{', '.join(part.annotation() for part in self.parts)}]"

    def draw(self, rng):
        return tuple(part.draw(rng) for part in self.parts)

    def plainest(self):
        return tuple(part.plainest() for part in self.parts)

    def holds(self, value):
        return type(value) is tuple

    def children(self, value):
        return list(zip(self.parts, value, strict=True))

    def unmarked(self, value, shown):
        return _marked(shown, "tuple", "$items")

    def is_shown(self, value, shown, format):
        return _check_all(self.children(value), shown, format)

    def to_json(self, value):
        return [type_.to_json(item) for type_, item in self.children(value)]

    def to_javascript(self, value):
        return f"[{', '.join(type_.to_javascript(item) for type_, item in self.children(value))}]"


@frozen
class Mapping(Type):
    """A `dict`, a `defaultdict`, a `Counter`, or a `Table`, which is a dict in messages."""

    kind: str
    key: Type
    item: Type
    family = "object"

    @property
    def parts(self):
        return self.key, self.item

    def annotation(self):
        if self.kind == "Counter":
            return f"Counter[{self.key.annotation()}]"
        name = "dict" if self.kind == "Table" else self.kind
        return f"{name}[{self.key.annotation()}, {self.item.annotation()}]"

    def draw(self, rng):
        count = rng.randint(0, ITEMS_MAX)
        return {draw_comparable(self.key, rng): self.item.draw(rng) for _ in range(count)}

    def plainest(self):
        return {}

    def holds(self, value):
        return type(value) is dict

    def children(self, value):
        return [child for pair in value.items() for child in zip(self.parts, pair, strict=True)]

    def smaller(self, value):
        for key, item in value.items():
            yield {other: value[other] for other in value if other is not key}
            yield from (value | {key: less} for less in self.item.smaller(item))

    def unmarked(self, value, shown):
        """A key of the app's that begins with `$` has a second one."""
        cls = "dict" if self.kind == "Table" else self.kind
        if cls == "dict" and all(type(key) is str for key in value):
            return {key.removeprefix("$"): item for key, item in dict(shown).items()}
        return _marked(shown, cls, "$items")

    def is_shown(self, value, shown, format):
        if format.is_javascript and not format.is_undeclared:
            shown = dict(shown).get("$Map")
        is_object = isinstance(shown, dict)
        pairs = list(shown.items()) if is_object else shown
        if not isinstance(pairs, list) or len(pairs) != len(value):
            return False

        def check(expected, pair):
            key, item = pair
            loses_sign = format.is_javascript and repr(expected[0]) == "-0.0"  # In any Map.
            expected_key = 0.0 if loses_sign else expected[0]
            self.key.check(expected_key, key, format.for_names() if is_object else format)
            self.item.check(expected[1], item, format)

        if format.is_jsonb:
            pair_in_any_order("items", value.items(), pairs, check)
        else:
            for expected, pair in zip(value.items(), pairs, strict=True):
                check(expected, pair)
        return True

    def to_json(self, value):
        pairs = [[self.key.to_json(key), self.item.to_json(item)] for key, item in value.items()]
        return dict(pairs) if self.key.family in ("text", "int") else pairs

    def to_javascript(self, value):
        pair = Tuple(self.parts)
        return f"new Map([{', '.join(map(pair.to_javascript, value.items()))}])"


FLAVORS = {
    "dataclass": "@dataclass",
    "slots": "@dataclass(slots=True)",
    "frozen": "@dataclass(frozen=True)",
    "state": "@state",
    "attrs": "@attrs.define",
}


@frozen
class Class(Type):
    """A class with fields. The model describes messages and actors with it too."""

    name: str
    fields: tuple  # Of (name, type).
    flavor: str = "declared"
    """One of `FLAVORS`, unless it is a message or an actor."""
    kind = "class"
    family = "class"

    @property
    def parts(self):
        return tuple(type_ for _, type_ in self.fields)

    @property
    def is_open(self):
        """A record is open as a whole if it holds a model. An actor and a message never are."""
        is_stored = self.kind != "class" or self.flavor != "declared"
        return is_stored and any(getattr(each, "flavor", "") == "model" for each in self.walk())

    def annotation(self):
        return self.name

    def unmarked(self, value, shown):
        return _marked(shown, self.name)

    def definition(self):
        lines = [
            f"    {name}: {type_.annotation()}"
            + f" = {source(type_.plainest())}" * (self.flavor == "state")
            for name, type_ in self.fields
        ]
        return "\n".join([FLAVORS[self.flavor], f"class {self.name}:", *(lines or ["    pass"])])

    def of(self, *values):
        return Record(self.name, tuple(zip(dict(self.fields), values, strict=True)))

    def draw(self, rng):
        return self.of(*(part.draw(rng) for part in self.parts))

    def plainest(self):
        return self.of(*(part.plainest() for part in self.parts))

    def holds(self, value):
        return isinstance(value, Record) and value.cls == self.name

    def children(self, value):
        values = dict(value.fields)
        return [(type_, values[name]) for name, type_ in self.fields]

    def smaller(self, value):
        values = [item for _, item in self.children(value)]
        for at, (type_, item) in enumerate(self.children(value)):
            for less in (type_.plainest(), *type_.smaller(item)):
                yield self.of(*values[:at], less, *values[at + 1 :])

    def is_shown(self, value, shown, format):
        if not isinstance(shown, dict) or shown.get("$type", self.name) != self.name:
            return False
        fields = {name: item for name, item in shown.items() if name != "$type"}
        if fields.keys() == dict(self.fields).keys():
            return _check_all(
                self.children(value), [fields[name] for name, _ in self.fields], format
            )
        return format.is_sql and _check_all(self.children(value), [*fields.values()], format)

    def to_json(self, value):
        pairs = zip(dict(self.fields), self.children(value), strict=True)
        return {name: type_.to_json(item) for name, (type_, item) in pairs}

    def to_javascript(self, value):
        pairs = zip(dict(self.fields), self.children(value), strict=True)
        fields = (f"{name}: {type_.to_javascript(item)}" for name, (type_, item) in pairs)
        return "{" + ", ".join(fields) + "}"


@frozen
class Itself(Class):
    """A class where it occurs in its own fields. The model unrolls it down to `NoItems`."""

    def annotation(self):
        return repr(self.name)

    def definition(self):
        return ""


@frozen
class NoItems(Items):
    def draw(self, rng):
        return self.plainest()


@frozen
class NamedTuple(Class):
    """An array everywhere but in SQL, where it is like a class."""

    kind = "NamedTuple"
    family = "array"

    def definition(self):
        lines = [f"    {name}: {type_.annotation()}" for name, type_ in self.fields]
        return "\n".join([f"class {self.name}(typing.{self.kind}):", *lines])

    def is_shown(self, value, shown, format):
        if (format.is_sql or format.names_classes) and isinstance(shown, dict):
            return super().is_shown(value, shown, format)
        return _check_all(self.children(value), shown, format)

    def to_json(self, value):
        return [*super().to_json(value).values()]

    def to_javascript(self, value):
        return Tuple(self.parts).to_javascript([item for _, item in value.fields])


@frozen
class TypedDict(Class):
    kind = "TypedDict"
    family = "object"
    definition = NamedTuple.definition

    def of(self, *values):
        return dict(zip(dict(self.fields), values, strict=True))

    def holds(self, value):
        return type(value) is dict

    def unmarked(self, value, shown):
        return shown

    def children(self, value):
        return [(type_, value[name]) for name, type_ in self.fields]


@frozen
class Union(Type):
    parts: tuple
    kind = "union"
    family = "union"

    @property
    def is_open(self):
        return any(part.is_open for part in self.parts)

    def annotation(self):
        return " | ".join(part.annotation() for part in self.parts)

    def draw(self, rng):
        return rng.choice(self.parts).draw(rng)

    def plainest(self):
        return self.parts[-1].plainest()

    def holds(self, value):
        return any(part.holds(value) for part in self.parts)

    def member(self, value):
        return next(part for part in self.parts if part.holds(value))

    def children(self, value):
        return [(self.member(value), value)]

    def smaller(self, value):
        return self.member(value).smaller(value)

    def fits_json(self, value):
        member = self.member(value)
        is_pairs = member.family == "object" and isinstance(member.to_json(value), list)
        has_list = any(part.family == "array" for part in self.parts)
        is_spelled = member.family == "float" and isinstance(member.to_json(value), str)
        has_text = any(part.kind in ("str", "Decimal") for part in self.parts)
        is_ambiguous = (is_pairs and has_list) or (is_spelled and has_text)
        return not is_ambiguous and member.fits_json(value)

    def _is_tagged(self, value):
        kinds = [part.kind for part in self.parts]
        return self.member(value).kind == "class" and kinds.count("class") > 1

    def is_shown(self, value, shown, format):
        self.member(value).check(value, shown, format)
        is_named = isinstance(shown, dict) and not {"$type", "$class"}.isdisjoint(shown)
        return is_named or not self._is_tagged(value)

    def to_json(self, value):
        plain = self.member(value).to_json(value)
        return {"$type": value.cls, **plain} if self._is_tagged(value) else plain

    def to_javascript(self, value):
        text = self.member(value).to_javascript(value)
        return f'{{$type: "{value.cls}", {text[1:]}' if self._is_tagged(value) else text


NONE, BOOL, INT, STR = map(Scalar, ("None", "bool", "int", "str"))


def without_none(type_):
    """`T` for `T | None`."""
    is_optional = type_.kind == "union" and len(type_.parts) == 2 and NONE in type_.parts
    return next(part for part in type_.parts if part != NONE) if is_optional else type_
