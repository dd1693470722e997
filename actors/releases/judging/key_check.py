"""Applies class_change.py to keys that are tuples or enums.

Such a key is stored as text (fields/text_keys.py), and the schema calls its type `str`. That cannot
change, since the schema is part of a build's name. So a key gets a schema of its own here, as if it
were the only field of its class. No upcaster converts a key, so versions play no part.
"""

import msgspec.inspect
from attrs import frozen

from ...fields.text_keys import text_key_of
from ...schema.field_compatibility import Schema
from ...schema.routes import ActorType
from ...schema.schema import Description
from .class_change import ClassChange
from .declarations import Declarations, Problem
from .inventory import Harm
from .stored_classes import StoredClass, StoredClasses

KEY = "key"
KEY_REMEDY = (
    "no upcaster converts a key, so keep its type as it was (a renamed member of an enum needs an "
    "alias, OLD = NEW), or move the actors to a new class in a @migration"
)


def key_schema(actor: ActorType) -> Schema:
    """The declared type of a class's keys, and the enums in that type."""
    return _described(actor, Description())


def _described(actor: ActorType, description: Description) -> Schema:
    text_key = text_key_of(actor.cls)
    if text_key is None:
        return {"type": actor.key.__name__, "enums": {}}
    declared = description.type(msgspec.inspect.type_info(text_key.hint))
    return {"type": declared, "enums": description.enums}


def key_risks(old: Schema, new: Schema) -> set[Problem]:
    """All that could go wrong with the keys of a class, given its entries in two `full_schema`s.
    An old entry without `key_type` has no known risks: it may be from a file of 0.3.0."""
    if "key_type" not in old or old["key"] != new["key"]:
        return set()
    plain: Schema = {"type": new["key"], "enums": {}}
    return key_change(old["name"], old["key_type"], new.get("key_type", plain)).risks


@frozen
class KeyCheck:
    """The check of one actor type whose keys may mean something else to the new build."""

    old: ActorType
    new: ActorType
    change: ClassChange

    @staticmethod
    def between(old: ActorType, new: ActorType, *, by_name: bool = False) -> KeyCheck | None:
        """Make the check for these classes, or return None if no key needs to be looked at."""
        if old.key is not new.key:
            return None  # The judge refuses the build.
        if not (old.has_text_keys or new.has_text_keys):
            return None
        before, after = Description(), Description()
        was = _as_class(old.name, _described(old, before), before)
        now = _as_class(old.name, _described(new, after), after)
        change = ClassChange(was, now, Declarations(), by_name=by_name)
        return KeyCheck(old, new, change) if change.risks else None

    def problems_of(self, stored: bytes) -> set[Problem]:
        """What is wrong with one stored key."""
        try:
            key = self.old.decode_key(stored)
        except ValueError:
            return set()  # Cluster version 8 let a build strand it, and this one may be the repair.
        fields = {KEY: msgspec.to_builtins(key)}
        problems = self.change.problems(fields)
        try:
            read = self.new.decode_key(stored)
        except ValueError:
            return problems or {Problem(self.old.name, KEY, "has another type", Harm.UNREADABLE)}
        if isinstance(key, tuple) != isinstance(read, tuple):
            return problems
        # The decoder has just read it, and so has the last word on what is unreadable.
        return {each for each in problems if each.harm is not Harm.UNREADABLE}


def key_change(name: str, old: Schema, new: Schema) -> ClassChange:
    """Compare two results of `key_schema` for the class of this name."""
    return ClassChange(_as_class(name, old), _as_class(name, new), Declarations())


def _as_class(name: str, key: Schema, description: Description | None = None) -> StoredClass:
    field = {"name": KEY, "type": key["type"], "default": False}
    schema = {"classes": {name: {"fields": [field]}}, "enums": key["enums"]}
    return StoredClass(StoredClasses(schema, description=description), "classes", name)
