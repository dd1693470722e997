"""Predicts the verdict on a release from a saved schema and the new code alone, for
`leftfold schema check`.

A schema says nothing about the data, so every class, field and timer counts as being in use, and
upcasters are tried on samples. Each error says how to fix it. To *freeze* a schema is to save it
beside the code.

A saved schema has three keys besides those of `full_schema`: "migrations", with an `AppliedMigration`
by name, the App's "past_migrations", and its "access". conversion_history.py adds a key to the classes.

`findings_for` is the entry point. Its findings come in this order:

1. The differences between the two schemas (`_changed_types`).
2. The *unnamed* problems: values that would be lost or change their meaning, and that the App does
   not declare, as in `removed` or in an upcaster's `reinterprets`.
3. Faulty upcasters, and migrations that are repeated, deleted, missing, or may overtake a job.
4. Changed types of keys.
5. Conversions, which are upcasters and migrations, that have changed or would run in another order
   (`_conversion_findings`).

A migration is *returning* if an earlier build had it, the saved build lacks it, and the new code
has it again. A *backfill* is a job that a migration starts.

A *finding* is an `Incompatibility`: the kind of a class ("actor" or "message"), its id, whether the
finding `breaks` the release or is only a warning, and a sentence. A schema lists its classes under
"actors" and "messages", by id. A message that a method takes describes that method under "taken".
The schema's "ids" map all names that the saved build and earlier builds had to their ids.
"""

from collections.abc import Iterator

import msgspec
from attrs import evolve

from ...app import App
from ...machine_state.state import AppliedMigration
from ...message import message_names
from ...schema.compatibility import Incompatibility, about, compare, kept
from ...schema.field_compatibility import Schema
from ..inspecting.code_reading import described, mark_of, names_used_by
from ..inspecting.upcaster_trials import classes_of, upcast_samples
from ..judging.class_change import ClassChange
from ..judging.declarations import UNKNOWN, Declarations, Problem, removal_of
from ..judging.inventory import EFFECTS, EVENTS, TIMERS, Harm, effect_classes
from ..judging.key_check import KEY_REMEDY, key_risks
from ..judging.message_check import name_of_method
from ..judging.migration_rules import dependencies, returning_fault
from ..judging.refusals import declaring, removing_class, upcasting
from ..judging.stored_classes import StoredClasses
from ..judging.unit_changes import UnitChanges
from .conversion_check import (
    changed_conversions,
    overtaken_migrations,
    reordered_conversions,
    rerun_migrations,
    skipped_migrations,
    undeclared_order,
)
from .conversion_history import (
    conversions_of,
    dated_conversions,
    forget_conversions,
    record_conversions,
    saved_conversions,
)
from .declared_access import ACCESS, current_in, saved_access, with_access
from .older_clients import with_rename_kept
from .rollback_conditions import full_schema
from .screening import faulty_upcasters, repeated_migrations

SAVED_NAME = "schema.json"
"""The usual name of a saved schema, which lies beside the code."""


def to_freeze(old: Schema | None, app: App) -> Schema:
    """Return the App's schema in the form to save, including the history that the saved schema
    `old` has."""
    schema = with_access(kept(old, full_schema(app)), app, current_in(old))
    own = {name: described(app, route) for name, route in app.migrations.items()}
    if migrations := applied_migrations(old or {}) | own:
        schema["migrations"] = msgspec.json.decode(msgspec.json.encode(migrations))
    if app.past_migrations:
        schema["past_migrations"] = sorted(app.past_migrations)
    record_conversions(schema, dated_conversions(old, app))
    return schema


def is_frozen(old: Schema, app: App) -> bool:
    """Return whether the saved schema is that of the App. A file from before conversions or access
    were recorded is compared without them."""
    schema = to_freeze(old, app)
    if not saved_conversions(old):
        forget_conversions(schema)
    if ACCESS not in old:
        del schema[ACCESS]
    return schema == old


def applied_migrations(schema: Schema) -> dict[str, AppliedMigration]:
    """Return the migrations that a saved schema lists. Raise ValueError if that part of it is
    damaged."""
    return msgspec.convert(schema.get("migrations", {}), dict[str, AppliedMigration])


def check_saved(schema: Schema) -> None:
    """Raise ValueError if one of the keys that `to_freeze` adds is damaged."""
    applied_migrations(schema)
    saved_conversions(schema)
    saved_access(schema)
    msgspec.convert(schema.get("past_migrations", []), list[str])


def findings_for(old: Schema, app: App) -> list[Incompatibility]:
    """Return the errors and warnings for deploying this App to a cluster with the saved schema. The
    App has that schema's ids."""
    findings = _refusals(old, app)
    findings = (with_rename_kept(finding, old, app.shared_schema()) for finding in findings)
    return [*findings, *_changed_keys(old, full_schema(app)), *_conversion_findings(old, app)]


def _refusals(old: Schema, app: App) -> Iterator[Incompatibility]:
    """Yield the findings for which a cluster could refuse the build."""
    changes = list(_changed_types(old, app))
    unnamed = list(_unnamed_problems(old, app))
    yield from (_with_reinterprets(each, unnamed) for each in changes)
    classes_with_errors = {(each.kind, each.id) for each in changes if each.breaks}
    stored_messages = TIMERS.classes(old) | EFFECTS.classes(old) | EVENTS.classes(old)
    for kind, id, problem in unnamed:
        old_class = old[f"{kind}s"][str(id)]
        if problem.alternative:
            remedy = f"{problem.alternative}; otherwise convert it, or keep its type"
        elif problem.declaration:
            remedy = declaring(problem)
        # A class that has an error among `changes` gets no second advice to add an upcaster.
        elif (kind, id) not in classes_with_errors:
            remedy = upcasting(problem, old_class["name"], old_class["version"])
        else:
            continue
        # Some problems harm only stored data. Those are mere warnings for a message that no timer,
        # effect or event stores.
        harms_only_stored = problem.harm is Harm.DROPPED or problem.alternative
        breaks = kind == "actor" or id in stored_messages or not harms_only_stored
        subject = old_class["name"].replace(":reply", "'s reply")
        sentence = f"{about(subject, str(problem))}; {remedy}."
        yield Incompatibility(
            kind, id, breaks, sentence, problem.subject if problem.is_loss else ""
        )
    yield from faulty_upcasters(old, app)
    yield from repeated_migrations(app, old.get("ids", {}), applied_migrations(old))
    yield from _deleted_migrations(old, app)
    yield from _unmet_requirements(old, app)
    yield from _overtaking_migrations(old, app)


# Classes


def _changed_types(old: Schema, app: App) -> Iterator[Incompatibility]:
    """Yield the differences between the two schemas. Lost fields are left to `_unnamed_problems`,
    and whatever the App declares as removed is skipped."""
    new = app.shared_schema()
    # A migration can take pending timers and replace them, so their classes may then change.
    movable = TIMERS.classes(old) if app.migrations_after(old.get("ids", {})) else set[int]()
    for finding in compare(old, new):
        name = _missing_name(finding, old, app)
        if finding.lost_field or name in app.removed:
            continue
        if finding.lost_member:
            remedy = f"If nothing holds it any more, write {removal_of(name, new)}."
            yield evolve(finding, sentence=f"{finding.sentence} {remedy}")
        elif name and finding.kind == "message" and _is_missing_effect(finding.id, old, app):
            sentence = (
                f"{name} is gone, but such effects may be pending. If it was renamed, write "
                f'@effect(was="{name}"). If `leftfold effects` lists none, write '
                f"{removal_of(name, new)}."
            )
            yield evolve(finding, breaks=True, sentence=sentence)
        elif name and finding.kind == "actor":
            yield evolve(finding, sentence=f"{name} is gone; {removing_class(name)}.")
        elif name:
            remedy = f"To remove it, write {removal_of(name, new)}."
            yield evolve(finding, sentence=f"{finding.sentence} {remedy}")
        elif finding.kind == "message" and finding.id in movable:
            # A new migration may take these timers, so this is only a warning.
            yield evolve(finding, breaks=False)
        else:
            yield finding


def _with_reinterprets(
    finding: Incompatibility, unnamed: list[tuple[str, int, Problem]]
) -> Incompatibility:
    """Extend the advice to add an upcaster, if that upcaster will have to list fields in
    `reinterprets`."""
    misread = {
        f'"{problem.subject}"'
        for kind, id, problem in unnamed
        if (kind, id) == (finding.kind, finding.id)
        and problem.harm is Harm.MISREAD
        and not problem.is_upcast
    }
    if not misread or "@upcast(" not in finding.sentence:
        return finding
    advice = f"The upcaster needs reinterprets=[{', '.join(sorted(misread))}]."
    return evolve(finding, sentence=f"{finding.sentence} {advice}")


def _missing_name(finding: Incompatibility, old: Schema, app: App) -> str:
    """Return the name that `removed` must list for the missing class, method or member that this
    finding reports. Return "" for any other finding."""
    old_class = old[f"{finding.kind}s"].get(str(finding.id))
    if finding.lost_member or old_class is None:
        return finding.lost_member
    if finding.kind == "actor":
        return "" if finding.id in app.actor_types else old_class["name"]
    if _is_missing_effect(finding.id, old, app):
        return old_class["name"]
    new = app.shared_schema()
    if "taken" not in old_class or "taken" in new["messages"].get(str(finding.id), ()):
        return ""
    return name_of_method(old_class["taken"], old, new, app.removed)


def _is_missing_effect(id: int, old: Schema, app: App) -> bool:
    is_missing = id not in app.messages and id in effect_classes(old)
    # A message that a method takes is a posted command, and no effect.
    return is_missing and "taken" not in old["messages"][str(id)]


def _unnamed_problems(old: Schema, app: App) -> Iterator[tuple[str, int, Problem]]:
    """Yield each loss and each change of meaning that is not declared, after its class's kind and id."""
    old_classes = StoredClasses(old)
    new_classes = StoredClasses(app.shared_schema(), app)
    unit_changes = UnitChanges.between(old_classes, new_classes, app)
    for kind, id, versions in classes_of(app):
        old_class = old_classes.find(f"{kind}s", id)
        new_class = new_classes.find(f"{kind}s", id)
        if old_class is None or new_class is None or versions.refusal(old_class.body["version"]):
            continue
        declared = Declarations.of(app.removed, versions, old_class.body["version"])
        if kind == "message":
            declared = unit_changes.applied_to(new_class, declared)
        change = ClassChange(old_class, new_class, declared, by_name=True, refuses_draws=True)
        problems = set(change.risks)
        if change.declared.is_upcast:
            for sample, upcast in upcast_samples(old, old_class.body, versions):
                found = change.problems_after(sample, [upcast])
                # Ignore unknown fields, since the made-up keys of a sample's dicts may have ended
                # up as fields.
                problems.update(each for each in found if each.change != UNKNOWN)
        for problem in sorted(problems):
            if not problem.is_named and (problem.is_loss or problem.harm is Harm.MISREAD):
                yield kind, id, problem


def _changed_keys(old: Schema, new: Schema) -> Iterator[Incompatibility]:
    """Yield an error for each change of an actor's key type that could harm a stored key. Warn if
    the saved schema has too little detail to tell."""
    for id, old_class in old["actors"].items():
        new_class = new["actors"].get(id, old_class)
        for risk in sorted(key_risks(old_class, new_class)):
            yield Incompatibility("actor", int(id), True, f"{risk}; {KEY_REMEDY}.")
        if old_class["key"] == "str" and "key_type" in new_class and "key_type" not in old_class:
            sentence = (
                f"{old_class['name']}: the saved schema says only that its keys are text. If their type "
                "has changed, `leftfold upgrade --check` shows whether the stored keys fit."
            )
            yield Incompatibility("actor", int(id), False, sentence)


# Migrations


def _deleted_migrations(old: Schema, app: App) -> Iterator[Incompatibility]:
    """Yield an error for each migration of the saved schema that the App neither has, nor lists in
    `past_migrations`."""
    for id, old_class in old["messages"].items():
        name = old_class["name"]
        is_migration = "migration" in old_class and "inverse" not in old_class
        if is_migration and int(id) not in app.messages and name not in app.past_migrations:
            sentence = (
                f"The migration {name} is gone. If it was renamed, write "
                f'@migration(was="{name}"). Otherwise write App(..., past_migrations=["{name}"]), '
                "so that a cluster that has not run it refuses this build. If you are reverting it "
                "before every cluster has run it, revert the saved schema too, instead."
            )
            yield Incompatibility("message", int(id), True, sentence)


def _conversion_findings(old: Schema, app: App) -> Iterator[Incompatibility]:
    """Yield the findings about upcasters and migrations that have changed, would run in another
    order, or would be skipped or run again."""
    returning = _returning(old, app)
    new_migrations = app.migrations_after(old.get("ids", {}))
    # The migrations that this release would run: the new ones, and the returning ones that ask for
    # it with `on_return`. `mark_of` gives the options of a migration's decorator.
    running: list[str] = []
    for name, route in app.migrations.items():
        if name in returning:
            would_run = mark_of(route).on_return == "run"
        else:
            would_run = name in new_migrations
        if would_run:
            running.append(name)
    yield from changed_conversions(saved_conversions(old), conversions_of(app))
    yield from undeclared_order(app, running)
    # The saved schema serves twice: as the history, and as the schema of the active build.
    yield from reordered_conversions(old, old, app, running)
    yield from overtaken_migrations(old, app)
    undeclared = [name for name in returning if not mark_of(app.migrations[name]).on_return]
    # A returning migration without `on_return` is refused, with one exception. If the saved build
    # lists it as past, a cluster just skips it, unless a removed field or class returns with it.
    skipped = () if _gains_fields(old, app) else old.get("past_migrations", ())
    refused = [name for name in undeclared if name not in skipped]
    for name in refused:
        yield Incompatibility("message", app.ids[name], True, returning_fault(name))
    yield from skipped_migrations(old, app, [*running, *refused])
    yield from rerun_migrations(returning, app, running)


def _gains_fields(old: Schema, app: App) -> bool:
    """Return whether the App has a field or a class that the saved schema lacks. That schema does
    not list what was removed, so any of them may be returning."""
    # Compare from the App to the saved schema, so that what the App has gained shows as lost.
    reverse = compare(app.shared_schema(), old)
    return any(each.kind == "actor" and (each.lost_field or each.breaks) for each in reverse)


def _returning(old: Schema, app: App) -> list[str]:
    """Return the migrations that the saved build lacks, although an earlier build had them."""
    new = set(app.migrations_after(old.get("ids", {}))).difference(old.get("past_migrations", ()))
    routes = app.migrations.items()
    return [
        name
        for name, route in routes
        if name not in new and str(route.message_id) not in old["messages"]
    ]


def _unmet_requirements(old: Schema, app: App) -> Iterator[Incompatibility]:
    """Yield an error for each migration that the App relies on, and that the saved schema does not
    know."""
    # Each item is the kind, the id and the name of what relies on a migration, and that migration.
    required = [("app", 0, "The App", name) for name in app.past_migrations]
    for kind, id, versions in classes_of(app):
        if old_class := old[f"{kind}s"].get(str(id)):
            for dependent, name in dependencies(versions, old_class["version"]):
                required.append((kind, id, dependent, name))
    known = {*old.get("ids", ()), *old.get("past_migrations", ())}
    for kind, id, dependent, name in required:
        route = app.migrations.get(name)
        all_names = message_names(route.message) if route else [name]  # It may have been renamed.
        if known.isdisjoint(all_names):
            sentence = (
                f"{dependent} relies on the migration {name}, which the saved schema does not "
                "list: correct the name, or first release and freeze a build that has it."
            )
            yield Incompatibility(kind, id, True, sentence)


def _overtaking_migrations(old: Schema, app: App) -> Iterator[Incompatibility]:
    """Yield a warning for each new migration that follows one which may start a job. Only a cluster
    knows whether it does, so these are no errors."""
    backfills: list[str] = []
    for name in app.migrations_after(old.get("ids", {})):
        route = app.migrations[name]
        for backfill in backfills:
            if backfill not in mark_of(route).overtakes:
                sentence = (
                    f"The build is refused if the migration {backfill} starts a backfill before "
                    f"{name} runs: release {name} later, define it first, or write "
                    f'@migration(overtakes=["{backfill}"]).'
                )
                yield Incompatibility("message", route.message_id, False, sentence)
        # A migration that mentions `for_each` may start a job.
        if "for_each" in names_used_by(app, route):
            backfills.append(name)
