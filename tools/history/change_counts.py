"""What an upgrade does to the stored actors: counts by class and field, and a few examples.

A migration may change millions of actors, and describing one costs far more than encoding it. So only
the first actors and the examples are described. The others are counted by their encodings.
"""

import re
from collections import Counter
from collections.abc import Iterator

import msgspec
from attrs import define, field

from ...actors.codec.integers import encode
from ...actors.machine.machine import Machine
from .actor_digests import Actor
from .decoding import Line
from .state_difference import DIFFERENCES_MAX, Difference, StateDifferences, actor_differences

EXAMPLES_MAX = 2
"""For each class and field."""
CREATED, DELETED = "(created)", "(deleted)"
"""In place of a field."""
UNKNOWN = b""
"""In place of the encoding of an actor that must be described."""
TOP_FIELD = re.compile(r"[^.\[ ]*")

Encodings = dict[int, dict[bytes, bytes]]
"""By type id and key."""
Place = tuple[str, str]
"""The names of a class and of one of its own fields."""


@define
class Survey:
    """The actors to describe, and the counts of all other changed ones."""

    chosen: list[Actor] = field(factory=list[Actor])
    others: int = 0
    counts: list[tuple[Place, int]] = field(factory=list[tuple[Place, int]])


def encodings_of(machine: Machine) -> Encodings:
    """Every actor that has a key."""
    result = {
        id: dict(zip(instances, map(_encoding, instances.values()), strict=True))
        for id, instances in machine.state.actors.items()
        if not machine.app.actor_types[id].is_keyless
    }
    for id, key in machine.state.quarantined:
        if key in result.get(id, ()):
            result[id][key] = UNKNOWN
    return result


def _encoding(instance: object) -> bytes:
    try:
        return encode(instance)
    except Exception:  # noqa: BLE001 (a value that no snapshot can hold)
        return UNKNOWN


def survey(before: Encodings, machine: Machine) -> Survey:
    """Compare a machine's actors with what they were."""
    result, counts, seen = Survey(), Counter[Place](), Counter[Place]()
    for id, now in sorted(encodings_of(machine).items()):
        name = machine.app.actor_types[id].name
        for key, fields in _changed_fields(before.get(id, {}), now):
            places = [(name, each) for each in fields]
            is_example = any(seen[place] < EXAMPLES_MAX for place in places)
            if is_example or not places or len(result.chosen) < DIFFERENCES_MAX:
                result.chosen.append((id, key))
                seen.update(places)
            else:
                result.others += 1
                for place in places:
                    counts[place] += 1
    result.counts = [*counts.items()]
    return result


def _changed_fields(
    was: dict[bytes, bytes], now: dict[bytes, bytes]
) -> Iterator[tuple[bytes, list[str]]]:
    """The key of each actor that may have changed, with the fields, if the encodings show them."""
    decode = msgspec.msgpack.Decoder(dict[str, msgspec.Raw]).decode
    for key, new in now.items():
        if (old := was.get(key)) is None:
            yield key, [CREATED]
        elif UNKNOWN in (old, new):
            yield key, []
        elif old != new:
            a, b = decode(old), decode(new)
            yield key, [name for name in a | b if a.get(name) != b.get(name)]
    yield from ((key, [DELETED]) for key in was if key not in now)


@define
class CountedDifferences(StateDifferences):
    """Also counts the actors by class and field."""

    counts: Counter[Place] = field(factory=Counter[Place])
    examples: dict[Place, list[Difference]] = field(factory=dict[Place, list[Difference]])

    def add(self, a: Line | None, b: Line | None) -> None:
        """Add one actor whose lines differ; None: that side does not have it."""
        super().add(a, b)
        whole = CREATED if a is None else DELETED if b is None else ""
        firsts: dict[Place, Difference] = {}
        for each in actor_differences(a, b):
            firsts.setdefault((each.actor, whole or TOP_FIELD.findall(each.field)[0]), each)
        for place, first in firsts.items():
            self.counts[place] += 1
            if len(examples := self.examples.setdefault(place, [])) < EXAMPLES_MAX:
                examples.append(first)

    def add_others(self, survey: Survey) -> None:
        """Add the actors that were not described. Each of their fields is one difference."""
        self.actors += survey.others
        for place, count in survey.counts:
            self.counts[place] += count
            self.left_out += count

    def to_dict(self) -> Line:
        """As plain values."""
        by_field = [
            {
                "actor": actor,
                "field": name,
                "actors": count,
                "examples": [each.line() for each in self.examples.get((actor, name), ())],
            }
            for (actor, name), count in sorted(self.counts.items())
        ]
        return super().to_dict() | {"by_field": by_field}
