"""Checks whether a new build would misread the stored keys of an actor class, if those are tuples
or enums.

Such a key is stored as text (fields/text_keys.py), and the app's schema only calls its type `str`.
The schema cannot be given more detail, since it is part of the names of existing builds. So a key
gets a schema of its own here, as if it were the only field of a class, and class_change.py compares
those. No upcaster converts a key, so versions play no part.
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
    """Describe the declared type of a class's keys, and the enums in that type."""
    return _described(actor, Description())


def _described(actor: ActorType, description: Description) -> Schema:
    text_key = text_key_of(actor.cls)
    if text_key is None:
        return {"type": actor.key.__name__, "enums": {}}
    declared = description.type(msgspec.inspect.type_info(text_key.hint))
    return {"type": declared, "enums": description.enums}


def key_risks(old: Schema, new: Schema) -> set[Problem]:
    """Return all that could go wrong with the keys of a class, given its entries in two results of
    `full_schema`. An old entry without `key_type`, as in a file of leftfold 0.3.0, has no known
    risks."""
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
            return None  # The judge refuses the build for this anyway.
        if not (old.has_text_keys or new.has_text_keys):
            return None
        before, after = Description(), Description()
        was = _as_class(old.name, _described(old, before), before)
        now = _as_class(old.name, _described(new, after), after)
        change = ClassChange(was, now, Declarations(), by_name=by_name)
        return KeyCheck(old, new, change) if change.risks else None

    def problems_of(self, stored: bytes) -> set[Problem]:
        """Return the problems of one stored key."""
        try:
            key = self.old.decode_key(stored)
        except ValueError:
            # Under cluster version 8, a release could leave a key that even the active build cannot
            # read. The new build may be the repair, so this is no problem of its own.
            return set()
        fields = {KEY: msgspec.to_builtins(key)}
        problems = self.change.problems(fields)
        try:
            read = self.new.decode_key(stored)
        except ValueError:
            return problems or {Problem(self.old.name, KEY, "has another type", Harm.UNREADABLE)}
        if isinstance(key, tuple) != isinstance(read, tuple):
            return problems
        # The new build has just decoded the key, so it is readable whatever the schemas suggest.
        return {each for each in problems if each.harm is not Harm.UNREADABLE}


def key_change(name: str, old: Schema, new: Schema) -> ClassChange:
    """Compare two results of `key_schema` for the class of this name."""
    return ClassChange(_as_class(name, old), _as_class(name, new), Declarations())


def _as_class(name: str, key: Schema, description: Description | None = None) -> StoredClass:
    field = {"name": KEY, "type": key["type"], "default": False}
    schema = {"classes": {name: {"fields": [field]}}, "enums": key["enums"]}
    return StoredClass(StoredClasses(schema, description=description), "classes", name)
