"""Finds the unique indexes that the stored actors would break, for a refusal that has other reasons.

The conversion checks those indexes too, but a build that its judge refuses never gets that far.
Without this, the author would learn of a broken index only after fixing everything else.
"""

from collections.abc import Iterator
from contextlib import suppress

from attrs import evolve

from ...codec.integers import decode_any, encode
from ...errors import IndexViolated
from ...indexes import indexes
from ...machine_state.state import State
from ...protocol.rules import Rules
from ...schema.routes import ActorType
from ..converting.findings import Instances


def broken_indexes(old: ActorType, new: ActorType, state: State, rules: Rules) -> Iterator[str]:
    """Yield the fault of a unique index that is new, or whose actors are upcast. Call this within
    `BuildPair.converting`."""
    unique = _unique_indexes(new, rules)
    if new.version < old.version:
        # Actors that go back to an older version may need their inverses, which only actor_check.py
        # runs.
        return
    if not unique or (old.version == new.version and unique <= _unique_indexes(old, rules)):
        return
    loaded = Instances()
    for key, instance in indexes.in_service(old, state).items():
        # Skip an actor that cannot be read, which the refusal lists anyway.
        with suppress(Exception):
            if old.graph_codec.is_needed(instance) or new.graph_codec.is_always:
                loaded[key], _ = new.graph_codec.take_over(instance, old.graph_codec)
                continue
            fields = decode_any(encode(instance))
            for version in range(old.version, new.version):
                fields = new.versions.lift_once(version, fields)
            loaded[key] = new.decode(encode(fields))
    try:
        indexes.build(new, evolve(state, actors={new.id: loaded}), rules, checks=True)
    except IndexViolated as violation:
        yield str(violation)


def _unique_indexes(actor: ActorType, rules: Rules) -> set[str]:
    return {name for name, index in indexes.kept(actor, rules).items() if index.is_unique}
