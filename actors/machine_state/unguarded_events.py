"""The public events that a class emitted before an upgrade gave it `allow=` or an @audience.

They are retained without an audience, and must not stay public. With "owner" they go to the owner. A
function cannot say whom it would have allowed then, so they count as no longer retained. The web
server, which subscribes to all private events, applies the same rule (runtime/web/access/policy.py).
"""

from contextlib import suppress

from .. import _native
from ..access.private_events import only_the_owner
from ..schema.routes import ActorType, encode_key

Position = tuple[int, int, int]
ActorTypes = dict[int, ActorType]


class UnguardedEvents:
    """Valid while one build is active, since a guarded class emits no more public events."""

    def __init__(self, actors: ActorTypes, kept: _native.RetainedEvents) -> None:
        self.actors = actors
        self._owned: dict[int, type] = {}
        """The key types of the classes with "owner", by actor type."""
        self._floors: dict[int, Position] = {}
        """The last public event of each class with a function."""
        for id, actor in actors.items():
            if actor.audience is only_the_owner:
                self._owned[id] = actor.key
            elif actor.audience is not None:
                self._floors[id] = kept.last_public(id)

    def floor(self, actor_type: int) -> Position:
        """The position of the last event of this type (0: of any) that counts as lost."""
        floors = (floor for id, floor in self._floors.items() if actor_type in (0, id))
        return max(floors, default=(0, 0, 0))

    def owned_keys(self, caller: bytes) -> dict[int, bytes | None]:
        """For each guarded class, the key whose public events the caller gets; None for no key."""
        keys: dict[int, bytes | None] = dict.fromkeys((*self._owned, *self._floors))
        for id, kind in self._owned.items() if caller else ():
            with suppress(ValueError, OverflowError):
                if str(key := kind(name := caller.decode())) == name:
                    keys[id] = encode_key(kind, key)
        return keys
