"""The OpenAPI document of the HTTP API (http_api.py), for tools that generate clients."""

from collections import Counter
from typing import Any

import msgspec

from ...actors.codec.unions import TAG, TaggedUnion
from ...actors.message import is_boxed
from ...actors.schema.routes import ActorType, Route
from .config import WebConfig
from .exposure import Exposure

VERSION = "3.1.0"
PROBLEM = {
    "type": "object",
    "properties": {
        "title": {"type": "string"},
        "status": {"type": "integer"},
        "detail": {"type": "string"},
    },
}
FAILURES = {
    "400": "A key or a field is not valid",
    "401": "The token is missing or not accepted",
    "429": "The caller has exceeded a limit; see Retry-After",
    "default": "Not executed",
}
COMMAND_FAILURES = {
    "409": "The handler rejected the command",
    "413": "The request is too large",
    "422": "The Idempotency-Key was used for another request",
    "504": "The outcome is unknown; retry with the same Idempotency-Key",
}


def openapi(exposure: Exposure, config: WebConfig) -> dict[str, Any]:
    """The document as plain values."""
    app = exposure.app
    classes = dict.fromkeys(
        cls for route in exposure.routes.values() for cls in (route.message, *route.replies)
    )
    classes |= dict.fromkeys(app.messages[id] for _, id in exposure.events.values())
    references, components = _schema_components(list(classes))
    schemas = dict(zip(classes, references, strict=True))
    for cls in filter(is_boxed, classes):
        schemas[cls] = components.pop(schemas[cls]["$ref"].rpartition("/")[2])["properties"][
            "value"
        ]
    paths: dict[str, Any] = {}
    uses = Counter(name for _, name in exposure.routes)
    for (actor, name), route in exposure.routes.items():
        operation = _operation(route, name if uses[name] == 1 else f"{actor}_{name}", schemas)
        path = f"{actor}/{name}" if route.actor.is_keyless else f"{actor}/{{key}}/{name}"
        if route.message_id in exposure.queries:
            operation["parameters"] += _parameters(schemas[route.message], components)
            paths[f"/query/{path}"] = {"get": operation}
        else:
            operation["parameters"].append(_header("Idempotency-Key"))
            operation["requestBody"] = {"content": _json(schemas[route.message])}
            operation["responses"] |= _problems(COMMAND_FAILURES)
            paths[f"/ask/{path}"] = {"post": operation}
    for (actor, name), (actor_type, id) in exposure.events.items():
        events = app.actor_types[actor_type], name, schemas[app.messages[id]]
        paths[f"/events/{actor}/{{key}}/{name}"] = {"get": _events(*events, by_key=True)}
        paths[f"/events/{actor}/{name}"] = {"get": _events(*events, by_key=False)}
    document: dict[str, Any] = {
        "openapi": VERSION,
        "info": {"title": app.name, "version": app.build or "1"},
        "servers": [{"url": "."}],
        "paths": paths,
        "components": {"schemas": components | {"Problem": PROBLEM}},
    }
    if config.tokens or config.caller_of:
        document["components"]["securitySchemes"] = {"token": {"type": "http", "scheme": "bearer"}}
        document["security"] = [{"token": []}]
    return document


def _operation(route: Route, id: str, schemas: dict[type, Any]) -> dict[str, Any]:
    replies = {"anyOf": [schemas[reply] for reply in route.replies]}
    return {
        "operationId": id,
        "summary": (route.message.__doc__ or id).partition("\n")[0],
        "parameters": [] if route.actor.is_keyless else [_key(route.actor)],
        "responses": {"200": {"description": "The reply", "content": _json(replies)}}
        | _problems(FAILURES),
    }


def _parameters(schema: dict[str, Any], components: dict[str, Any]) -> list[dict[str, Any]]:
    def resolved(schema: dict[str, Any]) -> dict[str, Any]:
        return components[schema["$ref"].rpartition("/")[2]] if "$ref" in schema else schema

    fields = resolved(schema)
    return [
        {"name": name, "in": "query", "required": name in fields.get("required", ())}
        | ({"content": _json(kind)} if resolved(kind).get("type") == "object" else {"schema": kind})
        for name, kind in fields.get("properties", {}).items()
    ]


def _events(actor: ActorType, name: str, schema: Any, *, by_key: bool) -> dict[str, Any]:
    data = {"type": "object", "properties": {"key": _key(actor)["schema"], "event": schema}}
    stream = {
        "description": "Server-sent events, each with this data. The event `gap` says that some "
        "are no longer retained.",
        "content": {"text/event-stream": {"schema": data}},
    }
    return {
        "operationId": f"{'on' if by_key else 'onAny'}{actor.cls.__name__}{name}",
        "summary": f"{name} of {'one' if by_key else 'every'} {actor.cls.__name__}",
        "parameters": [_key(actor)] * by_key + [_header("Last-Event-ID")],
        "responses": {"200": stream} | _problems(FAILURES),
    }


def _key(actor: ActorType) -> dict[str, Any]:
    schema = {"type": "integer" if actor.key is int else "string"}
    return {"name": "key", "in": "path", "required": True, "schema": schema}


def _header(name: str) -> dict[str, Any]:
    return {"name": name, "in": "header", "schema": {"type": "string"}}


def _problems(descriptions: dict[str, str]) -> dict[str, Any]:
    content = {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}}
    return {
        status: {"description": text, "content": content} for status, text in descriptions.items()
    }


def _json(schema: Any) -> dict[str, Any]:
    return {"application/json": {"schema": schema}}


def _schema_components(classes: list[Any]) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """msgspec's schemas of these classes, and of the members of the unions in them."""
    listed = list(classes)
    references: tuple[Any, ...] = ()

    def union_schema(union: type) -> dict[str, Any]:
        assert issubclass(union, TaggedUnion)
        listed.extend(member for member in union.alternatives if member not in listed)
        known = dict(zip(listed, references, strict=False))
        tags = {cls: tag for tag, cls in union.classes.items()}
        return {
            "anyOf": [
                {
                    **known.get(member, {}),
                    "properties": {TAG: {"const": tags[member]}},
                    "required": [TAG],
                }
                if member in tags
                else known.get(member, {})
                for member in union.alternatives
            ]
        }

    # A pass may find more members, and refers to their schemas from the pass before.
    while True:
        before = references
        references, components = msgspec.json.schema_components(
            tuple(listed), schema_hook=union_schema, ref_template="#/components/schemas/{name}"
        )
        if references == before and len(references) == len(listed):
            return references[: len(classes)], components
