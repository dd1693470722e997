"""Removes the fields that a new build has dropped from the stored effects and wills. This applies
up to cluster version 10, and judging/message_rewrites.py does it afterwards.

A *will* is a command that runs when a user leaves. A worker refuses an effect with an unknown
field, and the machine refuses such a will, because newer code must have meant something by the
field. But once the release has been allowed to drop the field, its leftover values must not cause
those refusals.
"""

from typing import TypeVar

import msgspec
from attrs import evolve

from ...machine_state.pending_effects import PendingEffect, decode_effect
from ...machine_state.state import State
from ...post import EncodedCommand
from ...schema.field_compatibility import Schema, names_of

M = TypeVar("M", PendingEffect, EncodedCommand)
Removed = dict[tuple[int, int], set[str]]
"""The names of the fields that are gone, by the id and the version of their message."""


def strip_removed_fields(state: State, old: Schema, new: Schema) -> None:
    """Rewrite the messages of a state that the build with the schema `new` has taken over."""
    removed = _removed_fields(old, new)
    if not removed:
        return
    timers = state.timers
    effect_ids = {id for actor in new["actors"].values() for id in actor.get("results", ())}
    if changed := effect_ids.intersection(id for id, _ in removed):
        for id in timers.effects.timers_holding(changed):
            timer = timers.by_id[id]
            if effect := _stripped(decode_effect(timer.body), removed):
                timers.restore(evolve(timer, body=msgspec.msgpack.encode(effect)))
    for owner in state.wills.by_owner.values():
        # Adding a will moves it to the end, so all of them are added again to keep their order.
        wills = [(command, _stripped(command, removed)) for command in owner.commands]
        if any(stripped for _, stripped in wills):
            for command, stripped in wills:
                state.wills.add(
                    owner.owner,
                    owner.caller,
                    stripped or command,
                    owner.deadline_ns,
                    is_admitted=owner.has_admitted(command),
                )


def _removed_fields(old: Schema, new: Schema) -> Removed:
    removed: Removed = {}
    for id, old_message in old["messages"].items():
        new_message = new["messages"].get(id, old_message)
        if new_message == old_message or new_message["version"] != old_message["version"]:
            continue
        if gone := _names(old_message) - _names(new_message):
            removed[int(id), old_message["version"]] = gone
    return removed


def _names(message: Schema) -> set[str]:
    return {name for field in message["fields"] for name in names_of(field)}


def _stripped(message: M, removed: Removed) -> M | None:
    """Return the message without the removed fields, or None if it has none of them."""
    gone = removed.get((message.message_id, message.version))
    if gone is None:
        return None
    try:
        fields = msgspec.msgpack.decode(message.body, type=dict[str, msgspec.Raw])
    # A will holds whatever a client has sent, which may be malformed.
    except msgspec.DecodeError, UnicodeError, RecursionError:
        return None
    if gone.isdisjoint(fields):
        return None
    kept = {name: value for name, value in fields.items() if name not in gone}
    return evolve(message, body=msgspec.msgpack.encode(kept))
