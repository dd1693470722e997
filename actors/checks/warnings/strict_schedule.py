"""Decides when strict mode (strict_mode.py) checks an actor, so that a command's checks cost about
the same for an actor of any size.

A check serializes the whole actor. An actor of under LARGE_OBJECTS objects is checked around every
command and query. A larger one is checked less often, and a violation then names the entries of the
log between which it happened. `Folded.check_replay` checks every actor.
"""

from collections.abc import Generator
from contextlib import contextmanager

from attrs import Factory, define

from ... import _native
from ...errors import StrictViolation
from ...machine_state.state import State
from ...schema.routes import ActorType
from ...undeclared.serializing.codec import is_graph
from ...undeclared.serializing.graph_format import HEAD
from .strict_mode import Touched, check_instance, encoded

LARGE_OBJECTS = 1_000
OBJECTS_PER_CALL = 50
"""An actor of n objects is checked once in every n / OBJECTS_PER_CALL calls."""
VALUES_PER_OBJECT = 20
"""The bytes of an actor without shared objects have no count of objects, so this many of its fields
and items count as one."""
ACTORS_MAX = 10_000
"""How many large actors are remembered. Any further one is checked at each call."""
Serialized = dict[Touched, bytes | None]
"""The bytes of each actor from before a transaction, or None if no check is due."""


@define
class _LargeActor:
    calls_left: int
    """How many calls go unchecked before the next check."""
    checked_at: int
    """The entry of the last check."""
    previous_at: int | None
    """The entry of the check before that, if calls have gone unchecked in between."""


@define
class StrictSchedule:
    """The large actors of one machine, and when each is checked next."""

    _large: dict[Touched, _LargeActor] = Factory(dict[Touched, _LargeActor])

    def encode_if_due(
        self, actor: ActorType, key: bytes, index: int, instance: object
    ) -> bytes | None:
        """Serialize an actor that the entry `index` has reached. Returns None if no check is due."""
        large = self._large.get((actor, key))
        if large is not None and large.calls_left and _may_be_large(actor, instance):
            large.calls_left -= 1
            return None
        previous_at = None if large is None else large.checked_at
        with _naming_entries(previous_at, index):
            body = encoded(actor, key, instance)
        self._large.pop((actor, key), None)
        objects = _count_objects(actor, instance, body)
        if objects >= LARGE_OBJECTS and len(self._large) < ACTORS_MAX:
            self._large[actor, key] = _LargeActor(objects // OBJECTS_PER_CALL, index, previous_at)
        return body

    def check(self, state: State, before: Serialized) -> None:
        """Check the actors that a transaction has serialized, for writes that bypass its log."""
        for (actor, key), body in before.items():
            if body is None or key not in state.actors[actor.id]:
                continue
            large = self._large.get((actor, key))
            with _naming_entries(large and large.previous_at, state.index):
                check_instance(actor, key, state.actors[actor.id][key])


@contextmanager
def _naming_entries(previous_at: int | None, index: int) -> Generator[None]:
    """Add to a violation which entries may have caused it, unless only the last one can."""
    try:
        yield
    except StrictViolation as violation:
        if previous_at is not None:
            entries = f"between the entries {previous_at} and {index} of the log"
            gap = f"A large actor is not checked after every command, so the cause lies {entries}"
            violation.args = (f"{violation}. {gap}",)
        raise


def _may_be_large(actor: ActorType, instance: object) -> bool:
    """Return whether an actor may still be large. This notices that it has been emptied or deleted,
    without walking all of it."""
    return instance is not None and actor.graph_codec.has_more_values(instance, LARGE_OBJECTS)


def _count_objects(actor: ActorType, instance: object, body: bytes) -> int:
    if is_graph(body):
        return HEAD.unpack_from(body)[-1]  # A serialized graph's header ends with that count.
    if len(body) < LARGE_OBJECTS * VALUES_PER_OBJECT:  # Each value takes a byte at least.
        return 0
    shape = actor.graph_codec.shapes.classes[actor.cls]
    return _native.count_values(shape, instance, len(body)) // VALUES_PER_OBJECT
