"""Screens a new build: looks for the mistakes that only its code, or a trial on samples, can show.

An example is an upcaster that counts its calls in a global, and so would give each replica other
results. Finding that takes guesswork, which a later leftfold or Python may do differently. So no
replay may depend on it.

Instead, the leader screens a build before it proposes the build's entry. If it objects, it writes a
plain refusal into the log, which replays without screening anything.

The *judge* is the replicated check that every replica runs at the build's entry
(releases/judging/). `mistakes_in` loads the new build, and looks at three things in turn:

1. The upcasters, which it tries on samples, and whose code it reads.
2. The migrations: whether one is repeated, out of order, or missing from the App.
3. The stored objects: whether a hook or a constructor now assigns something that they lack, or a
   value of another type.
"""

from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from itertools import islice

from ...app import App
from ...codec.integers import decode_any, encode
from ...errors import ActorsError, DefinitionError, UpcastFailed
from ...machine_state.state import AppliedMigration, State
from ...protocol.build_record import BuildRecord
from ...protocol.rules import Rules
from ...schema.compatibility import Incompatibility
from ...schema.field_compatibility import Schema
from ...versions import Fields
from ..activation import Upgradable
from ..converting.build_change import ids_with
from ..converting.findings import converting
from ..inspecting import upcaster_trials
from ..inspecting.code_reading import applied_by, described, repeated_migration
from ..inspecting.upcaster_comparisons import wrong_comparisons
from ..inspecting.upcaster_state import state_of
from ..judges import goes_back, way_back_to
from ..judging.build_pair import BuildPair
from ..judging.declarations import Declarations
from ..judging.migration_rules import MigrationRules
from ..undoing import invertible_migrations
from .attribute_types import retyped_attributes
from .constructors import abandoned_attributes, unconverted_attributes
from .conversion_check import reordered_conversions
from .refusal_reasons import RefusalReasons
from .skipped_hooks import skipped_hook_mistakes


def objection_to(machine: Upgradable, record: BuildRecord) -> str:
    """Return why this build should not be proposed, or "" if screening finds nothing."""
    return with_other_reasons(machine, record, mistakes_in(machine, record))


def mistakes_in(machine: Upgradable, record: BuildRecord, saved: Schema | None = None) -> list[str]:
    """Return the mistakes that screening finds in this build. It looks at hardly any stored value.
    `saved` is the schema that was saved with the build's code, which tells whether this cluster
    would skip releases."""
    if machine.load is None or machine.build is None:
        return []
    old, state, rules = machine.app, machine.state, Rules(record.rules)
    # Describe the active build now, while its own modules are still loaded.
    schema = old.shared_schema()
    mistakes: list[str] = []
    # Any other error is left to the entry, which refuses the build for it.
    with suppress(ActorsError), _loaded(machine, record) as new:
        # There is nothing to screen if the App is the same, or if the older checks judge it.
        if new.written is old.written or not new.is_strict_under(rules):
            return []
        new = new.numbered(ids_with(new, old, state))
        # The trials run the app's code, which may write to its modules. Only this replica runs
        # them, so watch the modules, which has those writes undone.
        new.watch_modules(rules)
        try:
            upcaster_trials.try_upcasters(old, new, rules)
        except UpcastFailed as failure:
            mistakes.append(str(failure))
        found = [
            *faulty_upcasters(schema, new, partial(_some_actors, old, state, rules)),
            *repeated_migrations(new, state.ids, applied_by(old, state)),
        ]
        if saved and state.actors_count:
            found += _skipped_releases(saved, schema, new, new.migrations_after(state.ids))
        mistakes += (each.sentence for each in found)
        mistakes += (sentence[0].lower() + sentence[1:] for sentence in new.stray_migrations())
        is_rollback = goes_back(record, state)
        way_back = way_back_to(record, state, machine.load)
        builds = BuildPair(
            old, new, rules, is_rollback=is_rollback, compares_values=True, way_back=way_back
        )
        if new.has_computed_fields and not is_rollback:
            mistakes += skipped_hook_mistakes(builds, state)
        # Skip these checks if inverses of migrations will run, since those may change any value
        # first.
        if not invertible_migrations(old, new):
            mistakes += retyped_attributes(builds, state)
            has_migrations = bool(MigrationRules(builds, state).pending)
            mistakes += unconverted_attributes(builds, state, has_migrations)
            mistakes += abandoned_attributes(builds, state)
    return mistakes


def _skipped_releases(
    saved: Schema, active: Schema, new: App, running: list[str]
) -> list[Incompatibility]:
    """Return the errors for a cluster that has missed releases since the `active` schema, so that
    their upcasters and migrations would run in another order."""
    try:
        return [each for each in reordered_conversions(saved, active, new, running) if each.breaks]
    except DefinitionError:  # The file describes another app.
        return []


def with_other_reasons(
    machine: Upgradable,
    record: BuildRecord,
    mistakes: list[str],
    on_batch: Callable[[], None] = lambda: None,
) -> str:
    """Word the objection for these mistakes, or return "" if there are none. It includes everything
    that the judge would refuse the build for, so this takes as long as the judge's check of all
    actors."""
    if not mistakes:
        return ""
    old, state = machine.app, machine.state
    refusal = ""
    with suppress(ActorsError), _loaded(machine, record) as new:
        new = new.numbered(ids_with(new, old, state))
        if reasons := RefusalReasons.of(old, new, state, record, machine.load):
            refusal = reasons.search(on_batch)
    # Leave out a mistake that the judge's refusal mentions anyway.
    other_mistakes = [mistake for mistake in mistakes if mistake not in refusal]
    return "; ".join(filter(None, [*other_mistakes, refusal]))


@contextmanager
def _loaded(machine: Upgradable, record: BuildRecord) -> Generator[App]:
    """Load the new build for this block, and the active build again afterwards."""
    assert machine.load is not None and machine.build is not None
    try:
        yield machine.load(record)
    finally:
        machine.load(machine.build)


def faulty_upcasters(
    old: Schema, new: App, stored_actors: Callable[[int], list[Fields]] | None = None
) -> Iterator[Incompatibility]:
    """Yield the upcasters that keep state, invent a field, or compare a plain value with a typed one."""
    # The fields that the App declares as removed, or that its upcasters declare as dropped.
    dropped = set(new.removed)
    for _, _, versions in upcaster_trials.classes_of(new):
        dropped |= Declarations.of(new.removed, versions, 0).drops
    field_names = {name.rpartition(".")[2] for name in dropped}
    yield from upcaster_trials.impure_upcasters(old, new, stored_actors)
    yield from upcaster_trials.invented_fields(old, new, field_names)
    yield from wrong_comparisons(old, new)
    yield from _stateful_inverses(new)


def _stateful_inverses(app: App) -> Iterator[Incompatibility]:
    """Yield the inverses that keep state between calls. A rollback is not screened, so this is
    checked when the inverse is released."""
    for kind, id, versions in upcaster_trials.classes_of(app):
        for name, function in versions.inverses.values():
            if variables := state_of(function):
                sentence = (
                    f"{name} keeps state between its calls in {', '.join(variables)}, so replicas "
                    "would disagree: compute its result from the fields alone"
                )
                yield Incompatibility(kind, id, True, sentence)


def repeated_migrations(
    new: App, ids: Mapping[str, int], applied: Mapping[str, AppliedMigration]
) -> Iterator[Incompatibility]:
    """Yield the new migrations that seem to be migrations that have already run, under another
    name."""
    for name in new.migrations_after(ids):
        migration = described(new, new.migrations[name])
        if problem := repeated_migration(new, name, migration, applied):
            yield Incompatibility("message", new.ids[name], True, problem)


def _some_actors(app: App, state: State, rules: Rules, actor_type: int) -> list[Fields]:
    """Return the plain values of up to two stored actors, as samples for an upcaster that rejects
    made-up ones."""
    instances = state.actors.get(actor_type) or {}
    keys = [key for key in islice(instances, 2) if (actor_type, key) not in state.quarantined]
    with converting(app.shared_schema(), rules, sorts_sets=app.sorts_sets(rules)):
        is_graph = app.actor_types[actor_type].graph_codec.is_needed
        bodies = [encode(instances[key]) for key in keys if not is_graph(instances[key])]
    return [decode_any(body) for body in bodies if len(body) <= upcaster_trials.SAMPLE_BYTES_MAX]
