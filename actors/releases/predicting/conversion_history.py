"""Records in a saved schema what is known of each upcaster and migration, which together are called
*conversions*.

A cluster knows only that the upcaster of some version, or the migration of some name, has run.
These records add what the code was, and which `leftfold schema freeze` first saw it. They are
listed under "conversions" in the entry of their class, so that independent branches change
different lines of the file.
"""

import inspect
from collections.abc import Iterable
from decimal import Decimal
from hashlib import blake2b
from tokenize import TokenError
from typing import Any, NamedTuple

import msgspec

from ...app import App
from ...migration import source_of
from ...plain.mentions import values_named_by
from ...schema.field_compatibility import Schema
from ..inspecting.code_reading import identity_of, mark_of, with_helpers
from ..inspecting.upcaster_trials import classes_of

KEY = "conversions"
KINDS = "actor", "message"


class Step(NamedTuple):
    """The identity by which a cluster knows a conversion: "actor" or "message", the class's id, and
    for an upcaster its version. A migration is identified by its message class."""

    kind: str
    id: int
    from_version: int | None = None
    """The version from which an upcaster converts; None for a migration."""


class Record(msgspec.Struct, frozen=True, omit_defaults=True):
    """One conversion."""

    name: str
    code: str
    """A hash that ignores formatting and comments; empty if there is no source, or no body."""
    from_version: int | None = None
    release: int = 0
    """A number that rises with each freeze that adds conversions; 0 if nothing is known of their
    order."""
    branch: str = ""
    """A hash of the conversions that the freeze has added. It tells apart two freezes that took the
    same number on different git branches."""


Conversions = dict[Step, Record]


def conversions_of(app: App) -> Conversions:
    """Return the App's conversions, in the order in which one release would run them all."""
    found = {
        Step(kind, id, version): Record(name, _code_of_upcaster(function), version)
        for kind, id, versions in classes_of(app)
        for version, (name, function) in versions.steps.items()
    }
    for name, route in app.migrations.items():
        found[Step("message", route.message_id)] = Record(name, identity_of(mark_of(route).source))
    return found


def saved_conversions(schema: Schema) -> Conversions:
    """Return the conversions that a saved schema lists. Raise ValueError if that part of it is
    damaged."""
    return {
        Step(kind, int(id), record.from_version): record
        for kind in KINDS
        for id, body in schema[f"{kind}s"].items()
        for record in msgspec.convert(body.get(KEY, []), list[Record])
    }


def dated_conversions(old: Schema | None, app: App) -> Conversions:
    """Return the App's conversions with their release numbers. Those that the saved schema `old`
    lacks get the next number."""
    conversions = conversions_of(app)
    if old is None:
        return conversions
    saved = saved_conversions(old)
    added = [step for step in conversions if not has_step(old, step)]
    release = 1 + max((record.release for record in saved.values()), default=0)
    branch = _hash(conversions[step].name for step in added)
    for step, record in conversions.items():
        known = saved.get(step, record)
        date = (release, branch) if step in added else (known.release, known.branch)
        conversions[step] = Record(record.name, record.code, record.from_version, *date)
    return conversions


def has_step(schema: Schema, step: Step) -> bool:
    """Return whether the build with this schema is past this conversion."""
    body = schema[f"{step.kind}s"].get(str(step.id))
    return body is not None and (step.from_version is None or step.from_version < body["version"])


def record_conversions(schema: Schema, conversions: Conversions) -> None:
    """Add the records of conversions to a schema that is to be saved."""
    for step, record in conversions.items():
        body = schema[f"{step.kind}s"][str(step.id)]
        body.setdefault(KEY, []).append(msgspec.to_builtins(record))


def forget_conversions(schema: Schema) -> None:
    """Remove the records of conversions, which leaves the schema as leftfold 0.6.0 would have saved
    it."""
    for kind in KINDS:
        for body in schema[f"{kind}s"].values():
            body.pop(KEY, None)


def _code_of_upcaster(upcaster: Any) -> str:
    """Return a hash of an upcaster's code, which covers the app's functions and the plain constants
    that it names."""
    functions = with_helpers([inspect.unwrap(upcaster)])
    try:
        bodies = [identity_of(source_of(function)) for function in functions]
    # The source of a lambda may begin in the middle of a statement, and then does not parse.
    except SyntaxError, TokenError:
        return ""
    values = (value for function in functions for value in values_named_by(function))
    constants = {ascii(value) for value in values if type(value) in (int, float, str, Decimal)}
    return _hash([*bodies, *constants]) if bodies[0] else ""


def _hash(parts: Iterable[str]) -> str:
    return blake2b("\n".join(sorted(parts)).encode(), digest_size=8).hexdigest()
