"""Applies the check of meanings.py to the messages in a part of the state (inventory.py).

A part is searched only if one of its classes has changed in a way that could harm it.
"""

from collections.abc import Iterator
from typing import Any

from attrs import Factory, define

from ...app import App
from ...codec.integers import decode_any, encode
from ...machine_state.state import State
from ...message import message_versions
from ..converting.stored_messages import UNREADABLE_VERSION, Message
from .inventory import Harm, Part
from .meanings import Meanings, Problem
from .migration_code import intent_of
from .obstacles import remedy_for
from .stored_classes import StoredClasses, changed_classes

Harmed = tuple[Any, set[Problem]]
"""A thing in a part of the state, and what the new build would do to it."""
REMEMBERED_MAX = 10_000
"""Many timers and events have the same message, so this many verdicts are kept."""


@define(eq=False, slots=False)
class MessageCheck:
    """The check of all message classes, from one App to another."""

    old: App
    new: App
    old_classes: StoredClasses
    new_classes: StoredClasses
    remedies: dict[Problem, str] = Factory(dict[Problem, str])
    """Advice for the problems that are a matter of an upcaster, and not of a part of the state."""
    _meanings: dict[int, Meanings | None] = Factory(dict[int, Meanings | None])
    _first_errors: dict[int, str] = Factory(dict[int, str])
    """One error stands for all of a class, so that a refusal does not grow with the data."""
    _verdicts: dict[Message, set[Problem]] = Factory(dict[Message, set[Problem]])

    def harmed(self, state: State, part: Part, harms: frozenset[Harm]) -> Iterator[Harmed]:
        """The things in a part that would suffer one of these harms. Call it within `converting`."""
        changed = changed_classes(self.old, self.new)["message"]
        if not changed:
            return
        held = changed & part.classes(self.old_classes.schema)
        suspects = {id for id in held if self._may_harm(id, harms)}
        if not suspects:
            return
        for thing, messages in part.items(state, suspects):
            if any(message.version == UNREADABLE_VERSION for message in messages):
                continue
            found = (self._verdict_on(message) for message in messages if message.id in suspects)
            if problems := {problem for each in found for problem in each if problem.harm in harms}:
                yield thing, problems

    def _may_harm(self, id: int, harms: frozenset[Harm]) -> bool:
        before = self.old_classes.schema["messages"][str(id)]
        after = self.new_classes.schema["messages"].get(str(id), {})
        meanings = self._meanings_of(id)
        if meanings is not None and any(risk.harm in harms for risk in meanings.risks):
            return True
        has_other_versions = any(before[key] != after.get(key) for key in ("version", "oldest"))
        return Harm.UNREADABLE in harms and (meanings is None or has_other_versions)

    def _meanings_of(self, id: int) -> Meanings | None:
        """None if the message is gone, or no longer goes to the same kind of method and actor."""
        if id not in self._meanings:
            old = self.old_classes.find("messages", id)
            new = self.new_classes.find("messages", id)
            self._meanings[id] = None
            if old and new and _receiver(old.body) in (None, _receiver(new.body)):
                intent = intent_of(message_versions(self.new.messages[id]), old.body["version"])
                self._meanings[id] = Meanings(old, new, intent, may_rename=False)
        return self._meanings[id]

    def _verdict_on(self, message: Message) -> set[Problem]:
        if message not in self._verdicts:
            if len(self._verdicts) == REMEMBERED_MAX:
                self._verdicts.clear()
            self._verdicts[message] = self._problems_of(message)
            self._note_remedies(message)
        return self._verdicts[message]

    def _note_remedies(self, message: Message) -> None:
        old_version = self.old.versions.get(message.id, 0)
        new_version = self.new.versions.get(message.id, 0)
        for problem in self._verdicts[message]:
            if problem.name and new_version > old_version:
                name = self.new.messages[message.id].__name__
                self.remedies[problem] = remedy_for(problem, name, old_version, new_version)

    def _problems_of(self, message: Message) -> set[Problem]:
        name = self.old.messages[message.id].__name__
        meanings = self._meanings_of(message.id)
        if meanings is None:
            return {Problem(name, "", "is gone", Harm.UNREADABLE)}
        if message.version is None:
            message = message._replace(version=self.old.versions.get(message.id, 0))
        stored = None
        problems: set[Problem] = set()
        try:
            stored = _fields_for(self.old, message)
            upcast = _fields_for(self.new, message)
            problems = meanings.problems(stored, upcast)
            self.new.decode(message.id, encode(upcast))
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 (an upcaster or a validator may raise anything)
            # What even the active build cannot read is no fault of the new one.
            if stored is not None and all(problem.is_loss for problem in problems):
                reason = self._first_errors.setdefault(message.id, str(error))
                problems.add(Problem(name, "", f"cannot be read ({reason})", Harm.UNREADABLE))
            return problems
        return {problem for problem in problems if problem.harm is not Harm.UNREADABLE}


def _receiver(message: dict[str, Any]) -> tuple[int, bool] | None:
    """The actor type that takes a message, and whether it does so as a timer."""
    taken = message.get("taken")
    return None if taken is None else (taken["actor"], taken["kind"] == "on_timer")


def _fields_for(app: App, message: Message) -> dict[str, Any]:
    """The plain values that an App's decoder gets for a message, after its upcasters."""
    assert message.version is not None
    if message.version == app.versions.get(message.id, 0):
        return decode_any(message.body)
    return decode_any(app.lift(message.id, message.version, message.body))
