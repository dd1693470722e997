"""Finds the unique indexes that the stored actors would break, for a refusal that has other reasons.

The conversion checks those indexes too, but a build that its judge refuses never gets that far.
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
    """Yield the fault of an index that is new, or whose actors are upcast. Call it within
    `converting`."""
    unique = _unique_indexes(new, rules)
    if new.version < old.version:
        return  # The check of the actors converts them, and may need their inverses.
    if not unique or (old.version == new.version and unique <= _unique_indexes(old, rules)):
        return
    loaded = Instances()
    for key, instance in indexes.in_service(old, state).items():
        with suppress(Exception):  # The refusal lists the actors that cannot be read.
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
