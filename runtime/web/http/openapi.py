"""The OpenAPI document of the HTTP API (http_api.py), for tools that generate clients.

It shows no default values, since one may come from a setting.

`openapi` first describes all classes, and then adds a path for each command, query and event.
msgspec writes the basic schemas, and `_Amendments` corrects them. The *exposure* lists what the app
offers to the web. A *component* is a named schema that others refer to with `$ref`.

Each class is described twice, since a request is held to stricter rules than a response
(openapi_requests.py). A *box* is a class with the one field `value`, which wraps a plain reply or a
field of a rejection. Clients see only the value. An `info` is msgspec's description of a type.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from copy import deepcopy
from enum import Enum, Flag
from typing import Any, get_origin
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
from attrs import Factory, define
from msgspec import inspect
lazy import pydantic

from ....actors.codec.containers import Collection, NamedTupleType
from ....actors.codec.json_input import alternatives, may_be_pairs
from ....actors.codec.model_texts import ModelText, SecretType
from ....actors.codec.records import GIVEN, computed_fields, is_model, is_pydantic
from ....actors.codec.unions import TAG, TaggedUnion, tag_of
from ....actors.declared.shapes import hint_of
from ....actors.fields.constraints import members
from ....actors.fields.constructors import class_of, constructor_of, field_hints
from ....actors.fields.tuple_enums import takes_none
from ....actors.message import is_boxed
from ....actors.replies.rejections import boxes_of
from ....actors.schema.extreme_numbers import is_unbounded
from ....actors.schema.routes import ActorType, Route
from ..config import WebConfig
from ..messages.aliases import reply_aliases, request_aliases
from ..messages.exposure import Exposure
from .json_requests import is_json, parameter_forms
from .openapi_constraints import add_constraints, field_constraints, plain_defaults
from .openapi_requests import describe_numbers, merge_components, name_of

VERSION = "3.1.0"
KEYS: dict[type, dict[str, str]] = {
    str: {"type": "string"},
    int: {"type": "integer", "format": "int64"},
    bytes: {"type": "string", "pattern": "^([0-9a-fA-F]{2})*$"},
    UUID: {"type": "string", "format": "uuid"},
}
PROBLEM: dict[str, Any] = {
    "type": "object",
    "properties": {
        "title": {"type": "string"},
        "status": {"type": "integer"},
        "detail": {"type": "string"},
    },
}
FAILURES = {
    "400": "A key or a field is not valid, or a browser's command has no Idempotency-Key",
    "401": "The token is missing or not accepted",
    "403": "This caller, or this origin, is not allowed",
    "429": "The caller has exceeded a limit; see Retry-After",
    "503": "This attempt was not accepted, as during an overload; see Retry-After",
    "default": "Another failure; a proxy's own status may hide that a command was executed",
}
COMMAND_FAILURES = {
    "409": "The handler rejected the command",
    "410": "The command was executed, but its reply is no longer kept",
    "413": "The request is too large",
    "422": "The Idempotency-Key was used for another request",
    "500": "The handler failed, so the command has changed nothing",
    "502": "The command was executed, but its reply cannot be sent; from a proxy, as 504",
    "504": "The outcome is unknown; retry with the same Idempotency-Key",
}
AFTER = {
    "name": "after",
    "in": "query",
    "description": "The last id that was received, if there is no Last-Event-ID",
    "schema": {"type": "string"},
}


def openapi(exposure: Exposure, config: WebConfig) -> dict[str, Any]:
    """The document as plain values."""
    app = exposure.app
    # These dicts serve as ordered sets.
    classes = dict.fromkeys(
        cls for route in exposure.routes.values() for cls in (route.message, *route.replies)
    )
    emitted = dict.fromkeys(app.messages[id] for _, id in exposure.events.values())
    classes |= emitted
    boxes = {name: boxes_of(cls) for name, cls in app.web_rejections.items()}
    classes |= dict.fromkeys(box for fields in boxes.values() for box in fields.values())
    requests = [route.message for route in exposure.routes.values()]
    replies = {cls for route in exposure.routes.values() for cls in route.replies}
    responses = (classes.keys() - requests) | replies | emitted.keys()

    with plain_defaults(list(classes)):
        request_schemas, request_components = _schema_components(list(classes), is_request=True)
        response_schemas, response_components = _schema_components(list(classes), is_request=False)
    components = merge_components(
        [request_schemas[cls] for cls in requests],
        request_components,
        [response_schemas[cls] for cls in responses],
        response_components,
    )
    for cls in filter(is_boxed, classes):
        box_schema = components.pop(name_of(response_schemas[cls]))
        response_schemas[cls] = box_schema["properties"]["value"]

    # The schema of errors gives way if the app has a class with the same name.
    problem_name = "leftfold.Problem" if "Problem" in components else "Problem"
    paths = _paths(exposure, request_schemas, request_components, response_schemas, problem_name)
    document: dict[str, Any] = {
        "openapi": VERSION,
        "info": {"title": app.name, "version": app.build or "1"},
        "servers": [{"url": "."}],
        "paths": paths,
        "components": {"schemas": components | {problem_name: _problem(boxes, response_schemas)}},
    }
    if config.has_tokens or config.caller_of:
        document["components"]["securitySchemes"] = {"token": {"type": "http", "scheme": "bearer"}}
        document["security"] = [{"token": []}]
    return document


def _paths(
    exposure: Exposure,
    request_schemas: dict[type, Any],
    request_components: dict[str, Any],
    response_schemas: dict[type, Any],
    problem_name: str,
) -> dict[str, Any]:
    """Describe the path of each command and query, and two paths for each event: one for a single
    actor's events, and one for those of all actors. `problem_name` is the component for errors."""
    app = exposure.app
    failures = _problems(FAILURES, problem_name)
    paths: dict[str, Any] = {}
    name_counts = Counter(name for _, name in exposure.routes)
    for (actor, name), route in exposure.routes.items():
        operation_id = name if name_counts[name] == 1 else f"{actor}_{name}"
        operation = _operation(route, operation_id, response_schemas)
        operation["responses"] |= failures
        path = f"{actor}/{name}" if route.actor.is_keyless else f"{actor}/{{key}}/{name}"
        if route.message_id in exposure.queries:
            operation["parameters"] += _parameters(
                route.message, request_schemas, request_components
            )
            paths[f"/query/{path}"] = {"get": operation}
        else:
            body_schema = request_schemas[route.message]
            operation["parameters"].append(_header("Idempotency-Key"))
            operation["requestBody"] = {"content": _json(body_schema)}
            if _resolved(body_schema, request_components).get("required"):
                operation["requestBody"] |= {"required": True}
            operation["responses"] |= _problems(COMMAND_FAILURES, problem_name)
            paths[f"/ask/{path}"] = {"post": operation}
    for (actor, name), (actor_type, id) in exposure.events.items():
        emitter, event = app.actor_types[actor_type], app.messages[id]
        if emitter.needs_receivers(event):
            continue  # Every class could send it with `to=`, which would only clutter the document.
        for path, by_key in ((f"{actor}/{{key}}/{name}", True), (f"{actor}/{name}", False)):
            operation = _events(emitter, name, response_schemas[event], by_key=by_key)
            operation["responses"] |= failures
            paths[f"/events/{path}"] = {"get": operation}
    return paths


def _problem(boxes: dict[str, dict[str, type]], schemas: dict[type, Any]) -> dict[str, Any]:
    """The schema of an error, given the fields of each subclass of `Rejected`."""

    def record(properties: dict[str, Any]) -> dict[str, Any]:
        return {"type": "object", "properties": properties, "required": [*properties]}

    rejections: list[dict[str, Any]] = []
    for name, field_boxes in boxes.items():
        fields = {field: schemas[box] for field, box in field_boxes.items()}
        rejections.append(record({"name": {"const": name}, "fields": record(fields)}))
    extra = {"rejection": {"anyOf": rejections}} if rejections else {}
    return PROBLEM | {"properties": PROBLEM["properties"] | extra}


def _operation(route: Route, id: str, schemas: dict[type, Any]) -> dict[str, Any]:
    options = [schemas[reply] for reply in route.replies]
    replies = options[0] if len(options) == 1 else {"anyOf": options}
    return {
        "operationId": id,
        "summary": (route.message.__doc__ or id).partition("\n")[0],
        "parameters": [] if route.actor.is_keyless else [_key(route.actor)],
        "responses": {"200": {"description": "The reply", "content": _json(replies)}},
    }


def _parameters(
    cls: type, schemas: dict[type, Any], components: dict[str, Any]
) -> Iterator[dict[str, Any]]:
    """Yield a query's fields as parameters of its URL."""
    fields, forms = _resolved(schemas[cls], components), parameter_forms(cls)
    for name, schema in fields.get("properties", {}).items():
        form = forms[name]
        is_required = name in fields.get("required", ()) and not form.is_implied
        as_json = form.items is None and is_json(form.type)
        described = {"content": _json(schema)} if as_json else {"schema": schema}
        yield {"name": name, "in": "query", "required": is_required} | described


def _resolved(schema: dict[str, Any], components: dict[str, Any]) -> dict[str, Any]:
    """Return the component that a schema refers to, or else the schema itself."""
    return components[name_of(schema)] if "$ref" in schema else schema


def _events(actor: ActorType, name: str, schema: Any, *, by_key: bool) -> dict[str, Any]:
    data = {"type": "object", "properties": {"key": _key(actor)["schema"], "event": schema}}
    stream = {
        "description": "Server-sent events, each with this data. The event `gap` says that some "
        "are no longer retained.",
        "content": {"text/event-stream": {"schema": data}},
    }
    key_parameters = [_key(actor)] if by_key else []
    return {
        "operationId": f"{'on' if by_key else 'onAny'}{actor.cls.__name__}{name}",
        "summary": f"{name} of {'one' if by_key else 'every'} {actor.cls.__name__}",
        "parameters": [*key_parameters, _header("Last-Event-ID"), AFTER],
        "responses": {"200": stream},
    }


def _key(actor: ActorType) -> dict[str, Any]:
    schema = KEYS.get(actor.key, KEYS[str])
    return {"name": "key", "in": "path", "required": True, "schema": schema}


def _header(name: str) -> dict[str, Any]:
    return {"name": name, "in": "header", "schema": {"type": "string"}}


def _problems(descriptions: dict[str, str], schema_name: str) -> dict[str, Any]:
    content = {
        "application/problem+json": {"schema": {"$ref": f"#/components/schemas/{schema_name}"}}
    }
    return {
        status: {"description": text, "content": content} for status, text in descriptions.items()
    }


def _json(schema: Any) -> dict[str, Any]:
    return {"application/json": {"schema": schema}}


def _schema_components(
    classes: list[Any], *, is_request: bool
) -> tuple[dict[type, Any], dict[str, Any]]:
    """msgspec's schemas of these classes, and of the members of the unions in them.

    Return the schema of each class, and the components. msgspec calls `custom_schema` for each type
    that it does not know. That hook may need the schema of a further class, which `schema_of` then
    adds to `listed`. So msgspec runs repeatedly, until a pass adds and changes nothing.
    """
    listed = list(classes)
    schemas: tuple[Any, ...] = ()  # The last pass's schema of each type in `listed`.

    def schema_of(hint: Any) -> dict[str, Any]:
        """Return a copy of a type's schema from the last pass, or {} if that pass lacked it."""
        if hint not in listed:
            listed.append(hint)
        known = dict(zip(listed, schemas, strict=False))
        return deepcopy(known.get(hint, {}))

    def custom_schema(custom: type) -> dict[str, Any]:
        """Describe a time zone, or one of the classes by which leftfold's codec represents a
        collection, an enum, a secret, a URL or a union of classes."""
        if custom is ZoneInfo:
            return {"type": "string", "examples": ["Europe/Berlin"]}
        if issubclass(custom, Collection):
            # The schema that matches nothing is only a placeholder until the next pass.
            return schema_of(custom.plain) or {"not": {}}
        if issubclass(custom, ModelText) and issubclass(custom.cls, Enum):
            values = [member.value for member in custom.cls]
            return {"enum": msgspec.to_builtins([*values, None] if takes_none(custom) else values)}
        if issubclass(custom, ModelText):
            is_secret = isinstance(custom.info, SecretType)
            return {"type": "string", "format": "password" if is_secret else "uri"}
        assert issubclass(custom, TaggedUnion)
        # The field TAG says which class a value has. A request may leave that choice to pydantic.
        tags = {cls: tag for tag, cls in custom.classes.items()}
        is_chosen_by_pydantic = all(map(is_pydantic, tags))
        options: list[dict[str, Any]] = []
        for member in custom.alternatives:
            option = schema_of(member)
            if member in tags:
                option["properties"] = {TAG: {"const": tags[member]}}
                option["required"] = [] if is_request and is_chosen_by_pydantic else [TAG]
            options.append(option)
        return {"anyOf": options}

    # A pass may find more members, and refers to their schemas from the pass before.
    while True:
        previous_schemas = schemas
        schemas, components = msgspec.json.schema_components(
            tuple(listed), schema_hook=custom_schema, ref_template="#/components/schemas/{name}"
        )
        amendments = _Amendments(components, schema_of, is_request)
        for cls, schema in zip(listed[: len(schemas)], schemas, strict=True):
            amendments.add(inspect.type_info(cls), schema)
        if schemas == previous_schemas and len(schemas) == len(listed):
            describe_numbers(components, amendments.unbounded, is_request=is_request)
            return dict(zip(classes, schemas, strict=False)), components


def _add_computed_fields(cls: Any, schema: dict[str, Any]) -> None:
    """Describe the computed fields of a reply, as pydantic does. One that holds a class stays untyped,
    since the document may lack that class."""
    if not (fields := computed_fields(cls)):
        return
    described = pydantic.TypeAdapter(cls).json_schema(mode="serialization")
    if "$ref" in described:
        described = described["$defs"][name_of(described)]
    for name in (field.alias or name for name, field in fields.items()):
        field_schema = described["properties"].get(name, {})
        holds_class = "$ref" in repr(field_schema)
        schema["properties"][name] = {"readOnly": True} if holds_class else field_schema
        if name in described.get("required", ()):
            schema["required"] = [*schema.get("required", ()), name]


@define
class _Amendments:
    """Corrects msgspec's schemas. They show defaults, lack other libraries' constraints and combined
    flags, and describe every dict as an object, even if JSON has it as an array of pairs
    (actors/codec/json_values.py)."""

    components: dict[str, Any]
    schema_of: Callable[[Any], dict[str, Any]]
    is_request: bool
    unbounded: list[dict[str, Any]] = Factory(list[dict[str, Any]])
    """The schemas of the fields that are declared `Unbounded`."""
    _seen: set[int] = Factory(set[int])
    """The ids of the object schemas that were amended, since a class may refer to itself."""

    def add(self, info: inspect.Type, schema: dict[str, Any]) -> None:
        """Amend the schema of a type, and all schemas that it refers to."""
        schema.pop("default", None)
        add_constraints(schema, members(info))
        # msgspec's description of the type and its schema are walked side by side. Each member of a
        # union is matched to the schema's option of its kind, and objects in their order.
        options = [_resolved(option, self.components) for option in schema.get("anyOf", [schema])]
        objects = (option for option in options if option.get("type") == "object")
        array = next(
            (option for option in options if option.get("type") == "array"), dict[str, Any]()
        )
        for member in alternatives(info):
            if isinstance(member, inspect.EnumType) and issubclass(member.cls, Flag):
                # Flags can be combined, so any integer takes the place of the listed members.
                for option in options:
                    if option.get("title") == member.cls.__name__ and option.pop("enum", None):
                        option["type"] = "integer"
            elif isinstance(member, inspect.CollectionType):
                self.add(member.item_type, array.get("items", {}))
            elif isinstance(member, inspect.TupleType):
                item_schemas = array.get("prefixItems", ())
                for item_type, item_schema in zip(member.item_types, item_schemas, strict=False):
                    self.add(item_type, item_schema)
                if isinstance(member, NamedTupleType):
                    self._note_unbounded(member, array.get("prefixItems", []))
            elif isinstance(member, inspect.DictType | inspect.DataclassType):
                option = next(objects, None)
                if option is not None and id(option) not in self._seen:
                    self._seen.add(id(option))
                    self._add_to_object(member, option)

    def _note_unbounded(
        self, info: inspect.DataclassType | NamedTupleType, schemas: list[dict[str, Any]]
    ) -> None:
        hints = field_hints(get_origin(info.cls) or info.cls)
        for field, schema in zip(info.fields, schemas, strict=False):
            if is_unbounded(hints[field.name]):
                self.unbounded.append(schema)

    def _use_aliases(self, model: type, schema: dict[str, Any]) -> None:
        """Rename a pydantic model's fields to their aliases, and drop its hidden field GIVEN."""
        aliases = reply_aliases(model)
        if self.is_request:
            aliases = {name: choices[0] for name, choices in request_aliases(model).items()}
        fields = schema["properties"].items()
        schema["properties"] = {
            aliases.get(name, name): described for name, described in fields if name != GIVEN
        }
        schema["required"] = [aliases.get(name, name) for name in schema.get("required", ())]

    def _add_to_object(
        self, info: inspect.DictType | inspect.DataclassType, schema: dict[str, Any]
    ) -> None:
        """Amend the schema of a class with fields, or else of a dict."""
        if isinstance(info, inspect.DataclassType):
            cls = class_of(info)
            constructor = cls and constructor_of(cls)
            for field in info.fields:
                described = schema["properties"][field.name]
                self.add(field.type, described)
                add_constraints(described, members(field.type, field_constraints(cls, field.name)))
                if constructor and field.name not in constructor.parameters:
                    described["readOnly"] = True
            self._note_unbounded(info, [schema["properties"][field.name] for field in info.fields])
            if is_model(cls):
                self._use_aliases(cls, schema)
            if self.is_request:
                schema["additionalProperties"] = False
                if tag := tag_of(info.cls):
                    schema["properties"][TAG] = {"const": tag}
            else:
                _add_computed_fields(cls, schema)
            return
        value_schema = schema.get("additionalProperties", {})
        self.add(info.value_type, value_schema)
        key_schema = {"type": "string"}
        if isinstance(alternatives(info.key_type)[0], inspect.StrType):
            add_constraints(key_schema, members(info.key_type))
        has_key_constraints = len(key_schema) > 1
        if has_key_constraints:
            schema["propertyNames"] = schema.get("propertyNames", {}) | key_schema
        if may_be_pairs(info):
            items = [self.schema_of(hint_of(info.key_type)), value_schema]
            pair = {"type": "array", "prefixItems": items, "minItems": 2, "maxItems": 2}
            schema |= {"type": ["object", "array"], "items": pair}
