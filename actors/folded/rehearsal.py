"""Tries a release on copies of a `Folded`'s state, as `leftfold upgrade --check` does on a cluster's.

A *release* switches to a new *build*, or version, of the app, and its *inverses* are the functions
that undo its conversions in a rollback. The state is copied only if the trial can find something:
if the release has inverses, or if the new constructors set an attribute that the old ones did not.
Such an attribute is a *suspect*: objects that the old build has stored may lack it.
"""

from collections.abc import Sequence
from itertools import islice

from attrs import Factory, define

from ..app import App
from ..checks.notices.app_warnings import Listener
from ..errors import ActorsError
from ..machine.interruptions import LoggedEntry
from ..machine.machine import Machine
from ..protocol.build_record import DROPPING_ROLLBACK, BuildRecord
from ..protocol.rules import Rules
from ..protocol.slot_layout import EntryKind
from ..releases.converting.build_change import ids_with
from ..releases.judging.build_pair import BuildPair
from ..releases.judging.migration_rules import MigrationRules
from ..releases.predicting import constructors
from ..releases.predicting.constructors import Attributes
from ..releases.predicting.round_trip import StoredValues, has_new_inverses

REPLAYED_ENTRIES_MAX = 1_000


@define
class Rehearsal:
    """What the trial has found. It is empty for a build that the cluster refuses anyway."""

    mistakes: list[str] = Factory(list[str])
    warnings: list[str] = Factory(list[str])


def rehearse(machine: Machine, log: Sequence[LoggedEntry], record: BuildRecord) -> Rehearsal:
    """Try the build in this record. The machine, which has applied this log, stays as it is."""
    assert machine.load is not None
    old, state, result = machine.app, machine.state, Rehearsal()
    new = machine.load(record)
    if new.written is old.written or not state.actors_count:
        return result
    try:
        ids = ids_with(new, old, state)
    except ActorsError:
        return result
    new = new.numbered(ids)
    with Listener():  # The real entries have warned already, or will.
        suspects: Attributes = {}
        if constructors.holds_objects(old) and constructors.holds_objects(new):
            builds = BuildPair(
                old, new, Rules(record.rules), is_rollback=False, compares_values=True
            )
            if not builds.is_older:
                suspects = _new_attributes(machine, new, ids, log)
            if not (builds.is_older or MigrationRules(builds, state).pending):
                result.warnings += constructors.factory_differences(builds, state)
        if suspects or has_new_inverses(old, new):
            _try_on_copy(machine, record, suspects, result)
    return result


def _new_attributes(
    machine: Machine, new: App, ids: dict[str, int], log: Sequence[LoggedEntry]
) -> Attributes:
    """Return the attributes that only the new build's constructors set, in the classes that may
    have stored objects. Those objects would lack them."""
    stored = constructors.stored_attributes(machine.app, machine.state)
    suspects = constructors.added(stored, _built_in_replay(machine, new, ids, log))
    if not suspects:
        return {}
    return constructors.added(_built_in_replay(machine, machine.app, ids, log), suspects)


def _built_in_replay(
    original: Machine, app: App, ids: dict[str, int], log: Sequence[LoggedEntry]
) -> Attributes:
    """Apply the beginning of the log with one App alone, and return the attributes that its
    constructors set. It does not matter if commands fail."""
    machine = Machine(app, original.limits, original.seed)
    machine.state.ids = dict(ids)
    with constructors.watching_constructors(app) as built:
        for index, entry in enumerate(islice(log, REPLAYED_ENTRIES_MAX), 1):
            with machine.turn():
                machine.apply_entry(index, entry.time_ns, entry.kind, entry.body)
    watch = app.watch_modules(machine.active_rules)
    return constructors.merged(built, constructors.built_by_factories(app, watch))


def _try_on_copy(
    original: Machine, record: BuildRecord, suspects: Attributes, result: Rehearsal
) -> None:
    """Switch a copy of the machine to the new build, and back if it has inverses. Add the findings
    to `result`."""
    old = original.app
    chunks = list(original.snapshot())
    machine = Machine.restore(old, original.limits, original.seed, chunks, load=original.load)
    with machine.turn():
        before = StoredValues.of(machine.app, machine.state)
    if _refusal(machine, record.encode()):
        return
    stored = constructors.stored_attributes(machine.app, machine.state) if suspects else {}
    result.mistakes += constructors.lacking_attributes(suspects, stored)
    if not has_new_inverses(old, machine.app):
        return
    if refusal := _refusal(machine, DROPPING_ROLLBACK):
        result.warnings.append(f"This release cannot be rolled back: {refusal.removesuffix('.')}.")
        return
    result.warnings += (
        f"A rollback right after the release drops values: {loss}."
        for loss in machine.dropped_values
    )
    with machine.turn():
        result.warnings += before.not_returned(machine.app, machine.state)


def _refusal(machine: Machine, body: bytes) -> str:
    """Apply an UPGRADE entry with this body, and return why it was refused, or ""."""
    state = machine.state
    with machine.turn():
        machine.apply_entry(state.index + 1, state.time_ns, EntryKind.UPGRADE, body)
    return machine.refused_build
