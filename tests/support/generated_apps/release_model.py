"""An app's releases as plain data, their sources, and what a cluster must make of each of them.

The model knows which values the author or the operator meant to drop. It imports nothing from leftfold.
"""

from copy import deepcopy
from itertools import count

from attrs import Factory, define, evolve, frozen

VALUES = {
    "int": (0, 7, -1),
    "str": ("", "a", "bc"),
    "bool": (False, True),
    "list[int]": ([], [0], [1, 2]),
    "dict[str, int]": ({}, {"a": 0}),
}


@frozen
class Field:
    type: str
    default: object


@frozen
class Upcaster:
    """It moves `old` to `new`; without `new` it removes the field, or only `leaves` it."""

    old: str
    new: str = ""
    leaves: bool = False
    after: str | None = None


@frozen
class Migration:
    """`scale` changes the total, `merge` adds a removed field to it, and `move` takes timers."""

    name: str
    kind: str
    subject: object
    was: tuple = ()


@frozen
class Release:
    fields: dict
    note_fields: dict
    """Those of a nested class."""
    timer: str = "remind"
    arguments: tuple = ()
    upcasters: tuple = ()
    migrations: tuple = ()
    change: str = "the first release"


# Drawing

MISTAKES = ("misspell", "rename a migration badly")
"""No later release builds on one of these."""
CHANGES = (
    *("add", "add", "add", "drop", "drop", "upcast", "rename", "merge", "scale", "scale"),
    *("add nested", "drop nested", "add an argument", "drop an argument", "remove the timer"),
    *("move the timer", "rename a migration", "remove a migration", *MISTAKES),
)


def draw_releases(rng):
    numbers = count(1)
    fields = {f"field_{next(numbers)}": _field(rng) for _ in range(3)}
    base = Release(fields, {"detail": _field(rng)}, arguments=("tone",))
    releases, length = [base], rng.randint(5, 10)
    while len(releases) < length:
        change = rng.choice(CHANGES)
        if changes := _changed(base, change, rng, next(numbers)):
            releases.append(evolve(base, change=change, **changes))
            base = base if change in MISTAKES else releases[-1]
    return releases


def _field(rng):
    type_ = rng.choice([*VALUES])
    return Field(type_, rng.choice(VALUES[type_]))


def _changed(base, change, rng, number):
    name, new = rng.choice([*base.fields] or [None]), f"field_{number}"
    rest = {other: field for other, field in base.fields.items() if other != name}
    migrations, named = base.migrations, f"migration_{number}"
    some = rng.choice(migrations or [None])
    others = tuple(each for each in migrations if each is not some)

    def upcast(**options):
        return (*base.upcasters, Upcaster(name, **options))

    def renamed(was):
        return tuple(evolve(m, name=named, was=was) if m is some else m for m in migrations)

    match change:
        case "add":
            return {"fields": base.fields | {new: _field(rng)}}
        case "drop" if name:
            return {"fields": rest}
        case "upcast" if name:
            after = some.name if some and rng.random() < 0.6 else None
            return {"fields": rest, "upcasters": upcast(leaves=rng.random() < 0.5, after=after)}
        case "rename" | "misspell" if name:
            written = new if change == "rename" else new.replace("ie", "ei")
            return {"fields": rest | {new: base.fields[name]}, "upcasters": upcast(new=written)}
        case "merge" if name:
            return {"fields": rest, "migrations": (*migrations, Migration(named, "merge", name))}
        case "scale":
            return {"migrations": (*migrations, Migration(named, "scale", number))}
        case "add nested":
            return {"note_fields": base.note_fields | {new: _field(rng)}}
        case "drop nested" if base.note_fields:
            return {"note_fields": dict([*base.note_fields.items()][1:])}
        case "add an argument":
            return {"arguments": (*base.arguments, new)}
        case "drop an argument" if base.arguments:
            return {"arguments": base.arguments[1:]}
        case "remove the timer":
            return {"timer": f"remind_{number}"}
        case "move the timer":
            move = Migration(named, "move", base.timer)
            return {"timer": f"remind_{number}", "migrations": (*migrations, move)}
        case "rename a migration" if some:
            return {"migrations": renamed((some.name, *some.was))}
        case "rename a migration badly" if some and some.kind != "move":
            return {"migrations": renamed(())}
        case "remove a migration" if some:
            return {"migrations": others}


# Sources

SOURCE = """
from dataclasses import dataclass, field
from datetime import timedelta
from leftfold import *

@dataclass
class Note:
    id: int = 0
{note_fields}

class Account(Actor[str], version={version}):
    total: int = 0
    notes: list[Note] = []
{fields}
{upcasters}
    @command
    def put(self, name: str, values: list[int] | dict[str, int] | str | int | bool) -> None:
        setattr(self, name, values)

    @command
    def note(self, note: Note) -> None:
        self.notes.append(note)

    @command
    def wait(self, arguments: dict[str, str]) -> None:
        self.context.set_timer(Account.{timer}(**arguments), after=timedelta(days=1))

    @timer
    def {timer}(self{parameters}) -> None:
        self.total += len("".join(["x", {arguments}]))
{migrations}
app = App(actors=[Account])
"""
UPCASTER = """
    @upcast(from_version={version}, after={after!r})
    @staticmethod
    def from_{version}(fields: Fields) -> Fields:
        if {old!r} in fields:
            {action}
        return fields
"""
MIGRATION = """
@migration(was={was!r})
def {name}() -> None:
    for each in Account.all():  # {name}
        {action}
"""
ACTIONS = {
    "scale": "each.total = 2 * each.total + {subject}",
    "merge": "each.total += len(repr(former(each).{subject}))",
    "move": "for old in take_timers(each, {subject!r}): "
    "each.context.set_timer(Account.{timer}(), at=old.due)",
}


def source_of(release):
    def declared(fields):
        line = "    {}: {} = field(default_factory=lambda: {!r})"
        return "\n".join(line.format(name, f.type, f.default) for name, f in fields.items())

    def upcaster(version, each):
        action = f"fields[{each.new!r}] = " * bool(each.new) + f"fields.pop({each.old!r})"
        action = "pass" if each.leaves else action
        return UPCASTER.format(version=version, after=each.after, old=each.old, action=action)

    def migration(each):
        action = ACTIONS[each.kind].format(subject=each.subject, timer=release.timer)
        return MIGRATION.format(was=each.was, name=each.name, action=action)

    return SOURCE.format(
        version=len(release.upcasters),
        fields=declared(release.fields),
        note_fields=declared(release.note_fields),
        upcasters="".join(upcaster(*numbered) for numbered in enumerate(release.upcasters)),
        timer=release.timer,
        parameters="".join(f", {name}: str = ''" for name in release.arguments),
        arguments=", ".join(release.arguments),
        migrations="".join(map(migration, release.migrations)),
    )


# The oracle


@define
class Installation:
    """What a cluster holds."""

    release: Release
    accounts: dict = Factory(dict)
    """The fields of each, by key."""
    timers: list = Factory(list)
    """The key, the method and the arguments of each."""
    applied: set = Factory(lambda self: set(self.release.migrations), takes_self=True)

    def create(self, key):
        self.accounts[key] = {"total": 0, "notes": []} | _read(self.release.fields, {})

    def fire_timers(self):
        for key, _, arguments in self.timers:
            texts = (arguments.get(name, "") for name in self.release.arguments)
            self.accounts[key]["total"] += 1 + sum(map(len, texts))
        self.timers = []

    def switched(self, new, *, is_rollback=False):
        """The installation under another release, the words by which a refusal would name the faults
        of that release, and the same for the values that it drops without consent."""
        old, after = self.release, evolve(deepcopy(self), release=new)
        names = {each.name for each in self.applied}
        pending = [each for each in new.migrations if names.isdisjoint((each.name, *each.was))]
        faults, losses = [], []
        if len(new.upcasters) < len(old.upcasters):
            return after, ["version"], []
        if len(new.upcasters) > len(old.upcasters):
            faults += after._upcast(old, names)
        else:
            vouching = () if is_rollback else (*self.applied, *pending)
            read = {each.subject for each in vouching if each.kind == "merge"}
            notes = [note for account in self.accounts.values() for note in account["notes"]]
            losses += _held(old.fields, {*new.fields, *read}, self.accounts.values())
            losses += _held(old.note_fields, new.note_fields, notes)
        for account in after.accounts.values():
            notes = [{"id": 0} | _read(new.note_fields, note) for note in account["notes"]]
            kept = {"total": account["total"], "notes": notes} | _read(new.fields, account)
            account.clear()
            account |= kept
        faults += after._migrate(self, pending)
        losses += after._lose_timers(old)
        after.applied |= set(new.migrations)
        return after, faults, losses

    def _upcast(self, old, applied_names):
        new = self.release
        steps = new.upcasters[len(old.upcasters) :]
        aliases = {each.name: (each.name, *each.was) for each in new.migrations}
        needed = (step.after for step in steps if step.after)
        faults = [name for name in needed if applied_names.isdisjoint(aliases.get(name, [name]))]
        for account in self.accounts.values():
            stored = {*account}
            for step in steps:
                if step.old in account and not step.leaves:
                    value = account.pop(step.old)
                    account |= {step.new: value} if step.new else {}
            faults += account.keys() - stored - new.fields.keys()
        return faults

    def _migrate(self, before, pending):
        codes = {(each.kind, each.subject) for each in self.applied if each.kind != "move"}
        faults = [each.name for each in pending if (each.kind, each.subject) in codes]
        moved = []
        for each in pending:
            for key, account in self.accounts.items():
                if each.kind == "scale":
                    account["total"] = 2 * account["total"] + each.subject
                elif each.kind == "merge" and each.subject in before.release.fields:
                    account["total"] += len(repr(before.accounts[key][each.subject]))
                elif each.kind == "merge":
                    faults.append(each.subject)
            if each.kind == "move" and each.subject == before.release.timer:
                moved += [(key, self.release.timer, None) for key, _, _ in self.timers]
                self.timers = []
        self.timers += moved
        return faults

    def _lose_timers(self, old):
        """A moved timer has None for its arguments, until here."""
        new, left = self.release, [timer for timer in self.timers if timer[2] is not None]
        gone = [name for name in old.arguments if name not in new.arguments]
        is_renamed = gone and any(name not in old.arguments for name in new.arguments)
        if old.timer != new.timer or is_renamed:
            self.timers = [(key, method, {}) for key, method, a in self.timers if a is None]
            return [old.timer] if left else []
        return [name for name in gone if any(arguments.get(name) for _, _, arguments in left)]


def _read(fields, stored):
    return {name: stored.get(name, deepcopy(field.default)) for name, field in fields.items()}


def _held(fields, kept, objects):
    gone = {name: field for name, field in fields.items() if name not in kept}
    return [name for name in gone if any(each[name] != gone[name].default for each in objects)]
