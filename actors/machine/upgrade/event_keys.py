"""Applies key_check.py to the retained events, which have their actor's key and may outlive it.

The events are searched only if the type of a key has changed in a way that could harm them.
"""

from collections.abc import Callable, Iterator
from functools import lru_cache

from ...app import App
from ...machine_state.state import State
from ...protocol.slot_layout import EVENT
from ...schema.routes import ActorType
from .inventory import Part
from .key_check import KEY, KeyCheck
from .meanings import Harm, Problem
from .message_check import REMEMBERED_MAX, Harmed


def events_with_harmed_keys(
    old: App, new: App, state: State, part: Part, harms: frozenset[Harm]
) -> Iterator[Harmed]:
    """Yield the events in a part whose keys would suffer one of these harms."""
    tests = {
        id: test
        for id, actor in old.actor_types.items()
        if id in new.actor_types and (test := _key_test(actor, new.actor_types[id], harms))
    }
    if not tests:
        return
    for slot, _ in part.items(state, old.messages.keys() | new.messages.keys()):
        *_, actor_type, key_bytes, _, _ = EVENT.unpack_from(slot)
        if test := tests.get(actor_type):
            found = test(slot[EVENT.size : EVENT.size + key_bytes])
            if problems := {problem for problem in found if problem.harm in harms}:
                yield slot, problems


def _key_test(
    old: ActorType, new: ActorType, harms: frozenset[Harm]
) -> Callable[[bytes], set[Problem]] | None:
    if old.key is not new.key:
        return lambda _: {Problem(old.name, KEY, "has another type", Harm.MISREAD)}
    check = KeyCheck.between(old, new)
    if check and any(risk.harm in harms for risk in check.meanings.risks):
        return lru_cache(REMEMBERED_MAX)(check.problems_of)
    return None
