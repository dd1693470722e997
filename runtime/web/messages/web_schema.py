"""The messages that `App(web=[...])` lists, as the script in the browser reads them.

    {"app": "exchange",
     "actors": {"OrderBook": {"id": 1, "key": "str"}},
     "messages": {"100": {"name": "Limit", "version": 0, "fields": [["order_id", "int", false], ...],
                          "actor": "OrderBook", "kind": "command", "replies": [110]},
                  "121": {"name": "Traded", ..., "emitted": ["OrderBook"]}},
     "rejections": {"TooLow": [["minimum", "int", false]]},
     "classes": {"Hold": [["cents", "int", true]]},
     "enums": {"Side": {"BUY": "buy"}, "Days": {"SATURDAY": 1, "SUNDAY": 2}},
     "flags": ["Days"]}

A field is its name, its type, and whether it has a default. A type is a word ("int"), or a list of a
word and what it is made of: ["dict", "int", ["list", "str"]]. Replies are exposed with their
commands. A method is named without its actor. Ids are those of one cluster, so pages use names
alone. The enums in `flags` have members that can be combined. An entry may have one of these marks:

    boxed     a reply that only wraps a value, and stands for its one field
    keyless   the actor that stands for the app's functions
    leaves    a command that is declared with `leaves=True`

The schema also serves to write declarations for TypeScript. With `for_script`, it has more:

- A renamed field is listed under each of its names, as if it had a default, so that the script of
  an earlier release accepts any of them. A fourth item has all these names, oldest last.
- A renamed actor, method or event has its former names in `was`.
- An event lists even the actors that could only send it to named receivers, with `to=`. They would
  clutter the declarations.

In this file, `schema` is the app's full schema (actors/schema/schema.py), from which this one is
picked. It tells classes of the same name apart by a suffix after a tilde.
"""

from annotationlib import Format, get_annotations
from collections.abc import Iterator
from enum import Flag
from typing import Any, cast

from msgspec import inspect

from ....actors.app import App
from ....actors.codec.records import computed_fields, field_names
from ....actors.fields.constraints import all_members
from ....actors.message import ID_MAX, is_message, message_names
from ....actors.replies.rejections import boxes_of
from ....actors.schema.field_compatibility import names_of
from ....actors.schema.schema import split_type
from ...errors import OperatorError
from .computed_fields import computing_classes

SAFE_INTEGER_MAX = 2**53 - 1
KINDS = {"handler": "command", "query": "query"}
SAME_IN_JSON = (str, int, float, bool)


# The steps: get the app's full schema, and add computed fields and former names of fields to it.
# Pick out the rejections, the listed messages with their actors, and their replies. Then collect
# the classes and enums that all of those use.
def web_schema(app: App, *, for_script: bool = False) -> dict[str, Any]:
    """The schema. Raises OperatorError if the App lists nothing."""
    if not app.web:
        raise OperatorError(
            f"App {app.name!r} exposes nothing to browsers: list its commands, queries and events, as in "
            "App(actors=[...], web=[...]), or mark them, as in @command(web=True)."
        )
    # Each field of a rejection has a *box*, a message with that one field. The boxes get ids beyond
    # those of real messages, so that the app's schema describes their types too.
    boxes = {name: boxes_of(cls) for name, cls in app.web_rejections.items()}
    all_boxes = (box for fields in boxes.values() for box in fields.values())
    box_ids = {box: id for id, box in enumerate(all_boxes, ID_MAX + 1)}
    schema = app.schema({id: box for box, id in box_ids.items()})
    _add_computed_fields(app, schema)
    if for_script:
        for entry in (*schema["messages"].values(), *schema["classes"].values()):
            entry["fields"] = [*_under_all_names(entry["fields"])]
    rejections = {
        name: _rejection_fields(schema, field_boxes, box_ids) for name, field_boxes in boxes.items()
    }
    messages: dict[str, Any] = {}
    actors: dict[str, Any] = {}
    for cls in app.web:
        id = str(app.id_of(cls))
        message = messages[id] = _message(schema["messages"][id])
        # `taken` describes the method that handles this message. An event has none.
        taken = schema["messages"][id].get("taken")
        if taken is not None and taken["kind"] in KINDS and not taken["internal"]:
            name = _actor(schema, taken["actor"], actors)
            replies = schema["messages"][id]["replies"]
            message |= {"actor": name, "kind": KINDS[taken["kind"]], "replies": replies}
            if int(id) in app.commands and app.commands[int(id)].method.leaves:
                message["leaves"] = True
        emitted = [
            _actor(schema, actor_type, actors)
            for actor_type, actor in sorted(app.actor_types.items())
            if cls in actor.emits and (for_script or not actor.needs_receivers(cls))
        ]
        if emitted:
            message["emitted"] = emitted
    if for_script:
        _add_former_names(app, actors, messages)
    for message in [*messages.values()]:
        for reply in message.get("replies", ()):
            if reply and str(reply) not in messages:  # The id 0 stands for None.
                messages[str(reply)] = _message(schema["messages"][str(reply)])
    field_lists = [*(entry["fields"] for entry in messages.values()), *rejections.values()]
    classes, enums = _classes_and_enums(schema, field_lists)
    flags = _flags(enums, [*(app.messages[int(id)] for id in messages), *box_ids]) if enums else []
    return {
        "app": app.name,
        "actors": actors,
        "messages": messages,
        "classes": classes,
        "enums": enums,
        **({"flags": flags} if flags else {}),
        **({"rejections": rejections} if rejections else {}),
    }


def _rejection_fields(
    schema: dict[str, Any], field_boxes: dict[str, type], box_ids: dict[type, int]
) -> list[Any]:
    """Describe the fields of one rejection. Each has the type of its box's only field."""
    rows: list[Any] = []
    for name, box in field_boxes.items():
        box_field = _fields(schema["messages"][str(box_ids[box])])[0]
        _, field_type, *_ = box_field
        rows.append([name, field_type, False])
    return rows


def _add_computed_fields(app: App, schema: dict[str, Any]) -> None:
    """Add pydantic's computed fields to the classes that pages receive. They are listed with a
    default, since a page need not send them."""
    routes = {route.message: route for route in (app.commands | app.queries).values()}
    # Pages receive the replies of the listed methods, and the listed events themselves.
    received: set[Any] = set()
    for listed in app.web:
        received.update(routes[listed].replies if listed in routes else [listed])
    classes = {cls for sent in received if is_message(sent) for cls in computing_classes(sent)}
    # The schema has no classes, so an entry is matched by its name and the names of its fields.
    by_names = {(cls.__name__, *field_names(cls)): cls for cls in classes}
    named_entries = [
        *schema["classes"].items(),
        *((message["name"], message) for message in schema["messages"].values()),
    ]
    for name, entry in named_entries:
        class_name, _, _ = name.partition("~")
        cls = by_names.get((class_name, *(field["name"] for field in entry["fields"])))
        for field, hint in _computed_types(cls):
            kind = hint.__name__ if hint in SAME_IN_JSON else "any"
            entry["fields"] = [*entry["fields"], {"name": field, "type": kind, "default": True}]


def _computed_types(cls: Any) -> Iterator[tuple[str, Any]]:
    for name, field in computed_fields(cls).items():
        getter = getattr(field.wrapped_property, "fget", None)
        annotations = get_annotations(getter, format=Format.FORWARDREF) if getter else {}
        yield name, annotations.get("return")


def _add_former_names(app: App, actors: dict[str, Any], messages: dict[str, Any]) -> None:
    for actor in actors.values():
        cls = app.actor_types[actor["id"]].cls
        declared = vars(cls).get("__actor__")
        if declared is not None and len(declared.names) > 1:
            actor["was"] = [*declared.names[1:]]
    for id, message in messages.items():
        names = {name.rpartition(".")[2] for name in message_names(app.messages[int(id)])}
        if former := names - {message["name"]}:
            message["was"] = sorted(former)


def _flags(enums: dict[str, Any], messages: list[type]) -> list[str]:
    """Return which enums of these messages are flags, which the app's schema does not say. An
    enum is matched by its name and the names of its members."""
    together = inspect.TupleType(inspect.multi_type_info(messages))
    flags = {
        (info.cls.__name__, *info.cls.__members__)
        for info, _ in all_members(together)
        if isinstance(info, inspect.EnumType) and issubclass(info.cls, Flag)
    }
    return [name for name, members in enums.items() if (name.partition("~")[0], *members) in flags]


def _message(entry: dict[str, Any]) -> dict[str, Any]:
    name = entry["name"].rpartition(".")[2]
    message = {"name": name, "version": entry["version"], "fields": _fields(entry)}
    return message | {"boxed": True} if entry.get("boxed") else message


def _actor(schema: dict[str, Any], id: int | str, actors: dict[str, Any]) -> str:
    """Add an actor type to `actors`, and return its name. Raises OperatorError if another has that
    name."""
    entry = schema["actors"][str(id)]
    name: str = entry["name"]
    if actors.setdefault(name, {"id": int(id), "key": entry["key"]})["id"] != int(id):
        raise OperatorError(
            f"Two actors are named {name}, so browsers cannot tell them apart: rename one."
        )
    if entry.get("keyless"):
        actors[name]["keyless"] = True
    return name


def _under_all_names(fields: list[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """Yield the fields, with a renamed field once under each of its names."""
    for field in fields:
        if "was" in field:
            names = names_of(field)
            yield from (field | {"name": name, "default": True, "names": names} for name in names)
        else:
            yield field


def _fields(entry: dict[str, Any]) -> list[Any]:
    rows: list[Any] = []
    for field in entry["fields"]:
        row = [field["name"], _plain(field["type"]), field["default"]]
        if "names" in field:
            row.append(field["names"])
        rows.append(row)
    return rows


def _plain(type_: Any) -> Any:
    """A type without its limits, which the cluster checks."""
    kind, inner, _ = split_type(type_)
    match kind:
        case "list" | "sequence" | "set" | "frozenset":
            return [kind, _plain(inner)]
        case "dict" | "tuple" | "union":
            return [kind, *map(_plain, inner)]
        case "literal":
            return [kind, *map(_exact, inner)]
        case "class" | "enum":
            return [kind, inner]
        case "SecretStr" | "URL":
            return "str"
        case _:
            return kind


def _exact(constant: object) -> object:
    """Write a large integer as text, since JavaScript would round it while parsing the schema."""
    is_large = isinstance(constant, int) and abs(constant) > SAFE_INTEGER_MAX
    return {"bigint": str(constant)} if is_large else constant


def _classes_and_enums(
    schema: dict[str, Any], field_lists: list[list[Any]]
) -> tuple[dict[str, Any], dict[str, Any]]:
    """The classes and enums that these lists of fields use."""
    classes: dict[str, Any] = {}
    enums: dict[str, Any] = {}
    pending_types = [type_ for fields in field_lists for _, type_, *_ in fields]
    while pending_types:
        for kind, name in _names(pending_types.pop()):
            if kind == "enum":
                enums[name] = {key: _exact(value) for key, value in schema["enums"][name].items()}
            elif name not in classes:
                classes[name] = _fields(schema["classes"][name])
                pending_types += [type_ for _, type_, *_ in classes[name]]
    return classes, enums


def _names(type_: Any) -> Iterator[tuple[str, str]]:
    """Yield the kind ("class" or "enum") and the name of each class and enum within a type."""
    if not isinstance(type_, list):
        return
    kind, *inner = cast(list[Any], type_)
    if kind in ("class", "enum"):
        yield kind, inner[0]
    elif kind != "literal":
        for part in inner:
            yield from _names(part)
