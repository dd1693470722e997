"""The two builds of a release, and how each class differs between them."""

from contextlib import AbstractContextManager

import msgspec

from ....app import App
from ....message import message_versions
from ....protocol.rules import Rules
from ....versions import Versions
from ..converting.findings import converting
from .class_change import ClassChange
from .declarations import Declarations
from .stored_classes import StoredClass, StoredClasses, changed_classes


class BuildPair:
    """The active App and the one that is to take over under `rules`. Both have the ids of the log."""

    def __init__(self, old: App, new: App, rules: Rules, *, is_rollback: bool) -> None:
        self.old = old
        self.new = new
        self.is_rollback = is_rollback
        self.old_classes = StoredClasses(msgspec.json.decode(old.schema_json()), old)
        self.new_classes = StoredClasses(msgspec.json.decode(new.schema_json()), new)
        self.changed = changed_classes(old, new)
        self.removed = frozenset[str]() if is_rollback else new.removed
        """What the new build lets go. An earlier build knows nothing of the values of a later one."""
        self._rules = rules
        self._sorts_sets = old.sorts_sets(rules)

    def converting(self) -> AbstractContextManager[None]:
        """The setting in which the new build's upcasters and decoders run."""
        return converting(self.old_classes.schema, self._rules, sorts_sets=self._sorts_sets)

    def actor_change(self, id: int) -> ClassChange:
        """The change of an actor class that both builds have."""
        return self._change("actors", id, self.new.actor_types[id].versions)

    def message_change(self, id: int) -> ClassChange:
        """The change of a message class that both builds have."""
        return self._change("messages", id, message_versions(self.new.messages[id]))

    def _change(self, table: str, id: int, versions: Versions) -> ClassChange:
        was = StoredClass(self.old_classes, table, str(id))
        now = StoredClass(self.new_classes, table, str(id))
        return ClassChange(was, now, Declarations.of(self.removed, versions, was.body["version"]))
