"""The two builds of a release, and how each class differs between them.

"Old" is the active build and "new" the incoming one. In a rollback, "new" is therefore the earlier
code.

An *upcaster* converts stored objects to a higher version of their class, and its *inverse* takes
them back. Both belong to the later code, so a rollback runs the inverses of the "old" build.
"""

from collections.abc import Generator
from contextlib import AbstractContextManager, contextmanager
from functools import cached_property, lru_cache

import msgspec

from ...app import App
from ...message import message_versions
from ...protocol.rules import Rules
from ...schema.field_compatibility import Schema
from ...versions import Versions
from ..converting.findings import converting
from .class_change import ClassChange
from .class_traits import classes_with_code, equates_more
from .declarations import Declarations
from .module_changes import prepare_modules
from .stored_classes import StoredClass, StoredClasses, changed_classes
from .unit_changes import UnitChanges
from .way_back import WayBack


@lru_cache(2)
def _decoded(schema_json: bytes) -> Schema:
    """Decode a schema, with a cache. Several steps of one release compare the same two builds, and
    none changes a schema."""
    return msgspec.json.decode(schema_json)


class BuildPair:
    """The active App and the one that is to take over under `rules`. Both have the ids of the log."""

    def __init__(
        self,
        old: App,
        new: App,
        rules: Rules,
        *,
        is_rollback: bool,
        compares_values: bool,
        is_rollout: bool = False,
        way_back: WayBack | None = None,
    ) -> None:
        self.old = old
        self.new = new
        self.rules = rules
        self.is_rollback = is_rollback
        self.is_rollout = is_rollout
        """Whether the switch comes from restarting the replicas with `new`. A rollback may happen
        that way too, instead of by `leftfold upgrade --back`."""
        self.way_back = way_back or WayBack()
        self.compares_values = compares_values
        """Whether the rule `values_compared` applies."""
        self.old_classes = StoredClasses(_decoded(old.schema_json()), old)
        self.new_classes = StoredClasses(_decoded(new.schema_json()), new)
        self.changed = changed_classes(old, new)
        """The ids of the old classes that are gone or differ, under the keys "actor" and
        "message"."""
        self.removed = frozenset[str]() if is_rollback else new.removed
        """The names that the new build declares as removed. In a rollback it is empty, since an
        earlier build cannot have declared anything about a later build's values."""

    @cached_property
    def _sorts_sets(self) -> bool:
        return self.old.sorts_sets(self.rules)

    def converting(self) -> AbstractContextManager[None]:
        """Return the block within which the new build's upcasters and decoders must run."""
        prepare_modules(self.new, self.rules, is_rollback=self.is_older)
        makes_utc = self.new.makes_utc(self.rules)
        return converting(
            self.old_classes.schema, self.rules, sorts_sets=self._sorts_sets, makes_utc=makes_utc
        )

    @contextmanager
    def converting_back(self) -> Generator[None]:
        """Return the block within which the old build's inverses must run, and its upcasters when
        they check the inverses' results. They run as in a release of that build, even if it has
        become active through a rollback."""
        rules = self.rules
        sorts_sets = self._sorts_sets or self.new.sorts_sets(rules)
        setting = converting(
            self.new_classes.schema,
            rules,
            sorts_sets=sorts_sets,
            makes_utc=self.old.makes_utc(rules),
        )
        try:
            with self.way_back.in_active_build(), setting:
                prepare_modules(self.old, rules, is_rollback=False)
                yield
        finally:
            self.new.watch_modules(rules)

    @cached_property
    def is_older(self) -> bool:
        """Whether the new build is evidently earlier code. A refusal must then not advise changing
        that code."""
        old, new = self.old, self.new
        actors = old.actor_types.keys() & new.actor_types.keys()
        messages = old.versions.keys() & new.messages.keys()
        return (
            self.is_rollback
            or any(new.actor_types[id].version < old.actor_types[id].version for id in actors)
            or any(new.versions.get(id, 0) < old.versions[id] for id in messages)
        )

    def inverts_actor(self, id: int) -> bool:
        """Tell whether the old build's inverses lead to the new build's version of an actor class."""
        versions = self.old.actor_types[id].versions
        is_invertible = versions.can_lower_to(self.new.actor_types[id].version)
        return is_invertible and self.rules.conversions_inverted

    @cached_property
    def inverted_messages(self) -> set[int]:
        """The message classes whose inverses in the old build lead to the new build's version."""
        old, new = self.old, self.new
        if not self.rules.conversions_inverted:
            return set()
        shared = old.versions.keys() & new.messages.keys()
        return {
            id
            for id in shared
            if message_versions(old.messages[id]).can_lower_to(new.versions.get(id, 0))
        }

    def may_load_differently(self, kind: str, id: int) -> bool:
        """Return whether an "actor" or a "message" class may load other values even if its schema
        is the same: because it runs hooks or validators, or because its `==` ignores more
        fields."""
        if kind == "actor":
            old, new = self.old.actor_types[id].cls, self.new.actor_types[id].cls
        else:
            old, new = self.old.messages[id], self.new.messages[id]
        return self.compares_values and (id in self._with_code[kind] or equates_more(old, new))

    @cached_property
    def _with_code(self) -> dict[str, frozenset[int]]:
        return classes_with_code(self.new)

    def actor_change(self, id: int) -> ClassChange:
        """Compare an actor class that both builds have."""
        return self._change("actors", id, self.new.actor_types[id].versions)

    def message_change(self, id: int) -> ClassChange:
        """Compare a message class that both builds have."""
        return self._change("messages", id, message_versions(self.new.messages[id]))

    @cached_property
    def _unit_changes(self) -> UnitChanges:
        return UnitChanges.between(self.old_classes, self.new_classes, self.new)

    def _change(self, table: str, id: int, versions: Versions) -> ClassChange:
        was = StoredClass(self.old_classes, table, str(id))
        now = StoredClass(self.new_classes, table, str(id))
        declared = Declarations.of(self.removed, versions, was.body["version"])
        if table == "messages" and self.rules.all_releases_strict:
            declared = self._unit_changes.applied_to(now, declared)
        return ClassChange(
            was,
            now,
            declared,
            by_name=self.compares_values,
            refuses_draws=self.rules.sources_logged,
            restores_integers=self._restores_integers_in(was),
        )

    def _restores_integers_in(self, stored: StoredClass) -> bool:
        """Tell whether a rollback turns the whole numbers in this class back into integers. Effects
        and events are left out: an effect has to load before messages are rewritten, and an event
        is never rewritten."""
        kind = stored.body.get("taken", {}).get("kind")
        is_rewritten = not stored.is_message or kind in ("on_timer", "handler")
        return self.is_rollback and self.rules.whole_numbers_return and is_rewritten
