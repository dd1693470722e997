"""Applies the check of meanings.py to the actors of one type, and keeps count of what it finds.

If the version changes, or a rename is undone, the check converts the actors too. Each upcaster then
runs once for an actor, and what is judged is the very result that is kept.
"""

from attrs import Factory, define

from ...app import App
from ...codec.former_names import renamer_for
from ...codec.integers import decode_any, encode
from ...errors import SnapshotRefused
from ...machine import adoption
from ...protocol.entry_rules import RUNNING_ENTRY
from ...schema.routes import ActorType
from ...snapshot.writer import named
from ...versions import Fields
from ..converting.findings import Instances
from ..converting.rewritten_fields import RewrittenFields
from .findings import Findings
from .inventory import Harm
from .key_check import KeyCheck
from .meanings import Meanings


@define(eq=False)
class ActorCheck:
    """The check of one actor type whose class has changed."""

    old: ActorType
    new: ActorType
    new_app: App
    meanings: Meanings
    keys: KeyCheck | None
    rewritten: RewrittenFields | None
    """None unless a migration follows, and before cluster version 10."""
    findings: Findings = Factory(Findings)

    @property
    def converts(self) -> bool:
        """Whether `examine` returns actors of the new class."""
        return self.old.version != self.new.version or bool(self.meanings.renames)

    def examine(self, batch: Instances) -> Instances:
        """Record the problems of these actors, and return those that the new build can take.
        Raises SnapshotRefused if an upcaster or the decoder fails. Call it within `converting`."""
        self.findings.forget(batch)
        try:
            return self._examine(batch)
        except SnapshotRefused:
            self.findings.forget(batch)  # The caller keeps nothing of this batch either.
            raise

    def _examine(self, batch: Instances) -> Instances:
        passed = Instances()
        unchanged: list[bytes] = []
        for key, instance in batch.items():
            if self.keys is not None:
                self.findings.add(key, self.keys.problems_of(key))
            try:
                if self.new.version > self.old.version:
                    result = self._upcast(key, instance, unchanged)
                else:
                    result = self._read(key, instance)
            except MemoryError:
                raise
            except Exception as error:  # The app's classes may raise anything.
                raise SnapshotRefused(
                    f"the snapshot's {named(self.old, key)} (version {self.old.version}) does not "
                    f"fit the class (version {self.new.version}): {error}"
                ) from error
            if result is not None:
                passed[key] = result
        if self.converts and RUNNING_ENTRY.rules.hooks_keep_writes:
            adoption.adopt_decoded(self.new_app, self.new, passed)
        for key in unchanged:
            self.findings.add_hash(key, passed[key])
        return passed

    def _upcast(self, key: bytes, instance: object, unchanged: list[bytes]) -> object:
        body = encode(instance)
        stored = decode_any(body)
        between: list[Fields] = []
        upcast = self.new.versions.lift(
            self.old.version, decode_any(body), between=between if self.rewritten else None
        )  # It may change its copy.
        converted = self.new.decode(encode(upcast))
        # The decoder has just read it all, and so has the last word on what is unreadable.
        problems = self.meanings.problems(stored, upcast)
        self.findings.add(key, (each for each in problems if each.harm is not Harm.UNREADABLE))
        if upcast == stored:
            unchanged.append(key)
        if self.rewritten:
            self.findings.rewritten.add(key, self.rewritten.of(stored, [*between, upcast]))
        return converted

    def _read(self, key: bytes, instance: object) -> object | None:
        fields = {name: getattr(instance, name) for name in self.meanings.risky_fields}
        stored = decode_any(encode(fields))
        problems = self.meanings.problems(stored, stored)
        self.findings.add(key, problems)
        if self.new.version < self.old.version:
            self.findings.add_hash(key, instance)
        if not all(problem.is_loss for problem in problems):
            return None
        if not self.converts:
            return instance
        body = encode(instance)
        if renamer := renamer_for(self.old.cls):
            body = encode(renamer.renamed(decode_any(body), self._names_for_new_build))
        return self.new.decode(body)

    def _names_for_new_build(self, cls: type, names: tuple[str, ...]) -> list[str]:
        return sorted(self.meanings.renames.get((cls.__name__, names[0]), names[:1]))
