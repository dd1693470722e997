"""The schema: an App's classes as plain values, which can be saved to a file and compared.

    {"format": 1, "app": "bank",
     "messages": {"1": {"name": "Deposit", "version": 0, "oldest": 0, "fields": [...],
                        "taken": {"actor": 1, "kind": "handler", "internal": false,
                                  "method": "Account.deposit"},
                        "replies": [2]}},
     "actors": {"1": {"name": "Account", "version": 0, "oldest": 0, "key": "str", "fields": [...],
                      "emits": [4]}},
     "classes": {"Hold": {"fields": [...]}},
     "enums": {"Side": {"BUY": "buy", "SELL": "sell"}}}

Messages that an actor handles have `taken` and `replies`; the reply 0 is None. A field has a name,
a type, and whether it has a default; `was` has its former names, oldest last. Validators, and hooks
that run when an instance is made, are listed too. An actor that starts effects or posts commands
has their ids as `results`.

An app with plain actors also has `ids`, the id of each name (protocol/assigned_ids.py). A reply that is
`boxed` stands for its one field, and the actor that is `keyless` for the app's functions.

A type is a word ("int", "str"), or an object with one item: {"list": T}, {"dict": [K, V]},
{"tuple": [T, ...]}, {"sequence": T} for tuple[T, ...], {"set": T}, {"frozenset": T},
{"union": [T, ...]}, {"literal": [...]}, {"class": name}, {"enum": name}. Limits are further items of
the object: {"int": null, "ge": 0}. If a union has several classes, their values are tagged.
A NamedTuple is a tuple with `names`, a TypedDict a class, and a deque or a Counter a list or a dict.
An enum of tuples in a message is {"any": null, "members": name}, and `enums` has its values as JSON texts.

The schema does not depend on where, or in what order, the classes are defined and listed.
"""

from collections.abc import Callable, Iterable, Mapping
from enum import Enum, EnumType
from functools import lru_cache
from typing import Any, cast

import attrs
import msgspec.inspect
from attrs import Factory, define

from ..codec.containers import NamedTupleType
from ..codec.field_types import LIMITS, SCALARS, limits_of
from ..codec.former_names import former_names_of
from ..codec.records import is_model
from ..codec.unions import expanded
from ..fields.annotations import is_generic_dataclass
from ..fields.constraints import members
from ..fields.tuple_enums import tuple_enum_in, value_text
from ..message import is_boxed, message_versions
from ..table import table_hint
from ..versions import Versions
from .routes import ActorType, Route, unnamed_events

FORMAT = 1
WITH_TABLES = ("leftfold.actors.exchange.tables", "leftfold.actors.cache.tables")
"""The modules whose classes differ from their bases only in using Tables. The schema equates such a
class with its base."""

Type = Any
"""A word or a dict, as described above."""

HOOKS = ("__attrs_pre_init__", "__attrs_post_init__")


def schema_of(
    app: str,
    message_classes: Mapping[int, type],
    actor_types: Mapping[int, ActorType],
    routes: Mapping[int, Route],
    results: Iterable[tuple[int, int]] = (),
    ids: Mapping[str, int] | None = None,
) -> dict[str, Any]:
    """Return the schema of the App of this name. Messages, actor types and routes are given by id,
    and `results` as (actor type, message)."""
    classes = [*message_classes.values(), *(actor.cls for actor in actor_types.values())]
    infos = _type_infos(tuple(classes))
    description = Description()
    messages: dict[str, Any] = {}
    for id, cls in sorted(message_classes.items()):
        entry = _head(cls, message_versions(cls)) | description.body(infos[cls])
        if is_boxed(cls):
            entry["boxed"] = True
        if id in routes:
            entry |= _taken(routes[id])
        messages[str(id)] = entry
    actors: dict[str, Any] = {}
    unnamed = unnamed_events(actor_types.values())
    for id, actor in sorted(actor_types.items()):
        # An actor *borrows* an event that it may emit although its own code does not name the class
        # (routes.py). Such an event is listed for its borrowers only if no actor names it. So an
        # app in which some actor names each event has the same schema, and the same build's name,
        # as before version 17.
        listed = actor.named_events.keys() | (actor.emits.keys() & unnamed)
        actors[str(id)] = {
            **_head(actor.cls, actor.versions),
            "key": actor.key.__name__,
            **description.body(infos[actor.cls]),
            "emits": sorted(actor.emits[event] for event in listed),
            **({"keyless": True} if actor.is_keyless else {}),
        }
        if result_ids := [message for actor_type, message in results if actor_type == id]:
            actors[str(id)]["results"] = sorted(result_ids)
    return {
        "format": FORMAT,
        "app": app,
        "messages": messages,
        "actors": actors,
        "classes": description.classes,
        "enums": description.enums,
        **({"ids": dict(ids)} if ids else {}),
    }


@lru_cache(4)
def _type_infos(classes: tuple[type, ...]) -> dict[type, msgspec.inspect.Type]:
    """Describe the classes with msgspec. This is the slow part of a schema, and is cached because
    an upgrade needs it for both builds while clients wait."""
    return dict(zip(classes, msgspec.inspect.multi_type_info(classes), strict=True))


def _head(cls: type, versions: Versions) -> dict[str, Any]:
    return {"name": cls.__name__, "version": versions.current, "oldest": versions.oldest}


def _taken(route: Route) -> dict[str, Any]:
    """Describe the method that handles a message, and its replies."""
    taken = {
        "actor": route.actor.id,
        "kind": route.method.kind,
        "internal": route.method.internal,
        "method": route.method.name,
    }
    return {"taken": taken, "replies": sorted(route.replies.values())}


@define(eq=False)
class Description:
    """The descriptions of the nested classes and enums of one schema, each of which is described
    once."""

    classes: dict[str, Any] = Factory(dict[str, Any])
    enums: dict[str, Any] = Factory(dict[str, Any])
    named_tuples: list[type] = Factory(list[type])
    """The NamedTuples that were met. Their classes and former names cannot be added to the schema,
    since a build's name is derived from the schema."""
    # The names assigned so far, by class.
    _names: dict[object, str] = Factory(dict[object, str])

    @property
    def described(self) -> list[Any]:
        """The nested classes and the enums that it has met."""
        return [getattr(cls, "__origin__", cls) for cls in self._names]

    @property
    def by_name(self) -> dict[str, Any]:
        """The nested classes that it has met, by their keys in `classes`."""
        named = zip(self._names.values(), self.described, strict=True)
        return {name: cls for name, cls in named if not isinstance(cls, EnumType)}

    def body(self, info: msgspec.inspect.Type) -> dict[str, Any]:
        """Return the fields of a class, and the hooks that run when an instance is created."""
        info = expanded(info)  # A model has one more field for msgspec.
        assert isinstance(info, msgspec.inspect.DataclassType)
        # The class itself, if this is a generic class with arguments.
        cls = cast(type, getattr(info.cls, "__origin__", info.cls))
        attributes = attrs.fields_dict(cls) if attrs.has(cls) else {}
        former_names = former_names_of(cls)
        fields: list[dict[str, Any]] = []
        for field in info.fields:
            entry: dict[str, Any] = {
                "name": field.name,
                "type": self.type(field.type),
                "default": not field.required,
            }
            if field.name in former_names:
                entry["was"] = [*former_names[field.name]]
            if attributes and attributes[field.name].validator is not None:
                entry["validator"] = True
            fields.append(entry)
        body: dict[str, Any] = {"fields": fields}
        hook_names: tuple[str, ...]
        if attrs.has(cls):
            hook_names = HOOKS
        elif is_model(cls):  # A pydantic model.
            hook_names = ()
        else:
            hook_names = ("__post_init__",)
        if hooks := [hook for hook in hook_names if hasattr(cls, hook)]:
            body["hooks"] = hooks
        return body

    def type(self, info: msgspec.inspect.Type) -> Type:
        """Describe a type, and the classes in it."""
        if enum := tuple_enum_in(info):
            return {"any": None, "members": self._enum(enum, value_text)}
        info = expanded(info)
        if hint := table_hint(info):
            info = msgspec.inspect.type_info(hint)
        limits = limits_of(info)
        if scalar := SCALARS.get(type(info)):
            return {scalar.name: None, **limits} if limits else scalar.name
        match info:
            case msgspec.inspect.AnyType():
                return "any"
            case msgspec.inspect.ListType():
                return {"list": self.type(info.item_type), **limits}
            case msgspec.inspect.SetType():
                return {"set": self.type(info.item_type), **limits}
            case msgspec.inspect.FrozenSetType():
                return {"frozenset": self.type(info.item_type), **limits}
            case msgspec.inspect.VarTupleType():
                return {"sequence": self.type(info.item_type), **limits}
            case NamedTupleType():
                self.named_tuples.append(info.cls)
                return {
                    "tuple": [self.type(item) for item in info.item_types],
                    "names": [field.name for field in info.fields],
                    "min_length": sum(field.required for field in info.fields),
                }
            case msgspec.inspect.TupleType():
                return {"tuple": [self.type(item) for item in info.item_types]}
            case msgspec.inspect.DictType():
                return {"dict": [self.type(info.key_type), self.type(info.value_type)], **limits}
            case msgspec.inspect.UnionType():
                parts = (self.type(member.info) for member in members(info))
                return {"union": sorted(parts, key=_canonical)}
            case msgspec.inspect.LiteralType():
                return {"literal": sorted(info.values, key=_canonical)}
            case msgspec.inspect.EnumType():
                return {"enum": self._enum(info.cls)}
            case msgspec.inspect.DataclassType():
                return {"class": self._class(info)}
            case _:
                raise AssertionError(f"a field of type {info!r} passed the checks")

    def _enum(
        self, cls: type[Enum], stored_form: Callable[[Any], object] = lambda value: value
    ) -> str:
        name, is_new = self._name(cls, cls.__name__, self.enums)
        if is_new:
            members = cls.__members__.items()
            self.enums[name] = {member: stored_form(constant.value) for member, constant in members}
        return name

    def _class(self, info: msgspec.inspect.DataclassType) -> str:
        cls: Any = info.cls
        is_named = isinstance(cls, type) or is_generic_dataclass(cls)
        shown = cls.__name__ if is_named else str(cls).rpartition(".")[2]
        name, is_new = self._name(cls, shown, self.classes)
        if is_new:
            self.classes[name] = {}  # Note the class first, since it may contain itself.
            self.classes[name] = self.body(info)
        return name

    def _name(self, cls: Any, name: str, taken: dict[str, Any]) -> tuple[str, bool]:
        """Return the class's name, numbered if another class has the same one, and whether it is
        new."""
        if getattr(cls, "__module__", None) in WITH_TABLES:
            cls = cls.__base__
        known = self._names.get(cls)
        if known is not None:
            return known, False
        number, unique_name = 2, name
        while unique_name in taken:
            unique_name = f"{name}~{number}"
            number += 1
        self._names[cls] = unique_name
        return unique_name, True


def _canonical(value: object) -> bytes:
    return msgspec.json.encode(value, order="sorted")


def split_type(type_: Type) -> tuple[str, Any, dict[str, Any]]:
    """Split a type into its kind, its arguments and its limits."""
    if isinstance(type_, str):
        return type_, None, {}
    limits = {name: type_[name] for name in (*LIMITS, "names", "members") if name in type_}
    (kind,) = (name for name in type_ if name not in limits)
    return kind, type_[kind], limits


def reply_text(message: Mapping[str, Any]) -> str:
    """Return the type of a reply as its method declares it."""
    return text_of(message["fields"][0]["type"]) if "boxed" in message else message["name"]


def text_of(type_: Type) -> str:
    """Write a type in Python's notation."""
    kind, inner, limits = split_type(type_)
    match kind:
        case "list" | "set" | "frozenset":
            text = f"{kind}[{text_of(inner)}]"
        case "sequence":
            text = f"tuple[{text_of(inner)}, ...]"
        case "tuple" if "names" in limits:
            fields = zip(limits["names"], map(text_of, inner), strict=True)
            return f"tuple[{', '.join(f'{name}: {text}' for name, text in fields)}]"
        case "tuple":
            text = f"tuple[{', '.join(map(text_of, inner)) or '()'}]"
        case "dict":
            text = f"dict[{', '.join(map(text_of, inner))}]"
        case "union":
            text = " | ".join(map(text_of, inner))
        case "literal":
            text = f"Literal[{', '.join(map(repr, inner))}]"
        case "class" | "enum":
            text = inner
        case "any" if "members" in limits:
            return limits["members"]
        case _:
            text = kind
    shown = ", ".join(f"{name}={limit!r}" for name, limit in limits.items())
    return f"{text} ({shown})" if shown else text
