"""One actor as plain values, for people and JSON.

The values are in the format STATE of codec/json_values.py. Nothing is changed, and no code of the
application runs.
"""

from typing import Any

import msgspec

from ...app import App
from ...codec.json_input import type_info
from ...codec.json_values import STATE, to_plain
from ...codec.state_json import to_state
from ...codec.unfolding import TooManyValues
from ...codec.unions import TAG
from ...errors import Rejected
from ...machine_state.state import State
from ...protocol.slot_layout import Status
from ...schema.routes import ActorType, decode_key, encode_key
from ...snapshot.actor_codec import ActorCodec
from .excerpts import Excerpt
from .places import MISSING, path_text
from .terminal_queries import find_place, split_place
from .typed_keys import key_from_text

PATH_SEPARATOR = " "
# As in answers.py: status, id of the reply's message, body.
Answer = tuple[int, int, bytes]


def describe(
    actor: ActorType, key: bytes, state: State, path: str = "", values_max: int | None = None
) -> dict[str, Any]:
    """Convert an actor, or the value at a path in it, to plain values.

    Raises KeyError if there is no such actor, Rejected if the path leads nowhere, and TooManyValues.
    """
    instance = state.actors[actor.id][key]
    quarantine = state.quarantined.get((actor.id, key))
    if path:
        excerpt = _excerpt_at(actor, instance, path)
        shown = {"path": path_text(excerpt.path), "state": excerpt.to_state(values_max)}
    else:
        fields = to_state(instance, type_info(actor.cls))
        fields.pop(TAG, None)  # An actor has no tag, even if some union lists its class.
        shown = {"state": fields}
    return {
        "actor": actor.name,
        "key": to_plain(decode_key(actor.key, key), STATE),
        "quarantine": None if quarantine is None else to_plain(str(quarantine)),
        **shown,
    }


def _excerpt_at(actor: ActorType, instance: object, path: str) -> Excerpt:
    labels, value_text = split_place(path)
    if value_text is not None:
        raise Rejected(f"{path!r} is not a path: to change a value, use `leftfold set`")
    excerpt = Excerpt(actor.graph_codec, *find_place(instance, actor.name, labels))
    if excerpt.places[-1].value is MISSING:
        raise Rejected(f"{path_text(excerpt.path)} does not exist")
    return excerpt


def inspect(app: App, state: State, request: str, key: bytes, bytes_max: int) -> Answer:
    """The result of `describe`, as JSON. An actor type is named by its class or by its id. The
    request has that name, which PATH_SEPARATOR and a path may follow."""
    name, _, path = request.partition(PATH_SEPARATOR)
    matches = [
        candidate
        for candidate in app.actor_types.values()
        if name in (candidate.name, str(candidate.id))
    ]
    if len(matches) != 1:
        names = ", ".join(
            f"{candidate.name} ({candidate.id})" for candidate in app.actor_types.values()
        )
        problem = f"more than one actor type {name!r}" if matches else f"no actor type {name!r}"
        return _no_such_actor(f"there is {problem}; the App has {names}")
    actor = matches[0]
    try:
        if actor.has_text_keys:
            key = encode_key(actor.key, key_from_text(actor, key.decode()))
        decoded_key = decode_key(actor.key, key)
    except ValueError as error:
        return _no_such_actor(f"no {actor.name} can have this key: {error}")
    instance = state.actors[actor.id].get(key)
    if instance is None:
        return _no_such_actor(f"no command has reached {actor.name} {decoded_key!r}")
    if path:
        return _inspect_path(actor, key, state, path, bytes_max)
    # Refuse an actor that has a large container, or too many objects, before converting it. Walking
    # a million items would stall every client.
    for location, held in ActorCodec(actor).large(instance):
        return _too_large(
            f"{actor.name} {decoded_key!r} holds {len(held)} items in {location.path}"
        )
    if actor.graph_codec.is_needed(instance) and actor.graph_codec.has_more_values(
        instance, bytes_max // 2
    ):
        return _too_large(f"{actor.name} {decoded_key!r} holds more than {bytes_max // 2} values")
    body = msgspec.json.encode(describe(actor, key, state))
    if len(body) > bytes_max:
        return _too_large(f"{actor.name} {decoded_key!r} has {len(body)} bytes as JSON")
    return Status.OK, 0, body


def _inspect_path(actor: ActorType, key: bytes, state: State, path: str, bytes_max: int) -> Answer:
    try:
        body = msgspec.json.encode(describe(actor, key, state, path, bytes_max // 2))
    except Rejected as mistake:
        return Status.REJECTED, 0, mistake.reason.encode("utf-8", "backslashreplace")
    except TooManyValues:
        return _too_large(f"the value at {path} holds more than {bytes_max // 2} values")
    if len(body) > bytes_max:
        return _too_large(f"the value at {path} has {len(body)} bytes as JSON")
    return Status.OK, 0, body


def _no_such_actor(text: str) -> Answer:
    return Status.NO_SUCH_ACTOR, 0, text.encode("utf-8", "backslashreplace")


def _too_large(text: str) -> Answer:
    remedy = "it is too large for one reply; read it from a copy of the data directory"
    return Status.REPLY_TOO_LARGE, 0, f"{text}: {remedy}".encode("utf-8", "backslashreplace")
