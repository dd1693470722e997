"""`leftfold set`, with a new value for every field, and for places inside it."""

import json
import tempfile
from dataclasses import make_dataclass
from pathlib import Path
from unittest import mock

import operating

from leftfold.actors.codec import state_json
from leftfold.actors.codec.json_input import type_info
from leftfold.actors.codec.state_json import to_state
from leftfold.actors.fields.annotations import prepare_annotations

from ..findings import expect
from ..routes import reply_of, reply_type
from ..values import source
from ..web_clients import key_text
from .registry import reader


def _declared(world, type_, *, is_state):
    """The type as leftfold sees it in a field of an actor, or of a message."""
    holder = make_dataclass("Holder", [("value", world.evaluate(type_.annotation()))])
    holder.__module__ = world.evaluate("__name__")  # The type may name the app's classes in quotes.
    if not is_state:
        holder.__message_id__ = 1
    prepare_annotations(holder, may_be_open=is_state)
    return type_info(holder).fields[0].type


def as_state(world, type_, value):
    """The plain value that `leftfold state` prints."""
    return to_state(world.evaluate(source(value)), _declared(world, type_, is_state=True))


def as_argument(world, type_, value):
    """The same, but a request names no class."""
    if not any(part.is_open for part in type_.walk()):
        return as_state(world, type_, value)
    with mock.patch.object(state_json, "unfolded", lambda value, info: value):
        return to_state(world.evaluate(source(value)), _declared(world, type_, is_state=False))


def argument(world, type_, value, to_json=as_state):
    """As `leftfold state` prints it, with any spacing. A `str` may lack its quotes."""
    if type_.kind == "str" and not value.startswith('"') and world.rng.random() < 0.5:
        return value
    plain = to_json(world, type_, value)
    return json.dumps(plain, indent=world.rng.choice([None, 2]))


def typed_key(world, key):
    """Bare, or in quotes as `leftfold state` prints it; a tuple also with spaces."""
    text = key_text(key)
    if isinstance(key, tuple):
        text = json.dumps(json.loads(text), indent=world.rng.choice([None, 2]))
    return json.dumps(text) if text.startswith('"') or world.rng.random() < 0.5 else text


def _places(world, place, type_, value):
    """Assignments that give a value, which is there already, to the places inside it."""
    labels = None
    if type_.kind in ("list", "deque", "sequence", "tuple"):
        labels = [f"[{at}]" for at in range(len(value))]
    elif type_.kind in ("class", "NamedTuple", "TypedDict") and hasattr(type_, "fields"):
        labels = [f".{name}" for name, _ in type_.fields]
    if not labels:
        yield f"{place}={argument(world, type_, value)}"
        return
    label, child = world.rng.choice([*zip(labels, type_.children(value), strict=True)])
    yield from _places(world, place + label, *child)


def _can_be_set(type_, value):
    """No correction names a class of the app, or any class inside of a declared value."""
    if type_.kind == "any":
        return True
    open_parts = [part.kind for part in type_.walk() if part.is_open]
    is_marked = open_parts and ({*open_parts} != {"any"} or "'$" in source(value))
    return type_.fits_json(value) and not is_marked


def _check_row(world, actor, key, field, value):
    """`set --from` finds the actor, and reads the cell as the value that the field holds."""
    plain = as_state(world, field.type, value)
    key_column = "_key" if field.name == "key" else "key"
    text = json.dumps([{key_column: key_text(key), field.name: plain}])
    with tempfile.TemporaryDirectory() as directory:
        file = operating.row_file(Path(directory, "rows.json"), text)
        bulk = operating.plan_rows(world.scenario, actor.name, file)
    expect("outcomes", dict(bulk.planned), {"already_set": 1})


@reader("set", "set", in_process=0.5, is_last=True)
def _set(world):
    """Each field gets its default, and then the value that it had, so the model stays true."""
    query = world.python_query(world.ask)
    for (number, key), values in world.model.state.items():
        actor = world.model.actors[number]
        for field, value in zip(actor.fields, values, strict=False):
            if not (_can_be_set(field.type, value) and _can_be_set(field.type, field.default)):
                continue
            whole = lambda new, field=field: f"{field.name}={argument(world, field.type, new)}"
            steps = [] if field.index == "unique" else [(whole(field.default), field.default)]
            steps += [(whole(value), value)]
            steps += [(text, value) for text in _places(world, field.name, field.type, value)]
            if not field.type.is_open:  # Otherwise no type says how to read a cell.
                with world.checking():
                    _check_row(world, actor, key, field, value)
            for assignment, expected in steps:
                with world.checking():
                    rows = operating.correct(
                        world.scenario, actor.name, typed_key(world, key), assignment
                    )
                    expect("changes", len(rows), 1)
                    answer = query(actor, key, f"{field.method}_now")
                    answer.check(reply_type(actor, field), reply_of(actor, field, expected))
    world.check_state()
