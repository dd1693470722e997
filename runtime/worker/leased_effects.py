"""Reads a leased effect with the worker's classes, which may be older or newer than the cluster's.

A function gets all of its effect, or is not called: a field that the worker's classes lack, at any
depth, may be the currency of a payment.
"""

from typing import Any, cast

import msgspec

from ...actors.app import App
from ...actors.codec.integers import decode_any
from ...actors.codec.json_input import unknown_field
from ...actors.errors import UnreadableVersion
from ...actors.machine_state.pending_effects import PendingEffect
from ...actors.schema.routes import encode_body


def read_effect(app: App, pending: PendingEffect) -> object:
    """The effect as an instance of its class. Raises UnreadableVersion if it does not fit."""
    cls = app.messages[pending.message_id]
    try:
        effect = app.decode(pending.message_id, pending.body, pending.version)
    except msgspec.ValidationError as error:
        raise UnreadableVersion(
            f"this worker's {cls.__name__} differs from the cluster's: {error}"
        ) from error
    is_upcast = pending.version != app.versions.get(pending.message_id, 0)
    if is_upcast or encode_body(effect) == pending.body:
        return effect
    if unknown := unknown_field(_like_json(decode_any(pending.body)), cls):
        path = ".".join([*(step.label for step in unknown.path if step.is_field), unknown.name])
        raise UnreadableVersion(f"this worker's {cls.__name__} has no field {path}")
    return effect


def _like_json(value: object) -> object:
    """Plain values in the forms that `unknown_field` looks into. A dict whose keys may hold records
    becomes a list of pairs."""
    if isinstance(value, list | tuple):
        return [*map(_like_json, cast(list[Any], value))]
    if not isinstance(value, dict):
        return value
    items = cast(dict[Any, Any], value)
    if any(isinstance(key, dict | tuple) for key in items):
        return _like_json([*items.items()])
    return {key: _like_json(item) for key, item in items.items()}
