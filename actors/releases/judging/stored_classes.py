"""Presents the classes of one build in the form in which a release compares them: their schemas,
and their defaults.

To drop a field that holds its default loses nothing, so the checks need to know the defaults. A
schema says only whether a field has one, and the value comes from the App. If there is only a saved
schema and no App, no value counts as a default.

A schema has the tables "actors" and "messages", keyed by id, and "classes" and "enums", keyed by
name. Different classes of one name have a "~" and a number after it.

`split_type` gives a schema's type as (kind, inner, limits). `inner` depends on the kind: it is the
key of a class or an enum, the item type of a list or a set, or a list of types for a dict, a tuple
or a union. A *plain* value is one as msgpack decodes it without a type.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from enum import Flag
from functools import cached_property, lru_cache, partial
from typing import Any, get_type_hints

import msgspec.inspect
from attrs import Factory, define

from ...app import App
from ...codec.former_names import Was, former_names_of
from ...codec.integers import decode_any, encode
from ...determinism.handler_calls import is_nondeterministic
from ...schema.field_compatibility import Schema, alternatives
from ...schema.schema import Description, Type, split_type
from ..converting.lost_fields import ARRAYS, NO_DEFAULT, default_of


@define(eq=False, slots=False)
class StoredClasses:
    """All classes of one build."""

    schema: Schema
    app: App | None = None
    description: Description | None = None
    """A description of the real classes, if they exist although there is no App, as for the types
    of keys."""

    def find(self, table: str, id: int | str) -> StoredClass | None:
        """Return the class with this id in the schema's table "actors" or "messages", or None."""
        return StoredClass(self, table, str(id)) if str(id) in self.schema[table] else None

    def class_of(self, table: str, key: str) -> type | None:
        """Return the real class behind an entry of the schema, or None without an App."""
        if self.app is None:
            return None
        if table == "actors":
            return self.app.actor_types[int(key)].cls
        if table == "messages":
            return self.app.messages[int(key)]
        return self._nested[key]

    def may_be_flags(self, enum: str) -> bool:
        """Return whether members of this enum may be combined. Without an App, assume so, since a
        schema does not tell."""
        if self.app is None:
            return True
        name = enum.partition("~")[0]
        classes = self._description.described
        return any(cls.__name__ == name and issubclass(cls, Flag) for cls in classes)

    def former_names_in(self, fields: list[str]) -> set[tuple[str, str]]:
        """Return the renames in the NamedTuple with these fields: each field, paired with each name
        in its `Was`."""
        description = self._description if self.app else self.description
        classes: list[Any] = description.named_tuples if description else []
        return {
            (name, former)
            for cls in classes
            if [*cls._fields] == fields
            for name, former in _renames_in(cls)
        }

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
    def cls(self) -> type:
        """The real class. Only a build with an App has it."""
        cls = self.build.class_of(self.table, self.key)
        assert cls is not None
        return cls

    @property
    def kinds(self) -> set[str]:
        """The kinds of all types in the class, at any depth, such as "int" and "list"."""
        return {split_type(each)[0] for each in self._types()}

    @property
    def hashes_records(self) -> bool:
        """Whether the class has records in a set, or as the keys of a dict."""
        containers = [*map(split_type, self._types())]
        hashed = [inner for kind, inner, _ in containers if kind in ("set", "frozenset")]
        hashed += (inner[0] for kind, inner, _ in containers if kind == "dict")
        return any(split_type(each)[0] == "class" for each in types_in(self.schema, hashed))

    def _types(self) -> Iterator[Type]:
        return types_in(self.schema, (field["type"] for field in self.body["fields"]))

    @property
    def is_message(self) -> bool:
        """Whether this is a message class. Messages are written with the oldest names of their
        fields, and actors with the current ones."""
        return self.table == "messages"

    def nested(self, name: str) -> StoredClass:
        """Return a class that one of this class's types names."""
        return StoredClass(self.build, "classes", name)

    def excerpt(self) -> Schema:
        """Return a schema with only this class, and the classes and enums inside it."""
        classes: Schema = {}
        enums: Schema = {}
        for kind, inner, limits in map(split_type, self._types()):
            # The limit "members" names an enum whose values are tuples (fields/tuple_enums.py).
            enum = inner if kind == "enum" else limits.get("members")
            if enum:
                enums[enum] = self.schema["enums"][enum]
            elif kind == "class":
                classes[inner] = self.schema["classes"][inner]
        return {self.table: {self.key: self.body}, "classes": classes, "enums": enums}

    def is_default(self, field: str, value: object) -> bool:
        """Return whether a plain value is the default of this field."""
        if field not in self._defaults:
            self._defaults[field] = self._plain_default(field)
        default = self._defaults[field]
        # Compare them as numbers, since 0.00 equals 0.
        if isinstance(default, Decimal) and isinstance(value, str):
            # The text may be no number, if it was stored before the field became a Decimal.
            with suppress(InvalidOperation):
                return value == str(default) or Decimal(value) == default
            return False
        if default is NO_DEFAULT:
            return False
        if type(value) in (int, str):
            return value == default
        return value == default or encode(value) == encode(default)  # NaN does not equal itself.

    def draws_default(self, field: str) -> bool:
        """Return whether a field's default comes from the clock or from randomness, so that it
        would differ on each replica outside of a command."""
        cls = self.build.class_of(self.table, self.key)
        return cls is not None and is_nondeterministic(partial(default_of, cls, field))

    def _plain_default(self, field: str) -> object:
        cls = self.build.class_of(self.table, self.key)
        default = NO_DEFAULT if cls is None else default_of(cls, field)
        (declared,) = (each["type"] for each in self.body["fields"] if each["name"] == field)
        kinds = [split_type(member)[0] for member in alternatives(self.schema, declared)]
        if "Decimal" in kinds and isinstance(default, int | Decimal):
            return Decimal(default)
        with suppress(TypeError, ValueError, OverflowError, RecursionError):
            # Encode it inside a list, where a member of a union gets its tag.
            (plain,) = decode_any(encode([default]))
            return plain
        return NO_DEFAULT


def _renames_in(cls: type) -> Iterator[tuple[str, str]]:
    """Yield each field with each of its former names. The annotations are read too, since the
    former names of a key's class are not recorded."""
    names = former_names_of(cls)
    for name, hint in get_type_hints(cls, include_extras=True).items():
        notes = (note for note in getattr(hint, "__metadata__", ()) if isinstance(note, Was))
        written = (former for note in notes for former in note.names)
        yield from ((name, former) for former in (*names.get(name, ()), *written))


def types_in(schema: Schema, types: Iterable[Type]) -> Iterator[Type]:
    """Yield these types, and all inside them. The fields of each class are followed once."""
    waiting = [*types]
    seen: set[str] = set()
    while waiting:
        yield (type_ := waiting.pop())
        kind, inner, _ = split_type(type_)
        if kind == "class" and inner not in seen:
            seen.add(inner)
            waiting += (field["type"] for field in schema["classes"][inner]["fields"])
        elif kind in ("dict", "tuple", "union"):
            waiting += inner
        elif kind in ARRAYS:
            waiting.append(inner)


def changed_classes(old: App, new: App) -> dict[str, frozenset[int]]:
    """Return the ids of the old classes that are gone or differ at any depth, under the keys
    "actor" and "message".

    An app may have thousands of classes, and a release leaves most of them as they are. No check of
    fields needs to look at those. The types within a key do not count here (key_check.py).
    """
    return _changes_between(old.schema_json(), new.schema_json())


@lru_cache(2)  # Two pairs serve a release and its rollback.
def _changes_between(old_json: bytes, new_json: bytes) -> dict[str, frozenset[int]]:
    old = StoredClasses(msgspec.json.decode(old_json))
    new = StoredClasses(msgspec.json.decode(new_json))

    def described(classes: StoredClasses, table: str, id: str) -> bytes | None:
        found = classes.find(table, id)
        # Compare the JSON, since 1 and True are equal as values.
        return found and msgspec.json.encode(found.excerpt())

    def changed(table: str) -> frozenset[int]:
        return frozenset(
            int(id)
            for id in old.schema[table]
            if described(old, table, id) != described(new, table, id)
        )

    return {"actor": changed("actors"), "message": changed("messages")}
