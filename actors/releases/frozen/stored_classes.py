"""The classes of one build as meanings.py compares them: their schemas, and their defaults.

A schema says only whether a field has a default. Its value comes from the App, if there is one. For
a saved schema, no value counts as a default.
"""

from contextlib import suppress
from decimal import Decimal, InvalidOperation
from enum import Flag
from functools import cached_property, lru_cache
from typing import Any

import msgspec.inspect
from attrs import Factory, define

from ...app import App
from ...codec.integers import decode_any, encode
from ...schema.field_compatibility import Schema, alternatives, names_of
from ...schema.schema import Description, split_type
from .lost_values import ARRAYS, NO_DEFAULT, default_of


@define(eq=False, slots=False)
class StoredClasses:
    """All classes of one build."""

    schema: Schema
    app: App | None = None
    takes_any_text: bool = True
    """False up to cluster version 9, where a text that is no number fails a Decimal's check."""

    def find(self, table: str, id: int | str) -> StoredClass | None:
        """The class with this id in the schema's table "actors" or "messages"."""
        return StoredClass(self, table, str(id)) if str(id) in self.schema[table] else None

    def count_parts(self, actor_type: int, name: str) -> int:
        """How many fields, at any depth, and timer methods of an actor type have this name. The
        empty name stands for the class itself."""
        actor = self.find("actors", actor_type)
        if actor is None:
            return 0
        names = [""]
        for body in actor.body, *actor.excerpt()["classes"].values():
            for field in body["fields"]:
                names += names_of(field)
        for message in self.schema["messages"].values():
            taken = message.get("taken")
            if taken and taken["kind"] == "on_timer" and taken["actor"] == actor_type:
                names.append(taken["method"].rpartition(".")[2])
        return names.count(name)

    def class_of(self, table: str, key: str) -> type | None:
        """The real class behind an entry of the schema; None without an App."""
        if self.app is None:
            return None
        if table == "actors":
            return self.app.actor_types[int(key)].cls
        if table == "messages":
            return self.app.messages[int(key)]
        return self._nested[key]

    def may_be_flags(self, enum: str) -> bool:
        """Whether members of this enum may be combined. A schema alone does not tell."""
        if self.app is None:
            return True
        name = enum.partition("~")[0]
        classes = self._description.described
        return any(cls.__name__ == name and issubclass(cls, Flag) for cls in classes)

    @cached_property
    def _nested(self) -> dict[str, type]:
        return self._description.by_name

    @cached_property
    def _description(self) -> Description:
        # The order is that of `schema_of`, so classes of the same name get the same numbers.
        assert self.app is not None
        messages = [cls for _, cls in sorted(self.app.messages.items())]
        actors = [actor.cls for _, actor in sorted(self.app.actor_types.items())]
        description = Description()
        for info in msgspec.inspect.multi_type_info([*messages, *actors]):
            description.body(info)
        return description


@define(eq=False)
class StoredClass:
    """An actor class, a message class, or a class inside one of them."""

    build: StoredClasses
    table: str
    key: str
    _defaults: dict[str, Any] = Factory(dict[str, Any])

    @property
    def schema(self) -> Schema:
        """The schema of the whole build."""
        return self.build.schema

    @property
    def body(self) -> Schema:
        """The schema's entry for this class."""
        return self.schema[self.table][self.key]

    @property
    def name(self) -> str:
        """The name that the class has in the code."""
        return self.body.get("name") or self.key.partition("~")[0]

    @property
    def is_message(self) -> bool:
        """Whether its objects are written with the oldest names of their fields."""
        return self.table == "messages"

    def nested(self, name: str) -> StoredClass:
        """A class that one of its types names."""
        return StoredClass(self.build, "classes", name)

    def excerpt(self) -> Schema:
        """A schema with only this class, and the classes and enums inside it."""
        classes: Schema = {}
        enums: Schema = {}
        waiting = [field["type"] for field in self.body["fields"]]
        while waiting:
            kind, inner, _ = split_type(waiting.pop())
            if kind == "enum":
                enums[inner] = self.schema["enums"][inner]
            elif kind == "class" and inner not in classes:
                classes[inner] = self.schema["classes"][inner]
                waiting += (field["type"] for field in classes[inner]["fields"])
            elif kind in ("dict", "tuple", "union"):
                waiting += inner
            elif kind in ARRAYS:
                waiting.append(inner)
        return {self.table: {self.key: self.body}, "classes": classes, "enums": enums}

    def is_default(self, field: str, value: object) -> bool:
        """Whether a plain value is the default of this field."""
        if field not in self._defaults:
            self._defaults[field] = self._plain_default(field)
        default = self._defaults[field]
        if isinstance(default, Decimal) and isinstance(value, str):  # 0.00 is 0.
            try:
                return value == str(default) or (
                    Decimal(value).is_finite() and Decimal(value) == default
                )
            except InvalidOperation:  # It was stored before the field became a Decimal.
                if self.build.takes_any_text:
                    return False
                raise
        if default is NO_DEFAULT:
            return False
        if type(value) in (int, str):
            return value == default
        return value == default or encode(value) == encode(default)  # NaN does not equal itself.

    def _plain_default(self, field: str) -> object:
        cls = self.build.class_of(self.table, self.key)
        default = NO_DEFAULT if cls is None else default_of(cls, field)
        (declared,) = (each["type"] for each in self.body["fields"] if each["name"] == field)
        kinds = [split_type(member)[0] for member in alternatives(self.schema, declared)]
        if "Decimal" in kinds and isinstance(default, int | Decimal):
            return Decimal(default)
        with suppress(TypeError, ValueError, OverflowError, RecursionError):
            (plain,) = decode_any(encode([default]))  # In a list, a member of a union gets its tag.
            return plain
        return NO_DEFAULT


def changed_classes(old: App, new: App) -> dict[str, frozenset[int]]:
    """The ids of the old classes that are gone or differ at any depth, under "actor" and "message".

    An app may have thousands of classes, and a release leaves most of them as they are. No check of
    fields needs to look at those. The types within a key do not count here (key_check.py).
    """
    return _changes_between(old.schema_json(), new.schema_json())


@lru_cache(2)  # A release and its rollback.
def _changes_between(old_json: bytes, new_json: bytes) -> dict[str, frozenset[int]]:
    old = StoredClasses(msgspec.json.decode(old_json))
    new = StoredClasses(msgspec.json.decode(new_json))

    def described(classes: StoredClasses, table: str, id: str) -> bytes | None:
        found = classes.find(table, id)
        return found and msgspec.json.encode(found.excerpt())  # As values, 1 and True are equal.

    def changed(table: str) -> frozenset[int]:
        return frozenset(
            int(id)
            for id in old.schema[table]
            if described(old, table, id) != described(new, table, id)
        )

    return {"actor": changed("actors"), "message": changed("messages")}
