"""Applies the check of meanings.py to the actors of one type, and keeps count of what it finds.

Each actor is examined on its own, and examining it again replaces the earlier result. So a preparation
that follows the commits ends with the same findings as one pass over the final state.

If the version changes, or a rename is undone, the check converts the actors too. Each upcaster then
runs once for an actor, and what is judged is the very result that is kept.
"""

from collections.abc import Collection, Generator, Iterable
from contextlib import contextmanager
from hashlib import blake2b
from typing import Any, Protocol

import attrs
from attrs import Factory, define

from .... import _native
from ....app import App
from ....codec.former_names import renamer_for
from ....codec.integers import decode_any, encode
from ....errors import SnapshotRefused
from ....fields.hooks import decoding_other_build
from ....protocol.entry_rules import RUNNING_ENTRY
from ....protocol.rules import Rules
from ....schema.field_compatibility import Schema
from ....schema.routes import ActorType
from ....snapshot.depth import more_depth
from ....snapshot.writer import named
from ....table import Table
from ... import adoption
from .key_check import KeyCheck
from .meanings import Harm, Meanings, Problem

Instances = Table[bytes, Any]
HASH_BYTES = 7
"""A hash of this size is an ordinary integer to a Table and to msgpack."""


@contextmanager
def converting(old_schema: Schema, rules: Rules, *, sorts_sets: bool) -> Generator[None]:
    """Set up for some actors what the writer and the reader set up for a whole snapshot."""
    running = attrs.evolve(RUNNING_ENTRY)
    RUNNING_ENTRY.rules = rules
    RUNNING_ENTRY.sorts_sets = sorts_sets
    try:
        with more_depth(), decoding_other_build(old_schema):
            yield
    finally:
        RUNNING_ENTRY.become(running)


@define(eq=False)
class Findings:
    """What is known about the actors that were examined.

    The *fingerprint* decides whether a release that raised a class's version can be rolled back.
    No upcaster runs backwards, so that is safe only while the actors still have their old values.
    If the upcasters changed no actor, the release stores a hash of them all in
    `State.fingerprints`. A rollback computes that hash again, and is refused if the stored one is
    missing or differs. XOR lets a preparation replace one actor's share when a command changes it.

    Invariants: no table in `holders` is empty, and `fingerprint` is the XOR of `hashes`.
    """

    holders: dict[Problem, Instances] = Factory(dict[Problem, Instances])
    """The keys of the actors that have each problem."""
    hashes: Instances = Factory(Instances)
    """If the version changes: a hash of each actor whose values are the same in both versions. It
    covers the key, and the encoding under the higher version."""
    fingerprint: int = 0

    def add(self, key: bytes, problems: Iterable[Problem]) -> None:
        """Record the problems of an actor."""
        for problem in problems:
            if problem not in self.holders:
                self.holders[problem] = Instances()
            self.holders[problem][key] = None

    def add_hash(self, key: bytes, instance: object) -> None:
        """Include an actor in the fingerprint."""
        encoded = _native.with_sorted_sets(encode, (key, instance))
        self.hashes[key] = int.from_bytes(blake2b(encoded, digest_size=HASH_BYTES).digest())
        self.fingerprint ^= self.hashes[key]

    def forget(self, keys: Collection[bytes]) -> None:
        """Remove the results for actors that have changed, or were deleted."""
        for problem, holders in list(self.holders.items()):
            for key in keys:
                holders.pop(key, None)
            if not holders:
                del self.holders[problem]
        if self.hashes:
            for key in keys:
                self.fingerprint ^= self.hashes.pop(key, 0)

    @property
    def tables(self) -> list[Instances]:
        """The parts that grow with the number of actors."""
        return [self.hashes, *self.holders.values()]


class Check(Protocol):
    """What `ActorCheck` has in common with the check of cluster version 8."""

    findings: Findings

    @property
    def converts(self) -> bool: ...

    def examine(self, batch: Instances) -> Instances: ...


@define(eq=False)
class ActorCheck:
    """The check of one actor type whose class has changed."""

    old: ActorType
    new: ActorType
    new_app: App
    meanings: Meanings
    keys: KeyCheck | None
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

    def problems_of(self, instance: object) -> set[Problem]:
        """What is wrong with an actor that no upcaster converts."""
        fields = {name: getattr(instance, name) for name in self.meanings.risky_fields}
        stored = decode_any(encode(fields))
        return self.meanings.problems(stored, stored)

    def _upcast(self, key: bytes, instance: object, unchanged: list[bytes]) -> object:
        body = encode(instance)
        stored = decode_any(body)
        upcast = self.new.versions.lift(
            self.old.version, decode_any(body)
        )  # It may change its copy.
        converted = self.new.decode(encode(upcast))
        # The decoder has just read it all, and so has the last word on what is unreadable.
        problems = self.meanings.problems(stored, upcast)
        self.findings.add(key, (each for each in problems if each.harm is not Harm.UNREADABLE))
        if upcast == stored:
            unchanged.append(key)
        return converted

    def _read(self, key: bytes, instance: object) -> object | None:
        problems = self.problems_of(instance)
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
