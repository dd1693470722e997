"""Examines the stored messages, such as those of timers and events, for values that a new build
would lose or misread.

Suppose that a release renames an argument of `Order.expire` without `Was`. A pending timer still
has the old name, and would fail when it fires. For each part of the state (inventory.py), this
check first finds the *suspects*: the message classes that have changed in a way that could harm
that part, or whose hooks could change a value. Only if there are any does it go through the part's
items. It then decodes each suspect message with the new build, and class_change.py says what that
loses.

`builds.compares_values` holds from cluster version 11 on. The check then also looks for values that
load without an error but come out changed (load_check.py). "Now", as in `_as_read_now`, means the
active build.
"""

from collections.abc import Callable, Iterator
from functools import cache, cached_property, lru_cache, partial
from typing import Any

from attrs import Factory, define

from ...codec.integers import decode_any, encode
from ...machine_state.state import State
from ...message import message_versions
from ...schema.field_compatibility import Schema
from ...versions import Fields
from ..converting.stored_messages import UNREADABLE_VERSION, Message
from .build_pair import BuildPair
from .class_change import ClassChange
from .class_traits import runs_code
from .declarations import GONE, Problem, removal_of
from .inventory import EVENTS, HELD_EVENTS, TIMERS, Harm, Part
from .load_check import Examples, LoadCheck
from .message_inverses import MessageInverses
from .message_rewrites import REMEMBERED_MAX, MessageRewrites

Harmed = tuple[Any, set[Problem]]
"""A thing in a part of the state, such as a timer, with the problems that the new build would cause
in it."""


@define(eq=False, slots=False)
class MessageCheck:
    """The check of all stored messages."""

    builds: BuildPair
    state: State
    examples: Examples = Factory(Examples)
    """The first example of each change of a value."""
    _harmed: dict[Part, list[Harmed]] = Factory(dict[Part, list[Harmed]])
    _changes: dict[int, ClassChange | None] = Factory(dict[int, ClassChange | None])
    _first_errors: dict[int, str] = Factory(dict[int, str])
    """The first error of each class. It stands for all others, so that the text of a refusal does
    not grow with the data."""

    def harms_to(self, part: Part) -> frozenset[Harm]:
        """Return the kinds of harm that count in a part."""
        if self.builds.is_rollback:
            return part.harms_of_rollback
        if part in (EVENTS, HELD_EVENTS):
            return part.harms | {Harm.DROPPED}
        return part.harms

    def _counts_unreadable_events(self, part: Part) -> bool:
        """Return whether this part holds events, and an event that its new class cannot decode
        counts as a problem."""
        builds = self.builds
        return part in (EVENTS, HELD_EVENTS) and builds.compares_values and not builds.is_rollback

    def harmed(self, part: Part) -> list[Harmed]:
        """Return the things in a part that have problems, declared or not. The result is cached, so
        it reflects the state at the first call."""
        if part not in self._harmed:
            with self.builds.converting():
                self._harmed[part] = list(self._search(part, self.harms_to(part)))
                self._harmed[part] += self.inverses.harmed(part)
            self.examples |= self.inverses.examples
        return self._harmed[part]

    @cached_property
    def inverses(self) -> MessageInverses:
        """The check of the classes that inverses take back to an older version. `_search` skips
        those classes."""
        return MessageInverses(self.builds, self.state)

    def _search(self, part: Part, harms: frozenset[Harm]) -> Iterator[Harmed]:
        """Yield the things in a part that would suffer one of these harms. The first half finds the
        suspect classes, and the second examines their messages. It skips a thing that has already
        been given up, which has UNREADABLE_VERSION."""
        builds = self.builds
        changed = builds.changed["message"]
        finds_changes = builds.compares_values and Harm.CHANGED in harms
        if part.is_empty(self.state) or not (changed or finds_changes):
            return
        possible = part.classes(builds.old_classes.schema) - builds.inverted_messages
        suspects = {id for id in possible & changed if self._may_harm(id, harms)}
        if finds_changes:
            suspects.update(filter(self._may_change, possible))
        elif self._counts_unreadable_events(part):
            suspects.update(filter(self._may_fail_to_decode, possible & changed))
            harms |= {Harm.UNREADABLE}
        if not suspects:
            return
        problems_of = lru_cache(REMEMBERED_MAX)(partial(self._problems_of, part))
        load_unchanged = self._unchanged_test_for(suspects - changed)
        for thing, messages in part.items(self.state, suspects):
            if load_unchanged(messages):
                continue
            if any(message.version == UNREADABLE_VERSION for message in messages):
                continue
            messages = [message for message in messages if message.id in suspects]
            if builds.compares_values and part.rewrite is not None:
                # Judge what the active build reads, without the fields that it already ignores.
                messages = map(self._rewrites.as_meant, messages)
            problems = {
                problem
                for message in messages
                for problem in problems_of(message)
                if problem.harm in harms
            }
            if problems:
                yield thing, problems

    def _may_harm(self, id: int, harms: frozenset[Harm]) -> bool:
        """Return whether the schemas show that a message of this class could suffer one of these
        harms. Other versions may bring an upcaster, which can fail or leave a field out."""
        change = self._change_of(id)
        if change is None:
            return Harm.UNREADABLE in harms
        was, now = change.root.old.body, change.root.new.body
        possible = {risk.harm for risk in change.risks}
        if (was["version"], was["oldest"]) != (now["version"], now["oldest"]):
            possible |= {Harm.UNREADABLE, Harm.DROPPED}
        return bool(possible & harms)

    def _may_change(self, id: int) -> bool:
        """Return whether loading could change a value in a message of this class."""
        builds = self.builds
        if id not in builds.new.messages:
            return False
        is_suspect = id in builds.changed["message"] or builds.may_load_differently("message", id)
        return is_suspect and self._change_of(id) is not None and self._loading(id).is_needed

    def _may_fail_to_decode(self, id: int) -> bool:
        """Return whether an event's changed class could fail to decode it. It is no problem if the
        new build lacks the class altogether."""
        change = self._change_of(id)
        if change is None:
            return False
        # The events of a former class (former_events.py) may still have a field whose name a new
        # field now takes.
        has_former_class = any(each.message_id == id for each in self.state.former_events)
        may_fail = self._may_harm(id, frozenset([Harm.UNREADABLE]))
        return may_fail or has_former_class or runs_code(change.root.new.excerpt())

    @cached_property
    def _loading(self) -> Callable[[int], LoadCheck]:
        @cache
        def check_for(id: int) -> LoadCheck:
            change = self._change_of(id)
            assert change is not None
            return LoadCheck(change, self.builds.is_rollback)

        return check_for

    @cached_property
    def _rewrites(self) -> MessageRewrites:
        return MessageRewrites(self.builds)

    def _change_of(self, id: int) -> ClassChange | None:
        """Return the change of a message class, or None if the message is gone, or no longer goes
        to the same kind of method and actor."""
        if id not in self._changes:
            old = self.builds.old_classes.find("messages", id)
            new = self.builds.new_classes.find("messages", id)
            is_kept = old and new and _receiver(old.body) in (None, _receiver(new.body))
            self._changes[id] = self.builds.message_change(id) if is_kept else None
        return self._changes[id]

    def _problems_of(self, part: Part, message: Message) -> set[Problem]:
        """Decode one message with the new build, and return its problems.

        `stored` is the message's fields as the active build reads them, and `results` is what the
        new upcasters make of them. After an exception, the one that is still None shows which step
        has failed. Without an exception, the decoder has accepted the message, so only losses and
        changes of meaning are left to find.
        """
        builds = self.builds
        change = self._change_of(message.id)
        if change is None:
            return {self._absence_of(message.id)}
        stored = results = None
        try:
            stored = self._as_read_now(message)
            results = self._upcast(message, change)
            builds.new.decode(message.id, encode(results[-1]))
            changes = self._changes_in(message, stored, results[-1])
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 (an upcaster or a validator may raise anything)
            # It is no fault of the new build if even the active one cannot read the message. The
            # exception is a timer on which an upcaster fails: the conversion upcasts every timer,
            # so that timer has to be removed.
            is_stuck = part is TIMERS and results is None and change.declared.is_upcast
            if builds.compares_values and not is_stuck and not self._is_readable_now(message):
                return set()
            if stored is None:
                return set()
            problems = change.problems(stored)
            # Report the error itself, unless a problem of the types already explains it. A mere
            # loss raises no error, and an upcaster may have failed for any reason.
            if change.declared.is_upcast or all(problem.is_loss for problem in problems):
                reason = self._first_errors.setdefault(message.id, str(error))
                name = change.root.old.name
                problems.add(Problem(name, "", f"cannot be read ({reason})", Harm.UNREADABLE))
            return problems
        if change.declared.is_upcast:
            problems = change.problems_after(stored, results)
        else:
            problems = {
                each for each in change.problems(stored) if each.harm is not Harm.UNREADABLE
            }
        if not builds.compares_values:
            return problems
        if not (changes or self.builds.is_rollback):
            return problems
        self.examples = changes | self.examples
        return self._loading(message.id).combined(problems, changes)

    def _unchanged_test_for(self, ids: set[int]) -> Callable[[list[Message]], bool]:
        """Make a quick test of whether messages load exactly as they were stored. It serves the
        classes that have a hook and are otherwise unchanged. Every release has to test those, while
        clients wait."""
        decoders = {id: self._loading(id).decoder for id in ids}
        versions = self.builds.old.versions

        def load_unchanged(messages: list[Message]) -> bool:
            for id, version, body in messages:
                if id not in decoders or (version is not None and version != versions.get(id, 0)):
                    return False
                try:
                    if encode(decoders[id](body)) != body:
                        return False
                except Exception:  # noqa: BLE001 (the full check reports it)
                    return False
            return True

        return load_unchanged

    def _is_readable_now(self, message: Message) -> bool:
        try:
            self.builds.old.decode(message.id, message.body, message.version)
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (an upcaster or a validator may raise anything)
            return False
        return True

    def _changes_in(self, message: Message, stored: Fields, result: Fields) -> Examples:
        """Return what the new build's loading changes in a message. A hook runs whenever a message
        is read, so the baseline is what the active build's hook makes of it."""
        loading = self._loading(message.id)
        if not (self.builds.compares_values and loading.is_needed):
            return {}
        body = encode(result)
        loaded = loading.load(body)
        if loading.change.declared.is_upcast:
            return loading.changes(body, loaded, stored)
        before = encode(loading.load_as_before(encode(stored)))
        if loading.change.has_integers_to_restore:
            before = encode(loading.change.with_integers(decode_any(before)))
        return loading.changes(before, loaded)

    def _absence_of(self, id: int) -> Problem:
        """Return the problem of a message whose class or method the new build lacks."""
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
        """Return the version in which a message was written."""
        active = self.builds.old.versions.get(message.id, 0)
        return active if message.version is None else message.version

    def _as_read_now(self, message: Message) -> Fields:
        """Return a message's plain fields as the active build's decoder gets them, after that
        build's upcasters."""
        old = self.builds.old
        fields = decode_any(message.body)
        if self._version_of(message) == old.versions.get(message.id, 0):
            return fields
        versions = message_versions(old.messages[message.id])
        removed = (name.rpartition(".")[2] for name in old.removed)
        return decode_any(encode(versions.lift(self._version_of(message), fields, removed=removed)))

    def _upcast(self, message: Message, change: ClassChange) -> list[Fields]:
        """Return the result of each upcaster that the new build has added. The last item is what
        the new decoder gets."""
        version = self._version_of(message)
        fields = decode_any(message.body)
        if version == self.builds.new.versions.get(message.id, 0):
            return [fields]
        versions = message_versions(self.builds.new.messages[message.id])
        between: list[Fields] = []
        last = versions.lift(version, fields, removed=change.droppable, between=between)
        # Leave out the results of the upcasters that the active build already had.
        known_steps = change.root.old.body["version"] - version
        return [*between[known_steps:], last]


def name_of_method(taken: Schema, old: Schema, new: Schema, removed: frozenset[str]) -> str:
    """Return the name that `removed` must list for a method of the old schema. `taken` is the part
    of its message's schema that says which actor and method take the message."""
    method = taken["method"]
    actor = old["actors"][str(taken["actor"])]
    heir = new["actors"].get(str(taken["actor"]))
    if "keyless" in actor or method in removed:
        return method
    if heir is None:  # The whole class is gone.
        return actor["name"]
    return f"{heir['name']}.{method.rpartition('.')[2]}"


def _receiver(message: dict[str, Any]) -> tuple[int, bool] | None:
    """Return the actor type that takes a message and whether it does so as a timer, or None if no
    method takes it."""
    taken = message.get("taken")
    return None if taken is None else (taken["actor"], taken["kind"] == "on_timer")
