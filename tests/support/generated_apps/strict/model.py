"""What a strict cluster holds, and what it must make of a release, by the rules of the guide."""

from copy import deepcopy

from attrs import Factory, define

from .releases import ACCOUNT, NOTE, Release

FIXED_FIELDS = ("total", "status")
"""Those that Account has in every release."""


@define
class Installation:
    release: Release
    objects: dict = Factory(lambda: {ACCOUNT: {}, NOTE: {}})
    """For each class, the fields of each object by key. A note's key begins with its account's."""
    timers: list = Factory(list)
    """The key of each pending timer's account."""
    backfills: list = Factory(list)
    """The migrations whose jobs have not run yet."""
    ever_run: set = Factory(lambda self: known_to(self.release), takes_self=True)

    def finish_backfills(self):
        for migration in self.backfills:
            for account in self.objects[ACCOUNT].values():
                account["total"] += migration.subject
        self.backfills = []

    def fire_timers(self):
        for key in self.timers:
            self.objects[ACCOUNT][key]["total"] += 1
        self.timers = []

    def returning(self, new):
        """The migrations of this release that a rollback has taken away."""
        names = self.ever_run - known_to(self.release)
        return [each for each in new.migrations if each.name in names]


def known_to(release):
    return {*release.past_migrations, *(each.name for each in release.migrations)}


class Switch:
    """A release or a rollback. `after` is the result, if nothing stands in its way. Each obstacle is
    given by words that its refusal must have."""

    def __init__(self, before, new, *, is_rollback=False):
        self.before = before
        self.old = before.release
        self.new = new
        self.after = deepcopy(before)
        self.after.release = new
        self.losses = []
        """An operator can consent to these."""
        self.faults = []
        self.upcasters = new.upcasters[len(self.old.upcasters) :]
        self.named = set() if is_rollback else set(new.removed)
        self.named |= {
            f"{each.owner}.{each.field}"
            for each in self.upcasters
            if each.is_declared and each.kind != "multiply"
        }
        self.changed_fields = set()
        self._judge_removals()
        self._upcast()
        self._read_objects()
        if not is_rollback:
            self._migrate()

    def _judge_removals(self):
        for owner, objects in self.before.objects.items():
            if owner not in self.new.classes:
                if objects and owner not in self.named:
                    self.faults.append(owner)
                continue
            for name, field in self.old.classes[owner].items():
                is_held = any(each[name] != field.default for each in objects.values())
                if is_held and not self._heir(owner, name):
                    self._lose(owner, name)
        if self.old.timer != self.new.timer and self.before.timers:
            self._lose(ACCOUNT, self.old.timer)
            self.after.timers = []

    def _lose(self, owner, name):
        if f"{owner}.{name}" not in self.named:
            self.losses.append(name)

    def _heir(self, owner, name):
        """The new field that takes the value with this name. Either side may declare the rename."""
        old = self.old.classes[owner].get(name)
        for heir, field in self.new.classes[owner].items():
            if name in (heir, *field.was) or (old and heir in old.was):
                return heir
        return None

    def _upcast(self):
        for step in self.upcasters:
            for fields in self.after.objects[step.owner].values():
                if step.field in fields:
                    self._convert(step, fields)

    def _convert(self, step, fields):
        value = fields.pop(step.field)
        match step.kind:
            case "rename":
                fields[step.target] = value
                # A skipped release would have stored it. No build has the types of that release's
                # records, so only its top-level fields can be told from the keys of a dict.
                if step.owner == ACCOUNT and self._is_invented(ACCOUNT, step.field):
                    self.faults.append(step.field)
            case "multiply":
                fields[step.field] = 10 * value
                if value:
                    self.changed_fields.add(step.field)
            case "omit":
                heir = self._heir(ACCOUNT, step.field)
                if heir and value != self.new.classes[ACCOUNT][heir].default:
                    self._lose(ACCOUNT, step.field)
            case "renumber":
                fields["status"] = value + (value >= step.target)
                if value >= step.target and f"{ACCOUNT}.status" not in self.named:
                    self.faults.append("status")

    def _read_objects(self):
        stored = self.after.objects
        self.after.objects = {
            owner: {key: self._read(owner, fields) for key, fields in stored.get(owner, {}).items()}
            for owner in self.new.classes
        }

    def _read(self, owner, stored):
        fields = {name: field.default for name, field in self.new.classes[owner].items()}
        old_fields = self.old.classes.get(owner, {})
        for name, value in stored.items():
            if name in FIXED_FIELDS:
                fields[name] = value
            elif heir := self._heir(owner, name):
                fields[heir] = value
            elif self._is_invented(owner, name):
                self.faults.append(name)
            elif name in old_fields and value != old_fields[name].default:
                self._lose(owner, name)
        return fields

    def _is_invented(self, owner, name):
        """Whether an upcaster has written this field, and the build does not name it."""
        return name not in self.old.classes[owner] and f"{owner}.{name}" not in self.named

    def _migrate(self):
        known = known_to(self.old)
        finished = known - {each.name for each in self.before.backfills}
        self.faults += [name for name in self.new.past_migrations if name not in finished]
        returning = self.before.returning(self.new)
        for migration in self.new.migrations:
            if migration in returning and not migration.after_rollback:
                self.faults.append("after_rollback=")
            elif migration.name not in known and migration.after_rollback != "skip":
                if any(each.name not in migration.overtakes for each in self.after.backfills):
                    self.faults.append("overtakes=")
                self._run(migration)
        self.after.ever_run |= known_to(self.new)

    def _run(self, migration):
        """After a skipped release, a migration may use what only that release had, and fail."""
        subject = migration.subject
        accounts = self.after.objects[ACCOUNT]
        match migration.kind:
            case "scale":
                for account in accounts.values():
                    account["total"] = 2 * account["total"] + subject
            case "backfill":
                self.after.backfills.append(migration)
            case "move":
                if subject == self.old.timer:
                    self.after.timers = [*self.before.timers]
            case "read" if subject in self.new.classes[ACCOUNT]:
                for account in accounts.values():
                    account["total"] += account[subject]
            case "split" if self._can_split(migration):
                for key, former in self.before.objects[ACCOUNT].items():
                    fields = self._read(migration.target, {}) | {"copy": former[subject]}
                    self.after.objects[migration.target][key] = fields
            case "split":
                self.faults += [migration.name, subject]
            case _:
                self.faults.append(migration.name)

    def _can_split(self, migration):
        is_readable = migration.subject in self.old.classes[ACCOUNT].keys() - self.changed_fields
        return is_readable and "copy" in self.new.classes.get(migration.target, ())
