"""Rewrites the stored messages whose bytes would mean something else to a later build.

A message is stored as it was written, which causes two problems for a timer that waits through
several releases. If one release removes the argument `note`, and a later one adds a new `note`, the
timer would hand its old value to the new argument. And if the timer is older than the argument
`fee=0`, it has no value for it, and would silently follow a change to `fee=5`.

From cluster version 11 on, a release prevents both. It takes a removed field out of the stored
messages, at any depth. And before a default changes, it writes the old default into the messages
that lack the field.

Retained events and stored answers are read by clients, each with its own defaults. So no defaults
are written into them, and fields are removed from them only in a strict release. A rollback leaves
them whole, in case the withdrawn release comes back, and former_events.py keeps any other release
from misreading them.

`MessageRewrites.plan` finds the changes in the old state, and `apply` makes them in the new one. A
*part* of the state (inventory.py) takes one of two routes. Messages that a handler will get, such
as timers, are *rewritten*: they are first made explicit as the active build reads them
(`as_meant`), and then lose the fields that the new class lacks. Messages that clients read are only
*stripped* of the fields that this release removes.
"""

from collections.abc import Callable
from functools import cached_property, lru_cache, partial
from typing import Any

from attrs import Factory, define

from ...codec.integers import decode_any, encode
from ...codec.message_sizes import outside_bytes_max
from ...codec.records import GIVEN
from ...codec.unions import TAG
from ...machine_state.state import State
from ...message import message_versions
from ...schema.field_compatibility import names_of
from ...versions import Fields
from ..converting.stored_messages import Message
from .build_pair import BuildPair
from .class_change import ClassChange
from .class_traits import changes_defaults, fixed_defaults
from .inventory import PARTS, Part
from .nested_records import RecordFinder
from .stored_classes import StoredClass

REMEMBERED_MAX = 10_000
"""The size of the caches of results. Many timers and events have the same message."""


@define(eq=False)
class MessageRewrites:
    """What one release does to the bytes of the stored messages."""

    builds: BuildPair
    _rewriters: dict[int, _Rewriter | None] = Factory(dict[int, "_Rewriter | None"])
    _planned: list[tuple[Part, Any, list[Message | None]]] = Factory(
        list[tuple[Part, Any, list[Message | None]]]
    )
    _replaced: dict[Part, list[tuple[Any, Message]]] = Factory(
        dict[Part, list[tuple[Any, Message]]]
    )

    def as_meant(self, message: Message) -> Message:
        """Return a message with exactly the fields that the active build reads in it."""
        rewriter = self._rewriter_for(message.id)
        if rewriter is None:
            return message
        return _unless_unreadable(rewriter.as_meant, message) or message

    def plan(self, state: State) -> None:
        """Find the messages to rewrite in the state of the old build, without changing it."""
        builds = self.builds
        is_strict_release = builds.new.is_strict_under(builds.rules) and not builds.is_rollback
        with builds.converting():
            for part in PARTS:
                if part.rewrite is not None and not part.is_empty(state):
                    self._plan_rewrites(part, state)
                elif part.replace is not None and is_strict_release and builds.changed["message"]:
                    self._plan_replacements(part, state)

    def _plan_rewrites(self, part: Part, state: State) -> None:
        cached_rewrite = lru_cache(REMEMBERED_MAX)(self._rewritten)
        suspects = set(filter(self._rewriter_for, part.classes(self.builds.old_classes.schema)))
        if not suspects:
            return
        for thing, messages in part.items(state, suspects):
            results = [cached_rewrite(message) for message in messages]
            if any(results):
                self._planned.append((part, thing, results))

    def _plan_replacements(self, part: Part, state: State) -> None:
        changed = part.classes(self.builds.old_classes.schema) & self.builds.changed["message"]
        strippers = {
            id: lru_cache(REMEMBERED_MAX)(partial(_unless_unreadable, rewriter.stripped))
            for id in changed
            if (rewriter := self._rewriter_for(id)) and rewriter.lost_names
        }
        if not strippers:
            return
        for thing, (message,) in part.items(state, strippers):
            if stripped := strippers[message.id](message):
                self._replaced.setdefault(part, []).append((thing, stripped))

    def apply(self, state: State) -> None:
        """Carry out the planned rewrites, on those messages that the new build's state still
        has."""
        for part, thing, messages in self._planned:
            assert part.rewrite is not None
            part.rewrite(state, thing, messages)
        for part, things in self._replaced.items():
            assert part.replace is not None
            part.replace(state, things)
        self._planned.clear()
        self._replaced.clear()

    def _rewritten(self, message: Message) -> Message | None:
        rewriter = self._rewriter_for(message.id)
        return rewriter and _unless_unreadable(rewriter.rewritten, message)

    def _rewriter_for(self, id: int) -> _Rewriter | None:
        if id not in self._rewriters:
            self._rewriters[id] = self._new_rewriter(id)
        return self._rewriters[id]

    def _new_rewriter(self, id: int) -> _Rewriter | None:
        """Make the rewriter of a message class, or return None if its messages need none."""
        builds = self.builds
        if id not in builds.old.messages or id not in builds.new.messages:
            return None
        if id in builds.inverted_messages:
            return None
        pins_defaults = changes_defaults(builds.old.messages[id], builds.new.messages[id])
        if not pins_defaults and id not in builds.changed["message"]:
            return None
        rewriter = _Rewriter(
            builds.message_change(id),
            builds.old.removed,
            pins_defaults,
            outside_bytes_max(builds.rules),
        )
        return rewriter if rewriter.changes_any or rewriter.changed_names else None


@define(eq=False, slots=False)
class _Rewriter:
    """The rewriter of one class's messages."""

    change: ClassChange
    removed_earlier: frozenset[str]
    """The names that the active build lists as removed."""
    pins_defaults: bool
    """Whether a default changes, so that the old one has to be written into the messages."""
    bytes_max: int

    @property
    def changes_any(self) -> bool:
        """Whether a message may change even if it has no field that comes or goes."""
        return self.pins_defaults or self.change.has_integers_to_restore

    @cached_property
    def changed_names(self) -> set[bytes]:
        """The names of the fields that come or go, encoded as msgpack. A body that contains none of
        these bytes needs no decoding, and most do not."""
        added = (_names_in(new) - _names_in(old) for old, new in self.change.class_pairs)
        return {*map(encode, self.lost_names.union(*added))}

    @cached_property
    def lost_names(self) -> set[str]:
        """The fields that go, at any depth."""
        names = set(self.change.droppable if self.change.declared.is_upcast else ())
        return names.union(
            *(_names_in(old) - _names_in(new) for old, new in self.change.class_pairs)
        )

    def as_meant(self, message: Message) -> Message:
        """Return the message as the active build reads it: in that build's version, without the
        fields that it ignores, and with its defaults if one of them changes. If no field changes,
        return the very same object, which `rewritten` relies on."""
        if not self._may_change(message):
            return message
        versions = message_versions(self._old.root.cls)
        fields = decode_any(message.body)
        if self._version_of(message) != versions.current:
            removed = (name.rpartition(".")[2] for name in self.removed_earlier)
            lifted = versions.lift(self._version_of(message), fields, removed=removed)
            fields = decode_any(encode(lifted))
        count = self._old.remove_unknown(fields)
        if self.pins_defaults:
            count += self._old.add_defaults(fields)
        # The active build reads those integers as the same numbers, so the meaning stays.
        if self.change.has_integers_to_restore:
            fields = self.change.with_integers(fields)
            if encode(fields) != message.body:
                count += 1
        return Message(message.id, versions.current, encode(fields)) if count else message

    def rewritten(self, message: Message) -> Message | None:
        """Return the message for the new build, or None if its bytes can stay."""
        if not self._may_change(message):
            return None
        meant = self.as_meant(message)
        fields = self._for_new_class(meant)
        if self._new.remove_unknown(fields) or meant is not message:
            return Message(message.id, self._new.version, encode(fields))
        return None

    def stripped(self, message: Message) -> Message | None:
        """Return the message without the lost fields, or None if it has none of them."""
        fields = self._for_new_class(message)
        if not self._new.remove_unknown(fields, among=self.lost_names):
            return None
        body = encode(fields)
        if len(body) > max(len(message.body), self.bytes_max):
            return None  # An upcaster has made it too large to be sent.
        return Message(message.id, self._new.version, body)

    def _for_new_class(self, message: Message) -> Fields:
        """Return the plain fields of a message, upcast to the new build's version."""
        fields = decode_any(message.body)
        version = self._version_of(message)
        if version == self._new.version:
            return fields
        versions = message_versions(self._new.root.cls)
        return decode_any(encode(versions.lift(version, fields, removed=self.change.droppable)))

    def _may_change(self, message: Message) -> bool:
        is_upcast = self._version_of(message) != self._new.version
        has_name = any(name in message.body for name in self.changed_names)
        return is_upcast or self.changes_any or has_name

    def _version_of(self, message: Message) -> int:
        return self._old.version if message.version is None else message.version

    @cached_property
    def _old(self) -> _Editor:
        return _Editor(self.change.root.old)

    @cached_property
    def _new(self) -> _Editor:
        return _Editor(self.change.root.new)


class _Editor:
    """An editor that changes the plain objects of one class in place. Each method returns its
    number of changes."""

    def __init__(self, root: StoredClass) -> None:
        self.root = root
        self.version: int = root.body["version"]
        self._finder = RecordFinder(root)
        # Classes are found by their key in the schema, and "" stands for the root.
        self._classes = {"": root} | {key: root.nested(key) for key in root.excerpt()["classes"]}
        # Besides its fields, a record may have a union's tag, and a pydantic model's list of the
        # fields that were given.
        self._known = {key: {TAG, GIVEN, *_names_in(each)} for key, each in self._classes.items()}

    def remove_unknown(self, fields: Fields, among: set[str] | None = None) -> int:
        """Delete the fields that the class lacks, at any depth, or only those `among` these."""
        count = 0
        for key, record in self._records_in(fields):
            unknown = record.keys() - self._known[key]
            if among is not None:
                unknown &= among
            for name in unknown:
                del record[name]
                count += 1
        return count

    def add_defaults(self, fields: Fields) -> int:
        """Write the default of each missing field, under the oldest name, which messages use."""
        count = 0
        for key, record in self._records_in(fields):
            for names, default in self._defaults[key]:
                if record.keys().isdisjoint(names):
                    record[names[-1]] = default
                    count += 1
        return count

    @cached_property
    def _defaults(self) -> dict[str, list[tuple[list[str], object]]]:
        """The names and the default of each field that has a default, by class."""
        found: dict[str, list[tuple[list[str], object]]] = {}
        for key, owner in self._classes.items():
            defaults = fixed_defaults(owner.cls)
            fields = (field for field in owner.body["fields"] if field["name"] in defaults)
            found[key] = [(names_of(field), defaults[field["name"]]) for field in fields]
        return found

    def _records_in(self, fields: Fields) -> list[tuple[str, Fields]]:
        found = [("", fields)]
        if self._finder.fields:
            nested = self._finder.records_in(fields)
            found += ((key, record) for key, records in nested.items() for record in records)
        return found


def _unless_unreadable(
    rewrite: Callable[[Message], Message | None], message: Message
) -> Message | None:
    """Rewrite a message, or return None if it cannot be read. The judge refuses or gives up such a
    message."""
    try:
        return rewrite(message)
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (an upcaster may raise anything)
        return None


def _names_in(owner: StoredClass) -> set[str]:
    return {name for field in owner.body["fields"] for name in names_of(field)}
