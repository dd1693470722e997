"""`leftfold set`, with a new value for every field, and for places inside it."""

import json
from unittest.mock import patch

import operating

from leftfold.actors.codec import json_values
from leftfold.actors.codec.json_values import STATE, to_plain

from ..findings import expect
from ..routes import reply_of, reply_type
from ..values import source
from ..web_clients import key_text
from .registry import reader


def has_plain_names(type_):
    """As the name in a JSON object, a number cannot be told from the text of the same digits."""
    keys = (inner.key for inner in type_.walk() if hasattr(inner, "key"))
    families = ({part.family for part in key.walk()} for key in keys)
    return not any("text" in each and each & {"int", "float", "bool"} for each in families)


def _as_pairs(mapping, *how, as_object=json_values._plain_dict):
    words = {key for key in mapping if type(key) is str and key.isidentifier()}
    if words - {"True", "False", "nan", "inf"} == set(mapping):  # It may be a TypedDict.
        return as_object(mapping, *how)
    return [[json_values._plain(part, *how) for part in pair] for pair in mapping.items()]


def argument(world, type_, value):
    """As `leftfold state` prints it, with any spacing. A `str` may lack its quotes, and a dict whose
    names would be refused as ambiguous is written as pairs."""
    if type_.kind == "str" and not value.startswith('"') and world.rng.random() < 0.5:
        return value
    write_dict = json_values._plain_dict if has_plain_names(type_) else _as_pairs
    with patch.object(json_values, "_plain_dict", write_dict):
        plain = to_plain(world.evaluate(source(value)), STATE)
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


@reader("set", "set", in_process=0.5, is_last=True)
def _set(world):
    """Each field gets its default, and then the value that it had, so the model stays true."""
    query = world.python_query(world.ask)
    for (number, key), values in world.model.state.items():
        actor = world.model.actors[number]
        for field, value in zip(actor.fields, values, strict=False):
            whole = lambda new, field=field: f"{field.name}={argument(world, field.type, new)}"
            steps = [] if field.index == "unique" else [(whole(field.default), field.default)]
            steps += [(whole(value), value)]
            steps += [(text, value) for text in _places(world, field.name, field.type, value)]
            for assignment, expected in steps:
                with world.checking():
                    rows = operating.correct(
                        world.scenario, actor.name, typed_key(world, key), assignment
                    )
                    expect("changes", len(rows), 1)
                    answer = query(actor, key, f"{field.method}_now")
                    answer.check(reply_type(actor, field), reply_of(actor, field, expected))
    world.check_state()
