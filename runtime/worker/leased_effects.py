"""Reads a leased effect with the worker's classes, which may be older or newer than the cluster's.

A function is called only if every field of its effect can be read. A field that the worker's
classes lack, at any depth, may be essential, such as the currency of a payment.
"""

import msgspec

from ...actors.app import App
from ...actors.codec.integers import decode_any, sender_encoder
from ...actors.codec.unknown_fields import unknown_field
from ...actors.errors import UnreadableVersion
from ...actors.machine_state.pending_effects import PendingEffect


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
    if is_upcast or sender_encoder(cls)(effect) == pending.body:
        return effect
    if unknown := unknown_field(decode_any(pending.body), cls):
        raise UnreadableVersion(f"this worker's {cls.__name__} has no field {unknown.dotted_name}")
    return effect
