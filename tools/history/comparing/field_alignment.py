"""Makes a plain value of an old build comparable with one of a new build.

A field that was renamed with `Was` is no difference, and neither is a new field that holds its
default, at any depth. Plain values do not name their classes, so a record of the new build is
recognized by the names of its fields. This serves reports only.

So the old value is *aligned* with the new one: its fields get their new names and their new order,
and the new fields that hold their defaults are added to it. For example, if `name` was renamed to
`title`, and `tags` is new with the default []:

    old      {"name": "a"}
    new      {"title": "b", "tags": []}
    aligned  {"title": "a", "tags": []}

A *plain* value consists only of what JSON has. A *record* is an instance of a class with declared
fields, and its plain value is a dict. If it is a member of a union, the key TAG names its class.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple, Self, get_origin

import msgspec.inspect
from attrs import frozen

from ....actors import App
from ....actors.codec.former_names import former_names_of
from ....actors.codec.records import field_names, is_pydantic_field, is_record
from ....actors.codec.shown_values import ITEMS
from ....actors.codec.unions import TAG
from ....actors.releases.converting.lost_fields import NO_DEFAULT, default_of
from ....actors.schema.schema import Description
from ..decoding import Line
from .pair_lists import Pairs, pairs_in

ActorPair = tuple[Line | None, Line | None]
"""An actor in the old state and in the new one; None where it is absent."""
AsPlain = Callable[[object], object]
"""A function that converts a default to the same plain form as the values that will be compared."""


class RecordField(NamedTuple):
    """A field of a record class, in a form that another process can read."""

    former_names: tuple[str, ...]
    default: str | None
    """The repr of the default's plain value. None if the field has no default, or one without a
    plain value."""


Record = dict[str, RecordField]
"""The fields of a class, by name."""


def record_of(cls: type, as_plain: AsPlain) -> Record:
    """Describe the fields of an actor, a message or any other record class."""
    former_names = former_names_of(cls)
    record = Record()
    for name in field_names(cls):
        default = default_of(cls, name)
        is_known = default is not NO_DEFAULT and not is_pydantic_field(default)
        text = _text_of(default, as_plain) if is_known else None
        record[name] = RecordField(former_names.get(name, ()), text)
    return record


def _text_of(default: object, as_plain: AsPlain) -> str | None:
    try:
        return repr(as_plain(default))
    except TypeError, RecursionError:  # The default is an undeclared object, or holds itself.
        return None


def records_of(app: App, as_plain: AsPlain) -> list[Record]:
    """Describe all record classes of an app, at any depth."""
    roots = [*app.messages.values(), *(actor.cls for actor in app.actor_types.values())]
    # Describing the roots makes `description.described` list the classes that they hold.
    description = Description()
    for info in msgspec.inspect.multi_type_info(roots):
        description.body(info)
    classes = (get_origin(hint) or hint for hint in (*roots, *description.described))
    return [record_of(cls, as_plain) for cls in classes if is_record(cls)]


@frozen
class FieldAlignment:
    """The record classes of the new build, with which old values are aligned."""

    _records: dict[frozenset[str], list[Record]]
    """The record classes, by the names of their fields."""

    @classmethod
    def of(cls, records: Iterable[Record]) -> Self:
        by_names: dict[frozenset[str], list[Record]] = {}
        for record in records:
            by_names.setdefault(frozenset(record), []).append(record)
        return cls(by_names)

    def aligned(self, old: Any, new: Any) -> Any:
        """Return the old value with the new names of its fields, and with each new field that has
        its default in `new`."""
        # Some dicts are shown as [key, value] pairs, such as those whose keys are tuples
        # (pair_lists.py). Align the values that have the same key.
        if (old_pairs := pairs_in(old)) and (new_pairs := pairs_in(new)):
            new_items = {repr(key): item for key, item in new_pairs}
            pairs = [[key, self.aligned(item, new_items.get(repr(key)))] for key, item in old_pairs]
            if isinstance(old, Pairs):
                return Pairs(pairs)
            # Here the pairs are in a dict, under ITEMS. Align that dict without them.
            return self._aligned_dict(old | {ITEMS: None}, new) | {ITEMS: pairs}
        if old.__class__ is new.__class__ is list:
            # Items are aligned by position. Old items beyond the new list's end stay as they are.
            return [*map(self.aligned, old, new), *old[len(new) :]]
        if old.__class__ is new.__class__ is dict:
            return self._aligned_dict(old, new)
        return old

    def differing(self, actors: Iterable[ActorPair]) -> Iterator[ActorPair]:
        """Yield the actors that still differ once their old states are aligned."""
        for old, new in actors:
            if old and new:
                old = old | {"state": self.aligned(old["state"], new["state"])}
            if repr(old) != repr(new):  # `==` would ignore order and types.
                yield old, new

    def _aligned_dict(self, old: dict[Any, Any], new: dict[Any, Any]) -> dict[Any, Any]:
        """Align a dict, which may be a record. If its keys differ from the new ones, apply the
        renames and defaults of every class that has exactly the new fields."""
        if [*old] != [*new]:
            for record in self._records.get(frozenset(new.keys() - {TAG}), ()):
                old = _as_record(record, old, new)
        return {name: self.aligned(value, new.get(name)) for name, value in old.items()}


def _as_record(record: Record, old: dict[str, Any], new: dict[str, Any]) -> dict[str, Any]:
    """Align the fields of one old record, on the assumption that `new` is of this record class."""
    unmatched = dict(old)
    fields: dict[str, Any] = {}
    for name, value in new.items():
        former_names = () if name == TAG else record[name].former_names
        if old_names := [
            candidate for candidate in (name, *former_names) if candidate in unmatched
        ]:
            fields[name] = unmatched.pop(old_names[0])
        elif name == TAG or repr(value) == record[name].default:
            fields[name] = value
    return fields | unmatched
