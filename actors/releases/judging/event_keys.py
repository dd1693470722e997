"""Finds the retained events whose actor's key a new build would misread.

An event stores its actor's key, and may outlive the actor. So even if no actor has the key
`Suit.CLUBS` any more, renumbering that enum would attribute old events to another actor.
key_check.py has the comparison. The events are searched only if the type of a key has changed in a
way that could harm them.

A build may lack an event's actor class, or an enum's member in its key, as is usual after a
rollback. As in former_events.py, the state then remembers the former type, so that no later build
misreads those keys.
"""

from collections.abc import Callable, Iterator
from enum import EnumType
from functools import lru_cache

import msgspec

from ...app import App
from ...fields.text_keys import text_key_of
from ...machine_state.retained_events import position_of
from ...machine_state.state import FormerKeyType, State
from ...protocol.slot_layout import EVENT
from ...schema.field_compatibility import Schema
from ...schema.routes import ActorType
from .declarations import Problem
from .inventory import Harm, Part
from .key_check import KEY, KeyCheck, key_change, key_schema
from .message_check import Harmed
from .message_rewrites import REMEMBERED_MAX

KeyTest = Callable[[bytes], set[Problem]]


def events_with_harmed_keys(
    old: App, new: App, state: State, part: Part, harms: frozenset[Harm]
) -> Iterator[Harmed]:
    """Yield the events in a part of the state (inventory.py) whose keys would suffer one of these
    harms."""
    tests = {
        id: test
        for id, actor in old.actor_types.items()
        if id in new.actor_types and (test := _key_test(actor, new.actor_types[id], harms))
    }
    former_tests = {former: _former_key_test(former, new) for former in _remembered(state)}
    if not tests and not any(former_tests.values()):
        return
    for slot, _ in part.items(state, old.messages.keys() | new.messages.keys()):
        *_, actor_type, key_bytes, _, _ = EVENT.unpack_from(slot)
        key = slot[EVENT.size : EVENT.size + key_bytes]
        index, _, _ = position_of(slot)
        found = set[Problem]()
        if test := tests.get(actor_type):
            found |= test(key)
        # The former types are oldest first, and only the first that ended after this event applies.
        # Its test is None if its keys are safe.
        for former, test in former_tests.items():
            if former.actor_type == actor_type and index < former.until_index:
                if test:
                    found |= test(key)
                break
        if problems := {problem for problem in found if problem.harm in harms}:
            yield slot, problems


def key_types_to_remember(old: App, new: App, state: State) -> tuple[FormerKeyType, ...]:
    """Return the value of `State.former_keys` for when the new build is active. This looks at no
    event."""
    if not state.events:
        return ()
    outgoing = [
        FormerKeyType(id, state.index, msgspec.json.encode(_schema_of(actor), order="sorted"))
        for id, actor in sorted(old.actor_types.items())
        if not actor.is_keyless
    ]
    kept: list[FormerKeyType] = []
    for former in reversed([*_remembered(state), *outgoing]):
        # An event belongs to the first remembered type that ended after it. So if a later type of
        # this actor is kept, this one must stay too, or its events would be taken for the later
        # type's.
        has_successor = any(later.actor_type == former.actor_type for later in kept)
        if has_successor or not _is_described(former, new):
            kept.append(former)
    return tuple(reversed(kept))


def _remembered(state: State) -> list[FormerKeyType]:
    """Return the former types that may still have retained events."""
    floor_index, _, _ = state.events.floor
    return [former for former in state.former_keys if former.until_index > floor_index]


def _schema_of(actor: ActorType) -> Schema:
    text_key = text_key_of(actor.cls)
    is_tuple = text_key is not None and not isinstance(text_key.hint, EnumType)
    details = {"name": actor.cls.__name__, "stored_as": actor.key.__name__, "is_tuple": is_tuple}
    return key_schema(actor) | details


def _is_described(former: FormerKeyType, new: App) -> bool:
    """Return whether the new build's type reads all keys of the former type correctly. If so, later
    builds need only be compared with the new type, and the former one can be forgotten."""
    actor = new.actor_types.get(former.actor_type)
    if actor is None:
        return False
    was = msgspec.json.decode(former.schema)
    now = _schema_of(actor)
    if was["stored_as"] != now["stored_as"]:
        return False
    return was == now or not key_change(actor.name, was, now).risks


def _former_key_test(former: FormerKeyType, new: App) -> KeyTest | None:
    """Make a test for the keys of a former type that the new build would misread, or return None. A
    build that merely cannot read such a key loses nothing."""
    actor = new.actor_types.get(former.actor_type)
    if actor is None:
        return None
    was = msgspec.json.decode(former.schema)
    if was["stored_as"] != actor.key.__name__:
        return _misreading_all(actor)
    change = key_change(actor.name, was, key_schema(actor))
    if not any(risk.harm is Harm.MISREAD for risk in change.risks):
        return None

    @lru_cache(REMEMBERED_MAX)
    def test(stored: bytes) -> set[Problem]:
        try:
            actor.decode_key(stored)
            key = msgspec.json.decode(stored) if was["is_tuple"] else stored.decode()
        except ValueError, msgspec.DecodeError:
            return set()
        problems = change.problems({KEY: key})
        return {problem for problem in problems if problem.harm is Harm.MISREAD}

    return test


def _misreading_all(actor: ActorType) -> KeyTest:
    return lambda _: {Problem(actor.name, KEY, "has another type", Harm.MISREAD)}


def _key_test(old: ActorType, new: ActorType, harms: frozenset[Harm]) -> KeyTest | None:
    """Make a test for the keys of the active build, or return None if the change of their type can
    cause none of these harms."""
    if old.key is not new.key:
        return _misreading_all(old)
    check = KeyCheck.between(old, new)
    if check and any(risk.harm in harms for risk in check.change.risks):
        return lru_cache(REMEMBERED_MAX)(check.problems_of)
    return None
