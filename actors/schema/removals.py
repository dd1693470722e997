"""Reads and checks the names in `removed=`, by which a new version of an app consents to the loss
of stored values.

A full name is that of an actor class ("Order"), or of a part of any class: a field ("Parcel.grams"),
a method ("Order.remind"), an argument ("Order.remind.note") or a member of an enum ("Status.LOST").
Whether a name has ever existed is not checked, since it may stay in the list for ever.
"""

from collections.abc import Collection, Iterable, Iterator

from ..errors import DefinitionError
from .field_compatibility import Schema, names_of


def listed_names(names: str | Iterable[str], option: str) -> tuple[str, ...]:
    """Return the value of an option that takes one name or several."""
    given: object = names
    listed = tuple(names) if _is_collection(given) else (given,)
    for name in listed:
        if type(name) is not str or not name:
            raise DefinitionError(f"{option} takes names as strings, not {name!r}")
    return tuple(map(str, listed))


def _is_collection(value: object) -> bool:
    return isinstance(value, Iterable) and not isinstance(value, str)


def removed_from(actor: type) -> Iterator[str]:
    """Yield the full names of what an actor class and its bases list in `removed=`."""
    for base in actor.__mro__:
        for name in vars(base).get("__removed__", ()):
            yield f"{actor.__name__}.{name}"


def check_are_gone(removed: Collection[str], schema: Schema) -> None:
    """Refuse a removed name that the app still uses. A cluster that has skipped the release which
    removed it would find the old values under that name."""
    for name in sorted(set(removed).intersection(_names_in_use(schema))):
        raise DefinitionError(
            f"{name} is listed in `removed`, but the app still has it: give it another name, or take "
            "it off the list"
        )


def _names_in_use(schema: Schema) -> Iterator[str]:
    yield from (actor["name"] for actor in schema["actors"].values())
    for message in schema["messages"].values():
        if message.get("taken", {}).get("kind") == "on_timer":
            yield message["taken"]["method"]
    # Of two classes with the same name, one may lose a field that the other keeps. So a part is in
    # use only if all classes of that name have it. The schema calls the second class "Name~2".
    common: dict[str, set[str]] = {}
    for key, parts in _parts_by_class(schema):
        class_name = key.partition("~")[0]
        shared_parts = common.setdefault(class_name, parts)
        shared_parts.intersection_update(parts)
    yield from (f"{owner}.{part}" for owner, parts in common.items() for part in parts)


def _parts_by_class(schema: Schema) -> Iterator[tuple[str, set[str]]]:
    for table in "actors", "messages", "classes":
        for key, body in schema[table].items():
            fields = {name for field in body["fields"] for name in names_of(field)}
            yield body.get("name", key), fields
    for key, members in schema["enums"].items():
        yield key, set(members)
