"""The verdicts of handover.py, as far as they follow from a saved schema and the new code.

A schema says nothing about the data, so every field and every timer counts as being in use. A saved
one has the key "migrations" besides those of schema/schema.py: an `AppliedMigration` by name.
"""

from collections.abc import Iterator

import msgspec
from attrs import evolve

from ...app import App
from ...machine_state.state import AppliedMigration
from ...message import message_versions
from ...schema.compatibility import Incompatibility, compare, kept
from ...schema.field_compatibility import DROPPED, Schema
from .dropped_values import Losses
from .migration_code import described, repeated_migration, unmet_dependency, unread
from .upgrade_checks import invented_fields


def to_freeze(old: Schema | None, app: App) -> Schema:
    """The App's schema in the form to save, which remembers what `old` does."""
    own = {name: described(app, route) for name, route in app.migrations.items()}
    migrations = msgspec.json.decode(msgspec.json.encode(applied_migrations(old or {}) | own))
    return kept(old, app.schema()) | ({"migrations": migrations} if migrations else {})


def findings_for(old: Schema, app: App) -> list[Incompatibility]:
    """What a cluster with the saved schema would make of this App, which has that schema's ids."""
    new = app.schema()
    ids = old.get("ids", {})
    applied = applied_migrations(old)
    starting = {name: described(app, app.migrations[name]) for name in app.migrations_after(ids)}
    findings = [_weighed(each, old, new, applied, starting) for each in compare(old, new)]
    findings += invented_fields(old, app)
    for name, migration in starting.items():
        if problem := repeated_migration(app, name, migration, applied):
            findings.append(Incompatibility("message", app.ids[name], True, problem))
    findings += _unmet_dependencies(old, app)
    return findings


def applied_migrations(schema: Schema) -> dict[str, AppliedMigration]:
    """Those that a saved schema lists. Raises ValueError if that part of it is damaged."""
    return msgspec.convert(schema.get("migrations", {}), dict[str, AppliedMigration])


def _weighed(
    finding: Incompatibility,
    old: Schema,
    new: Schema,
    applied: dict[str, AppliedMigration],
    starting: dict[str, AppliedMigration],
) -> Incompatibility:
    """A dropped field is an error unless a migration sees to it, and so is a timer's method."""
    was, now = (schema[f"{finding.kind}s"].get(str(finding.id)) for schema in (old, new))
    taken: Schema = was.get("taken", {}) if was else {}
    drops = DROPPED in finding.sentence
    if taken.get("kind") == "on_timer" and (drops or finding.breaks):
        is_migrated = any(taken["actor"] in each.actor_types for each in starting.values())
        return evolve(finding, breaks=not is_migrated)
    if finding.kind == "actor":
        fields = Losses(old, new, was, now).fields if was and now else []
        lost = [field for field in fields if f".{field.name} is gone" in finding.sentence]
        migrations = [*applied.values(), *starting.values()]
        if not lost:
            return finding
        if unread(finding.id, lost, migrations):
            sentence = f"{finding.sentence} To move it, read it with `former` in a migration."
            return evolve(finding, breaks=True, sentence=sentence)
        gone = finding.sentence.partition(" is gone")[0]
        sentence = f"{gone} is gone; only what a migration takes from it is kept."
        return evolve(finding, breaks=False, sentence=sentence)
    is_effect = any(finding.id in actor.get("results", ()) for actor in old["actors"].values())
    return evolve(finding, breaks=True) if drops and is_effect else finding


def _unmet_dependencies(old: Schema, app: App) -> Iterator[Incompatibility]:
    classes = {
        "actor": {id: actor.versions for id, actor in app.actor_types.items()},
        "message": {id: message_versions(cls) for id, cls in app.messages.items()},
    }
    for kind, by_id in classes.items():
        for id, versions in sorted(by_id.items()):
            was = old[f"{kind}s"].get(str(id))
            if was and (
                problem := unmet_dependency(app, versions, was["version"], old.get("ids", {}))
            ):
                yield Incompatibility(kind, id, True, problem)
