"""The OpenAPI document of an app's commands and queries (http_api.py), for tools that make clients."""

from typing import Any

import msgspec

from ...actors.app import App
from ...actors.schema.routes import Route

VERSION = "3.1.0"


def openapi(app: App) -> dict[str, Any]:
    """The document as plain values."""
    routes = [
        route
        for route in (*app.commands.values(), *app.queries.values())
        if route.message in app.web and not route.method.internal
    ]
    classes = dict.fromkeys(
        cls for route in routes for cls in (route.message, *route.replies) if cls is not type(None)
    )
    found, components = msgspec.json.schema_components(
        classes, ref_template="#/components/schemas/{name}"
    )
    schemas = dict(zip(classes, found, strict=True))
    schemas[type(None)] = {"type": "null"}
    problem: dict[str, Any] = {"properties": {name: {} for name in ("title", "status", "detail")}}
    return {
        "openapi": VERSION,
        "info": {"title": app.name, "version": app.build or "1"},
        "paths": dict(_path(route, schemas, components) for route in routes),
        "components": {"schemas": components | {"Problem": problem}},
    }


def _path(
    route: Route, schemas: dict[type, Any], components: dict[str, Any]
) -> tuple[str, dict[str, Any]]:
    name, actor = route.message.__name__, route.actor.cls.__name__
    key = {"type": "integer" if route.actor.key is int else "string"}
    parameters: list[Any] = [{"name": "key", "in": "path", "required": True, "schema": key}]
    replies = {"anyOf": [schemas[reply] for reply in route.replies]}
    problem = {"$ref": "#/components/schemas/Problem"}
    operation: dict[str, Any] = {
        "operationId": name,
        "summary": (route.message.__doc__ or name).partition("\n")[0],
        "parameters": parameters,
        "responses": {
            "200": {"description": "The reply", "content": _json(replies)},
            "default": {
                "description": "Not carried out",
                "content": {"application/problem+json": {"schema": problem}},
            },
        },
    }
    if route.method.kind == "query":
        fields = components[schemas[route.message]["$ref"].rpartition("/")[2]]
        required = fields.get("required", [])
        parameters += [
            {"name": field, "in": "query", "required": field in required, "schema": schema}
            for field, schema in fields.get("properties", {}).items()
        ]
        return f"/query/{actor}/{{key}}/{name}", {"get": operation}
    header = {"name": "Idempotency-Key", "in": "header", "schema": {"type": "string"}}
    parameters.append(header)
    operation["requestBody"] = {"content": _json(schemas[route.message])}
    return f"/ask/{actor}/{{key}}/{name}", {"post": operation}


def _json(schema: Any) -> dict[str, Any]:
    return {"application/json": {"schema": schema}}
