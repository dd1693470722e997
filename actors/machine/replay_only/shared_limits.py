"""Lets cluster versions without rollback refuse a command that exceeds a limit which all actors
share. These are the limits on timers, and on *holds*, which keep events for exporters. One actor
may exhaust them for another.

While such a limit is reached, each actor is saved before its handler runs, so that the command can
be undone and refused. Saving is too slow for a large actor, and a timer or an effect's result has
no client to refuse. Those handlers may therefore use a *reserve* beyond the limit. Once half of the
reserve is used, large actors are saved as well.

The numbers here affect replies: changing one requires a new rule (rules.py).
"""

from contextlib import suppress
from types import FunctionType
from typing import Any, cast

import attrs

from ...actor import declaration
from ...limits import HOLDS_MAX, HOLDS_RESERVE
from ...machine_state.state import State
from ...schema.routes import ActorType, encode_body
from ...table import Table

SMALL_VALUES_MAX = 1_000
"""An actor with more values than this is too large to be saved before each command."""


class SavedActors:
    """The actors that one command has touched, as they were before it."""

    def __init__(self, state: State, timers_max: int) -> None:
        self._state = state
        self._saves_large = (
            len(state.timers.by_id) >= timers_max + timers_max // 2
            or len(state.streams.holds) >= HOLDS_MAX + HOLDS_RESERVE // 2
        )
        self._bodies: dict[tuple[ActorType, bytes], bytes | None] = {}
        """Each actor's encoded state, or None if the actor did not exist."""

    def add(self, actor: ActorType, key: bytes, *, of_any_size: bool = False) -> bool:
        """Save an actor whose handler runs next. Returns whether it was saved."""
        instance = self._state.actors[actor.id].get(key)
        # A missing actor is saved as None, and one that was saved earlier keeps that first state.
        if instance is None or (actor, key) in self._bodies:
            self._bodies.setdefault((actor, key), None)
            return True
        with suppress(TypeError, ValueError, OverflowError, RecursionError, AttributeError):
            if of_any_size or self._saves_large or _is_small(instance):
                self._bodies[actor, key] = encode_body(instance)
        return (actor, key) in self._bodies

    def restore(self) -> bool:
        """Restore all of the actors, or none. Returns whether they were restored."""
        try:
            before = [
                (self._state.actors[actor.id], key, None if body is None else actor.decode(body))
                for (actor, key), body in self._bodies.items()
            ]
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (one held something that no snapshot can hold)
            return False
        for instances, key, instance in before:
            if instance is None:
                del instances[key]
                self._state.actors_count -= 1
            else:
                instances[key] = instance
        return True


def _is_small(instance: object) -> bool:
    """Return whether an actor has at most SMALL_VALUES_MAX values, counting all nested ones."""
    values: list[Any] = [instance]
    for value in values:  # The list grows during the loop.
        cls = cast(type[Any], type(value))
        if cls in (int, str, bytes, float, bool):
            continue
        children: Any = ()
        if issubclass(cls, list | tuple):
            children = value
        elif issubclass(cls, dict | Table):
            children = value.values()
        elif attrs.has(cls):
            children = [getattr(value, field.name) for field in attrs.fields(cls)]
        if len(values) + len(children) > SMALL_VALUES_MAX:
            return False
        values.extend(children)
    return True


def sets_timers(cls: type) -> bool:
    """Whether a method of this class names `set_timer`, or takes the result of an effect. Before
    `Rules.shared_limits_refused`, no others are saved."""
    if any(method.kind == "on_result" for method in declaration(cls).methods):
        return True
    functions = (value for base in cls.__mro__ for value in vars(base).values())
    return any(
        "set_timer" in function.__code__.co_names
        for function in functions
        if isinstance(function, FunctionType)
    )
