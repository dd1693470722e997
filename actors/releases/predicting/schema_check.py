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
    broken = {(each.kind, each.id) for each in changes if each.breaks}
    stored = TIMERS.classes(old) | EFFECTS.classes(old) | EVENTS.classes(old)
    for kind, id, problem in unnamed:
        was = old[f"{kind}s"][str(id)]
        if problem.alternative:
            remedy = f"{problem.alternative}; otherwise convert it, or keep its type"
        elif problem.declaration:
            remedy = declaring(problem)
        # A class that has an error among `changes` gets no second advice to add an upcaster.
        elif (kind, id) not in broken:
            remedy = upcasting(problem, was["name"], was["version"])
        else:
            continue
        # Some problems harm only stored data. Those are mere warnings for a message that no timer,
        # effect or event stores.
        harms_only_stored = problem.harm is Harm.DROPPED or problem.alternative
        breaks = kind == "actor" or id in stored or not harms_only_stored
        subject = was["name"].replace(":reply", "'s reply")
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
    was = old[f"{finding.kind}s"].get(str(finding.id))
    if finding.lost_member or was is None:
        return finding.lost_member
    if finding.kind == "actor":
        return "" if finding.id in app.actor_types else was["name"]
    if _is_missing_effect(finding.id, old, app):
        return was["name"]
    new = app.shared_schema()
    if "taken" not in was or "taken" in new["messages"].get(str(finding.id), ()):
        return ""
    return name_of_method(was["taken"], old, new, app.removed)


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
        was = old_classes.find(f"{kind}s", id)
        now = new_classes.find(f"{kind}s", id)
        if was is None or now is None or versions.refusal(was.body["version"]):
            continue
        declared = Declarations.of(app.removed, versions, was.body["version"])
        if kind == "message":
            declared = unit_changes.applied_to(now, declared)
        change = ClassChange(was, now, declared, by_name=True, refuses_draws=True)
        problems = set(change.risks)
        if change.declared.is_upcast:
            for sample, upcast in upcast_samples(old, was.body, versions):
                found = change.problems_after(sample, [upcast])
                # Ignore unknown fields, since the made-up keys of a sample's dicts may have ended
                # up as fields.
                problems.update(each for each in found if each.change != UNKNOWN)
        for problem in sorted(problems):
            if not problem.is_named and (problem.is_loss or problem.harm is Harm.MISREAD):
                yield kind, id, problem


def _changed_keys(old: Schema, new: Schema) -> Iterator[Incompatibility]:
    for id, was in old["actors"].items():
        now = new["actors"].get(id, was)
        for risk in sorted(key_risks(was, now)):
            yield Incompatibility("actor", int(id), True, f"{risk}; {KEY_REMEDY}.")
        if was["key"] == "str" and "key_type" in now and "key_type" not in was:
            sentence = (
                f"{was['name']}: the saved schema says only that its keys are text. If their type "
                "has changed, `leftfold upgrade --check` shows whether the stored keys fit."
            )
            yield Incompatibility("actor", int(id), False, sentence)


# Migrations


def _deleted_migrations(old: Schema, app: App) -> Iterator[Incompatibility]:
    for id, was in old["messages"].items():
        name = was["name"]
        is_migration = "migration" in was and "inverse" not in was
        if is_migration and int(id) not in app.messages and name not in app.past_migrations:
            sentence = (
                f"The migration {name} is gone. If it was renamed, write "
                f'@migration(was="{name}"). Otherwise write App(..., past_migrations=["{name}"]), '
                "so that a cluster that has not run it refuses this build. If you are reverting it "
                "before every cluster has run it, revert the saved schema too, instead."
            )
            yield Incompatibility("message", int(id), True, sentence)


def _conversion_findings(old: Schema, app: App) -> Iterator[Incompatibility]:
    returning = _returning(old, app)
    new = app.migrations_after(old.get("ids", {}))
    # The migrations that this release would run: the new ones, and the returning ones that ask for
    # it.
    running = [
        name
        for name, route in app.migrations.items()
        if (mark_of(route).on_return == "run" if name in returning else name in new)
    ]
    yield from changed_conversions(saved_conversions(old), conversions_of(app))
    yield from undeclared_order(app, running)
    yield from reordered_conversions(old, old, app, running)
    yield from overtaken_migrations(old, app)
    undeclared = [name for name in returning if not mark_of(app.migrations[name]).on_return]
    # A cluster skips a returning migration that was listed as past, unless something that was
    # removed returns with it.
    skipped = () if _gains_fields(old, app) else old.get("past_migrations", ())
    refused = [name for name in undeclared if name not in skipped]
    for name in refused:
        yield Incompatibility("message", app.ids[name], True, returning_fault(name))
    yield from skipped_migrations(old, app, [*running, *refused])
    yield from rerun_migrations(returning, app, running)


def _gains_fields(old: Schema, app: App) -> bool:
    """Return whether the App has a field or a class that the saved schema lacks. That schema does
    not list what was removed, so any of them may be returning."""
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
    required = [("app", 0, "The App", name) for name in app.past_migrations]
    for kind, id, versions in classes_of(app):
        if was := old[f"{kind}s"].get(str(id)):
            required += ((kind, id, *each) for each in dependencies(versions, was["version"]))
    known = {*old.get("ids", ()), *old.get("past_migrations", ())}
    for kind, id, dependent, name in required:
        route = app.migrations.get(name)
        if known.isdisjoint(message_names(route.message) if route else [name]):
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
        for other in backfills:
            if other not in mark_of(route).overtakes:
                sentence = (
                    f"The build is refused if the migration {other} starts a backfill before "
                    f"{name} runs: release {name} later, define it first, or write "
                    f'@migration(overtakes=["{other}"]).'
                )
                yield Incompatibility("message", route.message_id, False, sentence)
        if "for_each" in names_used_by(app, route):
            backfills.append(name)
