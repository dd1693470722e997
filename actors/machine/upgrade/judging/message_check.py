"""Applies class_change.py to the messages in a part of the state (inventory.py).

A part is searched only if one of its classes has changed in a way that could harm it.
"""

from collections.abc import Iterator
from typing import Any

from attrs import Factory, define

from ....codec.integers import decode_any, encode
from ....machine_state.state import State
from ....message import message_versions
from ....schema.field_compatibility import Schema
from ....versions import Fields
from ..converting.stored_messages import UNREADABLE_VERSION, Message
from .build_pair import BuildPair
from .class_change import ClassChange
from .declarations import GONE, Problem, removal_of
from .inventory import EVENTS, HELD_EVENTS, Harm, Part

Harmed = tuple[Any, set[Problem]]
"""A thing in a part of the state, and what the new build would do to it."""
REMEMBERED_MAX = 10_000
"""Many timers and events have the same message, so this many verdicts are kept."""


@define(eq=False)
class MessageCheck:
    """The check of all stored messages."""

    builds: BuildPair
    state: State
    _harmed: dict[Part, list[Harmed]] = Factory(dict[Part, list[Harmed]])
    _changes: dict[int, ClassChange | None] = Factory(dict[int, ClassChange | None])
    _first_errors: dict[int, str] = Factory(dict[int, str])
    """One error stands for all of a class, so that a refusal does not grow with the data."""
    _verdicts: dict[Message, set[Problem]] = Factory(dict[Message, set[Problem]])

    def harms_to(self, part: Part) -> frozenset[Harm]:
        """The kinds of harm that count in a part."""
        if self.builds.is_rollback:
            return part.harms_of_rollback
        if part in (
            EVENTS,
            HELD_EVENTS,
        ):  # Their bytes stay, but no reader gets the field any more.
            return part.harms | {Harm.DROPPED}
        return part.harms

    def harmed(self, part: Part) -> list[Harmed]:
        """The things in a part that have problems, named or not, as they were at the first call."""
        if part not in self._harmed:
            with self.builds.converting():
                self._harmed[part] = list(self._search(part, self.harms_to(part)))
        return self._harmed[part]

    def _search(self, part: Part, harms: frozenset[Harm]) -> Iterator[Harmed]:
        changed = self.builds.changed["message"]
        if not changed:
            return
        held = changed & part.classes(self.builds.old_classes.schema)
        suspects = {id for id in held if self._may_harm(id, harms)}
        if not suspects:
            return
        for thing, messages in part.items(self.state, suspects):
            if any(message.version == UNREADABLE_VERSION for message in messages):
                continue
            found = (self._verdict_on(message) for message in messages if message.id in suspects)
            if problems := {problem for each in found for problem in each if problem.harm in harms}:
                yield thing, problems

    def _may_harm(self, id: int, harms: frozenset[Harm]) -> bool:
        change = self._change_of(id)
        if change is None:
            return Harm.UNREADABLE in harms
        was, now = change.root.old.body, change.root.new.body
        possible = {risk.harm for risk in change.risks}
        if (was["version"], was["oldest"]) != (now["version"], now["oldest"]):
            possible |= {Harm.UNREADABLE, Harm.DROPPED}
        return bool(possible & harms)

    def _change_of(self, id: int) -> ClassChange | None:
        """None if the message is gone, or no longer goes to the same kind of method and actor."""
        if id not in self._changes:
            old = self.builds.old_classes.find("messages", id)
            new = self.builds.new_classes.find("messages", id)
            is_kept = old and new and _receiver(old.body) in (None, _receiver(new.body))
            self._changes[id] = self.builds.message_change(id) if is_kept else None
        return self._changes[id]

    def _verdict_on(self, message: Message) -> set[Problem]:
        if message not in self._verdicts:
            if len(self._verdicts) == REMEMBERED_MAX:
                self._verdicts.clear()
            self._verdicts[message] = self._problems_of(message)
        return self._verdicts[message]

    def _problems_of(self, message: Message) -> set[Problem]:
        builds = self.builds
        change = self._change_of(message.id)
        if change is None:
            return {self._absence_of(message.id)}
        stored = None
        try:
            stored = self._as_read_now(message)
            results = self._upcast(message, change)
            builds.new.decode(message.id, encode(results[-1]))
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 (an upcaster or a validator may raise anything)
            if stored is None:  # What even the active build cannot read is no fault of the new one.
                return set()
            problems = change.problems(stored)
            if change.declared.is_upcast or all(problem.is_loss for problem in problems):
                reason = self._first_errors.setdefault(message.id, str(error))
                name = change.root.old.name
                problems.add(Problem(name, "", f"cannot be read ({reason})", Harm.UNREADABLE))
            return problems
        if change.declared.is_upcast:
            return change.problems_after(stored, results)
        return {each for each in change.problems(stored) if each.harm is not Harm.UNREADABLE}

    def _absence_of(self, id: int) -> Problem:
        builds = self.builds
        old, new = builds.old_classes.schema, builds.new_classes.schema
        was = old["messages"][str(id)]
        if "taken" not in was:
            return Problem(was["name"], "", GONE, Harm.UNREADABLE)
        name = name_of_method(was["taken"], old, new, builds.removed)
        is_named = name in builds.removed
        return Problem(
            was["taken"]["method"], "", GONE, Harm.UNREADABLE, is_named, removal_of(name, new)
        )

    def _version_of(self, message: Message) -> int:
        active = self.builds.old.versions.get(message.id, 0)
        return active if message.version is None else message.version

    def _as_read_now(self, message: Message) -> Fields:
        """The plain values that the active build's decoder gets."""
        old = self.builds.old
        versions = message_versions(old.messages[message.id])
        fields = decode_any(message.body)
        if self._version_of(message) == versions.current:
            return fields
        removed = (name.rpartition(".")[2] for name in old.removed)
        return decode_any(encode(versions.lift(self._version_of(message), fields, removed=removed)))

    def _upcast(self, message: Message, change: ClassChange) -> list[Fields]:
        """The result of each upcaster that is new. The last item is what the new decoder gets."""
        versions = message_versions(self.builds.new.messages[message.id])
        version = self._version_of(message)
        between: list[Fields] = []
        fields = decode_any(message.body)
        last = versions.lift(version, fields, removed=change.droppable, between=between)
        known_steps = change.root.old.body["version"] - version
        return [*between[known_steps:], last]


def name_of_method(taken: Schema, old: Schema, new: Schema, removed: frozenset[str]) -> str:
    """The name in `removed` that covers a method of the old schema, given its message's "taken"."""
    method = taken["method"]
    actor = old["actors"][str(taken["actor"])]
    heir = new["actors"].get(str(taken["actor"]))
    if "keyless" in actor or method in removed:
        return method
    return actor["name"] if heir is None else f"{heir['name']}.{method.rpartition('.')[2]}"


def _receiver(message: dict[str, Any]) -> tuple[int, bool] | None:
    """The actor type that takes a message, and whether it does so as a timer."""
    taken = message.get("taken")
    return None if taken is None else (taken["actor"], taken["kind"] == "on_timer")
