"""Examines the stored actors of one type for values that a new build would lose or misread.

class_change.py knows from the two schemas what could go wrong, such as that `Order.note` is gone.
That matters only if some order has a note. So this check goes through the actors, and records which
of them really have each *problem* (findings.py). The judge refuses the build for any problem that
the build has not declared.

If the version changes, a rename is undone, or loading could change a value, the check converts the
actors too. Each upcaster and hook then runs once for an actor, and what is judged is the very
result that is kept.

An actor takes one of four paths. `_read` handles a class that has no upcaster to run, `_upcast` a
higher version, `_invert` a lower version with inverses, and `_read_graph` an actor that is stored
as a graph.

A *graph* is an actor with shared or undeclared objects, and any other actor is a *tree*.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from attrs import Factory, define, evolve

from ...codec.former_names import renamer_for
from ...codec.integers import decode_any, encode
from ...errors import SnapshotRefused
from ...machine import adoption
from ...protocol.entry_rules import RUNNING_ENTRY
from ...schema.routes import ActorType
from ...snapshot.writer import named
from ...undeclared.converting.adaptation import Unreadable
from ...versions import Fields
from ..converting.findings import Instances
from ..converting.rewritten_fields import RewrittenFields
from .actor_inverse import ActorInverse
from .build_pair import BuildPair
from .class_change import DECODER_HARMS, ClassChange
from .declarations import Problem
from .findings import Findings
from .graph_check import GraphCheck
from .inventory import Harm
from .key_check import KeyCheck
from .load_check import Examples, LoadCheck
from .way_back import RestoredFields


@define(eq=False)
class ActorCheck:
    """The check of one actor type whose class has changed."""

    old: ActorType
    new: ActorType
    builds: BuildPair
    change: ClassChange
    keys: KeyCheck | None
    rewritten: RewrittenFields | None
    """The finder of fields that upcasters change; None unless a migration follows."""
    loading: LoadCheck | None
    """The check of what loading changes. It is None before cluster version 11. Under those rules,
    the first actor that cannot be read also ends the whole check."""
    graphs: GraphCheck
    findings: Findings = Factory(Findings)
    examples: Examples = Factory(Examples)
    """The examples from the actor that was last found to have each problem."""

    @property
    def converts(self) -> bool:
        """Whether `examine` returns actors of the new class."""
        is_changed = self.old.version != self.new.version or bool(self.change.renames)
        return is_changed or self._checks_loading or self.graphs.is_needed or bool(self._restored)

    @property
    def _restored(self) -> RestoredFields:
        """The fields that the inverses of migrations have refilled for a rollback, by actor."""
        return self.builds.way_back.undone.fields.get(self.old.id, {})

    @property
    def _checks_loading(self) -> bool:
        return self.loading is not None and self.loading.is_needed

    @property
    def unreadable(self) -> Problem:
        """The problem of the actors for which an upcaster or the decoder raises."""
        return Problem(self.new.name, "", "cannot be read", Harm.UNREADABLE)

    def example_of(self, problem: Problem, key: bytes, instance: object) -> str:
        """Describe what a problem does to one actor, or return "" if the problem's own text says
        enough. Call this within `BuildPair.converting`."""
        again = evolve(self, findings=Findings(), examples={})
        again.examine(Instances({key: instance}))
        return again.examples.get(problem, "")

    def examine(self, batch: Instances) -> Instances:
        """Record the problems of these actors, and return those that the new build can take. This
        may raise SnapshotRefused. Call it within `BuildPair.converting`."""
        self.findings.forget(batch)
        try:
            if self.builds.inverts_actor(self.old.id):
                return self._invert(batch)
            return self._examine(batch)
        except SnapshotRefused:
            self.findings.forget(batch)  # The caller keeps nothing of this batch either.
            raise

    def _examine(self, batch: Instances) -> Instances:
        """Examine each actor by the path that fits it. The paths add to two collections of keys:
        `unchanged` has the actors that the upcasters have left as they were, and `checked` has the
        graphs that need no further validation."""
        passed = Instances()
        unchanged: list[bytes] = []
        checked: set[bytes] = set()
        for key, instance in batch.items():
            if self.keys is not None:
                self.findings.add(key, self.keys.problems_of(key))
            try:
                if self.graphs.takes(instance):
                    result = self._read_graph(key, instance, unchanged, checked)
                elif self.new.version > self.old.version:
                    result = self._upcast(key, instance, unchanged)
                else:
                    result = self._read(key, instance)
            except MemoryError:
                raise
            except Exception as error:  # The app's classes may raise anything.
                reason = self._reason_for(key, error)
                if self.loading is None:
                    raise SnapshotRefused(reason) from error
                self._note_unreadable(key, instance, reason)
                continue
            if result is not None:
                passed[key] = result
        if self.converts and RUNNING_ENTRY.rules.hooks_keep_writes:
            # Give every value in the converted actors its declared type, or raise if one has none.
            adoption.adopt_decoded(self.builds.new, self.new, _without(passed, checked))
        # Actors that the upcasters have left as they were go into the fingerprint, which lets a
        # rollback without inverses tell that it is still safe.
        for key in unchanged:
            self.findings.add_hash(key, passed[key], self.new)
        return passed

    def _invert(self, batch: Instances) -> Instances:
        """Take actors back to an older version, and record what that loses. Each step is done for
        the whole batch, since the steps need different builds loaded, and switching takes time."""
        inverse = ActorInverse(self.old, self.new, self.change, self._restored)
        if self.keys:
            for key in batch:
                self.findings.add(key, self.keys.problems_of(key))
        with self.builds.converting_back():
            inverted = self._convert_each(batch, lambda key: inverse.invert(batch[key]))
        passed = self._convert_each(
            inverted, lambda key: inverse.load(key, batch[key], inverted[key])
        )
        adoption.adopt_decoded(self.builds.new, self.new, passed)
        with self.builds.converting_back():
            for key, converted in passed.items():
                losses = inverse.losses(batch[key], converted)
                self.findings.add(key, losses)
                self.examples |= losses
        return passed

    def _convert_each(self, batch: Instances, convert: Callable[[bytes], Any]) -> Instances:
        """Return the result for each key. An actor for which `convert` raises is unreadable."""
        results = Instances()
        for key in batch:
            try:
                results[key] = convert(key)
            except MemoryError:
                raise
            except Exception as error:  # noqa: BLE001 (the app's code may raise anything)
                self.findings.add(key, [self.unreadable])
                self.examples[self.unreadable] = self._reason_for(key, error)
        return results

    def _reason_for(self, key: bytes, error: Exception) -> str:
        problem = str(error)
        if isinstance(error, Unreadable) and self.builds.is_older:
            problem = error.problem
        elif isinstance(error, Unreadable) and error.renaming:
            problem += f". If it was only renamed, write App(..., renamed={{{error.renaming}}})"
        return f"its class {self.new.name} cannot read the stored {named(self.old, key)}: {problem}"

    def _note_unreadable(self, key: bytes, instance: object, reason: str) -> None:
        """Record an actor that cannot be converted, along with any other problems that it has."""
        # Encoding the actor may be the very step that has failed.
        with suppress(TypeError, ValueError, OverflowError):
            is_tree = not self.graphs.takes(instance)
            problems = self.change.problems(decode_any(encode(instance))) if is_tree else ()
            self.findings.add(key, (each for each in problems if each.harm not in DECODER_HARMS))
        self.findings.add(key, [self.unreadable])
        self.examples[self.unreadable] = reason

    def _read_graph(
        self, key: bytes, instance: object, unchanged: list[bytes], checked: set[bytes]
    ) -> object:
        """Examine an actor that is stored as a graph, and return it as `examine` does. Add its key
        to `unchanged` if no upcaster has changed it, and to `checked` if it needs no further
        validation."""
        result = self.graphs.examine(instance, self.change, self._restored.get(key, {}))
        if result.is_checked:
            checked.add(key)
        self.findings.add(key, result.problems)
        if self.rewritten is not None:
            self.findings.rewritten.add(key, result.rewritten)
        if self.new.version < self.old.version:
            self.findings.add_hash(key, instance, self.old)
        elif self.new.version > self.old.version and result.is_unchanged:
            unchanged.append(key)
        return result.converted if self.converts else instance

    def _upcast(self, key: bytes, instance: object, unchanged: list[bytes]) -> object:
        """Run the upcasters on an actor, record its problems, and return the converted actor."""
        # `stored` has the plain fields before the upcasters, `between` the result of each upcaster
        # but the last, and `upcast` the last result. The body is decoded twice, since an upcaster
        # may change its argument.
        body = encode(instance)
        stored = decode_any(body)
        between: list[Fields] = []
        upcast = self.new.versions.lift(
            self.old.version, decode_any(body), removed=self.change.droppable, between=between
        )
        returned = encode(upcast)
        converted = self.new.decode(returned)
        results = [*between, upcast]
        problems = self.change.problems_after(stored, results)
        self.findings.add(key, self._with_changes(problems, returned, converted, stored))
        if self.rewritten is not None:
            self.findings.rewritten.add(key, self.rewritten.of(stored, results))
        if upcast == stored:
            unchanged.append(key)
        return converted

    def _read(self, key: bytes, instance: object) -> object | None:
        """Examine an actor for which no upcaster runs. Return it as `examine` does, or None if it
        would be harmed.

        This first judges the risky fields by their types alone. If the check converts, it then
        encodes the actor, adapts the bytes to the new class, and decodes them.
        """
        names = self.old.versions.fields.intersection(self.change.risky_fields)
        fields = {name: getattr(instance, name) for name in names}
        problems = self.change.problems(decode_any(encode(fields)))
        restored = {name: decode_any(body) for name, body in self._restored.get(key, {}).items()}
        if restored:
            # A field that the inverse of a migration has refilled is no problem.
            own_names = self.change.root.old.name, self.change.root.new.name
            problems = {
                problem
                for problem in problems
                if problem.owner not in own_names or problem.name not in restored
            }
        if self.new.version < self.old.version:
            self.findings.add_hash(key, instance, self.old)
        # A mere loss leaves the rest of the actor usable. An actor with any other problem is
        # decoded only to see what else loading changes, and only if its decoder would not raise.
        is_harmed = not all(problem.is_loss for problem in problems)
        is_readable = not any(problem.harm in DECODER_HARMS for problem in problems)
        is_worth_decoding = not is_harmed or (self._checks_loading and is_readable)
        if not self.converts or not is_worth_decoding:
            self.findings.add(key, problems)
            return None if is_harmed else instance
        body = encode(instance)
        if self.change.has_integers_to_restore:
            body = encode(self.change.with_integers(decode_any(body)))
        if renamer := renamer_for(self.old.cls):  # A rollback may have to undo renames.
            body = encode(renamer.renamed(decode_any(body), self.change.names_in_new_build))
        if restored:
            body = encode(decode_any(body) | restored)
        converted = self.new.decode(body)
        self.findings.add(key, self._with_changes(problems, body, converted))
        return converted

    def _with_changes(
        self, problems: set[Problem], body: bytes, loaded: object, stored: Fields | None = None
    ) -> set[Problem]:
        """Return these problems, together with those of the values that loading has changed."""
        if self.loading is None or not self.loading.is_needed:
            return problems
        changes = self.loading.changes(body, loaded, stored)
        self.examples |= changes
        return self.loading.combined(problems, changes) if problems or changes else problems


def _without(instances: Instances, keys: set[bytes]) -> Instances:
    if not keys:
        return instances
    return Instances((key, each) for key, each in instances.items() if key not in keys)
