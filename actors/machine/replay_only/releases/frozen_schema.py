"""The verdicts of version_9.py, as far as they follow from a saved schema and the new code.

A schema says nothing about the data, so every field and every timer counts as being in use, and
upcasters are tried on samples. A saved one has the key "migrations" besides those of
`full_schema`: an `AppliedMigration` by name.
"""

from collections.abc import Iterator

import msgspec
from attrs import evolve

from ....app import App
from ....machine_state.state import AppliedMigration
from ....schema.compatibility import Incompatibility, compare
from ....schema.field_compatibility import Schema
from ....versions import Versions
from ...upgrade.inspecting.code_reading import described, repeated_migration
from ...upgrade.inspecting.upcaster_trials import (
    classes_of,
    impure_upcasters,
    invented_fields,
    upcast_samples,
)
from .inventory import TIMERS, Harm, effect_classes
from .meanings import Meanings, Problem
from .migration_code import dependencies, intent_of, is_read, unmet_dependency
from .obstacles import remedy_for
from .stored_classes import StoredClass, StoredClasses


def findings_for(old: Schema, app: App) -> list[Incompatibility]:
    """What a cluster with the saved schema would make of this App, which has that schema's ids."""
    new = app.schema()
    ids = old.get("ids", {})
    applied = applied_migrations(old)
    starting = {name: described(app, app.migrations[name]) for name in app.migrations_after(ids)}
    findings = [_weighed(each, old, applied, starting) for each in compare(old, new)]
    findings += impure_upcasters(old, app)
    findings += invented_fields(old, app)
    broken = {(each.kind, each.id) for each in findings if each.breaks}
    harms = _harms(old, new, app, [*applied.values(), *starting.values()])
    findings += (each for each in harms if (each.kind, each.id) not in broken)
    for name, migration in starting.items():
        if problem := repeated_migration(app, name, migration, applied):
            findings.append(Incompatibility("message", app.ids[name], True, problem))
    findings += _unmet_dependencies(old, app)
    return findings


def applied_migrations(schema: Schema) -> dict[str, AppliedMigration]:
    """The migrations that a saved schema lists. Raises ValueError if that part of it is damaged."""
    return msgspec.convert(schema.get("migrations", {}), dict[str, AppliedMigration])


def _weighed(
    finding: Incompatibility,
    old: Schema,
    applied: dict[str, AppliedMigration],
    starting: dict[str, AppliedMigration],
) -> Incompatibility:
    """A dropped field is an error unless a migration sees to it, and so is a timer's method."""
    was = old[f"{finding.kind}s"].get(str(finding.id))
    taken: Schema = was.get("taken", {}) if was else {}
    drops = bool(finding.lost_field)
    if taken.get("kind") == "on_timer" and (drops or finding.breaks):
        is_migrated = any(taken["actor"] in each.actor_types for each in starting.values())
        return evolve(finding, breaks=not is_migrated)
    if finding.kind == "actor":
        migrations = [*applied.values(), *starting.values()]
        if not drops:
            return finding
        if not is_read(finding.id, finding.lost_field.rpartition(".")[2], migrations):
            sentence = f"{finding.sentence} To move it, read it with `former` in a migration."
            return evolve(finding, breaks=True, sentence=sentence)
        sentence = f"{was['name']}: {finding.lost_field} is gone; only what a migration takes from it is kept."
        return evolve(finding, breaks=False, sentence=sentence)
    is_effect = finding.id in effect_classes(old)
    return evolve(finding, breaks=True) if drops and is_effect else finding


def _unmet_dependencies(old: Schema, app: App) -> Iterator[Incompatibility]:
    for kind, id, versions in classes_of(app):
        was = old[f"{kind}s"].get(str(id))
        if was and (problem := unmet_dependency(app, versions, was["version"], old.get("ids", {}))):
            yield Incompatibility(kind, id, True, problem)


def _harms(
    old: Schema, new: Schema, app: App, migrations: list[AppliedMigration]
) -> Iterator[Incompatibility]:
    """What meanings.py finds, beyond the comparison of types."""
    must_not_lose = TIMERS.classes(old) | effect_classes(old)
    for kind, id, versions in classes_of(app):
        was = StoredClasses(old).find(f"{kind}s", id)
        now = StoredClasses(new).find(f"{kind}s", id)
        if was is None or now is None or versions.refusal(was.body["version"]):
            continue
        for problem in sorted(_problems_of(was, now, versions)):
            if problem.is_removal and kind == "actor" and is_read(id, problem.name, migrations):
                continue
            breaks = not problem.is_removal or kind == "actor" or id in must_not_lose
            if problem.is_removal and kind == "actor" and _follows_a_backfill(old, id, versions):
                breaks = False  # Only the cluster knows which fields the backfill has read.
            remedy = remedy_for(problem, now.name, was.body["version"], versions.current)
            yield Incompatibility(kind, id, breaks, f"{was.name}: {problem}; {remedy}.")


def _follows_a_backfill(old: Schema, actor_type: int, versions: Versions) -> bool:
    """Whether a new upcaster's `after=` names a migration that has run a command of its class."""
    receivers = (message["taken"] for message in old["messages"].values() if "taken" in message)
    commands = {
        each["method"].rpartition(".")[2]
        for each in receivers
        if each["kind"] == "handler" and each["actor"] == actor_type
    }
    applied = applied_migrations(old)
    return any(
        name in applied and not commands.isdisjoint(applied[name].attributes)
        for _, name in dependencies(versions, old["actors"][str(actor_type)]["version"])
    )


def _problems_of(was: StoredClass, now: StoredClass, versions: Versions) -> set[Problem]:
    version = was.body["version"]
    is_upcast = versions.current > version
    may_rename = not was.is_message and not is_upcast
    meanings = Meanings(was, now, intent_of(versions, version), may_rename=may_rename)
    if not is_upcast:
        return {risk for risk in meanings.risks if risk.harm is Harm.MISREAD}
    samples = upcast_samples(was.schema, was.body, versions)
    problems = {problem for sample in samples for problem in meanings.problems(*sample)}
    return {problem for problem in problems if problem.harm is not Harm.UNREADABLE}
