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

`split_type` gives three parts of a type:

- Its *kind* is a word, such as "int", "list" or "class".
- Its *argument* depends on the kind: the type of the items, the list of a tuple's types or of a
  literal's values, or the name of a class or an enum.
- Its *limits* are constraints such as "ge" and "max_length". They also hold "names" for a
  NamedTuple, and "members" for an enum of tuples in a message, whose kind is "any".

`where` is always the path of the field, for the text of a fault.
"""

from collections.abc import Iterable, Iterator, Sequence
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
    # What to do, if raising the version is not the only remedy. It is the beginning of a sentence,
    # which compatibility.py ends with the advice to raise the version.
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
    # Whether a removed field counts as renamed if a new field could read its values.
    guesses_renames: bool = True
    # Pairs of classes that were compared, or are being compared. A class may contain itself.
    seen: set[tuple[str, str]] = Factory(set[tuple[str, str]])
    # Whether a number in an enum, and an item of a NamedTuple, must also keep its name.
    compares_names: bool = False
    # A message holds a member of an enum of tuples by its value, and the state by its name.
    is_message: bool = False

    # Fields

    def fields(
        self, old_entry: Schema, new_entry: Schema, name: str, path: str = ""
    ) -> Iterator[Fault]:
        """Yield the faults of a class's fields, and of the classes inside them, given the class's
        entries in the old and the new schema."""
        old_fields = {field["name"]: field for field in old_entry["fields"]}
        heirs = heirs_of(old_entry, new_entry)
        heir_names = {heir["name"] for heir in heirs.values()}
        added = [field for field in new_entry["fields"] if field["name"] not in heir_names]
        for old_name, old_field in old_fields.items():
            where = f"{path}{name}.{old_name}"
            if old_name in heirs:
                yield from self._field(old_field, heirs[old_name], where)
                continue
            likely_name = next(
                (field["name"] for field in added if self._may_be(old_field, field)), None
            )
            if likely_name is None or not self.guesses_renames:
                yield Fault(
                    f"{where} {DROPPED}",
                    breaks=False,
                    remedy="if it was renamed or is still wanted,",
                    lost_field=where,
                )
            else:
                yield Fault(
                    f"{where} is gone, and the new field {likely_name} has the same type, which "
                    "looks like a rename",
                    remedy=f'to keep the values, annotate {likely_name} with Was("{old_name}"); '
                    "to drop them,",
                    lost_field=where,
                )
        for field in added:
            if not field["default"]:
                yield Fault(
                    f"{path}{name}.{field['name']} is new and has no default, so older data "
                    "cannot be read",
                    remedy="give it a default, or",
                )
        for hook in new_entry.get("hooks", ()):
            if hook not in old_entry.get("hooks", ()):
                problem = f"has a new initialization hook ({hook}), which may refuse old values"
                yield Fault(f"{path}{name} {problem}", False)

    def _may_be(self, removed: Schema, new: Schema) -> bool:
        """Return whether a new field's type could decode the data of a removed field."""
        comparison = evolve(self, seen=set(self.seen), compares_names=False)
        return not any(fault.breaks for fault in comparison.types(removed["type"], new["type"], ""))

    def _field(self, old_field: Schema, new_field: Schema, where: str) -> Iterator[Fault]:
        yield from self.types(old_field["type"], new_field["type"], where)
        if old_field["default"] and not new_field["default"]:
            yield Fault(
                f"{where} has lost its default, so data from before it was added cannot be read",
                remedy="give it a default, or",
            )
        if new_field.get("validator") and not old_field.get("validator"):
            yield Fault(f"{where} has a validator now, which may refuse old values", False)

    # Types

    def types(self, old: Type, new: Type, where: str) -> Iterator[Fault]:
        """Yield a fault wherever the new type rejects or misreads values of the old type."""
        old_types, new_types = alternatives(self.old, old), alternatives(self.new, new)
        if len(old_types) == len(new_types) == 1:
            yield from self._alternative(old_types[0], new_types[0], where)
            return
        old_classes, new_classes = _classes(old_types), _classes(new_types)
        if len(old_classes) == 1 and len(new_classes) > 1:
            yield Fault(
                f"{where} was {text_of(old)} and is now {text_of(new)}, whose values carry the "
                f"name of their class in `{TAG}`, which older data lacks"
            )
            return
        pairs = list(self.pairs(old, new))
        for old_type in old_types:
            new_type = next((reader for written, reader in pairs if written == old_type), None)
            if new_type is None:
                yield _changed(where, old, new)
                return
            yield from self._alternative(old_type, new_type, where)

    def pairs(self, old: Type, new: Type) -> Iterator[tuple[Type, Type]]:
        """Yield each alternative of the old type, with the alternative of the new type that would
        read its bytes, if there is one."""
        old_types, new_types = alternatives(self.old, old), alternatives(self.new, new)
        old_classes, new_classes = _classes(old_types), _classes(new_types)
        for old_type in old_types:
            # Only in a union of several classes does a value carry its class's name as a tag.
            is_tagged = len(old_classes) > 1 and old_type in old_classes.values()
            if is_tagged:
                reader = new_classes.get(_tag(old_type))
            else:
                reader = self._reader_of(old_type, new_types)
            if reader is not None:
                yield old_type, reader

    def _reader_of(self, old_type: Type, new_types: list[Type]) -> Type | None:
        """Return the new alternative that would read the bytes of an old type, or None."""
        by_group = {group_of(self.new, new_type): new_type for new_type in new_types}
        group = group_of(self.old, old_type)
        reader = by_group.get(group)
        # If no alternative is for integers, a float or a Decimal can read an integer. A Decimal is
        # in the group "text", whose other types cannot.
        if reader is None and group == "number":
            reader = by_group.get("float", by_group.get("text"))
            if reader is not None and split_type(reader)[0] not in ("float", "Decimal"):
                return None
        return reader

    def _alternative(self, old: Type, new: Type, where: str) -> Iterator[Fault]:
        """Yield the faults between two types that are not unions."""
        old_kind, old_argument, old_limits = split_type(old)
        new_kind, new_argument, new_limits = split_type(new)
        changed = _changed(where, old, new)
        was_tuple_enum, is_tuple_enum = "members" in old_limits, "members" in new_limits
        match old_kind, new_kind:
            case "class", "class":
                if (old_argument, new_argument) not in self.seen:
                    self.seen.add((old_argument, new_argument))
                    old_entry = self.old["classes"][old_argument]
                    new_entry = self.new["classes"][new_argument]
                    yield from self.fields(old_entry, new_entry, old_argument, f"{where}: ")
            case "enum", "enum":
                faults = self._enum(old_argument, new_argument, where)
                yield from (evolve(fault, is_about_names=True) for fault in faults)
            case "any", "any" if self.is_message and was_tuple_enum and is_tuple_enum:
                yield from self._enum(old_limits["members"], new_limits["members"], where)
            case "any", "any" if self.is_message and (was_tuple_enum or is_tuple_enum):
                yield changed
            case "literal", "literal":
                if not all(_is_among(old_value, new_argument) for old_value in old_argument):
                    yield changed
            case "literal", "int" | "str":
                if not all(_fits(old_value, new_kind, new_limits) for old_value in old_argument):
                    yield changed
            case (
                ("list", "list")
                | ("sequence", "sequence")
                | ("set" | "frozenset", "set" | "frozenset" | "list" | "sequence")
            ):
                if not within(old_limits, new_limits, new_kind):
                    yield changed
                yield from self.types(old_argument, new_argument, where)
            case "tuple", "tuple":
                min_length = new_limits.get("min_length", len(new_argument))
                if not min_length <= len(old_argument) <= len(new_argument):
                    yield changed
                    return
                if self._misreads_names(old_limits.get("names", ()), new_limits.get("names", ())):
                    yield evolve(changed, is_about_names=True)
                for old_part, new_part in zip(old_argument, new_argument, strict=False):
                    yield from self.types(old_part, new_part, where)
            case "tuple", "sequence":
                length = {"min_length": len(old_argument), "max_length": len(old_argument)}
                if not within(length, new_limits, new_kind):
                    yield changed
                for old_part in old_argument:
                    yield from self.types(old_part, new_argument, where)
            case "dict", "dict":
                if not within(old_limits, new_limits, new_kind):
                    yield changed
                (old_key, old_value), (new_key, new_value) = old_argument, new_argument
                yield from self.types(old_key, new_key, where)
                yield from self.types(old_value, new_value, where)
            case "int", "float":
                exact = {"ge": -FLOAT_EXACT_MAX, "le": FLOAT_EXACT_MAX}
                is_exact = within(old_limits, exact, old_kind)
                if not is_exact or not within(old_limits, new_limits, old_kind, new_kind):
                    yield changed
            case "int", "Decimal":
                pass
            case _:
                if old_kind != new_kind or not within(old_limits, new_limits, old_kind):
                    yield changed

    def _misreads_names(self, old_names: Sequence[str], new_names: Sequence[str]) -> bool:
        """Return whether an item of a NamedTuple would be read under a wrong name. Items are stored
        by position, so no name may move. With `compares_names`, no name may change either."""
        for position, name in enumerate(old_names):
            if name in new_names and new_names.index(name) != position:
                return True
        return self.compares_names and any(map(ne, old_names, new_names))

    def _enum(self, old_enum: str, new_enum: str, where: str) -> Iterator[Fault]:
        """Yield the faults between two enums, given their names in the two schemas."""
        old_members, new_members = self.old["enums"][old_enum], self.new["enums"][new_enum]
        for member, value in old_members.items():
            if not _is_among(value, new_members.values()):
                class_name = new_enum.partition("~")[0]  # Without a suffix such as "~2".
                lost_name = "" if member in new_members else f"{class_name}.{member}"
                yield Fault(
                    f"{where}: {old_enum}.{member} ({value!r}) is gone",
                    remedy="keep it, or",
                    lost_member=lost_name,
                )
            elif member in new_members and new_members[member] != value:
                yield Fault(
                    f"{where}: {old_enum}.{member} was {value!r} and is now "
                    f"{new_members[member]!r}, so a stored {value!r} would be read as another "
                    "member",
                    remedy="keep it, or",
                )
            elif self.compares_names and member not in new_members and type(value) is not str:
                yield Fault(f"{where}: {old_enum}.{member} ({value!r}) has another name")


def names_of(field: Schema) -> list[str]:
    """Return the current name of a field, and then its former ones."""
    return [field["name"], *field.get("was", ())]


def heirs_of(old_entry: Schema, new_entry: Schema) -> dict[str, Schema]:
    """Return the fields of the new class that take the old fields' values, by the old fields'
    names."""
    unclaimed = {field["name"]: field for field in new_entry["fields"]}
    old_names = [field["name"] for field in old_entry["fields"]]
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
        value_as_limits = {"ge": value, "le": value, "multiple_of": value}
        return type(value) is int and within(value_as_limits, limits, kind)
    return type(value) is str and within(
        {"min_length": len(value), "max_length": len(value)}, limits, kind
    )


def within(old: Limits, new: Limits, kind: str, new_kind: str = "") -> bool:
    """Return whether the new limits allow every value that the old ones did. `new_kind` is the new
    kind, if it changed."""
    # For integers, an exclusive limit becomes an inclusive one by a step of 1.
    old_step = 1 if kind == "int" else 0
    new_step = 1 if (new_kind or kind) == "int" else 0
    return (
        _lower(old, old_step) >= _lower(new, new_step)
        and _upper(old, old_step) <= _upper(new, new_step)
        and old.get("min_length", 0) >= new.get("min_length", 0)
        and old.get("max_length", inf) <= new.get("max_length", inf)
        and ("multiple_of" not in new or _multiple(old.get("multiple_of"), new["multiple_of"]))
        and new.get("pattern") in (None, old.get("pattern"))
    )


def _lower(limits: Limits, step: int) -> tuple[float, bool]:
    """Return the lower limit, and whether it is itself excluded. Of two such pairs, the greater is
    the stricter."""
    if "gt" in limits:
        return (limits["gt"] + step, not step)
    return (limits.get("ge", -inf), False)


def _upper(limits: Limits, step: int) -> tuple[float, bool]:
    """Return the upper limit, and whether it is itself included. Of two such pairs, the lesser is
    the stricter."""
    if "lt" in limits:
        return (limits["lt"] - step, bool(step))
    return (limits.get("le", inf), True)


def _multiple(old: Any, new: Any) -> bool:
    return old is not None and old % new == 0
