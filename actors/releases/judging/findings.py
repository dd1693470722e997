"""The record of what actor_check.py has found in the actors of one type: their problems, and a
fingerprint of their values."""

from collections.abc import Collection, Iterable
from hashlib import blake2b

from attrs import Factory, define

from ... import _native
from ...codec.integers import encode
from ...schema.routes import ActorType
from ..converting.findings import Holders, Instances
from .declarations import Problem

HASH_BYTES = 7
"""The size of an actor's hash. Seven bytes fit into a signed 64-bit integer, which a Table and
msgpack store cheaply."""


@define(eq=False)
class Findings:
    """What is known about the actors that were examined.

    The *fingerprint* decides whether a release that raised a class's version can be rolled back.
    Without inverses, that is safe only while the actors still have their old values. If the
    upcasters changed no actor, the release stores a hash of them all in `State.fingerprints`. A
    rollback computes that hash again, and is refused if the stored one is missing or differs. XOR
    lets a preparation replace one actor's share when a command changes it.

    Invariant: `fingerprint` is the XOR of `hashes`.
    """

    holders: Holders[Problem] = Factory(Holders[Problem])
    """The actors that have each problem."""
    rewritten: Holders[str] = Factory(Holders[str])
    """The actors in which an upcaster has changed a field's value, by field. This is filled only if
    a migration follows."""
    hashes: Instances = Factory(Instances)
    """A hash of each actor whose values are the same in both versions, if the class's version
    changes. It covers the key, and the encoding under the higher version."""
    fingerprint: int = 0

    def add(self, key: bytes, problems: Iterable[Problem]) -> None:
        """Record the problems of an actor."""
        self.holders.add(key, problems)

    def add_hash(self, key: bytes, instance: object, actor: ActorType) -> None:
        """Include an actor in the fingerprint."""
        if actor.graph_codec.is_needed(instance):
            encoded = encode((key, actor.encode(instance)))
        else:
            encoded = _native.with_sorted_sets(encode, (key, instance))
        self.hashes[key] = int.from_bytes(blake2b(encoded, digest_size=HASH_BYTES).digest())
        self.fingerprint ^= self.hashes[key]

    def forget(self, keys: Collection[bytes]) -> None:
        """Remove the results for actors that have changed, or were deleted."""
        for holders in self.holders, self.rewritten:
            holders.forget(keys)
        if self.hashes:
            for key in keys:
                self.fingerprint ^= self.hashes.pop(key, 0)

    @property
    def tables(self) -> list[Instances]:
        """The parts that grow with the number of actors."""
        return [self.hashes, *self.holders.values(), *self.rewritten.values()]
