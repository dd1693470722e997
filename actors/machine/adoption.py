"""Converts actors that no transaction has written for use in transactions: all of them when a
cluster reaches version 6, and a single one whenever a QUARANTINE entry replaces it.

To *adopt* an actor is to give its values their declared types, and to track the writes to it from
then on. Each actor becomes what a snapshot would give back. Older rules may have left a value that
no snapshot can hold. Only that value is dropped, and its actor is quarantined with the rest of its
state.

A *shape* is the C object that checks and tracks the values of one declared type. `adopt_upgraded`
and `adopt_decoded` serve a change of build, and refuse a wrong value instead of dropping it.
"""

from typing import Any, cast

from .. import _native
from ..app import App
from ..codec.records import field_names
from ..errors import SnapshotRefused
from ..fields.required_fields import blank_actor
from ..machine_state.state import Quarantine, State
from ..protocol.build_record import BuildRecord
from ..protocol.failure import Code, WrongValue
from ..protocol.rules import Rules
from ..schema.routes import ActorType
from ..snapshot.writer import named
from ..table import Table
from .transaction_context import check_actor

VALUES_DROPPED_MAX = 1_000
"""The most values that are dropped from one actor, since each costs a walk over the actor. Beyond
this many, the whole field gets its default."""
DROPPED = "a value that no snapshot can hold was dropped"


def adopt_all(app: App, state: State) -> None:
    """Adopt all actors when transactions take effect."""
    for id, actor in app.actor_types.items():
        if id in state.actors:
            # The shape adopts the valid actors, and returns the keys of the others.
            for key in app.shapes.classes[actor.cls].adopt_all(state.actors[id]):
                adopt(app, state, actor, key)


def convert_all(app: App, state: State) -> None:
    """Give values their declared types. Unlike `adopt_all`, it leaves an invalid actor as it is."""
    for id, actor in app.actor_types.items():
        if id in state.actors:
            app.shapes.classes[actor.cls].adopt_all(state.actors[id])


def adopt_upgraded(app: App, state: State) -> None:
    """Adopt what a new build's hooks and defaults have put into the actors that it has decoded.
    Raises SnapshotRefused if no snapshot could hold that."""
    build = BuildRecord.read(state.build)
    if build is None or not Rules(build.rules).hooks_keep_writes:
        return
    # Older rules overlook a default such as the 0 of a Decimal.
    adopts_all = Rules(build.rules).stored_values_checked
    for id, actor in app.actor_types.items():
        if state.actors.get(id) and (adopts_all or app.shapes.may_decode_inexactly(actor.cls)):
            adopt_decoded(app, actor, state.actors[id])


def adopt_decoded(app: App, actor: ActorType, instances: Table[bytes, Any]) -> None:
    """Give every value in these actors its declared type. Raises SnapshotRefused if one has none."""
    shape = app.shapes.classes[actor.cls]
    for key in shape.adopt_all(instances):
        try:
            check_actor(shape, named(actor, key), instances[key])
        except WrongValue as error:
            raise SnapshotRefused(f"the new code leaves a wrong value in {error}") from None


def release_all(app: App, state: State) -> None:
    """Stop tracking all actors, since the cluster returns to older rules, which use only plain
    containers."""
    for id, actor in app.actor_types.items():
        if id in state.actors:
            app.shapes.classes[actor.cls].track(state.actors[id], False)


def adopt(app: App, state: State, actor: ActorType, key: bytes) -> None:
    """Make one actor a part of the tracked state, and drop any of its values that no snapshot can
    hold."""
    shape, instance = app.shapes.classes[actor.cls], state.actors[actor.id][key]
    for dropped in range(VALUES_DROPPED_MAX + len(field_names(actor.cls))):
        path = _path_to_wrong_value(shape, instance)
        if path is None:
            break
        quarantine = Quarantine(state.index, 0, str(Code.LOST_STATE), "", DROPPED)
        state.quarantined.setdefault((actor.id, key), quarantine)
        _drop(instance, path if dropped < VALUES_DROPPED_MAX else path[:1])
    shape.adopt(instance)


def _path_to_wrong_value(shape: _native.Shape, instance: object) -> list[Any] | None:
    """Return the path from the actor to a value that no snapshot can hold, or None if it has none.
    Each step is a field's name, or a tuple that holds a key or an index."""
    path: list[Any] = []
    try:
        shape.check(instance, path)
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (a validator may raise anything)
        return path[::-1]
    return None


def _drop(instance: Any, path: list[Any]) -> None:
    """Delete the wrong value, or the item that holds it, from the innermost container on the path
    that allows a deletion. Without such a container, reset the actor's field."""
    value = instance
    innermost = None  # This becomes a container and a key in it.
    for step in path:
        is_field = type(step) is str
        try:
            inner = getattr(value, step) if is_field else value[step[0]]
        except AttributeError, LookupError, TypeError:
            break  # The rest of the path is inside a converted value, which the actor lacks.
        if not is_field and hasattr(value, "__delitem__"):
            innermost = value, step[0]
        value = inner
    if innermost is not None:
        container, key = innermost
        del container[key]
        return
    cls = cast(type[Any], type(instance))
    blank = blank_actor(cls)
    missing = [name for name in field_names(cls) if not hasattr(instance, name)]
    # Reset the field at which the path begins. An empty path blames the actor as a whole: reset the
    # fields that it lacks, or else all of them.
    for name in path[:1] or missing or field_names(cls):
        object.__setattr__(instance, name, getattr(blank, name))
