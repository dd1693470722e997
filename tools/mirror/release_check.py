"""What a release would do to the mirrored tables, as warnings of `leftfold upgrade --check`.

The mirror copies actors' fields to PostgreSQL, where others may read them. So a new field *widens
access*, and a removed or retyped field may stop the mirror if a view depends on its column. This
module compares the tables of the active build with those of the new one. Tables and columns are
matched by their *labels*, which are their current and former names in the app (layout.py).

A `Layout` describes one table. An actor class has a table with a column for each field, and each of
its dicts has a table with a row for each item. A nested record is shown as JSON in one column. So
the comparison has three levels: tables (`changes_between`), the columns of a table that both builds
have (`_of_table`), and the fields inside a JSON column that both have (`_nested_fields`).

A `Selection` says what is mirrored: the classes, and the fields to `omit` (selection.py).
The check learns this from [mirror] in the settings, and from the records of the mirrors beside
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
    old_layouts, new_layouts = layouts_of(old_app), layouts_of(new_app)
    # Let the selection learn the current and former names of what it lists, so that it matches the
    # tables of both builds. `learning` takes the aliases that a mirror has stored in PostgreSQL,
    # and refuses a name that is neither among those nor in the tables. The stored aliases are not
    # available here, so pass each name as its own alias, which refuses none.
    as_given = {name: [name] for name in (*selection.classes, *selection.omitted)}
    selection = selection.learning(as_given, old_layouts + new_layouts)
    try:
        new_tables = _mirrored(new_app, selection, new_layouts)
    except OperatorError as refusal:
        yield f"The mirror stops at this release. {refusal}"
        return
    try:
        old_tables = _mirrored(old_app, selection, old_layouts)
    except OperatorError:
        # With the old build, these settings would show an omitted attribute inside a JSON column.
        # They suit the new build, so go on with the old tables as chosen, without that check.
        old_tables = {layout.name: layout for layout in selection.chosen(old_layouts)}
    object_classes = tuple(
        layout.source.cls for layout in new_layouts if isinstance(layout.source, ObjectTable)
    )
    # For each new table that continues an old one, the name of the old table.
    old_names = predecessors(_labels(new_tables), _labels(old_tables))
    for name, layout in new_tables.items():
        if name in old_names:
            yield from _of_table(old_tables[old_names[name]], layout, object_classes)
            continue
        label = layout.labels[0]
        # Only a table with a path, which shows a field, can be left out with `omit`.
        advice = f" {TO_OMIT.format(label)}" if layout.source.path else ""
        yield f"Access widens for {label}: the mirror copies it to the new table {name}.{advice}"
    for name in sorted(old_tables.keys() - old_names.values()):
        yield (
            f"The mirror drops the table {name}. If a view or anything else in PostgreSQL uses it, "
            "the mirror stops until that is dropped."
        )
    vanished = set(selection.absent(new_layouts)) - set(selection.absent(old_layouts))
    for name in sorted(vanished):
        # The field's values may have moved to a new field, which the mirror refuses to publish.
        if name in selection.omitted:
            yield (
                f"The mirror omits {name}, which is gone. If its class has gained a field, the "
                "mirror stops until `omit` is updated."
            )


def _mirrored(app: App, selection: Selection, layouts: list[Layout]) -> dict[str, Layout]:
    """Return a build's mirrored tables by name. Raise OperatorError if one of them would show an
    omitted attribute.

    The tables for the items of containers (`objects.of_items`) are not returned. Each comes and
    goes with the column of its attribute, which gets the warning.
    """
    objects = ObjectLayouts(app, selection, layouts)
    return {layout.name: layout for layout in (*objects.of_actors, *objects.of_classes)}


def _of_table(old: Layout, new: Layout, object_classes: tuple[type, ...]) -> Iterator[str]:
    """Yield the warnings for a table that both builds have. `object_classes` are the classes of
    stored objects, which a column of references shows only as ids.
    """
    old_columns = {column.name: column for column in old.columns}
    new_columns = {column.name: column for column in new.columns}
    old_names = predecessors(_labels(new_columns), _labels(old_columns))
    for name, column in new_columns.items():
        label = new.labels_of(column)[0]
        where = f"the column {new.name}.{name}"
        # A column that shows no field, such as a dict's `value`, has no name that `omit` would
        # take. The field that it shows is then the whole dict, which has the table's label.
        field_label = label if column.field else new.labels[0]
        advice = TO_OMIT.format(field_label)
        if name not in old_names:
            yield (
                f"Access widens for {label}: the mirror copies it to {where}, for whoever may read "
                f"that table. {advice}"
            )
            continue
        old_column = old_columns[old_names[name]]
        if old_column.type.name != column.type.name:
            yield (
                f"The mirror changes the type of {where} to {column.type.name}. It creates the views "
                "that use it again if its role owns them. Any other view, policy or the like stops "
                "the mirror until it is dropped."
            )
        old_paths = set(_nested_fields(_declared(old, old_column)))
        shown_as_ids = object_classes if column.is_reference else ()
        for path in _nested_fields(_declared(new, column), old_paths, skipped=shown_as_ids):
            yield (
                f"Access widens for {field_label}.{'.'.join(path)}: "
                f"the mirror copies it into {where}. {advice}"
            )
    for name in sorted(old_columns.keys() - old_names.values()):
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
    kind = simplified(layout.source.kind)  # The type of one row.
    # The row type of an actor's table lacks the dicts that have tables of their own. A column of
    # references shows a whole field, with such dicts, so look the field up in the class itself.
    if column.is_reference:
        assert isinstance(layout.source, ActorTable)
        kind = info.type_info(layout.source.actor.cls)
    if isinstance(kind, info.DataclassType) and column.field:
        return next(each.type for each in kind.fields if each.name == column.field)
    # Otherwise a value column shows the row as a whole, as for a dict of lists.
    return kind if column in layout.values else info.AnyType()


def _nested_fields(
    kind: info.Type,
    known: set[tuple[str, ...]] | None = None,
    path: tuple[str, ...] = (),
    skipped: tuple[type, ...] = (),
) -> Iterator[tuple[str, ...]]:
    """Yield paths to the fields of the records in a JSON column, such as ("address", "city").

    It is called once for each build:

    - For the old build, `known` is None, and it yields the path of every field.
    - For the new build, `known` has those paths, and it yields only the fields that are not among
      them under any of their names. It does not enter a new field: one warning covers all of it.

    `path` leads to `kind`, in the names of the old build. The `skipped` classes are not entered.
    Each class is added to them on the way down, which ends the walk of a recursive type.
    """
    match kind := simplified(kind):
        case info.DataclassType(cls=cls, fields=fields) if cls not in skipped:
            renames = former_names_of(getattr(cls, "__origin__", cls))
            for declared in fields:
                names = declared.name, *renames.get(declared.name, ())
                paths = [(*path, name) for name in names]
                current_path = paths[0]
                if known is None:
                    yield current_path
                    old_path = current_path
                else:
                    old_path = next((option for option in paths if option in known), None)
                    if old_path is None:  # The field is new.
                        yield current_path
                        continue
                yield from _nested_fields(declared.type, known, old_path, (*skipped, cls))
        case info.UnionType(types=parts) | info.TupleType(item_types=parts):
            for part in parts:
                yield from _nested_fields(part, known, path, skipped)
        case info.CollectionType(item_type=part) | info.DictType(value_type=part):
            yield from _nested_fields(part, known, path, skipped)
        case _:
            pass
