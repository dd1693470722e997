"""HTTP, server-sent events, the JavaScript client and its TypeScript types."""

import json
import re
from pathlib import Path
from urllib.parse import urlencode

from leftfold.actors.codec.json_input import decode_json

from ..app_source import ECHOING_READER
from ..cases import CONFIDANT
from ..field_types import Mapping, without_none
from ..findings import expect
from ..formats import HTTP, JAVASCRIPT, parse_json
from ..model import Model
from ..programs import leftfold
from ..routes import reply_of, reply_type
from ..sources import call_expression
from ..values import source
from ..web_clients import USER, actor_expression, fetch, key_text
from .registry import expected_events, reader

TYPESCRIPT = Path("typescript")
"""The runner compiles these directories of all cases at once."""


def _web_method(actor, method):
    return actor.message_name(method).rpartition(".")[2]


@reader("requests in JSON", in_process=1)
def _json_requests(world):
    """How HTTP and import read a command. Replicas are too costly to try as many types."""
    for call in world.case.calls:
        type_, message = world.model.message(call)
        if type_.fits_json(message):
            sent = world.request(call)[-1]
            read = decode_json(json.dumps(type_.to_json(message)).encode(), type(sent))
            expect("message", source(read), source(sent))


@reader("HTTP queries", "web", replicas=1)
def _http(world):
    def query(actor, key, method):
        return world.web.request("query", [actor.name, key_text(key), _web_method(actor, method)])

    world.check_queries(query)
    status, text = fetch(world.web.port, "/openapi.json")
    expect("OpenAPI document", (status, "paths" in parse_json(text)), (200, True))


def _parameter(type_, value):
    """The text of one parameter; None for a value that a URL cannot tell from others."""
    inner = without_none(type_)
    if value is None or inner.kind == "union":
        return None
    plain = inner.to_json(value)
    return plain if isinstance(plain, str) else json.dumps(plain)


@reader(ECHOING_READER, "web", replicas=0.7)
def _parameters(world):
    model = world.model
    for call in world.case.calls:
        actor = model.actors[call.actor]
        field, keys = actor.fields[call.field], [key for at, key in model.state if at == call.actor]
        inner, texts = without_none(field.type), [_parameter(field.type, call.value)]
        if call.value is None and inner.kind != "union":
            texts = []
        elif inner.family == "array" and (call.value or inner is field.type):
            texts = [_parameter(*child) for child in inner.children(call.value)]
        elif inner.family == "array":
            continue  # Left out, it would be None.
        if keys and None not in texts and field.type.fits_json(call.value):
            names = [actor.name, key_text(keys[0]), _web_method(actor, f"{field.method}_echo")]
            query = "?" + urlencode([(field.argument, text) for text in texts])
            with world.checking():
                answer = world.web.request("query", names, parameters=query)
                answer.check(reply_type(actor, field), reply_of(actor, field, call.value))


def _by_class(world, caller):
    classes = {}
    for event in expected_events(world, caller=caller):
        classes.setdefault((event.actor.name, event.type.name), []).append(event)
    return classes.items()


def _check_events(events, shown, format):
    """`shown` are pairs of a key and an event."""
    expect("number of events", len(shown), len(events))
    for event, (key, fields) in zip(events, shown, strict=True):
        event.actor.key.check(event.key, key, format)
        event.type.check(event.message, fields, format)


@reader("server-sent events", "web", replicas=1)
def _server_sent(world):
    for names, events in _by_class(world, CONFIDANT):
        with world.checking():
            shown = world.web.events(*names, len(events), CONFIDANT)
            _check_events(events, [(data["key"], data["event"]) for data in shown], HTTP)


@reader("JavaScript client", "web", replicas=1)
def _javascript(world):
    def query(actor, key, method):
        name = json.dumps(_web_method(actor, method))
        return world.page.run(f"return {actor_expression(actor, key)}.query({name}, {{}})")

    world.check_queries(query)
    for names, events in _by_class(world, USER):
        with world.checking():
            actor, event = map(json.dumps, names)
            listen = f"(listener, options) => app.actor({actor}).on({event}, listener, options)"
            calls = world.page.run(f"return first({len(events)}, {listen})").reply
            _check_events(events, [(key, fields) for fields, _, key in calls], JAVASCRIPT)


def _is_map_or_set(type_):
    return isinstance(type_, Mapping) or getattr(type_, "is_set", False)


def _needs_inferred_union(type_):
    """The compiler infers no union from the items of a Map or a Set. That includes literals
    that are spread over nested Maps or Sets, and to the compiler `true` and `false` are such."""
    if not _is_map_or_set(type_):
        return type_.kind == "union"
    return any(
        leaf.kind in ("literal", "enum", "bool")
        for inner in type_.walk()
        if inner is not type_ and _is_map_or_set(inner)
        for leaf in inner.walk()
    )


@reader("TypeScript", "types", in_process=0.15, replicas=1)
def _typescript(world):
    """Write the app's declarations, and a page that sends the history's commands."""
    TYPESCRIPT.mkdir()
    leftfold("types", world.app_name, "--bigint", "--output", TYPESCRIPT / "app.d.ts")
    model = Model(world.case.versions, world.model.version)
    lines = ['import { connect } from "./app";', "const app = connect({ bigint: true });"]
    for call in world.case.calls:
        expression, name = call_expression(model, call, "ask"), model.actors[call.actor].name
        if name[0].isupper():  # Only these are properties of the app.
            expression = expression.replace(f"app.actor({json.dumps(name)})", f"app.{name}", 1)
        if any(map(_needs_inferred_union, model.message(call)[0].walk())):
            expression = expression.replace("new Map(", "new Map<any, any>(").replace(
                "new Set(", "new Set<any>("
            )
        # TypeScript 4 confuses these fields of a union's classes with the members of Object.
        if not ("$type" in expression and re.search("(toString|constructor): ", expression)):
            lines.append(f"{expression};")
    (TYPESCRIPT / "page.ts").write_text("\n".join(lines) + "\n")
