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
    was: tuple = ()
    """Its former names, oldest last."""


@frozen
class Upcaster:
    """It moves `old` to `new`; without `new` it removes the field, or only `leaves` it. With
    `inserted`, it makes room for the status of that number instead. It then also edits and filters
    the steps, whose statuses it may `forget`. One that `counts` keeps a counter."""

    old: str
    new: str = ""
    leaves: bool = False
    after: str | None = None
    inserted: int = 0
    forgets: bool = False
    counts: bool = False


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
    statuses: tuple = ("HELD", "PAID", "SENT")
    """The members of an enum, whose values count from 1."""
    reasons: tuple = ("MOVED", "UNHAPPY")
    """The same for the enum of an event."""
    regions: tuple = ("NORTH", "SOUTH")
    """The same for an enum that is only in the keys of actors."""
    has_event: bool = True
    wraps_notes: bool = False
    """Whether the nested class is behind a NewType."""
    change: str = "the first release"


# Drawing

MISTAKES = (
    "misspell",
    "rename a migration badly",
    "insert a status badly",
    "insert a status by half",
    "count",
    "replace a region",
)
"""No later release builds on one of these."""
CHANGES = (
    *("add", "add", "add", "drop", "drop", "upcast", "rename", "merge", "scale", "scale"),
    *("add nested", "drop nested", "add an argument", "drop an argument", "remove the timer"),
    *("move the timer", "rename a migration", "remove a migration", *MISTAKES),
    *("declare a rename", "declare a rename", "rename nested", "add a status", "insert a status"),
    *("add a reason", "replace a reason", "replace a reason", "toggle the event", "wrap the notes"),
    *("move the timer", "remove a migration", "add a region"),
)


def draw_releases(rng):
    numbers = count(1)
    fields = {f"field_{next(numbers)}": _field(rng) for _ in range(3)}
    base = Release(fields, {"detail": _field(rng)}, arguments=("tone",))
    releases, length = [base], rng.randint(5, 10)
    while len(releases) < length:
        release, made = base, []
        drawn = rng.choices(CHANGES, k=rng.randint(1, 3))
        for change in sorted(drawn, key=MISTAKES.__contains__):
            if changes := _changed(release, change, rng, next(numbers)):
                made.append(change)
                release = evolve(release, change=", ".join(made), **changes)
                if change not in MISTAKES:
                    base = release
        if made:
            releases.append(release)
    return releases


def _field(rng):
    type_ = rng.choice([*VALUES])
    return Field(type_, rng.choice(VALUES[type_]))


def _declaring_rename(fields, old, new):
    rest = {name: field for name, field in fields.items() if name != old}
    return rest | {new: evolve(fields[old], was=(old, *fields[old].was))}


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
            moved = evolve(base.fields[name], was=())
            return {"fields": rest | {new: moved}, "upcasters": upcast(new=written)}
        case "merge" if name:
            return {"fields": rest, "migrations": (*migrations, Migration(named, "merge", name))}
        case "declare a rename" if name:
            return {"fields": _declaring_rename(base.fields, name, new)}
        case "rename nested" if base.note_fields:
            old = rng.choice([*base.note_fields])
            return {"note_fields": _declaring_rename(base.note_fields, old, new)}
        case "add a status":
            return {"statuses": (*base.statuses, f"NEW_{number}")}
        case "insert a status" | "insert a status badly" | "insert a status by half":
            at = rng.randrange(1, len(base.statuses))
            statuses = (*base.statuses[:at], f"NEW_{number}", *base.statuses[at:])
            step = Upcaster("status", inserted=at + 1, forgets=change in MISTAKES)
            steps = [] if change.endswith("badly") else [step]
            return {"statuses": statuses, "upcasters": (*base.upcasters, *steps)}
        case "count":
            return {"upcasters": (*base.upcasters, Upcaster("total", leaves=True, counts=True))}
        case "add a reason":
            return {"reasons": (*base.reasons, f"NEW_{number}")}
        case "replace a reason":
            return {"reasons": (*base.reasons[:-1], f"NEW_{number}")}
        case "add a region":
            return {"regions": (*base.regions, f"NEW_{number}")}
        case "replace a region":
            return {"regions": (*base.regions[:-1], f"NEW_{number}")}
        case "toggle the event":
            return {"has_event": not base.has_event}
        case "wrap the notes":
            return {"wraps_notes": not base.wraps_notes}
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
from enum import Enum
from itertools import count
from typing import Annotated, NewType
from leftfold import *

Status = Enum("Status", {statuses})
Reason = Enum("Reason", {reasons})
Region = Enum("Region", {regions})
NUMBERS = count()

class Branch(Actor[tuple[str, Region]]):
    @command
    def open(self) -> None: ...

@event
class Closed:
    reason: Reason

@dataclass
class Step:
    name: str
    status: Status
    is_upcast: bool = False

@dataclass
class Note:
    id: int = 0
{note_fields}

Entry = {entry}

class Account(Actor[str], version={version}):
    total: int = 0
    status: Status = Status.HELD
    steps: list[Step] = []
    notes: list[Entry] = []
{fields}
{upcasters}
    @command
    def put(self, name: str, values: list[int] | dict[str, int] | str | int | bool) -> None:
        setattr(self, name, values)

    @command
    def mark(self, status: Status) -> None:
        self.steps = [Step("from", self.status), Step("to", status)]
        self.status = status

    @command
    def close(self, reason: int) -> None:
        {close}

    @command
    def note(self, note: Entry) -> None:
        self.notes.append(note)

    @command
    def wait(self, arguments: dict[str, str]) -> None:
        self.context.set_timer(Account.{timer}(**arguments), after=timedelta(days=1))

    @timer
    def {timer}(self{parameters}) -> None:
        self.total += len("".join(["x", {arguments}]))
{migrations}
app = App(actors=[Account, Branch])
"""
UPCASTER = """
    @upcast(from_version={version}, after={after!r})
    @staticmethod
    def from_{version}(fields: Fields) -> Fields:
        if {old!r} in fields:
            {action}
        return fields
"""
INSERTION = """fields["status"] += fields["status"] >= {inserted}
            fields["steps"] = [
                dict(step, is_upcast=True, status=step["status"] + ({shift}))
                for step in fields["steps"]
                if step["name"] == "to"
            ]"""
MIGRATION = """
@migration(was={was!r}, repeatable=True)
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
    def hint(field):
        return f"Annotated[{field.type}, Was{field.was}]" if field.was else field.type

    def declared(fields):
        line = "    {}: {} = field(default_factory=lambda: {!r})"
        return "\n".join(line.format(name, hint(f), f.default) for name, f in fields.items())

    def upcaster(version, each):
        action = f"fields[{each.new!r}] = " * bool(each.new) + f"fields.pop({each.old!r})"
        action = "pass" if each.leaves else action
        if each.inserted:
            shift = "0" if each.forgets else f"step['status'] >= {each.inserted}"
            action = INSERTION.format(inserted=each.inserted, shift=shift)
        if each.counts:
            action = "fields['total'] = next(NUMBERS)"
        return UPCASTER.format(version=version, after=each.after, old=each.old, action=action)

    def migration(each):
        action = ACTIONS[each.kind].format(subject=each.subject, timer=release.timer)
        return MIGRATION.format(was=each.was, name=each.name, action=action)

    return SOURCE.format(
        version=len(release.upcasters),
        fields=declared(release.fields),
        note_fields=declared(release.note_fields),
        upcasters="".join(upcaster(*numbered) for numbered in enumerate(release.upcasters)),
        statuses=release.statuses,
        reasons=release.reasons,
        regions=release.regions,
        close="self.context.emit(Closed(Reason(reason)))" if release.has_event else "pass",
        entry="NewType('Entry', Note)" if release.wraps_notes else "Note",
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
    undone: set = Factory(set)
    """The names of the migrations whose timers a rollback has dropped."""
    emptied: dict = Factory(dict)
    """The method of those timers, by the subject of each such migration."""
    reverted: set = Factory(set)
    """The subjects of the migrations that a release has removed along with their timer."""
    outdated: set = Factory(set)
    """The names of the migrations whose release was rolled back."""
    events: list = Factory(list)
    """The value and the name of each event's reason."""
    branches: set = Factory(set)
    """The value and the name of the region in each branch's key."""
    unchanged: dict | None = None
    """The accounts right after an upgrade whose upcasters have changed none of them."""

    def create(self, key):
        self.accounts[key] = {"total": 0, "status": 1, "steps": [], "notes": []} | _read(
            {}, self.release.fields, {}
        )

    def fire_timers(self):
        for key, _, arguments in self.timers:
            texts = (arguments.get(name, "") for name in self.release.arguments)
            self.accounts[key]["total"] += 1 + sum(map(len, texts))
        self.timers = []

    def switched(self, new, *, is_rollback=False):
        """The installation under another release, the words by which a refusal would name the faults
        of that release, and the same for the values that it drops without consent."""
        old, after = self.release, evolve(deepcopy(self), release=new, unchanged=None)
        names = {each.name for each in self.applied} - self.undone
        pending = [each for each in new.migrations if names.isdisjoint((each.name, *each.was))]
        steps = new.upcasters[len(old.upcasters) :]
        is_lowered = len(new.upcasters) < len(old.upcasters)
        if is_lowered and not (is_rollback and self.accounts == self.unchanged):
            return after, ["version", "tatus", "field_", "has the same code"], []
        faults = after._upcast(old, names) + after._misread_statuses(self, is_rollback)
        faults += [f"Region.{name}" for _, name in self.branches - {*enumerate(new.regions, 1)}]
        if not is_rollback and self.reverted & _moves(new):
            faults.append("has removed the migration")
        is_unchanged = steps and after.accounts == self.accounts

        returning = _merges(new.migrations) - _merges(old.migrations)
        current = [each for each in self.applied if self.outdated.isdisjoint(_names(each))]
        merged = (_merges(current) - returning) | _merges(pending)
        seen_to = set() if is_rollback else merged
        seen_to |= {name for step in steps for name in (step.old, step.new)}
        notes = [note for account in self.accounts.values() for note in account["notes"]]
        losses = _held(old.fields, new.fields, self.accounts.values())
        losses += _held(old.note_fields, new.note_fields, notes)
        losses = [name for name in losses if name not in seen_to]
        for key, account in after.accounts.items():
            notes = [
                {"id": 0} | _read(old.note_fields, new.note_fields, n) for n in account["notes"]
            ]
            kept = {name: account[name] for name in ("total", "status", "steps")} | {"notes": notes}
            after.accounts[key] = kept | _read(old.fields, new.fields, account)
        if is_unchanged:
            after.unchanged = deepcopy(after.accounts)

        faults += after._migrate(self, pending)
        lost_timers = after._lose_timers(old, is_rollback)
        after._remember_migrations(old, pending, is_rollback, lost_timers)
        if not is_rollback:
            losses += self._missing_work(new, pending)
        return after, faults, losses + lost_timers + after.misread_events()

    def misread_events(self):
        names = dict(enumerate(self.release.reasons, 1)) if self.release.has_event else {}
        return [f"Reason.{name}" for value, name in self.events if names.get(value, name) != name]

    def _remember_migrations(self, old, pending, is_rollback, lost_timers):
        new = self.release
        self.applied |= set(new.migrations)
        for each in pending:
            self.undone -= _names(each)
            self.outdated -= _names(each)
            self.emptied.pop(each.subject, None)
        self.reverted -= _moves(new)
        if not is_rollback:
            is_renamed = {*old.arguments} - {*new.arguments} and {*new.arguments} - {*old.arguments}
            if lost_timers or is_renamed or old.timer != new.timer:
                self.reverted |= _moves(old) - _moves(new)
            return
        kept = {name for each in new.migrations for name in _names(each)}
        for each in old.migrations:
            if kept.isdisjoint(_names(each)):
                self.outdated |= _names(each)
        if lost_timers or old.timer != new.timer:
            moves = _moves(old) - _moves(new)
            self.undone |= {each.name for each in self.applied if each.subject in moves}
            self.emptied |= dict.fromkeys(moves, old.timer)

    def _missing_work(self, new, pending):
        """Where a release counts on a migration that was rolled back."""
        outdated = set(self.outdated)
        for each in (*self.applied, *new.migrations):
            if not self.outdated.isdisjoint(_names(each)):
                outdated |= _names(each)
        steps = new.upcasters[len(self.release.upcasters) :]
        words = [step.after for step in steps if step.after in outdated]
        returns = new.timer != self.release.timer and new.timer in self.emptied.values()
        if returns and not any(each.kind == "move" for each in pending):
            words.append("brings back")
        return words

    def _misread_statuses(self, before, is_rollback):
        """The word that it returns is in both `Status` and `status`."""
        old, new = (dict(enumerate(each.release.statuses, 1)) for each in (before, self))
        pairs = [(before.accounts[key]["status"], a["status"]) for key, a in self.accounts.items()]
        for key, account in self.accounts.items():
            stored = {step["name"]: step["status"] for step in before.accounts[key]["steps"]}
            pairs += [(stored[step["name"]], step["status"]) for step in account["steps"]]
        if not is_rollback and len(self.release.upcasters) == len(before.release.upcasters):
            names = {*new.values()}  # The types are compared too.
            pairs += [(value, value) for value in old if old[value] in names or value not in new]
        is_wrong = any(
            now not in new or (was == now and old[was] != new[now]) for was, now in pairs
        )
        return ["tatus"] if is_wrong else []

    def _upcast(self, old, applied_names):
        new = self.release
        steps = new.upcasters[len(old.upcasters) :]
        aliases = {each.name: (each.name, *each.was) for each in new.migrations}
        needed = (step.after for step in steps if step.after)
        faults = [name for name in needed if applied_names.isdisjoint(aliases.get(name, [name]))]
        faults += ["NUMBERS" for step in steps if step.counts]
        for account in self.accounts.values():
            stored = {*account}
            for step in steps:
                if step.inserted:
                    _insert_status(account, step)
                elif step.old in account and not step.leaves:
                    value = account.pop(step.old)
                    account |= {step.new: value} if step.new else {}
            former = {name for field in new.fields.values() for name in field.was}
            faults += account.keys() - stored - new.fields.keys() - former
        return faults

    def _migrate(self, before, pending):
        codes = {(each.kind, each.subject) for each in self.applied if each.kind != "move"}
        faults = [each.name for each in pending if (each.kind, each.subject) in codes]
        moved = []
        for each in pending:
            # After a rollback, a move may return under an older name, which the log has never seen.
            is_same_move = self.emptied.get(each.subject) == self.release.timer
            if is_same_move and self.undone.isdisjoint(_names(each)):
                faults.append(each.name)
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

    def _lose_timers(self, old, is_rollback):
        """A moved timer has None for its arguments, until here."""
        new, left = self.release, [timer for timer in self.timers if timer[2] is not None]
        gone = [name for name in old.arguments if name not in new.arguments]
        is_renamed = gone and any(name not in old.arguments for name in new.arguments)
        if old.timer != new.timer or (is_renamed and not is_rollback):
            self.timers = [(key, method, {}) for key, method, a in self.timers if a is None]
            return [old.timer] if left else []
        return [name for name in gone if any(arguments.get(name) for _, _, arguments in left)]


def _insert_status(account, upcaster):
    account["status"] += account["status"] >= upcaster.inserted
    account["steps"] = account["steps"][-1:]
    for step in account["steps"]:
        step["is_upcast"] = True
        if not upcaster.forgets:
            step["status"] += step["status"] >= upcaster.inserted


def _names(migration):
    return {migration.name, *migration.was}


def _merges(migrations):
    return {each.subject for each in migrations if each.kind == "merge"}


def _moves(release):
    return {each.subject for each in release.migrations if each.kind == "move"}


def _heir(name, old, new):
    """The new field that takes the value with this name. Either side may declare the rename."""
    former = old[name].was if name in old else ()
    heirs = (heir for heir, field in new.items() if name in (heir, *field.was) or heir in former)
    return next(heirs, None)


def _read(old, new, stored):
    values = {_heir(name, old, new): value for name, value in stored.items()}
    return {name: values.get(name, deepcopy(field.default)) for name, field in new.items()}


def _held(old, new, objects):
    gone = {name: field for name, field in old.items() if _heir(name, old, new) is None}
    return [name for name in gone if any(each[name] != gone[name].default for each in objects)]
