"""Predicts what could prevent the rollback of a release, as far as the two schemas tell.

If a release adds the field `Order.note`, a rollback would lose it, and so needs `--drop-values` as
soon as an order has a note. To find such conditions, this compares the classes as a judge would for
the switch from the new build to the old one (judging/type_changes.py). It covers the actors and all
stored messages, but looks at no data. A schema shows that a class has a validator or a hook, but
not what that accepts. So it is noticed if a release removes a validator, but not if it only relaxes
one.

The release is imagined as done, so `active` belongs to the new build, and `previous` to the old
build, to which the rollback returns. A *risk* is a change of type that harms some values. It is a
*loss* if a field's value disappears, while the rest of the object is read correctly. An *inverse*
undoes an upcaster or a migration. A field's *heir* is the field of the new class that has taken its
value. A class's `body` is its description in the schema.

`rollback_conditions` is the entry point. It collects a `Condition` for each obstacle, first those
of the actors (`_of_actors`), then those of the stored messages (`_of_messages`). `summary` condenses
the conditions into one sentence.
"""

from collections.abc import Iterator
from typing import cast

from attrs import frozen

from ...app import App
from ...indexes.indexes import DeclaredIndex
from ...message import message_versions
from ...schema.field_compatibility import Schema, heirs_of
from ...versions import Versions
from ..judging.declarations import GONE, Declarations, Problem
from ..judging.inventory import EFFECTS, PARTS, Harm, Part, Stake, effect_classes
from ..judging.key_check import key_risks, key_schema
from ..judging.stored_classes import StoredClasses
from ..judging.type_changes import TypeChanges
from ..report import counted
from .older_clients import added_arguments

DROP_VALUES = "--drop-values"


@frozen
class Condition:
    """Something that stands in the way of a rollback, or that a rollback cannot restore."""

    when: str
    flag: str | None = None
    """The option of `leftfold upgrade --back` that overcomes this condition, if there is one."""
    blocks: bool = True
    """If false, the rollback goes ahead, and `when` says with what loss."""
    loses: str = ""
    """What the rollback would drop or reset, in a few words; empty if it loses nothing."""

    def __str__(self) -> str:
        if not self.blocks:
            return f"It goes ahead, {self.when}."
        verdict = "is refused" if self.flag is None else f"needs {self.flag}"
        return f"It {verdict} {self.when}."


def full_schema(app: App) -> Schema:
    """Return the App's schema, with the additions that a rollback depends on.

    Each actor lists the fields of its unique indexes under "unique", and has a "key_type" if its
    keys are tuples or enums. A class with inverses has the lowest version that they lead to under
    "inverts_to". A migration with an inverse has "has_inverse".
    """
    schema = app.schema()
    for id, actor in app.actor_types.items():
        indexes = cast(dict[str, DeclaredIndex], actor.indexes).values()
        if unique := sorted([*index.names] for index in indexes if index.is_unique):
            schema["actors"][str(id)]["unique"] = unique
        if actor.has_text_keys:
            schema["actors"][str(id)]["key_type"] = key_schema(actor)
        schema["actors"][str(id)] |= _inverses_of(actor.versions)
    for id in app.versions:
        schema["messages"][str(id)] |= _inverses_of(message_versions(app.messages[id]))
    for name in app.inverses:
        schema["messages"][str(app.migrations[name].message_id)]["has_inverse"] = True
    return schema


def _inverses_of(versions: Versions) -> Schema:
    """Return the "inverts_to" entry for a class, or no entry if it has no inverses."""
    lowest = next(filter(versions.can_lower_to, range(versions.current)), None)
    return {} if lowest is None else {"inverts_to": lowest}


def _is_inverted(active: Schema, previous: Schema) -> bool:
    """Return whether a class's version has risen, and its inverses lead back to the previous
    one."""
    lowest_reachable = active.get("inverts_to", active["version"])
    return lowest_reachable <= previous["version"] < active["version"]


def _of_inverse(name: str) -> Condition:
    when = f"while {name} holds a value that its inverse would change"
    return Condition(when, DROP_VALUES, loses=f"what the inverse of {name} cannot keep")


def _new_migrations(old: Schema, new: Schema) -> list[Schema]:
    """Return the migrations that only the new schema has. A schema lists migrations, and their
    inverses too, among its messages."""
    return [
        message
        for id, message in new["messages"].items()
        if "migration" in message and "inverse" not in message and id not in old["messages"]
    ]


def summary(conditions: list[Condition], old: Schema, new: Schema) -> str:
    """Say in one sentence whether a release can be rolled back, and what that would lose."""
    sentence = "This release can be rolled back"
    refusals = [each.when for each in conditions if each.blocks and each.flag is None]
    if refusals:  # No flag overcomes these.
        others = f" (or in {counted(len(refusals) - 1, 'rarer case')})" if len(refusals) > 1 else ""
        sentence += f", but not {refusals[0]}{others}"
    losses = [each.loses for each in conditions if each.loses]
    migrations = _new_migrations(old, new)
    losses += (
        f"what the inverse of {each['name']} cannot keep"
        for each in migrations
        if "has_inverse" in each
    )
    if losses:
        sentence += f"; that would drop {_listed([*dict.fromkeys(losses)], 'and')}"
    if irreversible := [each["name"] for each in migrations if "has_inverse" not in each]:
        sentence += f"; it would not undo {_listed(irreversible, 'and')}"
    return f"{sentence}."


def rollback_conditions(old: Schema, new: Schema) -> list[Condition]:
    """Return the conditions for a rollback from `new` to `old`, beginning with those that no flag
    overcomes. Both schemas come from `full_schema`."""
    previous = StoredClasses(old)
    active = StoredClasses(new)
    conditions = [*_of_actors(active, previous), *_of_messages(active, previous)]
    conditions += (
        Condition(
            f"but refuses calls that pass {name}, and runs the others without it", blocks=False
        )
        for name in added_arguments(old, new)
    )
    # The order is: outright refusals, those that a flag overcomes, and those that block nothing.
    return sorted(
        dict.fromkeys(conditions), key=lambda each: (not each.blocks, each.flag is not None)
    )


def _of_actors(active: StoredClasses, previous: StoredClasses) -> Iterator[Condition]:
    """Yield the conditions for each actor class. If a new migration has an inverse (`is_undone`),
    that inverse may move the data back, so new classes and removed fields are not counted as
    losses."""
    migrations = _new_migrations(previous.schema, active.schema)
    is_undone = any("has_inverse" in each for each in migrations)
    for id, actor in active.schema["actors"].items():
        name = actor["name"]
        active_class = active.find("actors", id)
        previous_class = previous.find("actors", id)
        if active_class is None or "keyless" in actor:
            continue
        if previous_class is None:
            loses = "" if is_undone else f"the {name} actors"
            yield Condition(
                f"once there is an actor of {name}", f"--drop-actors {name}", loses=loses
            )
        elif previous_class.body["key"] != actor["key"]:
            yield Condition(f"once there is an actor of {name}, whose keys have a new type")
        elif _is_inverted(actor, previous_class.body):
            yield _of_inverse(name)
        elif previous_class.body["version"] < actor["version"]:
            yield Condition(
                f"once an upcaster or a command has changed an actor of {name}, whose version rises "
                "without an @inverse"
            )
        else:
            changes = TypeChanges(active_class, previous_class, Declarations())
            yield from _of_keys(actor, previous_class.body)
            yield from _of_unique_indexes(actor, previous_class.body)
            if not is_undone:
                yield from _of_removed_fields(changes)
            for risk in sorted(_risks(changes)):
                flag = DROP_VALUES if risk.is_loss else None
                yield Condition(f"while an actor of {name} {_has(risk)}", flag, loses=_loss(risk))


def _of_keys(active: Schema, previous: Schema) -> Iterator[Condition]:
    if "key_type" in previous:  # A file of leftfold 0.3.0 lacks this key, whatever the type was.
        for risk in sorted(key_risks(active, previous)):
            yield Condition(f"while an actor of {active['name']} {_has(risk)}")


def _of_unique_indexes(active: Schema, previous: Schema) -> Iterator[Condition]:
    """Yield a condition for each unique index of the previous build that the active build does not
    enforce. The active build may store duplicates, which the rollback could not index."""
    heirs = heirs_of(previous, active)
    for fields in previous.get("unique", ()):
        kept = {heirs[name]["name"] for name in fields if name in heirs}
        # If some of these fields are unique together, then so are all of them.
        is_enforced = any(kept.issuperset(unique) for unique in active.get("unique", ()))
        if not is_enforced:
            yield Condition(
                f"while two actors of {active['name']} have the same {' and '.join(fields)}, which "
                "only the old build keeps unique"
            )


def _of_removed_fields(changes: TypeChanges) -> Iterator[Condition]:
    for active, previous in changes.class_pairs:
        heirs = heirs_of(previous.body, active.body)
        for field in previous.body["fields"]:
            if field["default"] and field["name"] not in heirs:
                yield Condition(
                    f"but the removed field {previous.name}.{field['name']} comes back with its "
                    "default, not with its old values",
                    blocks=False,
                    loses=f"the old values of {previous.name}.{field['name']}",
                )


def _risks(changes: TypeChanges) -> set[Problem]:
    """Return the risks of the changed types, and those of the validators and hooks that only the
    previous build has."""
    risks = set(changes.risks)
    for active, previous in changes.class_pairs:
        heirs = heirs_of(previous.body, active.body)
        for field in previous.body["fields"]:
            heir = heirs.get(field["name"])
            if heir and "validator" in field and "validator" not in heir:
                risks.add(Problem(previous.name, field["name"], "has a validator", Harm.UNREADABLE))
        for hook in previous.body.get("hooks", ()):
            if hook not in active.body.get("hooks", ()):
                risks.add(Problem(previous.name, hook, "may refuse it", Harm.UNREADABLE))
    return risks


def _of_messages(active: StoredClasses, previous: StoredClasses) -> Iterator[Condition]:
    """Yield the conditions for stored messages.

    A *part* is a part of the state that holds messages, such as the timers (judging/inventory.py).
    A SPARE part is left out, since a rollback simply gives up its items.

    A risk with a `name` concerns one field, and gets a sentence of its own. A risk without one
    means that the old build cannot read the message class at all. Such classes are collected in
    `new_messages`, by their holders and their flag, so that they share one sentence.
    """
    parts = {part: part.classes(active.schema) for part in PARTS if part.stake is not Stake.SPARE}
    events = {id for actor in active.schema["actors"].values() for id in actor["emits"]}
    # A schema does not say which classes are results of effects. An event rarely is one, so leave
    # those out.
    parts[EFFECTS] -= events - effect_classes(active.schema)
    new_messages: dict[tuple[str, str | None], list[str]] = {}
    for id, message in active.schema["messages"].items():
        if _is_inverted(message, previous.schema["messages"].get(id, message)):
            yield _of_inverse(message["name"])
            continue
        for risk in sorted(_risks_of_message(active, previous, id)):
            holders_by_flag: dict[str | None, list[str]] = {}
            for part, classes in parts.items():
                if int(id) in classes and risk.harm in part.harms_of_rollback:
                    holders_by_flag.setdefault(_flag_for(part, risk), []).append(part.noun)
            for flag, nouns in holders_by_flag.items():
                holder = _listed(nouns, "or")
                if risk.name:
                    yield Condition(f"while any {holder} {_has(risk)}", flag, loses=_loss(risk))
                else:
                    new_messages.setdefault((holder, flag), []).append(risk.owner)
    for (holder, flag), names in new_messages.items():
        listed = _listed(sorted({*names}), "or")
        loses = f"whatever is pending for {listed}" if flag else ""
        yield Condition(f"while any {holder} uses the new {listed}", flag, loses=loses)


def _loss(risk: Problem) -> str:
    return f"the values of {risk.subject}" if risk.is_loss else ""


def _listed(names: list[str], conjunction: str) -> str:
    """Join names, as in "a, b or c"."""
    *others, last = names
    return f"{', '.join(others)} {conjunction} {last}" if others else last


def _risks_of_message(active: StoredClasses, previous: StoredClasses, id: str) -> set[Problem]:
    """Return the risks of one message class. If the previous build lacks the class, or has a lower
    version of it, that is a single risk without a field's name."""
    active_class = active.find("messages", id)
    previous_class = previous.find("messages", id)
    assert active_class is not None
    if (
        previous_class is not None
        and previous_class.body["version"] >= active_class.body["version"]
    ):
        return _risks(TypeChanges(active_class, previous_class, Declarations()))
    return {Problem(active_class.name.removesuffix(":reply"), "", GONE, Harm.UNREADABLE)}


def _flag_for(part: Part, risk: Problem) -> str | None:
    """Return the option that overcomes a risk, or None. An operator may consent to the loss of a
    field in any part, but to the loss of a whole item only in a part that is OWED."""
    return DROP_VALUES if risk.is_loss or part.stake is Stake.OWED else None


def _has(risk: Problem) -> str:
    """Word a risk as the end of a sentence, such as "while an actor of Order ..."."""
    if risk.is_loss:
        return f"holds a value in the new field {risk.owner}.{risk.name}"
    return f"does not fit the old build: after a rollback, {risk}"
