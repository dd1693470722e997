"""A database as `Cache` keeps it: its values are in a Table.

The class of keyspace.py has a dict, since applications may put it into messages. Schemas and
snapshots show no difference between the two, so this one has the same name, and all fields in order.
"""
# pyright: reportIncompatibleVariableOverride=false

from typing import Any

from attrs import Factory

from ..actor import state
from ..table import Table
from . import keyspace
from .keyspace import Value


@state
class Keyspace(keyspace.Keyspace):
    """One database."""

    values: Table[bytes, Value] = Factory(Table[bytes, Value])
    deadlines: dict[bytes, int] = Factory(dict[bytes, int])
    queue: list[tuple[int, bytes]] = Factory(list[tuple[int, bytes]])
    watched: dict[bytes, list[int]] = Factory(dict[bytes, list[int]])
    expired: int = 0


def _is_equal(one: Any, other: object) -> Any:
    """Also to an instance of the base class, which attrs would not compare."""
    if type(other) not in (one.__class__, one.__class__.__base__):
        return NotImplemented
    return all(getattr(one, name) == getattr(other, name) for name in one.__match_args__)


Keyspace.__eq__ = _is_equal  # type: ignore[assignment]
