"""Describes the PostgreSQL tables that mirror a build of the app.

They are the tables of `leftfold sql`, in lower case, each with a primary key. An actor class has a
table, and so has each of its dicts. If actors may hold objects of undeclared types, each class of
such *stored objects* has a table too, and so do the containers in them (objects/cells.py).

Each table and column also has *labels*: its names in the app, such as `Ledger.accounts`, the
current name first and then the former ones. Users select or omit it by a label, and the mirror
recognizes it by a label after a release has renamed it.

`layouts_of` builds the tables: `_layout` those of actors and their dicts, and `_class_layout` those
of stored objects. object_layouts.py adds the tables of containers with `items_layout`. `Names`,
from `leftfold sql`, hands out names that do not collide. Here it is always created for EVERYTHING,
since there is no SQL statement whose needs could narrow it.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from functools import cached_property
from hashlib import sha256

from attrs import frozen
from msgspec import inspect as info

from ...actors import App
from ...actors.codec.former_names import former_names_of
from ..objects.cells import ItemRow, named_attributes
from ..objects.values import UNNAMED, Values
from ..sql.actor_tables import ActorTable, actor_tables
from ..sql.declared_types import JSON, simplified
from ..sql.names import Names
from ..sql.statement import EVERYTHING
from .column_types import JSONB, TEXT, ColumnType, column_type

POSITION_TABLE, LONG_KEYS_TABLE = "_mirror", "_mirror_long_keys"
NAME_BYTES_MAX = 63
SYSTEM_COLUMNS = ("tableoid", "xmin", "cmin", "xmax", "cmax", "ctid")
Labels = tuple[str, ...]


@frozen
class Column:
    """A column of a mirrored table."""

    name: str
    type: ColumnType
    labels: Labels
    """The column's labels, without its table's. The labels of leftfold's own columns are in
    parentheses."""
    field: str = ""
    """The attribute that the column shows. It is empty for a key, and for a column that shows a
    dict's value as a whole.
    """
    is_reference: bool = False
    """Whether it shows an actor's field as the tables of objects would: an object as its id,
    instead of as JSON. This is the option --references.
    """


OTHERS = UNNAMED
OTHERS_COLUMN = Column(OTHERS, JSONB, (OTHERS,), OTHERS)
"""The column `_other`, with the attributes of an object that its class's code does not name."""


@frozen
class ObjectTable:
    """The table of a stored class, or of the items in one of its attributes."""

    cls: type
    path: tuple[str, ...] = ()
    """The name of the attribute whose items this table holds. It is empty for the class's own
    table."""
    kind: info.Type = JSON


@frozen
class Layout:
    """The table of a class, or of one of its dicts."""

    name: str
    source: ActorTable | ObjectTable
    scopes: tuple[Labels, ...]
    """The labels of the class, and then the labels of each field on the way to the dict. For
    example: (("Ledger",), ("Ledger.accounts",)).
    """
    keys: tuple[Column, ...]
    """The columns that identify a row: `key`, or for a dict `id`, `key` and `item_key`. The first
    is the primary key.
    """
    values: tuple[Column, ...]

    @property
    def labels(self) -> Labels:
        """The table's labels, such as `Ledger.accounts`."""
        return self.scopes[-1]

    @property
    def is_of_objects(self) -> bool:
        """Whether its rows are stored objects or their items (object_rows.py)."""
        return isinstance(self.source, ObjectTable)

    @property
    def has_others(self) -> bool:
        """Whether its last column is `_other`."""
        return bool(self.values) and self.values[-1].labels == (OTHERS,)

    @cached_property
    def fields(self) -> tuple[str, ...]:
        """The attributes that have a column of their own."""
        return tuple(column.field for column in self.named_values)

    @property
    def named_values(self) -> tuple[Column, ...]:
        """The value columns without `_other`."""
        return self.values[:-1] if self.has_others else self.values

    @property
    def columns(self) -> tuple[Column, ...]:
        """All columns, in the order in which a row is sent to PostgreSQL."""
        return self.keys + self.values

    @property
    def actor_key(self) -> Column:
        """The column `key`."""
        return self.keys[1 if self.source.path else 0]

    def labels_of(self, column: Column) -> Labels:
        """Return a column's full labels, such as `Ledger.accounts.balance`."""
        return _joined(self.labels, column.labels)


def layouts_of(app: App) -> list[Layout]:
    """The tables of all classes, with all fields."""
    names = Names(EVERYTHING, [])
    for own in (POSITION_TABLE, LONG_KEYS_TABLE):
        names.prefixed(own, f"({own})", is_ours=True)
    tables = actor_tables(app, names).items()
    # A keyless type only stands in for the actor of the app's functions, and gets no table.
    layouts = [_layout(name, source) for name, source in tables if not source.actor.is_keyless]
    # `is_always` is set for an actor class that may hold values of undeclared types.
    if not any(actor.graph_codec.is_always for actor in app.actor_types.values()):
        return layouts
    classes = Values(app).stored_classes()
    name_counts = Counter(cls.__name__ for cls in classes)
    name_counts.update(layout.labels[0] for layout in layouts)
    for cls in classes:
        # Classes that share a name are told apart by their modules.
        module = f"{cls.__module__}." if name_counts[cls.__name__] > 1 else ""
        # A former name or an alias is no label if it is some table's current name. After `import
        # Card as Account`, naming the class Account must not select Card too.
        former = (name for name in class_names(app, cls) if name not in name_counts)
        labels = tuple(module + name for name in (cls.__name__, *former))
        name = names.spare(cls.__name__, f"{cls.__module__}.{cls.__qualname__}")
        layouts.append(_class_layout(app, name, cls, labels))
    return layouts


def class_names(app: App, cls: type) -> Labels:
    """Return the name of a stored class, its former names, and then any other names under which
    the app's modules hold it.
    """
    names = app.shapes.names
    renamed = (old for old, new in names.renames.classes.items() if new == cls.__name__)
    aliases = (
        alias
        for module in names.modules.values()
        for alias, value in vars(module).items()
        if value is cls
    )
    return tuple(dict.fromkeys((cls.__name__, *renamed, *aliases)))


def items_layout(owner: Layout, cls: type, column: Column, prefix: str, names: Names) -> Layout:
    """Return the table for the items of the container in one of the owner's columns."""
    labels = owner.labels_of(column)
    scopes = (*owner.scopes, labels, tuple(f"{label}[]" for label in labels))
    id = Column("_id", ColumnType("uuid", (str,), str), ("(id)",))
    keys = id, _own_column("_holder"), _own_column("_key")
    values = [Column(name, TEXT, (name,)) for name in ItemRow._fields]
    name = _folded(names.spare(f"{prefix}_{column.name}", labels[0]))
    return Layout(name, ObjectTable(cls, (column.field,)), scopes, keys, (*values, OTHERS_COLUMN))


def _own_column(name: str) -> Column:
    return Column(name, TEXT, (f"({name.removeprefix('_')})",))


def _class_layout(app: App, name: str, cls: type, labels: Labels) -> Layout:
    """Return the table of a stored class. Its columns are text until object_rows.py has seen their
    values.
    """
    names = Names(EVERYTHING, [])
    for own in "_id", "_key", OTHERS, *SYSTEM_COLUMNS:
        names.spare(own, f"({own})")
    renames = app.shapes.names.renames.attributes
    columns: list[Column] = []
    for attribute in named_attributes(cls):
        former = (
            old
            for base in cls.__mro__
            for old, new in renames.get(base.__name__, {}).items()
            if new == attribute
        )
        its_labels = tuple(dict.fromkeys((*field_labels(cls, attribute), *former)))
        columns.append(
            Column(_folded(names.spare(attribute, attribute)), TEXT, its_labels, attribute)
        )
    keys = _own_column("_id"), _own_column("_key")
    return Layout(_folded(name), ObjectTable(cls), (labels,), keys, (*columns, OTHERS_COLUMN))


def predecessors(wanted: Mapping[str, Labels], stored: Mapping[str, Labels]) -> dict[str, str]:
    """Map each wanted name to the stored name that shares a label with it. Stored labels include
    the former ones, so a rollback undoes a rename.

    Both arguments map the names of tables, or of columns, to their labels: `wanted` for the build
    that is to be mirrored, and `stored` for the build before it.
    """
    found: dict[str, str] = {}
    unmatched = dict(stored)
    # Match by the current labels first, and then by any.
    for compared in (slice(1), slice(None)):
        for name, labels in wanted.items():
            if name in found:
                continue
            for stored_name, stored_labels in unmatched.items():
                if set(labels[compared]) & set(stored_labels[compared]):
                    found[name] = stored_name
                    break
            if name in found:
                del unmatched[found[name]]
    return found


def _layout(name: str, source: ActorTable) -> Layout:
    """Return the table of an actor class, or of one of its dicts."""
    kind, names = simplified(source.kind), Names(EVERYTHING, [])
    values: list[Column] = []
    if isinstance(kind, info.DataclassType):
        given = names.fields([each.name for each in kind.fields], name)
        for column, declared in zip(given, kind.fields, strict=True):
            if column.lower() in SYSTEM_COLUMNS:
                column = names.prefixed(f"_{column}", column, is_ours=True)
            labels = field_labels(kind.cls, declared.name)
            values.append(Column(_folded(column), column_type(declared.type), labels, labels[0]))

    def own_column(column: str, declared: info.Type) -> Column:
        """Return a column that leftfold names. A field of the same name keeps that name."""
        label = f"({column})"
        return Column(names.prefixed(column, label, is_ours=True), column_type(declared), (label,))

    keys = [own_column("key", info.type_info(source.actor.key))]
    if source.item_key is not None:  # The table shows a dict.
        keys = [own_column("id", info.UUIDType()), *keys, own_column("item_key", source.item_key)]
        values = values or [own_column("value", kind)]
    return Layout(_folded(name), source, _scopes(source), tuple(keys), tuple(values))


def _scopes(source: ActorTable) -> tuple[Labels, ...]:
    """Return the value of `Layout.scopes`, by following the path from the actor to the dict."""
    cls = source.actor.cls
    declared: Labels = vars(cls)["__actor__"].names
    scopes = [declared or (cls.__name__,)]
    owner = info.type_info(cls)
    for step in source.path:
        assert isinstance(owner, info.DataclassType)
        scopes.append(_joined(scopes[-1], field_labels(owner.cls, step)))
        owner = simplified(next(each.type for each in owner.fields if each.name == step))
    return tuple(scopes)


def field_labels(cls: type, name: str) -> Labels:
    """Return the name of a record's field, and then its former ones."""
    return name, *former_names_of(getattr(cls, "__origin__", cls)).get(name, ())


def _joined(outer: Labels, inner: Iterable[str]) -> Labels:
    """Return every combination `owner.name`. The one with both current names comes first."""
    return tuple(f"{owner}.{name}" for name in inner for owner in outer)


def _folded(name: str) -> str:
    """Fold a name as PostgreSQL does without quotes. A long name gets a hash, since PostgreSQL
    would cut it in silence."""
    folded = name.encode().lower()
    if len(folded) <= NAME_BYTES_MAX:
        return folded.decode()
    suffix = f"_{sha256(folded).hexdigest()[:8]}"
    return folded[: NAME_BYTES_MAX - len(suffix)].decode(errors="ignore") + suffix
