"""Draws a line of correct releases of a strict app. Some of them also have a draft with one mistake,
which is the same release without a declaration that it needs."""

from copy import deepcopy
from itertools import count

from attrs import Factory, define

ACCOUNT = "Account"
NOTE = "Note"
"""A record in a list in a dict of each account. The other classes are actors, split from Account."""
DEFAULTS = (0, 7)


@define
class Field:
    default: int
    was: tuple = ()


@define
class Upcaster:
    """A step of Account. It may `rename`, `multiply` or `omit` a field of `owner`, or `renumber` the
    statuses from `target` on."""

    kind: str
    owner: str
    field: str
    target: object = None
    is_declared: bool = True


@define
class Migration:
    """It may `scale` the totals, `read` a field, `split` one off into the class `target`, start a
    `backfill`, or `move` the timers of a method."""

    name: str
    kind: str
    subject: object = None
    target: str = ""
    overtakes: tuple = ()
    after_rollback: str | None = None


@define
class Release:
    classes: dict
    """The fields of each class, by name."""
    statuses: list = Factory(lambda: ["HELD", "PAID", "SENT"])
    timer: str = "remind"
    upcasters: list = Factory(list)
    migrations: list = Factory(list)
    removed: list = Factory(list)
    past_migrations: list = Factory(list)
    changes: list = Factory(list)
    draft: "Release | None" = None
    missing_line: str = ""
    """In a draft, a pattern for the declaration that it lacks."""


def draw_releases(rng):
    """The first two releases are not strict yet, and the second has read each field in a migration."""
    numbers = count(1)
    first = Release({ACCOUNT: {}, NOTE: {}})
    for owner in [ACCOUNT] * 5 + [NOTE] * 3:
        first.classes[owner][f"field_{next(numbers)}"] = Field(rng.choice(DEFAULTS))
    second = deepcopy(first)
    second.migrations = [Migration(f"read_{name}", "read", name) for name in first.classes[ACCOUNT]]
    releases = [first, second]
    for _ in range(rng.randint(7, 11)):
        author = Author(rng, numbers, releases[-1])
        releases.append(author.write())
    return releases


class Author:
    """Writes one release. Each change may return a function that turns it into a mistake."""

    def __init__(self, rng, numbers, base):
        self.rng = rng
        self.numbers = numbers
        self.base = base
        self.new = deepcopy(base)
        self.touched = set()

    def write(self):
        new = self.new
        new.draft = None
        new.changes = []
        changes = [getattr(self, name) for name in CHANGES]
        mistakes = []
        for change in self.rng.choices(changes, k=self.rng.randint(1, 3)):
            try:
                mistake = change()
            except NothingToChange:
                continue
            new.changes.append(change.__name__)
            if mistake:
                mistakes.append((change.__name__, mistake))
        if mistakes:
            name, mistake = self.rng.choice(mistakes)
            draft = deepcopy(new)
            draft.missing_line = mistake(draft)
            draft.changes.append(f"a mistake in {name}")
            new.draft = draft
        return new

    # Fields

    def add_field(self):
        owner = self.rng.choice([*self.new.classes])
        self.new.classes[owner][self._name("field")] = Field(self.rng.choice(DEFAULTS))

    def remove_field(self):
        return self._remove(*self._pick_field(*self.new.classes))

    def rename_field(self):
        owner, old = self._pick_field(*self.new.classes)
        name = self._name("field")
        field = self.new.classes[owner].pop(old)
        self.new.classes[owner][name] = Field(field.default, (old, *field.was))

        def forget_was(draft):
            draft.classes[owner][name].was = ()
            return r"Was\("

        return forget_was

    def rename_in_an_upcaster(self):
        owner, old = self._pick_field(ACCOUNT, NOTE, is_for_upcaster=True)
        name = self._name("field")
        self.new.classes[owner][name] = self.new.classes[owner].pop(old)
        return self._upcast(Upcaster("rename", owner, old, name), old + '"]')

    def change_unit(self):
        picked = self._pick_field(ACCOUNT, NOTE, is_for_upcaster=True)
        self.new.upcasters.append(Upcaster("multiply", *picked))

    def reset_field(self):
        picked = self._pick_field(ACCOUNT, is_for_upcaster=True)
        return self._upcast(Upcaster("omit", *picked), "drops=")

    def insert_status(self):
        self._pick(["status"])
        at = self.rng.randrange(1, len(self.new.statuses))
        self.new.statuses.insert(at, self._name("NEW"))
        return self._upcast(Upcaster("renumber", ACCOUNT, "status", at + 1), "reinterprets=")

    # Classes and timers

    def split_class(self):
        _, field = self._pick_field(ACCOUNT)
        owner = self._name("Part")
        self.new.classes[owner] = {"copy": Field(0)}
        self._migrate("split", field, owner)
        return self._remove(ACCOUNT, field)

    def remove_class(self):
        owner = self._pick(sorted(self.base.classes.keys() - {ACCOUNT, NOTE}))
        del self.new.classes[owner]
        return self._declare_removed([owner])

    def remove_timer(self):
        old = self._pick([self.base.timer])
        self.new.timer = self._name("remind")
        return self._declare_removed([f"{ACCOUNT}.{old}"])

    def move_timers(self):
        mistake = self.remove_timer()
        self._migrate("move", self.base.timer)
        return mistake

    # Migrations

    def scale_totals(self):
        self._migrate("scale", next(self.numbers))

    def read_field(self):
        _, field = self._pick_field(ACCOUNT)
        self._migrate("read", field)

    def start_backfill(self):
        self._migrate("backfill", next(self.numbers))

    def delete_migration(self):
        name = self._pick([each.name for each in self.base.migrations[-3:]])
        self.new.migrations = [each for each in self.new.migrations if each.name != name]
        self.new.past_migrations.append(name)

    def _name(self, prefix):
        return f"{prefix}_{next(self.numbers)}"

    def _pick(self, candidates):
        """One that this release has not changed yet."""
        left = [each for each in candidates if each not in self.touched]
        if not left:
            raise NothingToChange
        picked = self.rng.choice(left)
        self.touched.add(picked)
        return picked

    def _pick_field(self, *owners, is_for_upcaster=False):
        """An upcaster gets a field under its stored name, so it is given none that was renamed."""
        owner, name = self._pick(
            (owner, name)
            for owner in owners
            for name, field in self.base.classes.get(owner, {}).items()
            if not (is_for_upcaster and field.was)
        )
        self.touched.add(owner)
        return owner, name

    def _remove(self, owner, name):
        field = self.new.classes[owner].pop(name)
        return self._declare_removed([f"{owner}.{each}" for each in (name, *field.was)])

    def _declare_removed(self, names):
        self.new.removed += names

        def forget(draft):
            draft.removed = [each for each in draft.removed if each not in names]
            return "removed=|drops="

        return forget

    def _upcast(self, upcaster, missing_line):
        version = len(self.new.upcasters)
        self.new.upcasters.append(upcaster)

        def forget(draft):
            draft.upcasters[version].is_declared = False
            return missing_line

        return forget

    def _migrate(self, *arguments):
        self.new.migrations.append(Migration(self._name("migration"), *arguments))


class NothingToChange(Exception):
    """The release has nothing left to which a change applies."""


CHANGES = (
    *("add_field", "add_field", "remove_field", "remove_field", "rename_field", "rename_field"),
    *("rename_in_an_upcaster", "change_unit", "reset_field", "insert_status"),
    *("split_class", "split_class", "remove_class", "remove_timer", "move_timers"),
    *("scale_totals", "read_field", "start_backfill", "delete_migration", "delete_migration"),
)
"""The methods of `Author`. The most common changes are listed twice."""
