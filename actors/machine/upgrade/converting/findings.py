"""Keeps what a judge has found in the actors of one type, while they are converted.

Each actor is examined on its own, and examining it again replaces the earlier result. So a preparation
that follows the commits ends with the same findings as one pass over the final state.
"""

from collections.abc import Callable, Collection, Generator, Iterable
from contextlib import contextmanager
from hashlib import blake2b
from typing import Any, Protocol, TypeVar

import attrs
from attrs import Factory, define

from .... import _native
from ....codec.integers import encode
from ....fields.hooks import decoding_other_build
from ....protocol.entry_rules import RUNNING_ENTRY
from ....protocol.rules import Rules
from ....schema.field_compatibility import Schema
from ....snapshot.depth import more_depth
from ....table import Table
from ....versions import Fields

T = TypeVar("T")
Instances = Table[bytes, Any]
HASH_BYTES = 7
"""A hash of this size is an ordinary integer to a Table and to msgpack."""


@contextmanager
def converting(old_schema: Schema, rules: Rules, *, sorts_sets: bool) -> Generator[None]:
    """Set up for some actors what the writer and the reader set up for a whole snapshot."""
    running = attrs.evolve(RUNNING_ENTRY)
    RUNNING_ENTRY.rules = rules
    RUNNING_ENTRY.sorts_sets = sorts_sets
    try:
        with more_depth(), decoding_other_build(old_schema):
            yield
    finally:
        RUNNING_ENTRY.become(running)


class Holders(dict[T, Instances]):
    """The keys of the actors that have each trait. No table in it is empty."""

    def add(self, key: bytes, traits: Iterable[T]) -> None:
        """Record the traits of an actor."""
        for trait in traits:
            if trait not in self:
                self[trait] = Instances()
            self[trait][key] = None

    def forget(self, keys: Collection[bytes]) -> None:
        """Remove these actors."""
        for trait, holders in list(self.items()):
            for key in keys:
                holders.pop(key, None)
            if not holders:
                del self[trait]


@define(eq=False)
class Findings:
    """What is known about the actors that were examined.

    The *fingerprint* decides whether a release that raised a class's version can be rolled back.
    No upcaster runs backwards, so that is safe only while the actors still have their old values.
    If the upcasters changed no actor, the release stores a hash of them all in
    `State.fingerprints`. A rollback computes that hash again, and is refused if the stored one is
    missing or differs. XOR lets a preparation replace one actor's share when a command changes it.

    Invariant: `fingerprint` is the XOR of `hashes`.
    """

    holders: Holders[Any] = Factory(Holders[Any])
    """By problem. Each judge has its own class for those."""
    audited: Holders[Any] = Factory(Holders[Any])
    """By loss, for the report of a release that the frozen rules judge (judging/audit.py)."""
    rewritten: Holders[str] = Factory(Holders[str])
    """By field that an upcaster has returned with another value; empty unless a migration follows."""
    hashes: Instances = Factory(Instances)
    """If the version changes: a hash of each actor whose values are the same in both versions. It
    covers the key, and the encoding under the higher version."""
    fingerprint: int = 0

    def add(self, key: bytes, problems: Iterable[object]) -> None:
        """Record the problems of an actor."""
        self.holders.add(key, problems)

    def add_hash(self, key: bytes, instance: object) -> None:
        """Include an actor in the fingerprint."""
        encoded = _native.with_sorted_sets(encode, (key, instance))
        self.hashes[key] = int.from_bytes(blake2b(encoded, digest_size=HASH_BYTES).digest())
        self.fingerprint ^= self.hashes[key]

    def forget(self, keys: Collection[bytes]) -> None:
        """Remove the results for actors that have changed, or were deleted."""
        for holders in self.holders, self.audited, self.rewritten:
            holders.forget(keys)
        if self.hashes:
            for key in keys:
                self.fingerprint ^= self.hashes.pop(key, 0)

    @property
    def tables(self) -> list[Instances]:
        """The parts that grow with the number of actors."""
        return [
            self.hashes,
            *self.holders.values(),
            *self.audited.values(),
            *self.rewritten.values(),
        ]


class Check(Protocol):
    """A judge's check of one actor type, as a preparation runs it."""

    findings: Findings

    @property
    def converts(self) -> bool: ...

    def examine(self, batch: Instances) -> Instances: ...


Observer = Callable[[Findings, bytes, Fields, list[Fields]], None]
"""Adds to the findings, given an actor's key, its stored fields, and the result of each upcaster."""
