"""The messages that `App(web=[...])` lists, as the script in the browser reads them.

    {"app": "exchange",
     "actors": {"OrderBook": {"id": 1, "key": "str"}},
     "messages": {"100": {"name": "Limit", "version": 0, "fields": [["order_id", "int", false], ...],
                          "actor": "OrderBook", "kind": "command", "replies": [110]},
                  "121": {"name": "Traded", ..., "emitted": ["OrderBook"]}},
     "classes": {"Hold": [["cents", "int", true]]},
     "enums": {"Side": {"BUY": "buy"}}}

A field is its name, its type, and whether it has a default. A type is a word ("int"), or a list of a
word and what it is made of: ["dict", "int", ["list", "str"]]. Replies pass with their commands. A
method is named without its actor, a reply that is `boxed` stands for its one field, and the actor that
is `keyless` for the functions of the app. Ids are those of one cluster, so pages use names alone.
"""

from collections.abc import Iterator
from typing import Any, cast

from ...actors.app import App
from ...actors.schema.schema import split_type
from ..errors import OperatorError

KINDS = {"handler": "command", "query": "query"}


def web_schema(app: App) -> dict[str, Any]:
    """The schema. Raises OperatorError if the App lists nothing."""
    if not app.web:
        raise OperatorError(
            f"App {app.name!r} lets nothing pass to browsers: list its commands, queries and events, as in "
            "App(actors=[...], web=[...]), or mark them, as in @command(web=True)."
        )
    whole = app.schema()
    messages: dict[str, Any] = {}
    actors: dict[str, Any] = {}
    for cls in app.web:
        id = str(app.id_of(cls))
        message = messages[id] = _message(whole["messages"][id])
        taken = whole["messages"][id].get("taken")
        if taken is not None and taken["kind"] in KINDS and not taken["internal"]:
            name = _actor(whole, taken["actor"], actors)
            replies = whole["messages"][id]["replies"]
            message |= {"actor": name, "kind": KINDS[taken["kind"]], "replies": replies}
        emitted = [
            _actor(whole, actor, actors)
            for actor, found in whole["actors"].items()
            if int(id) in found["emits"]
        ]
        if emitted:
            message["emitted"] = emitted
    for message in [*messages.values()]:
        for reply in message.get("replies", ()):
            if reply and str(reply) not in messages:
                messages[str(reply)] = _message(whole["messages"][str(reply)])
    classes, enums = _parts(whole, messages)
    return {
        "app": app.name,
        "actors": actors,
        "messages": messages,
        "classes": classes,
        "enums": enums,
    }


def _message(found: dict[str, Any]) -> dict[str, Any]:
    name = found["name"].rpartition(".")[2]
    message = {"name": name, "version": found["version"], "fields": _fields(found)}
    return message | {"boxed": True} if found.get("boxed") else message


def _actor(whole: dict[str, Any], id: int | str, actors: dict[str, Any]) -> str:
    found = whole["actors"][str(id)]
    name: str = found["name"]
    if actors.setdefault(name, {"id": int(id), "key": found["key"]})["id"] != int(id):
        raise OperatorError(
            f"Two actors are named {name}, so browsers cannot tell them apart: rename one."
        )
    if found.get("keyless"):
        actors[name]["keyless"] = True
    return name


def _fields(found: dict[str, Any]) -> list[Any]:
    return [[one["name"], _plain(one["type"]), one["default"]] for one in found["fields"]]


def _plain(type_: Any) -> Any:
    """A type without its limits, which the cluster checks."""
    kind, inner, _ = split_type(type_)
    match kind:
        case "list" | "sequence" | "set" | "frozenset":
            return [kind, _plain(inner)]
        case "dict" | "tuple" | "union":
            return [kind, *map(_plain, inner)]
        case "literal":
            return [kind, *inner]
        case "class" | "enum":
            return [kind, inner]
        case _:
            return kind


def _parts(
    whole: dict[str, Any], messages: dict[str, Any]
) -> tuple[dict[str, Any], dict[str, Any]]:
    """The classes and enums that the messages use."""
    classes: dict[str, Any] = {}
    enums: dict[str, Any] = {}
    waiting = [field[1] for message in messages.values() for field in message["fields"]]
    while waiting:
        for kind, name in _names(waiting.pop()):
            if kind == "enum":
                enums[name] = whole["enums"][name]
            elif name not in classes:
                classes[name] = _fields(whole["classes"][name])
                waiting += [field[1] for field in classes[name]]
    return classes, enums


def _names(type_: Any) -> Iterator[tuple[str, str]]:
    if not isinstance(type_, list):
        return
    kind, *inner = cast(list[Any], type_)
    if kind in ("class", "enum"):
        yield kind, inner[0]
    elif kind != "literal":
        for one in inner:
            yield from _names(one)
