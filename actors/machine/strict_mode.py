"""Strict mode, for tests: finds state that a snapshot would not keep, at the command that made it.

After each command every actor that it touched is encoded, decoded and compared, value by value and
type by type. This finds True in an int field, a tuple in a list field, a value of a subclass, and
one mutable object in two places. Replies and events are decoded as a client would decode them. The
cost grows with the size of the actor, so production runs without it.
"""

from collections.abc import Iterable, Iterator
from dataclasses import is_dataclass
from math import isnan
from typing import Any, cast

from ..app import App
from ..codec.message_codec import KINDS
from ..codec.records import field_names, is_record
from ..codec.set_order import in_order
from ..errors import StrictViolation
from ..machine_state.state import State
from ..schema.routes import ActorType, encode_body
from ..snapshot.round_trip import class_of, shared
from ..table import Table

Touched = tuple[ActorType, bytes]


def encoded(actor: ActorType, key: bytes, instance: Any) -> bytes:
    """The actor's bytes. Raises StrictViolation if it cannot be encoded."""
    if instance is None:
        return b""
    try:
        return encode_body(instance)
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


def check_committed(
    app: App, state: State, touched: Iterable[Touched], reply_id: int, reply: bytes
) -> None:
    """The same after a transaction, which has checked all writes but those that bypass its log."""
    for actor, key in touched:
        if key in state.actors[actor.id]:
            check_instance(actor, key, state.actors[actor.id][key])
    if reply_id:
        check_decodes(app, reply_id, reply)


def check_instance(actor: ActorType, key: bytes, instance: Any) -> None:
    """Check that an actor survives serialization unchanged."""
    where = f"{actor.name} {key!r}"
    body = encoded(actor, key, instance)
    try:
        decoded = actor.decode(body)
    except Exception as error:
        raise StrictViolation(f"{where} cannot be decoded again: {error}") from error
    _compare(instance, decoded, where)
    if aliasing := shared(instance, where, {}):
        raise StrictViolation(aliasing)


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
    if is_record(cls) or issubclass(cls, dict | Table | list | tuple | set | frozenset):
        parts, others = dict(_parts(live)), dict(_parts(decoded))
        if list(parts) != list(others):
            raise StrictViolation(f"{where} has {list(parts)} and comes back with {list(others)}")
        for part, value in parts.items():
            _compare(value, others[part], where + part)
    elif live != decoded and not (isinstance(live, float) and isnan(live)):
        raise StrictViolation(f"{where} is {live!r} and comes back as {decoded!r}")


def _parts(value: Any) -> Iterator[tuple[str, Any]]:
    """The components of a value, each with its path."""
    cls = cast(type[Any], type(value))
    if is_record(cls):
        # A dataclass without slots accepts attributes that are not fields, and a snapshot drops
        # them.
        extra: Iterable[str] = getattr(value, "__dict__", ()) if is_dataclass(cls) else ()
        for name in dict.fromkeys((*field_names(cls), *extra)):
            yield f".{name}", getattr(value, name)
    elif isinstance(value, set | frozenset):
        for number, member in enumerate(in_order(list(cast(set[Any], value)))):
            yield f": member {number}", member
    elif isinstance(value, dict | Table):
        mapping = cast(dict[Any, Any], value)
        for number, (key, item) in enumerate(mapping.items()):
            yield f": key {number}", key
            yield f"[{key!r}]", item
    elif isinstance(value, list | tuple):
        for number, item in enumerate(cast(list[Any], value)):
            yield f"[{number}]", item
