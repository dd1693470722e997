"""`leftfold set`, with a new value for every field, and for places inside it."""

import json

import operating

from leftfold.actors.codec.json_values import STATE, to_plain

from ..findings import expect
from ..routes import reply_of, reply_type
from ..values import source
from ..web_clients import key_text
from .registry import reader


def typed(world, value):
    """As an operator types it: as `leftfold state` prints it, and a `str` without quotes."""
    return json.dumps(to_plain(world.evaluate(source(value)), STATE))


def can_be_typed(type_):
    """As the name in a JSON object, a number cannot be told from the text of the same digits."""
    keys = (inner.key for inner in type_.walk() if hasattr(inner, "key"))
    families = ({part.family for part in key.walk()} for key in keys)
    return not any("text" in each and each & {"int", "float"} for each in families)


def argument(world, type_, value):
    return value if type_.kind == "str" else typed(world, value)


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


@reader("set", "set", in_process=0.5, is_last=True)
def _set(world):
    """Each field gets its default, and then the value that it had, so the model stays true."""
    query = world.python_query(world.ask)
    for (number, key), values in world.model.state.items():
        actor = world.model.actors[number]
        for field, value in zip(actor.fields, values, strict=False):
            if not can_be_typed(field.type):
                continue
            whole = lambda new, field=field: f"{field.name}={argument(world, field.type, new)}"
            steps = [] if field.index == "unique" else [(whole(field.default), field.default)]
            steps += [(whole(value), value)]
            steps += [(text, value) for text in _places(world, field.name, field.type, value)]
            for assignment, expected in steps:
                with world.checking():
                    rows = operating.correct(world.scenario, actor.name, key_text(key), assignment)
                    expect("changes", len(rows), 1)
                    answer = query(actor, key, f"{field.method}_now")
                    answer.check(reply_type(actor, field), reply_of(actor, field, expected))
    world.check_state()
