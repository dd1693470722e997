"""Counts what an upgrade does to the stored actors, by class and field, and picks a few examples.

Upcasters, which convert an actor to a newer version of its class, and migrations may change
millions of actors. To *describe* an actor as JSON costs far more than to encode it. So only the
first changed actors and the examples are described. The others are counted by comparing their
encodings.

`survey` runs in the worker that has the state. It chooses the actors to describe, and counts the
rest. `CountedDifferences` then combines the descriptions and those counts for the report.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
from attrs import define, field

from ....actors import App
from ....actors.codec.unfolding import encode_unfolded
from ....actors.machine_state.state import State
from ....actors.releases.predicting.constructors import Attributes
from ....actors.releases.predicting.rollback_conditions import Condition
from ....actors.releases.report import Drop
from ....actors.schema.compatibility import Incompatibility
from ..decoding import Line
from .actor_digests import Actor
from .query_trial import QueryTrial
from .replay_check import ReplayCheck
from .state_difference import DIFFERENCES_MAX, Difference, StateDifferences, actor_differences

EXAMPLES_MAX = 2
"""The most examples for each class and field."""
CREATED, DELETED = "(created)", "(deleted)"
"""The labels that stand for a field's name when a whole actor is created or deleted."""
UNKNOWN = b""
"""The encoding that stands for an actor which must be described."""
TOP_FIELD = re.compile(r"[^.\[ ]*")
"""The actor's own field at the start of a path, such as `holds` in `holds[3].cents`."""

Encodings = dict[int, dict[bytes, bytes]]
"""The actors' encodings, by type id and key."""
Place = tuple[str, str]
"""The names of a class and of one of its own fields."""
Change = tuple[str, tuple[str, ...]]
"""The names of a class and of all the fields that have changed in an actor."""


@define
class Survey:
    """The result of `survey`: the changed actors to describe, and the counts of all other changed
    ones."""

    chosen: list[Actor] = field(factory=list[Actor])
    counts: list[tuple[Change, int]] = field(factory=list[tuple[Change, int]])
    """Each change, with the number of actors that have it and were not chosen."""


@define
class Conversion:
    """What the activation of the new build has done to the state. A worker sends this as JSON, and
    most fields end up in `UpgradeCheck` (upgrade_check.py), which explains them."""

    is_tried: bool = False
    """Whether the activation was tried. It cannot be if the log lacks the sources of its builds."""
    active: str = ""
    """The name of the build that was active before."""
    rules: int = 0
    """The cluster version before the activation."""
    refused: str = ""
    findings: list[Incompatibility] = field(factory=list[Incompatibility])
    """The incompatibilities that the types alone show. They are listed only after a refusal."""
    drops: list[Drop] = field(factory=list[Drop])
    warnings: list[str] = field(factory=list[str])
    errors: list[str] = field(factory=list[str])
    """Mistakes that the cluster would accept."""
    old_schema: dict[str, Any] = field(factory=dict[str, Any])
    ids: dict[str, int] = field(factory=dict[str, int])
    """The log's table of ids after the activation."""
    upcast: Survey = field(factory=Survey)
    migrations: list[str] = field(factory=list[str])
    migrated: Survey = field(factory=Survey)
    migration_seconds: float = 0.0
    given_up: list[str] = field(factory=list[str])
    dropped: list[str] = field(factory=list[str])
    changes_values: bool = False
    """Whether the release changes stored values, so that a replica would keep the state from before
    it."""
    started_timers: int = 0
    needs_trial: bool = False
    """Whether there are backfills or invariants (release_trial.py)."""
    is_other_code: bool = True
    """Whether the new code differs from the active code. If not, no rollback was tried: `--back`
    would return to the code before the active one."""
    queries: QueryTrial = field(factory=QueryTrial)
    rollback_refused: str = ""
    """Why a rollback in the very next entry was refused; empty if it went ahead."""
    rollback_conditions: list[Condition] = field(factory=list[Condition])
    not_returned: list[str] = field(factory=list[str])
    """The values that the release's inverses do not bring back as they were."""
    way_back: str = ""
    """One sentence: whether the release can be rolled back, and what that would drop."""
    new_attributes: Attributes = field(factory=dict[str, set[str]])
    """The attributes that only the new build's default factories set on their undeclared
    objects."""
    stored_attributes: Attributes = field(factory=dict[str, set[str]])
    """The attributes that the stored undeclared objects have after the release."""
    replay: ReplayCheck | None = None
    """What the replay up to the activation has found (replay_check.py), or None if a separate
    replay makes that check."""


def encodings_of(state: State, types: Iterable[int]) -> Encodings:
    """Return the encoding of every actor of these types."""
    tables = {id: state.actors.get(id) or dict[bytes, object]() for id in types}
    result = {
        id: dict(zip(instances, map(_encoding, instances.values()), strict=True))
        for id, instances in tables.items()
    }
    for id, key in state.quarantined:
        if key in result.get(id, ()):
            result[id][key] = UNKNOWN
    return result


def _encoding(instance: object) -> bytes:
    try:
        return encode_unfolded(instance)
    except Exception:  # noqa: BLE001 (a value that no snapshot can hold)
        return UNKNOWN


def survey(before: Encodings, after: Encodings, app: App) -> Survey:
    """Compare the actors of the types in `after` with what they were, and choose those to describe.

    A changed actor is chosen while fewer than DIFFERENCES_MAX are, if one of its fields still needs
    an example, or if its changed fields are unknown. Any other is only counted.
    """
    chosen: list[Actor] = []
    counts: dict[Change, int] = {}
    example_counts = Counter[Place]()  # For each field, how many chosen actors show a change of it.
    for id, encodings in sorted(after.items()):
        name = app.actor_types[id].name
        for key, fields in _changed_fields(before.get(id, {}), encodings):
            change = name, fields
            # An earlier actor with this very change was only counted, so this one is too.
            if change in counts:
                counts[change] += 1
                continue
            class_fields = [(name, field_name) for field_name in fields]
            is_needed_as_example = any(
                example_counts[class_field] < EXAMPLES_MAX for class_field in class_fields
            )
            if is_needed_as_example or not class_fields or len(chosen) < DIFFERENCES_MAX:
                chosen.append((id, key))
                example_counts.update(class_fields)
            else:
                counts[change] = 1
    return Survey(chosen, [*counts.items()])


def _changed_fields(
    before: dict[bytes, bytes], after: dict[bytes, bytes]
) -> Iterator[tuple[bytes, tuple[str, ...]]]:
    """Yield the key of each actor that may have changed, with the names of its changed fields.
    There are no names if the actor could not be encoded."""
    # This splits an encoding into its fields, and leaves their values encoded.
    decode = msgspec.msgpack.Decoder(dict[str, msgspec.Raw]).decode
    for key, new in after.items():
        if (old := before.get(key)) is None:
            yield key, (CREATED,)
        elif UNKNOWN in (old, new):
            yield key, ()
        elif old != new:
            old_fields, new_fields = decode(old), decode(new)
            if names := [
                name
                for name in old_fields | new_fields
                if old_fields.get(name) != new_fields.get(name)
            ]:
                yield key, tuple(names)
    yield from ((key, (DELETED,)) for key in before if key not in after)


@define
class CountedDifferences(StateDifferences):
    """Differences between two states, which are also counted by class and field."""

    counts: Counter[Place] = field(factory=Counter[Place])
    examples: dict[Place, list[Difference]] = field(factory=dict[Place, list[Difference]])

    def add(self, a: Line | None, b: Line | None) -> None:
        """Add one actor, given its old description `a` and its different new one `b`. A description
        is None if that side lacks the actor."""
        super().add(a, b)
        # The actor counts once for each of its fields, however many values differ in that field.
        first_by_field: dict[Place, Difference] = {}
        for difference in actor_differences(a, b):
            if a is None:
                label = CREATED
            elif b is None:
                label = DELETED
            else:
                label = TOP_FIELD.findall(difference.field)[0]
            first_by_field.setdefault((difference.actor, label), difference)
        for class_field, first in first_by_field.items():
            self.counts[class_field] += 1
            examples = self.examples.setdefault(class_field, [])
            if len(examples) < EXAMPLES_MAX:
                examples.append(first)

    def add_others(self, survey: Survey) -> None:
        """Add the actors that were not described. Each of their fields is one difference."""
        for (name, fields), count in survey.counts:
            self.actors += count
            self.left_out += count * len(fields)
            self.counts.update({(name, each): count for each in fields})

    def to_dict(self) -> Line:
        """Convert the differences to plain values."""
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
