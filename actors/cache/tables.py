"""A database as `Cache` stores it, with its values in a Table.

The class in keyspace.py uses a dict, since applications may put it into messages, which cannot hold
a Table. Schemas and snapshots must not distinguish the two classes, so this one has the same name
and the same field order.
"""
# pyright: reportIncompatibleVariableOverride=false

from attrs import Factory

from leftfold import Table, state
from leftfold.actors.table import equals_base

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


Keyspace.__eq__ = equals_base  # type: ignore[assignment]
