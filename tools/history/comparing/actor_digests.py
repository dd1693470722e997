"""Finds the few actors that differ between two states, so that only these need to be described.

To *describe* an actor is to convert it to JSON, which costs ten times as much as encoding it. So
each side of a comparison first makes a digest of each actor's encoding. Actors with equal encodings
are equal. Actors with different encodings may be equal too, as when a set has another order, so
those are described, and their descriptions decide.
"""

from collections.abc import Collection, Iterator
from hashlib import blake2b
from itertools import islice
from typing import Any, NamedTuple

from ....actors.codec.integers import encode
from ....actors.codec.unfolding import encode_unfolded, unfolded
from ....actors.machine.machine import Machine
from ....actors.table import Table

Actor = tuple[int, bytes]
"""The id of an actor's type, and its key."""
BATCH_ACTORS = 64
"""How many actors `digest_of_all` encodes with one call."""
DIGEST_BYTES = 12
UNKNOWN = bytes(DIGEST_BYTES)
"""The digest that stands for an actor which must always be described."""


class Digests(NamedTuple):
    """The digests of the actors of one type."""

    keys: list[bytes]
    digests: bytes
    """The actors' digests, concatenated in the order of `keys`."""

    def by_key(self) -> dict[bytes, bytes]:
        """Return each actor's digest by its key."""
        starts = range(0, len(self.digests), DIGEST_BYTES)
        digests = (self.digests[at : at + DIGEST_BYTES] for at in starts)
        return dict(zip(self.keys, digests, strict=True))


def type_name(machine: Machine, id: int, by_id: bool) -> str:
    """Return what identifies an actor type on both sides: its name, or with `by_id` its id."""
    return f"{id:05}" if by_id else machine.app.actor_types[id].name


def digests_of(
    machine: Machine, *, by_id: bool = False, only: Collection[Actor] | None = None
) -> dict[str, Digests]:
    """Return the digests of all actors, or of those in `only`, by `type_name`.

    Each digest also covers the app's schema, since the same encoding may mean something else under
    another schema.
    """
    salt = blake2b(machine.app.schema_json(), digest_size=16).digest()
    quarantined, result = machine.state.quarantined, dict[str, Digests]()

    def digest(instance: object) -> bytes:
        try:
            return blake2b(encode_unfolded(instance), digest_size=DIGEST_BYTES, salt=salt).digest()
        except Exception:  # noqa: BLE001 (a value that no snapshot can hold)
            return UNKNOWN

    for id, instances in _keyed_tables(machine):
        if only is None:
            chosen = instances
        else:
            chosen = {
                key: instances[key] for type_id, key in only if type_id == id and key in instances
            }
        keys, digests = [*chosen], [*map(digest, chosen.values())]
        if quarantined:  # An actor that is out of service is always described.
            for at, key in enumerate(keys):
                if (id, key) in quarantined:
                    digests[at] = UNKNOWN
        result[type_name(machine, id, by_id)] = Digests(keys, b"".join(digests))
    return result


def digest_of_all(machine: Machine) -> bytes | None:
    """Return one digest of all actors and their order, at a fraction of the cost of `digests_of`.
    Return None if some actor must always be described: it is quarantined, or cannot be encoded."""
    if machine.state.quarantined:
        return None
    digest = blake2b(machine.app.schema_json())
    for id, instances in _keyed_tables(machine):
        digest.update(encode([id, [*instances]]))
        remaining = iter(instances.values())
        while batch := [*islice(remaining, BATCH_ACTORS)]:
            try:
                digest.update(encode([*map(unfolded, batch)]))
            except Exception:  # noqa: BLE001 (a value that no snapshot can hold)
                return None
    return digest.digest()


def _keyed_tables(machine: Machine) -> Iterator[tuple[int, Table[bytes, Any]]]:
    """Yield each actor type's id and actors, without the keyless type of the app's functions."""
    for id in sorted(machine.state.actors):
        if not machine.app.actor_types[id].is_keyless:
            yield id, machine.state.actors[id]


def differing(a: dict[str, Digests], b: dict[str, Digests]) -> dict[str, Collection[bytes]]:
    """Return the keys of the actors that one side lacks, or that may differ, by type."""
    no_actors, result = Digests([], b""), dict[str, Collection[bytes]]()
    for name in a.keys() | b.keys():
        of_a, of_b = a.get(name, no_actors), b.get(name, no_actors)
        # Usually all digests of a type are equal, and need not be compared one by one.
        if of_a != of_b or UNKNOWN in of_a.digests:
            a_by_key, b_by_key = of_a.by_key(), of_b.by_key()
            changed = [
                key
                for key, digest in a_by_key.items()
                if b_by_key.get(key) != digest or digest == UNKNOWN
            ]
            result[name] = [*changed, *(b_by_key.keys() - a_by_key.keys())]
    return result
