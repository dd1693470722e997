"""Keeps later builds from misreading retained events whose class has since changed or gone.

Suppose that build 2 emits `Paid(cents=500)`, and is rolled back to build 1, which has no `Paid`.
The events stay. Build 3 then brings a `Paid` whose field means something else. A comparison of
build 3 with the active build 1 shows nothing wrong, and subscribers would misread the old events.
The same can happen if a build lacks only an event's version, a field or a member of an enum.

So the state remembers the schema of each such *former class*, with the log index up to which it was
in use. Each new build is compared with the former classes too, until their events have expired or
an equivalent class is back.

Only a wrong reading counts here. A build that merely cannot read such an event loses nothing.
"""

from collections.abc import Iterator
from functools import cached_property, lru_cache

import msgspec
from attrs import define, frozen

from ...app import App
from ...codec.integers import decode_any
from ...machine_state.retained_events import position_of
from ...machine_state.state import FormerEventClass, State
from ...message import message_versions
from ..converting.stored_messages import Message
from .class_change import ClassChange
from .declarations import Declarations, Problem
from .inventory import EVENTS, Harm, Part
from .message_check import Harmed
from .message_rewrites import REMEMBERED_MAX
from .stored_classes import StoredClass, StoredClasses


@frozen(eq=False)
class _Reading:
    """How the new build would read the events of one former class."""

    change: ClassChange
    harms: set[Harm]

    def problems(self, body: bytes) -> set[Problem]:
        """Return the harms to one event that the new build has not declared."""
        problems = self.change.problems(decode_any(body))
        return {each for each in problems if each.harm in self.harms and not each.is_named}


@define(eq=False, slots=False)
class FormerEvents:
    """The former event classes of a state whose build changes from `old` to `new`."""

    old: StoredClasses
    new: StoredClasses
    new_app: App
    state: State

    def misread(self, part: Part, besides: list[Harmed]) -> list[Harmed]:
        """Return the events in a part of the state (inventory.py) that the new build would misread,
        apart from those in `besides`. Call this within `BuildPair.converting`."""
        if not self._readings:
            return []
        known = {slot for slot, _ in besides}
        problems_of = lru_cache(REMEMBERED_MAX)(_Reading.problems)
        suspects = {former.message_id for former in self._readings}
        harmed: list[Harmed] = []
        for slot, (message,) in part.items(self.state, suspects):
            reading = self._reading_of(slot, message)
            if reading and slot not in known and (problems := problems_of(reading, message.body)):
                harmed.append((slot, problems))
        return harmed

    def after_switch(self) -> tuple[FormerEventClass, ...]:
        """Return the classes to remember once the new build is active. This looks at no event."""
        if self.old.schema == self.new.schema:
            return self.state.former_events
        kept: list[FormerEventClass] = []
        for former in reversed([*self._remembered, *self._changed_classes()]):
            # An event belongs to the first remembered class that ended after it. So if a later
            # class with this id and version is kept, this one must stay too, or its events would be
            # taken for the later class's.
            has_successor = any(later.is_for(former.message_id, former.version) for later in kept)
            if has_successor or not self._is_described(former):
                kept.append(former)
        return tuple(reversed(kept))

    @cached_property
    def _remembered(self) -> list[FormerEventClass]:
        """The former classes that may still have events."""
        floor_index, _, _ = self.state.events.floor
        return [each for each in self.state.former_events if each.until_index > floor_index]

    @cached_property
    def _emitted(self) -> set[int]:
        return EVENTS.classes(self.new.schema)

    def _changed_classes(self) -> Iterator[FormerEventClass]:
        """Yield the outgoing build's event classes that the new build changes or no longer
        emits."""
        if not self.state.events:
            return
        for id in sorted(EVENTS.classes(self.old.schema)):
            if id not in self._emitted or self._changes(id):
                was = StoredClass(self.old, "messages", str(id))
                schema = msgspec.json.encode(was.excerpt(), order="sorted")
                yield FormerEventClass(id, was.body["version"], self.state.index, schema)

    def _changes(self, id: int) -> bool:
        was = self.old.find("messages", id)
        now = self.new.find("messages", id)
        return was is None or now is None or was.excerpt() != now.excerpt()

    def _is_described(self, former: FormerEventClass) -> bool:
        """Return whether the new build's class reads all events of the former class correctly. If
        so, later builds need only be compared with the new class, and the former one can be
        forgotten."""
        id = former.message_id
        if id not in self._emitted or self.new_app.versions.get(id, 0) != former.version:
            return False
        return not self._compare(former, Declarations()).risks

    def _compare(self, former: FormerEventClass, declared: Declarations) -> ClassChange:
        key = str(former.message_id)
        was = StoredClass(StoredClasses(msgspec.json.decode(former.schema)), "messages", key)
        return ClassChange(was, StoredClass(self.new, "messages", key), declared)

    @cached_property
    def _readings(self) -> dict[FormerEventClass, _Reading]:
        """The former classes whose events the new build could misread, judged by the types."""
        readings: dict[FormerEventClass, _Reading] = {}
        for former in self._remembered:
            id = former.message_id
            if id not in self.new_app.messages or not self._changes(id):
                continue
            versions = message_versions(self.new_app.messages[id])
            if versions.refusal(former.version):
                continue
            harms = {Harm.MISREAD}
            active = self.old.find("messages", id)
            if active is None or active.body["version"] < former.version:
                # REPLACED means that a field is gone and a new one of its type has appeared, which
                # looks like an undeclared rename. It counts only if the active build cannot read
                # these events. If it can, the field was dropped by an earlier release, and the new
                # one is unrelated.
                harms.add(Harm.REPLACED)
            change = self._compare(
                former, Declarations.of(self.new_app.removed, versions, former.version)
            )
            if any(risk.harm in harms for risk in change.risks):
                readings[former] = _Reading(change, harms)
        return readings

    def _reading_of(self, slot: bytes, message: Message) -> _Reading | None:
        index, _, _ = position_of(slot)
        for former in self._remembered:
            if former.is_for(message.id, message.version) and index < former.until_index:
                return self._readings.get(former)
        return None
