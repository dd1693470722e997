"""Decides whether the fields of a class can read what the fields of an older class wrote.

Both classes are given as entries of a schema (schema.py). A value is readable if msgspec decodes
its bytes to an equal value: more members of an enum or a union, wider limits, a fixed tuple as
tuple[T, ...], a literal as its type, int as Decimal, int within 53 bits as float, a set as a
frozenset or a list. The classes of a union are matched by name, which is their tag. A new field
needs a default. A removed field is skipped, with a warning that its data is lost; but if a new
field has its type, it was probably renamed, which is a fault. Any other change is a fault too.

The check cannot see what a validator or a hook rejects, what values mean, or the defaults of fields
that old bytes lack. A changed pattern counts as narrower.

The comparison descends through three methods of `FieldComparison`:

1. `fields` pairs each old field with its *heir*, the new field that takes its values.
2. `types` splits both types into their *alternatives*, which are the members of a union, and pairs
   each old alternative with the new one that would read its bytes.
3. `_alternative` compares one such pair, and goes back to `types` for the items of a container, or
   to `fields` for a class.
"""

from collections.abc import Iterable, Iterator
from math import inf
from operator import ne
from typing import Any

from attrs import Factory, define, evolve, frozen

from ..codec.field_types import BY_NAME
from ..codec.unions import TAG
from .schema import Type, split_type, text_of

Schema = dict[str, Any]
Limits = dict[str, Any]

DROPPED = "is gone, and its values are dropped"

# A float represents every integer up to this one exactly.
FLOAT_EXACT_MAX = 1 << 53


@frozen
class Fault:
    """A reason why a field, or a part of one, cannot read some old bytes. Unless `breaks`, it is
    only a warning."""

    problem: str
    breaks: bool = True
    # What to do, if raising the version is not the only remedy.
    remedy: str = ""
    # The path of the field, if the problem is that it is gone.
    lost_field: str = ""
    # The full name of an enum's member, if the problem is that it is gone.
    lost_member: str = ""
    # Whether a conversion by name could cure it: it is about an enum or a NamedTuple.
    is_about_names: bool = False


@define(eq=False)
class FieldComparison:
    """Compares the fields of one message or actor type in two schemas."""

    old: Schema
    new: Schema
    guesses_renames: bool = True
    # Pairs of classes that were compared, or are being compared. A class may contain itself.
    seen: set[tuple[str, str]] = Factory(set[tuple[str, str]])
    # Whether a number in an enum, and an item of a NamedTuple, must also keep its name.
    compares_names: bool = False
    # A message holds a member of an enum of tuples by its value, and the state by its name.
    is_message: bool = False

    # Fields

    def fields(self, was: Schema, now: Schema, name: str, path: str = "") -> Iterator[Fault]:
        """Yield the faults of a class's fields, and of the classes inside them. `was` and `now` are
        the class's entries in the old and the new schema."""
        before = {field["name"]: field for field in was["fields"]}
        after = heirs_of(was, now)
        inherited = {heir["name"] for heir in after.values()}
        added = [field for field in now["fields"] if field["name"] not in inherited]
        for field, held in before.items():
            where = f"{path}{name}.{field}"
            if field not in after:
                heir = next(
                    (candidate["name"] for candidate in added if self._may_be(held, candidate)),
                    None,
                )
                if heir is None or not self.guesses_renames:
                    yield Fault(
                        f"{where} {DROPPED}",
                        False,
                        "if it was renamed or is still wanted,",
                        lost_field=where,
                    )
                else:
                    yield Fault(
                        f"{where} is gone, and the new field {heir} has the same type, which "
                        "looks like a rename",
                        remedy=f'to keep the values, annotate {heir} with Was("{field}"); to drop '
                        "them,",
                        lost_field=where,
                    )
                continue
            yield from self._field(held, after[field], where)
        for field in added:
            if not field["default"]:
                yield Fault(
                    f"{path}{name}.{field['name']} is new and has no default, so older data "
                    "cannot be read",
                    remedy="give it a default, or",
                )
        for hook in now.get("hooks", ()):
            if hook not in was.get("hooks", ()):
                problem = f"has a new initialization hook ({hook}), which may refuse old values"
                yield Fault(f"{path}{name} {problem}", False)

    def _may_be(self, removed: Schema, new: Schema) -> bool:
        """Return whether a new field's type could decode the data of a removed field."""
        comparison = evolve(self, seen=set(self.seen), compares_names=False)
        return not any(fault.breaks for fault in comparison.types(removed["type"], new["type"], ""))

    def _field(self, before: Schema, after: Schema, where: str) -> Iterator[Fault]:
        yield from self.types(before["type"], after["type"], where)
        if before["default"] and not after["default"]:
            yield Fault(
                f"{where} has lost its default, so data from before it was added cannot be read",
                remedy="give it a default, or",
            )
        if after.get("validator") and not before.get("validator"):
            yield Fault(f"{where} has a validator now, which may refuse old values", False)

    # Types

    def types(self, old: Type, new: Type, where: str) -> Iterator[Fault]:
        """Yield a fault wherever the new type rejects or misreads values of the old type."""
        olds, news = alternatives(self.old, old), alternatives(self.new, new)
        if len(olds) == len(news) == 1:
            yield from self._alternative(olds[0], news[0], where)
            return
        old_classes, new_classes = _classes(olds), _classes(news)
        if len(old_classes) == 1 and len(new_classes) > 1:
            yield Fault(
                f"{where} was {text_of(old)} and is now {text_of(new)}, whose values carry the "
                f"name of their class in `{TAG}`, which older data lacks"
            )
            return
        pairs = list(self.pairs(old, new))
        for old_type in olds:
            other = next((reader for written, reader in pairs if written == old_type), None)
            if other is None:
                yield _changed(where, old, new)
                return
            yield from self._alternative(old_type, other, where)

    def pairs(self, old: Type, new: Type) -> Iterator[tuple[Type, Type]]:
        """Yield each alternative of the old type, with the alternative of the new type that would
        read its bytes, if there is one."""
        olds, news = alternatives(self.old, old), alternatives(self.new, new)
        old_classes, new_classes = _classes(olds), _classes(news)
        for old_type in olds:
            is_tagged = len(old_classes) > 1 and old_type in old_classes.values()
            other = (
                new_classes.get(_tag(old_type)) if is_tagged else self._reader_of(old_type, news)
            )
            if other is not None:
                yield old_type, other

    def _reader_of(self, old_type: Type, news: list[Type]) -> Type | None:
        """Return the alternative among `news` that would read the bytes of an old type, or None."""
        groups = {group_of(self.new, other): other for other in news}
        group = group_of(self.old, old_type)
        reader = groups.get(group)
        # Without an alternative for integers, a float or a Decimal can read one, but no other text.
        if reader is None and group == "number":
            reader = groups.get("float", groups.get("text"))
            if reader is not None and split_type(reader)[0] not in ("float", "Decimal"):
                return None
        return reader

    # `kind`, `inner` and `limits` are the old type's kind, arguments and limits (`split_type`).
    # `other`, `others` and `wider` are those of the new type, whose limits may only be wider.
    def _alternative(self, old: Type, new: Type, where: str) -> Iterator[Fault]:
        """Yield the faults between two types that are not unions."""
        kind, inner, limits = split_type(old)
        other, others, wider = split_type(new)
        changed = _changed(where, old, new)
        match kind, other:
            case "class", "class":
                if (inner, others) not in self.seen:
                    self.seen.add((inner, others))
                    was, now = self.old["classes"][inner], self.new["classes"][others]
                    yield from self.fields(was, now, inner, f"{where}: ")
            case "enum", "enum":
                faults = self._enum(inner, others, where)
                yield from (evolve(fault, is_about_names=True) for fault in faults)
            case "any", "any" if self.is_message and "members" in limits and "members" in wider:
                yield from self._enum(limits["members"], wider["members"], where)
            case "any", "any" if self.is_message and ("members" in limits or "members" in wider):
                yield changed
            case "literal", "literal":
                if not all(_is_among(value, others) for value in inner):
                    yield changed
            case "literal", "int" | "str":
                if not all(_fits(value, other, wider) for value in inner):
                    yield changed
            case (
                ("list", "list")
                | ("sequence", "sequence")
                | ("set" | "frozenset", "set" | "frozenset" | "list" | "sequence")
            ):
                if not within(limits, wider, other):
                    yield changed
                yield from self.types(inner, others, where)
            case "tuple", "tuple" if (
                wider.get("min_length", len(others)) <= len(inner) <= len(others)
            ):
                names = wider.get("names", ())
                if any(
                    name in names and names.index(name) != at
                    for at, name in enumerate(limits.get("names", ()))
                ):
                    # A NamedTuple's items are stored by position.
                    yield evolve(changed, is_about_names=True)
                elif self.compares_names and any(map(ne, limits.get("names", ()), names)):
                    yield evolve(changed, is_about_names=True)
                for old_part, new_part in zip(inner, others, strict=False):
                    yield from self.types(old_part, new_part, where)
            case "tuple", "sequence":
                length = {"min_length": len(inner), "max_length": len(inner)}
                if not within(length, wider, other):
                    yield changed
                for old_part in inner:
                    yield from self.types(old_part, others, where)
            case "dict", "dict":
                if not within(limits, wider, other):
                    yield changed
                (key, value), (other_key, other_value) = inner, others
                yield from self.types(key, other_key, where)
                yield from self.types(value, other_value, where)
            case "int", "float":
                exact = {"ge": -FLOAT_EXACT_MAX, "le": FLOAT_EXACT_MAX}
                if not within(limits, exact, kind) or not within(limits, wider, kind, other):
                    yield changed
            case "int", "Decimal":
                pass
            # Two tuples get here only if their lengths did not fit above.
            case _ if kind != other or kind == "tuple" or not within(limits, wider, kind):
                yield changed
            case _:
                pass

    def _enum(self, old: str, new: str, where: str) -> Iterator[Fault]:
        before, after = self.old["enums"][old], self.new["enums"][new]
        for member, value in before.items():
            if not _is_among(value, after.values()):
                name = "" if member in after else f"{new.partition('~')[0]}.{member}"
                yield Fault(
                    f"{where}: {old}.{member} ({value!r}) is gone",
                    remedy="keep it, or",
                    lost_member=name,
                )
            elif member in after and after[member] != value:
                yield Fault(
                    f"{where}: {old}.{member} was {value!r} and is now {after[member]!r}, so a "
                    f"stored {value!r} would be read as another member",
                    remedy="keep it, or",
                )
            elif self.compares_names and member not in after and type(value) is not str:
                yield Fault(f"{where}: {old}.{member} ({value!r}) has another name")


def names_of(field: Schema) -> list[str]:
    """Return the current name of a field, and then its former ones."""
    return [field["name"], *field.get("was", ())]


def heirs_of(was: Schema, now: Schema) -> dict[str, Schema]:
    """Return the fields of the new class that take the old fields' values, by the old fields'
    names."""
    unclaimed = {field["name"]: field for field in now["fields"]}
    old_names = [field["name"] for field in was["fields"]]
    heirs = {name: unclaimed.pop(name) for name in old_names if name in unclaimed}
    for field in unclaimed.values():
        for former in field.get("was", ()):
            if former in old_names and former not in heirs:
                heirs[former] = field
                break
    return heirs


def _changed(where: str, old: Type, new: Type) -> Fault:
    return Fault(f"{where} was {text_of(old)} and is now {text_of(new)}")


def _tag(cls: Type) -> str:
    """Return the tag of a class in a union. That is its name without the "~2" by which the schema
    tells classes of one name apart."""
    return split_type(cls)[1].partition("~")[0]


def _classes(types: list[Type]) -> dict[str, Type]:
    return {_tag(member): member for member in types if split_type(member)[0] == "class"}


def alternatives(schema: Schema, type_: Type) -> list[Type]:
    """Return the members of a union. A literal with both numbers and strings counts as two."""
    kind, inner, _ = split_type(type_)
    if kind == "union":
        return [alternative for member in inner for alternative in alternatives(schema, member)]
    if kind != "literal":
        return [type_]
    members: list[Type] = ["None"] if None in inner else []
    for cls in (int, str):
        if values := [value for value in inner if isinstance(value, cls)]:
            members.append({"literal": values})
    return members


def group_of(schema: Schema, type_: Type) -> str:
    """Return the group of a type: a union can only tell types of different groups apart by their
    bytes."""
    kind, inner, _ = split_type(type_)
    values = inner if kind == "literal" else ()
    if kind == "enum":
        values = list(schema["enums"][inner].values())
    if values:
        return "number" if isinstance(values[0], int) else "text"
    return BY_NAME[kind].group or kind


def _is_among(value: Any, values: Iterable[Any]) -> bool:
    return any(value == allowed and type(value) is type(allowed) for allowed in values)


def _fits(value: Any, kind: str, limits: Limits) -> bool:
    """Return whether a literal value belongs to this type."""
    if kind == "int":
        own = {"ge": value, "le": value, "multiple_of": value}
        return type(value) is int and within(own, limits, kind)
    return type(value) is str and within(
        {"min_length": len(value), "max_length": len(value)}, limits, kind
    )


def within(old: Limits, new: Limits, kind: str, other: str = "") -> bool:
    """Return whether the new limits allow every value that the old ones did. `other` is the new
    kind, if it changed."""
    # For integers, an exclusive limit becomes an inclusive one by a step of 1.
    step, others = int(kind == "int"), int((other or kind) == "int")
    return (
        _lower(old, step) >= _lower(new, others)
        and _upper(old, step) <= _upper(new, others)
        and old.get("min_length", 0) >= new.get("min_length", 0)
        and old.get("max_length", inf) <= new.get("max_length", inf)
        and ("multiple_of" not in new or _multiple(old.get("multiple_of"), new["multiple_of"]))
        and new.get("pattern") in (None, old.get("pattern"))
    )


def _lower(limits: Limits, step: int) -> tuple[float, bool]:
    """Return the lower limit, and whether it is itself excluded."""
    if "gt" in limits:
        return (limits["gt"] + step, not step)
    return (limits.get("ge", -inf), False)


def _upper(limits: Limits, step: int) -> tuple[float, bool]:
    """Return the upper limit, and whether it is itself included."""
    if "lt" in limits:
        return (limits["lt"] - step, bool(step))
    return (limits.get("le", inf), True)


def _multiple(old: Any, new: Any) -> bool:
    return old is not None and old % new == 0
