"""Finds upcasters that compare a plain value as if it had its declared type.

An upcaster converts an object's fields for a new version of its class. It gets them as *plain*
values: an enum as its value, and a Decimal, a date or a UUID as text. So
`fields["status"] == Status.PAID` and `fields["due"] == 0` are false for every actor, without an
error.

There are two searches. A *trial* runs the upcaster on made-up objects (*samples*), whose values are
*stand-ins*: subclasses of str and int that raise at such a comparison. That finds it anywhere, even
in a helper. But a trial cannot see `is`, a lookup in a set, or a branch that no sample takes, so
the upcaster's source is read for those.

`old` is the old build's schema, `was` its description of one class, and `now` the new build's
upcasters for that class.
"""

import ast
import inspect
from collections.abc import Iterator
from contextlib import suppress
from datetime import date, time, timedelta
from decimal import Decimal, localcontext
from enum import Enum
from itertools import pairwise, permutations
from textwrap import dedent
from tokenize import TokenError
from typing import Any
from uuid import UUID

from attrs import frozen

from ...app import App
from ...errors import UpcastFailed
from ...migration import source_of
from ...schema.compatibility import Incompatibility
from ...schema.field_compatibility import Schema, alternatives
from ...schema.schema import split_type
from ...versions import Fields, Versions
from .upcaster_trials import SCALARS, samples_of, upcast_classes

TYPED_PEERS: dict[str, tuple[type, ...]] = {
    "Decimal": (int, float, Decimal),
    "UUID": (UUID,),
    "date": (date,),
    "time": (time,),
    "timedelta": (timedelta,),
}
"""The classes with which the real values would be compared, for each type that arrives as text."""
KINDS_BY_SAMPLE = {SCALARS[kind]: kind for kind in TYPED_PEERS}


@frozen
class Misuse:
    """A field whose plain value an upcaster treats as if it had the type `type_name`."""

    field: str
    type_name: str

    def sentence(self, upcaster: str) -> str:
        """Say what is wrong, and give the remedy."""
        return (
            f"{upcaster} tests the plain value of {self.field!r} as if it were a {self.type_name}, "
            "so the result would be wrong: give that field's type, as in "
            f'@upcast(..., types={{"{self.field}": ...}})'
        )


def wrong_comparisons(old: Schema, new: App) -> Iterator[Incompatibility]:
    """Yield the first such comparison in the new upcasters of each class."""
    for table, id, was, now in upcast_classes(old, new):
        name, upcaster = now.steps[was["version"]]
        from_source = (misuse.sentence(name) for misuse in _in_source(old, was, upcaster))
        if sentence := next(from_source, "") or next(_in_trials(old, was, now), ""):
            yield Incompatibility(table.removesuffix("s"), int(id), True, sentence)


def _typed_fields(upcaster: object) -> dict[str, object]:
    """Return the upcaster's `types=`. It gets those fields with their real types."""
    return getattr(upcaster, "__converts__", {})


def _misused_type(kind: str, other: object) -> str:
    """Judge a comparison of `other` with the plain value of a field of the type `kind`. If only
    the typed value could equal `other`, return the name of that type, and otherwise ""."""
    if isinstance(other, Enum) and other != other.value:  # An IntEnum equals its value.
        return type(other).__name__
    return kind if isinstance(other, TYPED_PEERS.get(kind, ())) else ""


# Trials


class _Misused(Exception):
    """A stand-in was treated as a value of its declared type."""


class _StandIn:
    """A plain value of a sample, which notices such a comparison."""

    field: str
    kind: str

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, _StandIn) and (type_name := _misused_type(self.kind, other)):
            raise _Misused(Misuse(self.field, type_name))
        return super().__eq__(other)

    def __ne__(self, other: object) -> bool:
        is_equal: Any = self.__eq__(other)
        return is_equal if is_equal is NotImplemented else not is_equal

    def __hash__(self) -> int:
        return super().__hash__()


class _Number(_StandIn, int):
    pass


class _Text(_StandIn, str):
    pass


class _DecimalText(_Text):
    """A stand-in for the text of a Decimal. It notices tests of truth and order, since as text, "0"
    is true and "9" is greater than "10"."""

    def _refuse(self, *_: object) -> Any:
        raise _Misused(Misuse(self.field, self.kind))

    __bool__ = __lt__ = __le__ = __gt__ = __ge__ = _refuse


def _in_trials(old: Schema, was: Schema, now: Versions) -> Iterator[str]:
    for sample in samples_of(old, was):
        fields: Fields = sample
        # An upcaster need not cope with a sample.
        with localcontext(), suppress(UpcastFailed):
            for step in range(was["version"], now.current):
                if misuse := _try_step(now, step, fields):
                    yield misuse.sentence(now.steps[step][0])
                fields = now.lift_once(step, fields)


def _try_step(versions: Versions, step: int, fields: Fields) -> Misuse | None:
    typed = _typed_fields(versions.steps[step][1])
    watched = {name: _watched(name, value) for name, value in fields.items() if name not in typed}
    try:
        versions.lift_once(step, fields | watched)
    except UpcastFailed as failure:
        if isinstance(failure.__cause__, _Misused):
            return failure.__cause__.args[0]
    return None


def _watched(field: str, value: Any) -> Any:
    """Copy a field's value, with stand-ins for its texts and integers."""
    if value.__class__ is dict:
        return {_watched(field, key): _watched(field, item) for key, item in value.items()}
    if value.__class__ is list:
        return [_watched(field, item) for item in value]
    if value.__class__ not in (str, int):
        return value
    # Each type that arrives as text has one fixed value in the samples, which tells its type.
    kind = KINDS_BY_SAMPLE.get(value, "")
    text_class = _DecimalText if kind == "Decimal" else _Text
    stand_in = text_class(value) if value.__class__ is str else _Number(value)
    stand_in.field, stand_in.kind = field, kind
    return stand_in


# Source


def _in_source(old: Schema, was: Schema, upcaster: Any) -> Iterator[Misuse]:
    """Look at each comparison of a constant with `fields["name"]`, or with a variable that holds it."""
    try:
        definition = ast.parse(dedent(source_of(inspect.unwrap(upcaster)))).body[0]
    except SyntaxError, TokenError, IndexError:  # It may be a lambda, or have no source.
        return
    if not isinstance(definition, ast.FunctionDef):
        return
    reads = _FieldReads(definition)
    types = {field["name"]: field["type"] for field in was["fields"]}
    for left, right in _compared_pairs(definition):
        name = reads.field_in(left)
        if name is None or name not in types or name in _typed_fields(upcaster):
            continue
        kinds = [split_type(option)[0] for option in alternatives(old, types[name])]
        for constant in _constants_in(right.node, inspect.unwrap(upcaster).__globals__):
            # A plain value is never an enum's member, not even that of an IntEnum. Any other
            # comparison is a misuse only if it is one for every alternative of the field's type.
            if right.is_identity and isinstance(constant, Enum):
                yield Misuse(name, type(constant).__name__)
                continue
            type_names = [_misused_type(kind, constant) for kind in kinds if kind != "None"]
            if all(type_names):
                yield from (Misuse(name, type_name) for type_name in type_names)


@frozen
class _Operand:
    """What an expression is compared with, and whether the comparison is `is` or `is not`."""

    node: ast.expr
    is_identity: bool = False


def _compared_pairs(definition: ast.AST) -> Iterator[tuple[ast.expr, _Operand]]:
    """Yield the two sides of each comparison, in both orders, and the subject of each `match` with
    each value in its patterns."""
    for node in ast.walk(definition):
        if isinstance(node, ast.Compare):
            pairs = pairwise([node.left, *node.comparators])
            for operator, pair in zip(node.ops, pairs, strict=True):
                is_identity = isinstance(operator, ast.Is | ast.IsNot)
                for left, right in permutations(pair):
                    yield left, _Operand(right, is_identity)
        elif isinstance(node, ast.Match):
            patterns = (each for case in node.cases for each in ast.walk(case.pattern))
            values = (each.value for each in patterns if isinstance(each, ast.MatchValue))
            yield from ((node.subject, _Operand(value)) for value in values)


def _constants_in(node: ast.expr, namespace: dict[str, Any]) -> Iterator[object]:
    """Yield the value of a literal or a global name, or the items of a collection of those."""
    match node:
        case ast.Constant(value):
            yield value
        case ast.Tuple(items) | ast.List(items) | ast.Set(items):
            for item in items:
                yield from _constants_in(item, namespace)
        case ast.Name(name) if name in namespace:
            value: Any = namespace[name]
            yield from value if value.__class__ in (tuple, list, set, frozenset) else [value]
        case ast.Attribute(owner, name):
            for each in _constants_in(owner, namespace):
                if inspect.isclass(each) or inspect.ismodule(each):
                    yield getattr(each, name, None)
        case _:
            pass


class _FieldReads:
    """Tells which expressions of an upcaster certainly hold a stored field."""

    def __init__(self, definition: ast.FunctionDef) -> None:
        arguments = definition.args
        self._parameter = next(each.arg for each in (*arguments.posonlyargs, *arguments.args))
        nodes = list(ast.walk(definition))
        # `_stores` has the text of each assignment's target. `_variables` has the value of each
        # target that is assigned only once, and so can stand for that value.
        self._stores = [
            ast.unparse(node) for node in nodes if isinstance(getattr(node, "ctx", 0), ast.Store)
        ]
        self._variables = {
            ast.unparse(node.targets[0]): node.value
            for node in nodes
            if isinstance(node, ast.Assign)
            and self._stores.count(ast.unparse(node.targets[0])) == 1
        }

    def field_in(self, node: ast.expr) -> str | None:
        """Return the name of the field that this expression reads. Returns None if it reads none,
        or if the upcaster may have replaced the field's value."""
        if isinstance(node, ast.Name):
            node = self._variables.get(node.id, node)
        match node:
            case ast.Subscript(ast.Name(owner), ast.Constant(str(name))):
                pass
            case ast.Call(
                ast.Attribute(ast.Name(owner), "get" | "pop"), [ast.Constant(str(name)), *_]
            ):
                pass
            case _:
                return None
        is_replaced = owner in self._stores or f"{owner}[{name!r}]" in self._stores
        return name if owner == self._parameter and not is_replaced else None
