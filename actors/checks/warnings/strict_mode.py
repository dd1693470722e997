"""Strict mode, for tests: finds state that a snapshot would not keep, at the command that made it.

After each command every actor that it touched must come back from its encoding unchanged, value by
value and type by type. This finds True in an int field, a tuple in a list field, a value of a
subclass, and one mutable object with two references. Replies and events are decoded as by a client.

The checks are for writes that bypass the undo log, so they have to cover the whole actor. For most
actors, one walk in C shows that all is well (snapshot/in_place.h), and Python looks only at the
others. That walk still grows with the actor, so production runs without it, and strict_schedule.py
runs it less often for a large actor.
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import is_dataclass
from functools import lru_cache
from typing import Any, cast

from ... import _native
from ...app import App
from ...codec.message_codec import KINDS
from ...codec.records import CLASSES_MAX, field_names, is_record
from ...codec.set_order import in_order
from ...errors import StrictViolation
from ...indexes.sortable import is_nan
from ...machine_state.state import State
from ...schema.routes import ActorType
from ...snapshot.layouts import Layout
from ...snapshot.round_trip import class_of, parts_of, shared
from ...table import Table

Touched = tuple[ActorType, bytes]
"""An actor that a command has touched: its type and its encoded key."""
_layout_of = lru_cache(CLASSES_MAX)(Layout)


def encoded(actor: ActorType, key: bytes, instance: Any) -> bytes:
    """Encode an actor, or return no bytes for None. Raises StrictViolation if it cannot be
    encoded."""
    if instance is None:
        return b""
    try:
        return actor.encode(instance)
    except Exception as error:
        raise StrictViolation(f"{actor.name} {key!r} cannot be encoded: {error}") from error


def check_command(
    app: App, state: State, direct: Touched, sent_to: Iterable[Touched], reply: Any
) -> None:
    """Check every actor that a command touched, and its reply."""
    for actor, key in (direct, *sent_to):
        check_instance(actor, key, state.actors[actor.id][key])
    if reply is not None:
        id, body = app.encode(reply)
        check_decodes(app, id, body, reply)


def check_all(app: App, state: State) -> None:
    """Check every actor of a state."""
    for id, actor in app.actor_types.items():
        for key, instance in state.actors[id].items() if id in state.actors else ():
            check_instance(actor, key, instance)


def check_instance(actor: ActorType, key: bytes, instance: Any) -> None:
    """Check that an actor survives serialization unchanged."""
    # An actor with undeclared or shared objects is stored as a serialized graph of objects, and not
    # as a tree of declared fields.
    if actor.graph_codec.is_needed(instance):
        _check_graph(actor, key, instance)
        return
    # There are three tests, from the cheapest to the slowest, and the first that proves the actor
    # sound ends the check: the walk in C, a round trip that gives the same bytes, and a comparison
    # of each value.
    layout = _layout_of(actor.cls)
    has_exact_types = _native.fits_in_place(layout.place, instance)
    if has_exact_types and layout.decodes_surely:
        return
    where = f"{actor.name} {key!r}"
    body = encoded(actor, key, instance)
    try:
        decoded = actor.decode(body)
    except Exception as error:
        raise StrictViolation(f"{where} cannot be decoded again: {error}") from error
    if has_exact_types and encoded(actor, key, decoded) == body:
        return
    _compare(instance, decoded, where)
    # `shared` describes a mutable object with two references, which a restore would split in two.
    if aliasing := shared(instance, where, {}):
        raise StrictViolation(aliasing)


def _check_graph(actor: ActorType, key: bytes, instance: Any) -> None:
    body = encoded(actor, key, instance)
    try:
        actor.graph_codec.check_conflicts(instance)
        actor.graph_codec.check_round_trip(body)
    except Exception as error:
        raise StrictViolation(
            f"{actor.name} {key!r} would not survive a restart: {error}"
        ) from error


def check_decodes(app: App, id: int, body: bytes, original: Any = None) -> None:
    """Check that a client can decode a reply or an event."""
    name = app.message_for(id).__qualname__
    try:
        decoded = app.decode(id, body)
    except Exception as error:
        raise StrictViolation(f"{name} cannot be decoded by its receiver: {error}") from error
    if original is not None:
        _compare(original, decoded, name)


def _compare(live: Any, decoded: Any, where: str) -> None:
    if type(live) in KINDS and type(live) is type(decoded) and live == decoded:
        return  # Most values are like this, and need none of the checks below.
    cls = class_of(live)
    if cls is not type(decoded):
        raise StrictViolation(
            f"{where} is {cls.__name__} {live!r} and comes back as "
            f"{type(decoded).__name__} {decoded!r}"
        )
    if is_record(cls) or issubclass(cls, dict | Table | list | tuple | set | frozenset | deque):
        parts, decoded_parts = _all_parts(live), _all_parts(decoded)
        paths = [path for path, _ in parts]
        decoded_paths = [path for path, _ in decoded_parts]
        if paths != decoded_paths:
            raise StrictViolation(f"{where} has {paths} and comes back with {decoded_paths}")
        for (path, part), (_, decoded_part) in zip(parts, decoded_parts, strict=True):
            _compare(part, decoded_part, where + path)
    elif not (is_nan(live) or live == decoded):
        raise StrictViolation(f"{where} is {live!r} and comes back as {decoded!r}")


def _all_parts(value: Any) -> list[tuple[str, Any]]:
    """Return the parts that `parts_of` finds, and also the members of a set and a dataclass's
    attributes that are not fields, which a snapshot drops."""
    if isinstance(value, set | frozenset):
        members = in_order(list(cast(set[Any], value)))
        return [(f": member {number}", member) for number, member in enumerate(members)]
    parts, cls = list(parts_of(value)), class_of(value)
    if is_dataclass(cls):
        attributes: dict[str, Any] = getattr(value, "__dict__", {})
        fields = field_names(cls)
        parts += [(f".{name}", item) for name, item in attributes.items() if name not in fields]
    return parts
