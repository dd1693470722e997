"""What a release would do to the mirrored tables, as warnings of `leftfold upgrade --check`.

The mirror copies actors' fields to PostgreSQL, where others may read them. So a new field *widens
access*, and a removed or retyped field may stop the mirror if a view depends on its column. This
module compares the tables of the active build with those of the new one. Tables and columns are
matched by their *labels*, which are their current and former names in the app (layout.py).

It learns what is mirrored from [mirror] in the settings, and from the records of the mirrors beside
the replica. It does not connect to PostgreSQL, so it names columns, and not the views that use
them.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from msgspec import inspect as info

from ...actors import App
from ...actors.codec.former_names import former_names_of
from ...runtime.errors import OperatorError
from ...runtime.replica.settings_file import SettingsFile
from ..history.builds import builds_for_replay, recorded_builds
from ..history.log_reader import History
from ..replicas.mirror_record import mirror_records
from ..sql.actor_tables import ActorTable
from ..sql.declared_types import simplified
from .layout import Column, Layout, ObjectTable, layouts_of, predecessors
from .object_layouts import ObjectLayouts
from .selection import Selection

TO_OMIT = "To leave it out, add {} to `omit`, and restart the mirrors before the replicas."


def mirror_warnings(history: History, active: str, app: str) -> list[str]:
    """Return the warnings for a release from the build `active` to the app in the current
    directory."""
    selections = _selections(history.directory)
    if not selections:
        return []
    records = [each for each in recorded_builds(history) if each.is_called(active) and each.sources]
    if not records:
        return ["The mirrored tables are not checked, since the log lacks the active sources."]
    try:
        builds = builds_for_replay(history, local_name=app)
        new, old = builds.local_app, builds.app_of(records[-1])
    except OperatorError as error:
        return [f"The mirrored tables are not checked. {error}"]
    sentences = (text for selection in selections for text in changes_between(old, new, selection))
    return list(dict.fromkeys(sentences))


def changes_between(old_app: App, new_app: App, selection: Selection) -> Iterator[str]:
    """Yield a sentence for each change that widens access, or may stop the mirror."""
    old, new = layouts_of(old_app), layouts_of(new_app)
    # `learning` refuses a name that has never meant anything. A name that neither build declares
    # may still be valid, as an alias that only the database remembers. So treat each given name as
    # known.
    as_given = {name: [name] for name in (*selection.classes, *selection.omitted)}
    selection = selection.learning(as_given, old + new)
    try:
        after = _mirrored(new_app, selection, new)
    except OperatorError as refusal:
        yield f"The mirror stops at this release. {refusal}"
        return
    try:
        before = _mirrored(old_app, selection, old)
    except OperatorError:  # These settings were written for the new build.
        before = {layout.name: layout for layout in selection.chosen(old)}
    object_classes = tuple(each.source.cls for each in new if isinstance(each.source, ObjectTable))
    former = predecessors(_labels(after), _labels(before))
    for name, layout in after.items():
        if name in former:
            yield from _of_table(before[former[name]], layout, object_classes)
            continue
        label = layout.labels[0]
        # Only a table with a path, which shows a field, can be left out with `omit`.
        advice = f" {TO_OMIT.format(label)}" if layout.source.path else ""
        yield f"Access widens for {label}: the mirror copies it to the new table {name}.{advice}"
    for name in sorted(before.keys() - former.values()):
        yield (
            f"The mirror drops the table {name}. If a view or anything else in PostgreSQL uses it, "
            "the mirror stops until that is dropped."
        )
    for name in sorted(set(selection.absent(new)).difference(selection.absent(old))):
        # The field's values may have moved to a new field, which the mirror refuses to publish.
        if name in selection.omitted:
            yield (
                f"The mirror omits {name}, which is gone. If its class has gained a field, the "
                "mirror stops until `omit` is updated."
            )


def _mirrored(app: App, selection: Selection, layouts: list[Layout]) -> dict[str, Layout]:
    """Return a build's mirrored tables by name. The table for the items in an attribute is left out,
    since it comes and goes with that attribute's column."""
    objects = ObjectLayouts(app, selection, layouts)
    return {layout.name: layout for layout in (*objects.of_actors, *objects.of_classes)}


def _of_table(old: Layout, new: Layout, object_classes: tuple[type, ...]) -> Iterator[str]:
    """Yield the warnings for a table that both builds have."""
    before = {column.name: column for column in old.columns}
    after = {column.name: column for column in new.columns}
    former = predecessors(_labels(after), _labels(before))
    for name, column in after.items():
        label, place = new.labels_of(column)[0], f"the column {new.name}.{name}"
        advice = TO_OMIT.format(label if column.field else new.labels[0])
        if name not in former:
            yield (
                f"Access widens for {label}: the mirror copies it to {place}, for whoever may read "
                f"that table. {advice}"
            )
            continue
        earlier = before[former[name]]
        if earlier.type.name != column.type.name:
            yield (
                f"The mirror changes the type of {place} to {column.type.name}. It creates the views "
                "that use it again if its role owns them. Any other view, policy or the like stops "
                "the mirror until it is dropped."
            )
        known = set(_nested_fields(_declared(old, earlier)))
        shown_as_ids = object_classes if column.is_reference else ()
        for path in _nested_fields(_declared(new, column), known, skipped=shown_as_ids):
            yield (
                f"Access widens for {label if column.field else new.labels[0]}.{'.'.join(path)}: "
                f"the mirror copies it into {place}. {advice}"
            )
    for name in sorted(before.keys() - former.values()):
        yield (
            f"The mirror removes the column {old.name}.{name}. A view that only shows it gets NULL. "
            "One that filters or computes with it, a policy or the like stops the mirror until it "
            "is dropped."
        )


def _selections(directory: Path) -> list[Selection]:
    """Return the selection in the settings, and the one that each running mirror was started with."""
    table = SettingsFile.find().table("mirror")
    classes, omitted = _names(table, "classes"), _names(table, "omit")
    selections = [Selection(classes, omitted, has_references=table.get("references") is True)]
    selections += (
        Selection(record.classes, record.omitted, has_references=record.has_references)
        for record in mirror_records(directory).values()
    )
    return [selection for selection in selections if selection.classes]


def _names(table: dict[str, Any], setting: str) -> tuple[str, ...]:
    match table.get(setting):
        case str(name):
            return (name,)
        case [*names]:
            return tuple(map(str, names))
        case _:
            return ()


def _labels(named: dict[str, Layout] | dict[str, Column]) -> dict[str, tuple[str, ...]]:
    return {name: each.labels for name, each in named.items()}


def _declared(layout: Layout, column: Column) -> info.Type:
    """Return the declared type of what a column shows. For a key, return a type without fields."""
    kind = simplified(layout.source.kind)
    if column.is_reference:  # It covers the whole field, with the dicts that `kind` leaves out.
        assert isinstance(layout.source, ActorTable)
        kind = info.type_info(layout.source.actor.cls)
    if isinstance(kind, info.DataclassType) and column.field:
        return next(each.type for each in kind.fields if each.name == column.field)
    return kind if column in layout.values else info.AnyType()


def _nested_fields(
    kind: info.Type,
    known: set[tuple[str, ...]] | None = None,
    path: tuple[str, ...] = (),
    skipped: tuple[type, ...] = (),
) -> Iterator[tuple[str, ...]]:
    """Yield the path to each field of the records in a JSON column, except in the `skipped` classes.
    Given the `known` paths of an earlier build, yield only the outermost paths that are new."""
    match kind := simplified(kind):
        case info.DataclassType(cls=cls, fields=fields) if cls not in skipped:
            renames = former_names_of(getattr(cls, "__origin__", cls))
            for each in fields:
                paths = [(*path, name) for name in (each.name, *renames.get(each.name, ()))]
                # `paths` has the field's current and former names, and `same` those to descend
                # under. A field that the earlier build lacks is yielded, but not entered.
                same = paths if known is None else [one for one in paths if one in known]
                if known is None or not same:
                    yield paths[0]
                if same:
                    yield from _nested_fields(each.type, known, same[0], (*skipped, cls))
        case info.UnionType(types=parts) | info.TupleType(item_types=parts):
            for part in parts:
                yield from _nested_fields(part, known, path, skipped)
        case info.CollectionType(item_type=part) | info.DictType(value_type=part):
            yield from _nested_fields(part, known, path, skipped)
        case _:
            pass
