"""Decides who gets the retained events that were public until a release restricted them.

Such events were stored without an audience, and must not stay public. If the new rule is "owner",
they go to the actor's owner. If it is a function, nobody can tell whom it would have allowed back
then, so the events count as no longer retained. The web server, which subscribes to all private
events, applies the same rule (runtime/web/access/policy.py).
"""

from contextlib import suppress
from typing import Literal

from .. import _native
from ..access import Admits
from ..schema.routes import ActorType, encode_key

Position = tuple[int, int, int]
ActorTypes = dict[int, ActorType]
OwnedKeys = dict[tuple[int, int], bytes | bool]
"""Says which public events a caller may get, for each actor type and message id.

A value is the key of the one actor whose events the caller gets, or True for all actors, or False
for none. The id 0 stands for the events that are not listed. retained_events.c reads this table.
"""


class UnguardedEvents:
    """Who may still get the public events of guarded classes. It is valid while one build is
    active, since a guarded class emits no more public events."""

    def __init__(self, actors: ActorTypes, kept: _native.RetainedEvents) -> None:
        self.actors = actors
        self._guarded: dict[int, dict[int, Admits]] = {}
        """Whom each rule admits, by actor type and then by the same message ids as in `OwnedKeys`.
        An actor type is here only if one of its rules restricts events to certain callers."""
        self._floors: dict[int, Position] = {}
        """The position of each class's last public event whose rule is now a function."""
        for actor_type, actor in actors.items():
            rules = {0: actor.audience} | actor.event_audiences
            if any(rule.admits.names_callers for rule in rules.values()):
                self._guarded[actor_type] = {id: rule.admits for id, rule in rules.items()}
            if any(rule.is_function for rule in rules.values()):
                public = kept.last_public(actor_type)
                lost = (public[id] for id in public if actor.audience_of(id).is_function)
                self._floors[actor_type] = max(lost, default=(0, 0, 0))

    def floor(self, actor_type: int) -> Position:
        """The position of the last event of this type (0: of any) that counts as lost."""
        floors = (floor for id, floor in self._floors.items() if actor_type in (0, id))
        return max(floors, default=(0, 0, 0))

    def owned_keys(self, caller: bytes) -> OwnedKeys:
        """Which public events of the guarded classes the caller gets."""
        keys: OwnedKeys = {}
        for actor_type, rules in self._guarded.items():
            for id, admits in rules.items():
                if admits is Admits.OWNER:
                    keys[actor_type, id] = _key_of(caller, self.actors[actor_type].key)
                else:
                    keys[actor_type, id] = not admits.names_callers
        return keys


def _key_of(caller: bytes, kind: type) -> bytes | Literal[False]:
    """Return the encoded key of the actor that this caller owns, or False if there is none. That is
    the key of type `kind` whose text is exactly the caller's name: "7" owns 7, but "07" does not.
    """
    if not caller:
        return False
    with suppress(ValueError, OverflowError):
        name = caller.decode()
        key = kind(name)
        if str(key) == name:
            return encode_key(kind, key)
    return False
