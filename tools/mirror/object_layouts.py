"""Which tables the stored objects get, and which of their attributes stay hidden. No I/O.

*Stored objects* are the ordinary Python objects that actors hold. The user's `Selection` names the
classes to mirror, and the attributes to *omit*, such as secrets. With --references, an actor's
field of an undeclared type shows its objects as ids instead of as JSON.

Guarantee: an omitted attribute is in no column. It is hidden in its class, in the subclasses, and
in every class of the same name. A column that would show whole objects with such an attribute is
refused.

A `Layout` describes one table, and its *labels* are its current and former names in the app
(layout.py). `ObjectLayouts` does its work when it is created:

1. It chooses the selected tables, and takes the hidden attributes out of them (`hidden`).
2. With --references, it replaces JSON columns with columns of ids (`_with_references`).
3. It adds a table for the items of each attribute's container (`_items_layouts`).
4. It checks the guarantee for the remaining columns of actors (`_refuse_whole_objects`).
"""

from collections.abc import Iterator

from attrs import define, evolve, field
from msgspec import inspect as info

from ...actors import App
from ...actors.fields.constraints import all_members
from ...actors.schema.routes import ActorType
from ...actors.undeclared.storable import kinds
from ...runtime.errors import OperatorError
from ..sql.actor_tables import ActorTable
from ..sql.declared_types import simplified
from ..sql.names import Names
from ..sql.statement import EVERYTHING
from .column_types import TEXT
from .layout import Column, Layout, ObjectTable, class_names, field_labels, items_layout
from .selection import Selection

BESIDE_FIELDS = "__pydantic_private__", "__pydantic_extra__"
"""The dicts in which a pydantic model keeps the attributes that are not its fields."""


@define(eq=False)
class ObjectLayouts:
    """The tables of one build for one selection. Creating it raises OperatorError."""

    app: App
    selection: Selection
    all: list[Layout]
    """The tables of all classes, with all fields."""
    actors: list[ActorType] = field(init=False)
    """The mirrored actor classes whose objects are followed."""
    of_actors: list[Layout] = field(init=False)
    """The tables of the selected actor classes, and of their dicts."""
    of_classes: list[Layout] = field(init=False)
    """The tables of the selected classes of stored objects."""
    of_items: list[Layout] = field(init=False)
    """For each attribute, a table for the items of the container in it. PostgreSQL gets such a
    table only once the attribute has held a container.
    """
    _hidden_fields: set[tuple[type, str]] = field(init=False)
    """The omitted fields of the actors and of their records."""

    def __attrs_post_init__(self) -> None:
        chosen = self.selection.chosen(self.all)
        # The omitted fields are those that the same classes would show if nothing were omitted.
        chosen_whole = evolve(self.selection, omitted=()).chosen(self.all)
        of_actors = [layout for layout in chosen if not layout.is_of_objects]
        omitted = _fields_in(chosen_whole) - _fields_in(chosen)
        self._hidden_fields = {(cls, name) for _, cls, name in omitted}
        self.of_classes = [
            self._without_hidden_columns(layout) for layout in chosen if layout.is_of_objects
        ]
        mirrored = dict.fromkeys(_source(layout).actor for layout in of_actors)
        # Objects are followed only if a table shows them or their ids, and only in the actor
        # classes that may hold undeclared values (`is_always`).
        is_needed = self.of_classes or self.selection.has_references
        self.actors = [actor for actor in mirrored if is_needed and actor.graph_codec.is_always]
        self.of_actors = of_actors
        if self.selection.has_references:
            converted = [self._with_references(layout) for layout in of_actors]
            self.of_actors = [layout for layout in converted if layout is not None]
        self.of_items = [*self._items_layouts()]
        self._refuse_whole_objects()

    def hidden(self, cls: type) -> frozenset[str]:
        """Return the attributes of a class that are not mirrored, and not followed."""
        fields = {name for owner, name in self._hidden_fields if issubclass(cls, owner)}
        hidden = self._omitted_attributes(cls) | fields
        # In a pydantic model, a hidden attribute that is no field would show inside one of the
        # dicts BESIDE_FIELDS, so those dicts are hidden too.
        if not hidden.issubset(kinds.stored_fields(cls)):
            return hidden.union(BESIDE_FIELDS)
        return hidden

    def _omitted_attributes(self, cls: type) -> frozenset[str]:
        """Return the attributes of a stored class that the user has omitted, under all of their
        current and former names. An actor class has none: its omitted fields are in
        `_hidden_fields`.
        """
        if "__actor__" in vars(cls):
            return frozenset()
        own_class_names = {name for base in cls.__mro__ for name in class_names(self.app, base)}
        # A label is `Class.attribute`, possibly after a module. It applies if that class has the
        # name of `cls` or of one of its bases, in whichever module.
        attributes: set[str] = set()
        for label in self.selection.omitted_labels():
            owner, _, attribute = label.rpartition(".")
            class_name = owner.rpartition(".")[2]
            if class_name in own_class_names:
                attributes.add(attribute)
        # The column of such an attribute knows the attribute's other names.
        other_names: set[str] = set()
        for layout in self.all:
            if isinstance(layout.source, ObjectTable) and layout.source.cls is cls:
                for column in layout.values:
                    if attributes.intersection(column.labels):
                        other_names.update(column.labels)
        return frozenset(attributes | other_names)

    def _without_hidden_columns(self, layout: Layout) -> Layout:
        assert isinstance(layout.source, ObjectTable)
        hidden = self.hidden(layout.source.cls)
        columns = tuple(column for column in layout.values if column.field not in hidden)
        return evolve(layout, values=columns)

    def _with_references(self, layout: Layout) -> Layout | None:
        """Give each field that may hold undeclared values a column of references, in place of its
        JSON column. Return None for the table of a dict inside such a field.
        """
        source = _source(layout)
        cls = source.actor.cls
        undeclared_fields = _undeclared_fields(cls) if source.actor in self.actors else ()
        if source.path:
            return None if source.path[0] in undeclared_fields else layout
        by_field = {column.field: column for column in layout.values}
        for name in undeclared_fields:
            if name in self.hidden(cls):
                continue
            # A dict has had a table instead of a column, so its column is new.
            column = by_field.get(name) or Column(name.lower(), TEXT, field_labels(cls, name), name)
            by_field[name] = evolve(column, type=TEXT, is_reference=True)
        return evolve(layout, values=tuple(by_field.values()))

    def _items_layouts(self) -> Iterator[Layout]:
        """Yield a table of items for each attribute of a stored class, and for each of an actor's
        columns of references. Their names avoid those of all other tables.
        """
        names = Names(EVERYTHING, [])
        for layout in self.all:
            names.spare(layout.name, layout.name)
        for layout in self.of_classes:
            assert isinstance(layout.source, ObjectTable)
            for column in layout.named_values:
                yield items_layout(layout, layout.source.cls, column, layout.name, names)
        for layout in self.of_actors:
            cls = _source(layout).actor.cls
            for column in (column for column in layout.values if column.is_reference):
                yield items_layout(layout, cls, column, f"_{layout.name}", names)

    def _refuse_whole_objects(self) -> None:
        """Raise OperatorError if a column of an actor's table may show an omitted attribute, as
        JSON of a whole object would.
        """
        classes = [each.source.cls for each in self.all if isinstance(each.source, ObjectTable)]
        classes_with_omissions = [cls for cls in classes if self._omitted_attributes(cls)]
        if not classes_with_omissions:
            return
        for layout in self.of_actors:
            source = _source(layout)
            row_type = simplified(source.kind)
            fields = row_type.fields if isinstance(row_type, info.DataclassType) else ()
            field_types = {declared.name: declared.type for declared in fields}
            for column in layout.values:
                if column.is_reference:  # It shows objects only as ids.
                    continue
                # A column without a field shows the whole row. A dict's keys are shown as well.
                value_type = field_types.get(column.field, row_type)
                shown_types = [value_type, source.item_key or info.StrType()]
                for cls in classes_with_omissions:
                    if self._shows(layout, column, shown_types, cls):
                        raise self._refusal(layout, column, cls)

    def _refusal(self, layout: Layout, column: Column, cls: type) -> OperatorError:
        """Return the error for a column that may show the omitted attributes of `cls`."""
        label = layout.labels_of(column)[0] if column.field else layout.labels[0]
        may_hold_undeclared = _source(layout).actor.graph_codec.is_always
        if may_hold_undeclared and not self.selection.has_references:
            remedy = f"Omit {label} too, or add --references."
        else:
            remedy = "Omit it too."
        return OperatorError(
            f"{label} would show the omitted attributes of {cls.__name__}. {remedy}"
        )

    def _shows(self, layout: Layout, column: Column, types: list[info.Type], cls: type) -> bool:
        """Return whether a column may show an omitted attribute of `cls`. It may if the row itself
        can be a `cls` and the column is that attribute. It also may if the column's `types`
        contain, at any depth, an undeclared value or a record that can be a `cls`.
        """
        row = simplified(_source(layout).kind)
        is_row = isinstance(row, info.DataclassType) and _may_be(row, cls)
        if is_row and column.field in self._omitted_attributes(cls):
            return True
        return any(
            isinstance(member.info, info.AnyType)
            or (isinstance(member.info, info.DataclassType) and _may_be(member.info, cls))
            for kind in types
            for member in all_members(kind)
        )


def _source(layout: Layout) -> ActorTable:
    assert isinstance(layout.source, ActorTable)
    return layout.source


def _class_of(kind: info.DataclassType) -> type:
    return getattr(kind.cls, "__origin__", kind.cls)


def _may_be(kind: info.DataclassType, cls: type) -> bool:
    """Return whether a value of this declared type may be an instance of `cls`."""
    return issubclass(cls, _class_of(kind))


def _undeclared_fields(cls: type) -> tuple[str, ...]:
    """Return the fields of an actor class that may hold undeclared values."""
    kind = info.type_info(cls)
    assert isinstance(kind, info.DataclassType)
    return tuple(
        each.name
        for each in kind.fields
        if any(isinstance(member.info, info.AnyType) for member in all_members(each.type))
    )


def _fields_in(layouts: list[Layout]) -> set[tuple[tuple[str, ...], type, str]]:
    """Return each field that the actors' tables show or lead through, as the labels of its holder,
    its class and its name.
    """
    fields: set[tuple[tuple[str, ...], type, str]] = set()
    for layout in layouts:
        if not isinstance(source := layout.source, ActorTable):
            continue
        owner = info.type_info(source.actor.cls)
        for depth, step in enumerate(source.path):
            assert isinstance(owner, info.DataclassType)
            fields.add((layout.scopes[depth], _class_of(owner), step))
            owner = simplified(next(each.type for each in owner.fields if each.name == step))
        if isinstance(row := simplified(source.kind), info.DataclassType):
            fields.update((layout.labels, _class_of(row), one.field) for one in layout.values)
    return fields
