"""Generates values of any type that a message may hold, for a simulation, and copies of a value
with other scalars in it.

Hypothesis takes longer to draw a message than the machine takes to run fifty. So each type's
strategy is drawn from once, into a *pool* of values, and histories combine the pools' values with a
seeded generator. Hypothesis is fed seeded bytes: its own generator mixes in constants of whatever
modules happen to be imported, so a test would get different histories alone and in a suite.

The methods of `Values` fall into three groups:

- `message` draws a new message from the pools.
- `simpler`, `other_choices`, `with_an_item_twice`, `replace_ids` and `replace` make variants of an
  existing message or value.
- `pool` and `_strategy` build the pool of a type. `LEAVES` has the strategies of the scalars.

A *hint* is a type annotation, and its *notes* are the metadata of an `Annotated`. A *record* is an
instance of a class with declared fields. The user may give a strategy for any type, which then
replaces the one that this file would build.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import EnumType
from functools import partial
from random import Random
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, cast, get_args, get_origin
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from ..codec.containers import is_collection, is_named_tuple, is_typed_dict
from ..codec.model_texts import is_model_text
from ..codec.records import is_model
from ..codec.unions import is_tagged_union
from ..declared.shapes import hint_of
from ..effect import GaveUp
from ..fields.arguments import built_by_pydantic
from ..fields.constraints import KEY, note_for
from ..fields.constructors import field_hints
from ..fields.text_keys import Key
from ..limits import SECOND_NS
from ..message import is_boxed, message_class
from ..schema.routes import encode_body
from ..table import dict_hint
from ..testing import START_NS
from .source import fields_of, is_record

Strategy = st.SearchStrategy[Any]
Replace = Callable[[Any, str, Sequence[Any]], Any]
"""A function that replaces a scalar. It gets the scalar, the name of the field that holds it, and
the metadata around it."""

KEYS: dict[type, Sequence[Any]] = {
    str: ("a", "b", "c"),
    int: (1, 2, 3),
    bytes: (b"a", b"b", b"c"),
    UUID: [UUID(int=number, version=4) for number in (1, 2, 3)],
}
"""A few values of each type that a key may have. There are few, so that they collide."""
PAUSES_S = (0, 1, 60, 3_600, 86_400)
"""The common durations: none, a second, a minute, an hour and a day."""
START = datetime.fromtimestamp(START_NS // SECOND_NS, UTC)
POOL_SIZE = 64
DRAWS_MAX = 4 * POOL_SIZE
DRAW_BYTES = 4_096
ITEMS_MAX = 3
URLS = ("https://example.com/a", "https://example.com/b")
UNTYPED: dict[object, object] = {
    Any: int | str | list[int] | dict[str, str] | None,
    list: list[Any],
    dict: dict[str, Any],
    set: set[str],
    frozenset: frozenset[str],
    tuple: tuple[Any, ...],
}
"""The type that is generated in place of `Any`, and of each collection without item types."""


class Values:
    """The pools of one simulation, and the keys and callers that the user has listed."""

    def __init__(
        self,
        seed: int,
        strategies: Mapping[Any, Strategy],
        keys: Mapping[type, Sequence[Key]],
        callers: Sequence[str],
    ) -> None:
        self.callers = callers
        self.keys = {cls.__qualname__: values for cls, values in keys.items()}
        self._seed = seed
        self._strategies = {
            message_class(target): strategy for target, strategy in strategies.items()
        }
        self._pools: dict[Any, list[Any]] = {}
        self._fields: dict[type, dict[str, Any]] = {}

    def message(self, cls: type, rng: Random) -> Any:
        """Draw a message or an effect's result of this class."""
        if cls is NoneType:
            return None
        if is_boxed(cls):
            # The class only wraps a plain result, such as an int, in its field `value`.
            return rng.choice(self.pool(self._fields_of(cls)["value"]))
        if cls not in self._strategies:
            fields = self._fields_of(cls).items()
            with suppress(ValueError, TypeError):  # A validator refuses this combination.
                return cls(**{name: rng.choice(self.pool(hint)) for name, hint in fields})
        # Fall back on the pool of whole messages, all of which are valid.
        return rng.choice(self.pool(cls))

    def simpler(self, message: Any) -> Iterator[Any]:
        """Yield messages that differ from this one by one simpler value, the simplest first."""
        cls: type = message.__class__
        if cls in self._strategies:
            yield from _simpler(message, self.pool(cls))
        elif attrs.has(cls) and cls is not GaveUp:
            for name, hint in self._fields_of(cls).items():
                for value in _simpler(getattr(message, name), self.pool(hint)):
                    with suppress(ValueError, TypeError):  # A validator refuses it.
                        yield attrs.evolve(message, **{name: value})

    def other_choices(self, message: Any, words: Sequence[str]) -> Iterator[Any]:
        """Yield messages that differ from this one in a field that may hold a user's role, such as
        "admin": an enum, a Literal, a bool, a string, or a collection of these. A string becomes
        each of `words`."""

        def choices(hint: Any) -> list[Any]:
            origin, arguments = get_origin(hint), get_args(hint)
            if hint in self._strategies:
                return []
            if origin is Literal:
                return list(arguments)
            if origin is Annotated:
                return choices(arguments[0])
            if origin in (Union, UnionType):
                return [choice for member in arguments for choice in choices(member)]
            if origin in (list, set, frozenset):
                return [cast(Any, origin)([choice]) for choice in choices(arguments[0])]
            if isinstance(hint, EnumType):
                return list(hint)
            return {bool: [False, True], str: list(words)}.get(hint, [])

        def different_choices(hint: Any, value: Any) -> list[Any]:
            return [choice for choice in choices(hint) if choice != value]

        return self._with_one_field(message, different_choices)

    def with_an_item_twice(self, message: Any) -> Iterator[Any]:
        """Yield copies of a message in which one list has its first item again at its end."""

        def longer(hint: Any, value: Any) -> list[Any]:
            cls: Any = value.__class__
            if value and (cls is list or (cls is tuple and Ellipsis in get_args(hint))):
                return [cls([*value, value[0]])]
            return []

        return self._with_one_field(message, longer)

    def _with_one_field(
        self, record: Any, alternatives: Callable[[Any, Any], list[Any]]
    ) -> Iterator[Any]:
        """Yield copies of a record in which one field, possibly of a nested record, has another
        value. `alternatives` takes a field's type and value, and returns the values to try. Values
        from the user's strategies are never changed."""
        cls: Any = record.__class__
        if cls in self._strategies or not is_record(cls):
            return
        if getattr(cls, "__parameters__", ()):
            return  # The class is generic, so the types of its fields are not known here.
        fields = {name: getattr(record, name) for name in self._fields_of(cls)}
        for name, hint in self._fields_of(cls).items():
            if hint in self._strategies:
                continue
            replacements = [*alternatives(hint, fields[name])]
            replacements += self._with_one_field(fields[name], alternatives)
            for replacement in replacements:
                built = _built(cls, fields | {name: replacement})
                if _is_valid(built):
                    yield built

    def replace_ids(self, hint: Any, value: Any, replace: Callable[[Key], Key]) -> Any:
        """Copy a value, with `replace` applied to each scalar that may be an id."""

        def replace_if_id(scalar: Any, _name: str, _notes: Sequence[Any]) -> Any:
            return replace(scalar) if type(scalar) in KEYS else scalar

        return self.replace(hint, value, replace_if_id)

    def replace(
        self, hint: Any, value: Any, replace: Replace, name: str = "", notes: Sequence[Any] = ()
    ) -> Any:
        """Copy a value of the type `hint`, with `replace` applied to each scalar. Values from the
        user's strategies stay as they are, and so does a record whose validator refuses the
        change. `name` and `notes` describe the field that holds the value, for `replace`."""
        cls: Any = value.__class__
        if hint in self._strategies or cls in self._strategies:
            return value
        if hint in LEAVES:
            return replace(value, name, notes)
        origin, arguments = get_origin(hint), get_args(hint)
        if origin is Annotated:
            return self.replace(arguments[0], value, replace, name, (*notes, *arguments[1:]))
        # The items of a collection are in the same field, so they keep its name and its notes.
        replace_within = partial(self.replace, replace=replace, name=name, notes=notes)
        if origin in (Union, UnionType):
            matching = (member for member in arguments if _class_of(member) is cls)
            return replace_within(next(matching, None), value)
        if origin in (list, set, frozenset) or (origin is tuple and Ellipsis in arguments):
            # A set is sorted, since its own order depends on the hash seed.
            items = value if origin in (list, tuple) else sorted(value, key=_complexity)
            return cls(replace_within(arguments[0], item) for item in items)
        if origin is tuple:
            return tuple(map(replace_within, arguments, value))
        if origin is dict:
            item_hint: Any = tuple[arguments]  # Treat each item as a tuple[key, value].
            return dict(replace_within(item_hint, item) for item in value.items())
        if is_record(cls):
            fields = {
                field: self.replace(field_hint, getattr(value, field), replace, field)
                for field, field_hint in self._fields_of(cls).items()
            }
            if _is_valid(built := _built(cls, fields)):
                return built
        return value

    def _fields_of(self, cls: Any) -> dict[str, Any]:
        """Return the hint of each field that the constructor of a record takes, by name."""
        if cls not in self._fields:
            hints, fields = field_hints(cls), fields_of(_class_of(cls))
            self._fields[cls] = {field.name: hints[field.name] for field in fields if field.init}
        return self._fields[cls]

    def pool(self, hint: Any) -> list[Any]:
        """Return the pool of this type, which is drawn at its first use."""
        if hint not in self._pools:
            self._pools[hint] = _draw(self._strategy(hint, ()), self._seed)
            if not self._pools[hint]:
                raise ValueError(
                    f"no valid value of {hint} was generated: pass one in simulate(strategies=...)"
                )
        return self._pools[hint]

    def _strategy(self, hint: Any, outer: tuple[type, ...]) -> Strategy:
        """Build the strategy for a type. It gives a few small values, so that they collide, and
        occasionally an unusual one. `outer` has the enclosing classes, to end the recursion of a
        class that contains itself."""
        if hint in self._strategies:
            return self._strategies[hint]
        # The codec replaces some annotations with stand-ins of its own: a union of records, a
        # collection that it builds from a plain one, and a type of pydantic that is stored as text.
        if is_tagged_union(hint):
            return st.one_of(
                [self._strategy(alternative, outer) for alternative in hint.alternatives]
            )
        if is_collection(hint):
            return self._strategy(hint.plain, outer).map(hint.build)
        if is_model_text(hint) and isinstance(hint.cls, EnumType):
            return self._strategy(hint.cls, outer)
        if is_model_text(hint):
            texts = st.sampled_from((*KEYS[str], *URLS))
            return texts.map(partial(_built_from_text, hint)).filter(_is_valid)
        if hint is Any or hint in (list, dict, set, frozenset, tuple):
            return self._strategy(UNTYPED[hint], outer)
        if is_named_tuple(hint) or is_typed_dict(hint):
            return self._structure(hint, outer)
        if (mapping := dict_hint(hint)) is not None:  # A Table is drawn as a dict, and converted.
            return self._strategy(mapping, outer).map(get_origin(hint))
        origin, arguments = get_origin(hint), get_args(hint)
        if origin is Annotated:
            return self._constrained(hint, outer)
        if hint in (int, str, bytes):
            # Such a value may name an actor, so the keys that the user has listed are mixed in.
            listed = [key for keys in self.keys.values() for key in keys if type(key) is hint]
            return _mix(st.sampled_from([*listed, *KEYS[hint]]), *LEAVES[hint])
        if hint in LEAVES:
            return _mix(*LEAVES[hint])
        if origin in (Union, UnionType, list, set, frozenset, tuple, dict):
            parts = [self._strategy(part, outer) for part in arguments if part is not Ellipsis]
            if origin in (Union, UnionType):
                return st.one_of(parts)
            if origin is dict:
                return st.lists(st.tuples(*parts), max_size=ITEMS_MAX).map(dict)
            if origin is tuple and Ellipsis not in arguments:
                return st.tuples(*parts)
            return st.lists(parts[0], max_size=ITEMS_MAX).map(cast(Any, origin))
        if is_record(origin or hint):
            # A class may contain itself once, and no deeper.
            if outer.count(hint) > 1:
                return st.nothing()
            fields = self._fields_of(hint).items()
            by_name = {
                name: self._strategy(field_hint, (*outer, hint)) for name, field_hint in fields
            }
            return (
                st.fixed_dictionaries(by_name)
                .map(lambda values: _built(origin or hint, values))
                .filter(_is_valid)
            )
        return st.from_type(hint)

    def _structure(self, cls: Any, outer: tuple[type, ...]) -> Strategy:
        """Build the strategy for a NamedTuple or a TypedDict."""
        if outer.count(cls) > 1:
            return st.nothing()
        required: dict[str, Strategy] = {}
        optional: dict[str, Strategy] = {}
        for field in cast(Any, msgspec.inspect.type_info(cls)).fields:
            strategy = self._strategy(hint_of(field.type), (*outer, cls))
            if field.required:
                required[field.name] = strategy
            else:
                optional[field.name] = strategy
        return st.fixed_dictionaries(required, optional=optional).map(lambda items: cls(**items))

    def _constrained(self, hint: Any, outer: tuple[type, ...]) -> Strategy:
        """Build the strategy for an `Annotated` type: values of the base type, and numbers next to
        its bounds. The values need not meet the constraints, since the machine refuses those that
        do not."""
        base, *notes = get_args(hint)
        comparisons = ("ge", "gt", "le", "lt")
        # A bound is either an attribute of a note, or among the constraints that `tests_in` finds.
        attributes = [getattr(note, name, None) for note in notes for name in comparisons]
        bounds = [bound for bound in attributes if bound]
        bounds += [
            bound for name, bound in tests_in(notes) if name in comparisons and bound not in bounds
        ]
        numbers = bounds if base in (int, float, Decimal) else ()
        near = [base(bound + offset) for bound in numbers for offset in (-1, 0, 1)]
        return self._strategy(base, outer) | (st.sampled_from(near) if near else st.nothing())


def tests_in(notes: Sequence[Any]) -> Iterator[tuple[str, Any]]:
    """Yield the constraints in the metadata of a type, each as a name and a limit, such as ("ge",
    0)."""
    # fields/constraints.py gathers a type's constraints in one note, under `KEY` in its `extra`.
    # `note_for` makes that note if the type does not have it yet.
    notes = [*notes, note_for(tuple(notes))]
    extras = (note.extra or {} for note in notes if isinstance(note, msgspec.Meta))
    return (test for extra in extras if KEY in extra for test in extra[KEY].tests)


def _class_of(hint: Any) -> Any:
    """Return the class of a hint's values, such as `list` for `Annotated[list[int], ...]`."""
    origin = get_origin(hint)
    if origin is Annotated:
        return _class_of(get_args(hint)[0])
    return origin or hint


def _mix(*strategies: Strategy) -> Strategy:
    """Combine strategies as `one_of` does, but choose a strategy twice as often if it is listed
    twice."""
    return st.sampled_from(strategies).flatmap(lambda strategy: strategy)


def _hours_later(hours: int) -> datetime:
    return START + timedelta(hours=hours)


_NAMES = st.sampled_from(KEYS[str])
LEAVES: dict[type, tuple[Strategy, ...]] = {
    int: (
        *[st.integers(0, 10)] * 2,
        st.integers(1, 100),
        st.sampled_from((-100, -1, 0, 50, 100, 101, 999, 1_000, 10_000)),
    ),
    str: (*[_NAMES] * 6, st.sampled_from(("", " ", "0", "A", "é", "😀", "a" * 300))),
    bytes: (*[st.sampled_from(KEYS[bytes])] * 4, st.sampled_from((b"", b"0", b"1", b"\xff\x00"))),
    float: (
        st.integers(-10, 100).map(lambda tenths: tenths / 10),
        st.sampled_from((0.0, 1.0, 1e6)),
    ),
    Decimal: (st.integers(-100, 10_000).map(lambda cents: Decimal(cents).scaleb(-2)),),
    UUID: (st.sampled_from(KEYS[UUID]),),
    datetime: (st.integers(-24, 72).map(_hours_later),),
    ZoneInfo: (st.sampled_from(("UTC", "Europe/Berlin", "America/New_York")).map(ZoneInfo),),
    date: (st.integers(-48, 240).map(lambda hours: _hours_later(hours).date()),),
    time: (st.builds(time, st.integers(0, 23), st.sampled_from((0, 30))),),
    timedelta: (st.sampled_from(PAUSES_S).map(lambda seconds: timedelta(seconds=seconds)),),
}
"""The strategies of each scalar type. One that is listed several times is chosen more often."""
_INVALID = object()
"""The result of building a value that its class refuses."""


def _built(cls: Any, fields: dict[str, Any]) -> Any:
    try:
        return built_by_pydantic(fields, cls) if is_model(cls) else cls(**fields)
    except ValueError, TypeError:
        return _INVALID


def _built_from_text(hint: Any, text: str) -> Any:
    try:
        return hint.build(text)
    except ValueError:
        return _INVALID


def _is_valid(value: object) -> bool:
    return value is not _INVALID


def _draw(strategy: Strategy, seed: int) -> list[Any]:
    """Fill a pool from a strategy, by feeding seeded bytes to Hypothesis's entry point for
    fuzzers."""
    values: list[Any] = []

    @settings(database=None, deadline=None, suppress_health_check=cast(Any, list(HealthCheck)))
    @given(strategy)
    def collect(value: Any) -> None:
        values.append(value)

    fuzzed: Any = collect
    rng = Random(seed)
    for _ in range(DRAWS_MAX):
        fuzzed.hypothesis.fuzz_one_input(rng.randbytes(DRAW_BYTES))
        if len(values) == POOL_SIZE:
            break
    return values


def _simpler(value: Any, pool: list[Any]) -> list[Any]:
    """Return the pool's distinct values that are simpler than `value`, the simplest first."""
    limit = _complexity(value)
    by_complexity = {_complexity(candidate): candidate for candidate in pool}
    return [by_complexity[complexity] for complexity in sorted(by_complexity) if complexity < limit]


def _complexity(value: Any) -> tuple[int, bytes]:
    """Return a key that sorts simple values first. In msgpack, those are small positive numbers and
    short strings."""
    encoded = encode_body(value)
    return len(encoded), encoded
