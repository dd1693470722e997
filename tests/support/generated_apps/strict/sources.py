"""Writes the module of a strict release."""

from .releases import ACCOUNT, NOTE

SOURCE = """
from dataclasses import dataclass
from datetime import timedelta
from enum import Enum
from typing import Annotated
from leftfold import *

Status = Enum("Status", {statuses})

@dataclass
class Note:
    id: int = 0
{note_fields}
{parts}
class Account(Actor[str], version={version}, removed={own_removed}):
    total: int = 0
    status: Status = Status.HELD
    notes: dict[str, list[Note]] = {{}}
{fields}
{upcasters}
    @command
    def put(self, values: dict[str, int], status: int) -> None:
        self.status = Status(status)
        for name, value in values.items():
            setattr(self, name, value)

    @command
    def note(self, values: dict[str, int]) -> None:
        self.notes.setdefault("all", []).append(Note(**values))

    @command
    def wait(self) -> None:
        self.context.set_timer(Account.{timer}(), after=timedelta(days=1))

    @timer
    def {timer}(self) -> None:
        self.total += 1

    @command(internal=True)
    def reward(self, amount: int) -> None:
        self.total += amount
{migrations}
app = App(
    actors=[{actors}],
    removed={removed},
    past_migrations={past_migrations},
)
"""
PART = """
class {name}(Actor[str]):
{fields}

    @command
    def touch(self) -> None: ...
"""
UPCASTER = """
    @upcast(from_version={version}{declaration})
    @staticmethod
    def from_{version}(fields: Fields) -> Fields:
        for each in {objects}:
            if {field!r} in each:
                {action}
        return fields
"""
OBJECTS = {ACCOUNT: "[fields]", NOTE: "fields['notes'].get('all', [])"}
CONVERSIONS = {
    "rename": ("drops", "each[{target!r}] = each.pop({field!r})"),
    "multiply": ("", "each[{field!r}] *= 10"),
    "omit": ("drops", "del each[{field!r}]"),
    "renumber": ("reinterprets", "each['status'] += each['status'] >= {target}"),
}
"""For each kind of upcaster, the option that must name its field, and its code."""
MIGRATION = """
@migration(overtakes={overtakes}, after_rollback={after_rollback!r}, again=True)
def {name}(context: Context) -> None:
    {action}
"""
EACH = "for each in Account.all():\n        "
ACTIONS = {
    "scale": EACH + "each.total = 2 * each.total + {subject}",
    "read": EACH + "each.total += each.{subject}",
    "split": EACH + "{target}.at(each.key).copy = former(each).{subject}",
    "backfill": "context.for_each(Account.reward({subject}))",
    "move": EACH + "for old in take_timers(each, {subject!r}): "
    "each.context.set_timer(Account.{timer}(), at=old.due)",
}


def source_of(release):
    classes = release.classes
    parts = [name for name in classes if name not in (ACCOUNT, NOTE)]
    own_removed = [name for name in release.removed if name.startswith(f"{ACCOUNT}.")]
    return SOURCE.format(
        statuses=release.statuses,
        note_fields=_fields(classes[NOTE]),
        parts="".join(PART.format(name=name, fields=_fields(classes[name])) for name in parts),
        version=len(release.upcasters),
        own_removed=[name.partition(".")[2] for name in own_removed],
        fields=_fields(classes[ACCOUNT]),
        upcasters="".join(_upcaster(*numbered) for numbered in enumerate(release.upcasters)),
        timer=release.timer,
        migrations="".join(_migration(each, release.timer) for each in release.migrations),
        actors=", ".join([ACCOUNT, *parts]),
        removed=[name for name in release.removed if name not in own_removed],
        past_migrations=release.past_migrations,
    )


def _fields(fields):
    def hint(field):
        return f"Annotated[int, Was{field.was}]" if field.was else "int"

    return "\n".join(f"    {name}: {hint(each)} = {each.default}" for name, each in fields.items())


def _upcaster(version, upcaster):
    option, action = CONVERSIONS[upcaster.kind]
    return UPCASTER.format(
        version=version,
        declaration=f", {option}=[{upcaster.field!r}]" if option and upcaster.is_declared else "",
        objects=OBJECTS[upcaster.owner],
        field=upcaster.field,
        action=action.format(field=upcaster.field, target=upcaster.target),
    )


def _migration(migration, timer):
    action = ACTIONS[migration.kind]
    return MIGRATION.format(
        name=migration.name,
        overtakes=[*migration.overtakes],
        after_rollback=migration.after_rollback,
        action=action.format(subject=migration.subject, target=migration.target, timer=timer),
    )
