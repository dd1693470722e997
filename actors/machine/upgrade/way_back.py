"""What could prevent the rollback of a release, as far as the two schemas tell.

This is the check of meanings.py in reverse, over the actors and the inventory, and without any data.
A schema does not show unique indexes, validators or hooks. If only the old build has one of those, it
can refuse a rollback too.
"""

from collections.abc import Iterator

from attrs import frozen

from ...schema.field_compatibility import Schema
from .inventory import EFFECTS, PARTS, Part, Stake, effect_classes
from .meanings import Harm, Intent, Meanings, Problem
from .stored_classes import StoredClasses

DROP_VALUES = "--drop-values"


@frozen
class Condition:
    """Something that stands in the way of a rollback."""

    when: str
    flag: str | None = None
    """The option of `leftfold upgrade --back` that overcomes it, if there is one."""

    def __str__(self) -> str:
        verdict = "is refused" if self.flag is None else f"needs {self.flag}"
        return f"It {verdict} {self.when}."


def rollback_conditions(old: Schema, new: Schema) -> list[Condition]:
    """The conditions for a return from `new` to `old`, with those that no flag overcomes first."""
    previous = StoredClasses(old)
    active = StoredClasses(new)
    conditions = [*_of_actors(active, previous), *_of_messages(active, previous)]
    return sorted(dict.fromkeys(conditions), key=lambda each: each.flag is not None)


def _of_actors(active: StoredClasses, previous: StoredClasses) -> Iterator[Condition]:
    for id, actor in active.schema["actors"].items():
        name = actor["name"]
        now = active.find("actors", id)
        was = previous.find("actors", id)
        if now is None or "keyless" in actor:
            continue
        if was is None:
            yield Condition(f"once there is an actor of {name}", f"--drop-actors {name}")
        elif was.body["key"] != actor["key"]:
            yield Condition(f"once there is an actor of {name}, whose keys have a new type")
        elif was.body["version"] < actor["version"]:
            yield Condition(
                f"once an upcaster or a command has changed an actor of {name}, whose version rises"
            )
        else:
            for risk in sorted(Meanings(now, was, Intent(), may_rename=True).risks):
                flag = DROP_VALUES if risk.is_loss else None
                yield Condition(f"while an actor of {name} {_has(risk)}", flag)


def _of_messages(active: StoredClasses, previous: StoredClasses) -> Iterator[Condition]:
    parts = {part: part.classes(active.schema) for part in PARTS if part.stake is not Stake.SPARE}
    events = {id for actor in active.schema["actors"].values() for id in actor["emits"]}
    parts[EFFECTS] -= events - effect_classes(active.schema)  # An event is rarely also a result.
    new_messages: dict[tuple[str, str | None], list[str]] = {}
    for id in active.schema["messages"]:
        for risk in sorted(_risks_of_message(active, previous, id)):
            nouns: dict[str | None, list[str]] = {}
            for part, classes in parts.items():
                if int(id) in classes and risk.harm in part.harms_of_rollback:
                    nouns.setdefault(_flag_for(part, risk), []).append(part.noun)
            for flag, listed in nouns.items():
                holder = " or ".join(listed)
                if risk.name:
                    yield Condition(f"while any {holder} {_has(risk)}", flag)
                else:
                    new_messages.setdefault((holder, flag), []).append(risk.owner)
    for (holder, flag), names in new_messages.items():
        yield Condition(f"while any {holder} holds the new {' or '.join(sorted({*names}))}", flag)


def _risks_of_message(active: StoredClasses, previous: StoredClasses, id: str) -> set[Problem]:
    now = active.find("messages", id)
    was = previous.find("messages", id)
    assert now is not None
    if was is not None and was.body["version"] >= now.body["version"]:
        return Meanings(now, was, Intent(), may_rename=False).risks
    return {Problem(now.name.removesuffix(":reply"), "", harm=Harm.UNREADABLE)}


def _flag_for(part: Part, risk: Problem) -> str | None:
    return DROP_VALUES if risk.is_loss or part.stake is Stake.OWED else None


def _has(risk: Problem) -> str:
    if risk.is_loss:
        return f"holds a value in the new field {risk.owner}.{risk.name}"
    return f"does not fit the old build, in which {risk}"
