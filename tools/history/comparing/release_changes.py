"""Reports what a past release has done to the stored actors, by class and field
(`leftfold diff --release`).

A worker process loads the state that is kept from before the release, and applies the release's
entry. The actors are compared by their encodings, since describing millions would take too long.
What a *backfill*, a job that the release starts, has done later is not included.

An actor's field goes through three forms here. It is *encoded* as msgpack, which is cheap to
compare. If the encodings differ, they are decoded to *plain* values, as JSON would hold them
(`_plain`). For the report these are *shown* with the names of enum members, and with dicts marked
as such (`_shown`). ABSENT stands for a value that one build lacks.

    python -P -m leftfold.tools.history.comparing.release_changes KEPT_DIRECTORY
"""

import gc
import os
import subprocess
import sys
from collections.abc import Iterator
from enum import StrEnum
from functools import cache
from pathlib import Path
from typing import Any

import msgspec
from attrs import Factory, define, frozen

from ....actors import App
from ....actors.codec.former_names import former_names_of
from ....actors.codec.integers import decode_untyped, encode
from ....actors.codec.json_input import type_info
from ....actors.codec.json_values import STATE, to_plain
from ....actors.codec.records import field_names
from ....actors.codec.unfolding import unfolded
from ....actors.schema.routes import ActorType
from ....runtime.errors import OperatorError
from ....runtime.replica.identity import load_identity
from ...terminal.progress_bar import waiting
from ..builds import builds_of
from ..fold import advance_to, fold
from ..log_reader import open_history
from . import worker
from .change_counts import EXAMPLES_MAX, UNKNOWN, encodings_of
from .field_alignment import FieldAlignment, record_of, records_of
from .member_names import with_member_names
from .pair_lists import mark_pairs, pair_paths
from .state_difference import ABSENT, Difference, field_differences

_decode_fields = msgspec.msgpack.Decoder(dict[str, msgspec.Raw]).decode


class Change(StrEnum):
    """What has happened to a field or to a whole actor, the likeliest mistakes first."""

    DELETED = "deleted"
    DROPPED = "dropped"
    RESET = "reset"
    """The field was reset to its default."""
    CHANGED = "changed"
    ADDED = "added"
    CREATED = "created"


@define
class FieldChange:
    """One kind of change to one field. A dropped field that held its default is not counted, and
    neither is an added field that gets its default."""

    actor: str
    field: str
    """The field's name, or empty if whole actors have changed."""
    change: Change
    actors: int = 0
    examples: list[Difference] = Factory(list[Difference])


@frozen
class ReleaseChanges:
    """The result, which `--json` prints."""

    build: str
    index: int
    migrations: list[str]
    changes: list[FieldChange]
    dropped: list[str]
    """What was dropped, as the replicas have reported it. That includes timers and other stored
    messages."""
    has_backfill: bool
    difference: str
    """Where this replay differs from what clients received; empty if it does not."""


def changes_of_release(kept: Path) -> ReleaseChanges:
    """Replay the release of the kept state in this directory. Raises OperatorError."""
    identity = load_identity(kept)
    process = worker.start(
        "release_changes", identity, Path(), subprocess.PIPE, str(kept.resolve())
    )
    with waiting("loading the kept state, and replaying the release"):
        output, errors = process.communicate()
    if process.returncode:
        raise OperatorError(f"The release cannot be replayed: {worker.error_text(process, errors)}")
    return msgspec.json.decode(output, type=ReleaseChanges)


def main() -> int:
    """Write the `ReleaseChanges`. On failure, print the error and exit with 1."""
    os._exit(worker.serve(_result(Path(sys.argv[1]))))  # Freeing each actor would take long.


def _result(directory: Path) -> Iterator[bytes]:
    history = open_history(directory)
    # The release's entry is the one after `last`, so extend the readable log by that entry.
    index = history.end = history.last + 1
    builds = builds_of(history, None)
    machine = worker.never_freed(fold(history, builds.app, index - 1, load=builds.load))
    gc.disable()  # A replica also disables the garbage collector during a release.
    old_app = machine.app
    before = encodings_of(worker.never_freed(machine.state), _keyed(old_app))
    earlier_jobs = {job.id for job in machine.state.jobs}
    advance_to(machine, history, index)
    if machine.refused_build or machine.build is None:
        raise OperatorError(f"here, its build is refused: {machine.refused_build.rstrip('.')}.")
    after = encodings_of(machine.state, _keyed(machine.app))
    tally = _Tally(old_app, machine.app, FieldAlignment.of(records_of(machine.app, _as_plain)))
    for id in before | after:
        tally.add_class(id, before.get(id, {}), after.get(id, {}))
    changes = ReleaseChanges(
        machine.build.name,
        index,
        machine.migrated,
        tally.in_order(),
        dropped=[*map(str, machine.release.drops), *machine.given_up],
        has_backfill=any(job.id not in earlier_jobs for job in machine.state.jobs),
        difference=machine.warning(),
    )
    yield msgspec.json.encode(changes)


def _keyed(app: App) -> list[int]:
    """Return the ids of the actor types, without the keyless one that stands in for functions."""
    return [id for id, actor in app.actor_types.items() if not actor.is_keyless]


def _plain(encoded: bytes | msgspec.Raw | None) -> Any:
    return to_plain(decode_untyped(bytes(encoded)), STATE) if encoded else ABSENT


def _as_plain(value: object) -> Any:
    """Return the plain form that a live value would have after being stored, so that a default can
    be compared with stored values."""
    return _plain(encode([unfolded(value)]))[0]


@cache
def _default(cls: type, name: str) -> str | None:
    """Return the `repr` of a field's plain default, or None if no default is known."""
    return record_of(cls, _as_plain)[name].default


@define
class _Tally:
    """Counts the changes between the actors of two builds."""

    old: App
    new: App
    alignment: FieldAlignment
    _changes: dict[tuple[int, str, Change], FieldChange] = Factory(
        dict[tuple[int, str, Change], FieldChange]
    )

    def add_class(self, id: int, before: dict[bytes, bytes], after: dict[bytes, bytes]) -> None:
        """Count the changes to one class. `before` and `after` have its encoded actors, by key."""
        for key, encoding in before.items():
            if key not in after:
                deleted = with_member_names(self.old, id, _plain(encoding))
                self._count(id, key, "", Change.DELETED, deleted, ABSENT)
        name_pairs: list[tuple[str, str]] = []
        if before and after:  # Otherwise one of the builds may lack the class.
            name_pairs = _field_pairs(self.old.actor_types[id], self.new.actor_types[id])
        for key, new_encoding in after.items():
            old_encoding = before.get(key)
            if old_encoding is None:
                created = with_member_names(self.new, id, _plain(new_encoding))
                self._count(id, key, "", Change.CREATED, ABSENT, created)
                continue
            # UNKNOWN stands for an actor that has no encoding to compare.
            if old_encoding == new_encoding or UNKNOWN in (old_encoding, new_encoding):
                continue
            old_fields, new_fields = _decode_fields(old_encoding), _decode_fields(new_encoding)
            for old_name, new_name in name_pairs:
                old_field, new_field = old_fields.get(old_name), new_fields.get(new_name)
                if old_field != new_field:
                    old_plain, new_plain = _plain(old_field), _plain(new_field)
                    self._add_field(id, key, old_name, new_name, old_plain, new_plain)

    def in_order(self) -> list[FieldChange]:
        kinds = [*Change]
        return sorted(
            self._changes.values(),
            key=lambda row: (kinds.index(row.change), row.actor, row.field),
        )

    def _add_field(
        self, id: int, key: bytes, old_name: str, new_name: str, old_plain: Any, new_plain: Any
    ) -> None:
        """Count one field of one actor whose encoding has changed, as dropped, added, reset or
        changed. `old_name` or `new_name` is empty if that build lacks the field. Values are
        compared by `repr`, which tells 1 from 1.0 and True.
        """
        old_shown = _shown(self.old, id, old_name, old_plain)
        new_shown = _shown(self.new, id, new_name, new_plain)
        if not new_name:
            if repr(old_plain) != _default(self.old.actor_types[id].cls, old_name):
                self._count(id, key, old_name, Change.DROPPED, old_shown, new_shown)
            return
        has_default = repr(new_plain) == _default(self.new.actor_types[id].cls, new_name)
        if not old_name:
            if not has_default:
                self._count(id, key, new_name, Change.ADDED, old_shown, new_shown)
            return
        # Aligning hides the renamed fields of nested records, and their new fields that hold
        # defaults. The field has changed only if it still differs both as stored and as shown.
        old_shown = self.alignment.aligned(old_shown, new_shown)
        differs_as_stored = repr(self.alignment.aligned(old_plain, new_plain)) != repr(new_plain)
        if differs_as_stored and repr(old_shown) != repr(new_shown):
            change = Change.RESET if has_default else Change.CHANGED
            self._count(id, key, new_name, change, old_shown, new_shown)

    def _count(
        self, id: int, key: bytes, field: str, change: Change, before: Any, after: Any
    ) -> None:
        # A deleted actor or a dropped field is shown by its old names, as in the kept state.
        app = self.old if change in (Change.DELETED, Change.DROPPED) else self.new
        if (id, field, change) not in self._changes:
            self._changes[id, field, change] = FieldChange(app.actor_types[id].name, field, change)
        row = self._changes[id, field, change]
        row.actors += 1
        if len(row.examples) < EXAMPLES_MAX:
            # The example is the first difference within the field, or else the whole field.
            path, old_value, new_value = next(
                field_differences(field, before, after), (field, before, after)
            )
            row.examples.append(
                Difference(
                    row.actor, to_plain(app.decode_key(id, key), STATE), path, old_value, new_value
                )
            )


def _shown(app: App, id: int, name: str, value: Any) -> Any:
    """Return the plain value of an actor's field as it is shown. Members of numbered enums get
    their names, and lists that stand for dicts are marked, so that they are compared by key."""
    fields = with_member_names(app, id, {name: value})
    mark_pairs(fields, [*pair_paths(fields, type_info(app.actor_types[id].cls))])
    return fields[name]


def _field_pairs(old: ActorType, new: ActorType) -> list[tuple[str, str]]:
    """Return the old and the new name of each field. A name is empty if that build lacks the
    field."""
    # The former names of both classes count: in a rollback, it is the old class that knows both
    # names of a field.
    unmatched = {
        name: {name, *former_names_of(old.cls).get(name, ())} for name in field_names(old.cls)
    }
    pairs: list[tuple[str, str]] = []
    for new_name in field_names(new.cls):
        new_aliases = {new_name, *former_names_of(new.cls).get(new_name, ())}
        matches = (name for name, old_aliases in unmatched.items() if new_aliases & old_aliases)
        old_name = next(matches, "")
        unmatched.pop(old_name, None)
        pairs.append((old_name, new_name))
    return pairs + [(name, "") for name in unmatched]
