"""The tables that mirror a build: the tables of `leftfold sql`, in lower case, each with a primary
key.

Each table and column also has *labels*: its names in the app, the current one first and then the
former ones. By these it is selected, and recognized after a release has renamed it.
"""

from collections.abc import Iterable, Mapping
from hashlib import sha256

from attrs import frozen
from msgspec import inspect as info

from ...actors import App
from ...actors.codec.former_names import former_names_of
from ..sql.actor_tables import ActorTable, actor_tables
from ..sql.declared_types import simplified
from ..sql.names import Names
from ..sql.statement import EVERYTHING
from .column_types import ColumnType, column_type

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
    """The attribute of a row that it shows; empty for the row itself, or for a key."""


@frozen
class Layout:
    """The table of a class, or of one of its dicts."""

    name: str
    source: ActorTable
    scopes: tuple[Labels, ...]
    """The labels of the class, and then the labels of each field on the way to the dict."""
    keys: tuple[Column, ...]
    """`key`; for a dict, `id`, `key` and `item_key`. The first is the primary key."""
    values: tuple[Column, ...]

    @property
    def labels(self) -> Labels:
        """The table's labels, such as `Ledger.accounts`."""
        return self.scopes[-1]

    @property
    def columns(self) -> tuple[Column, ...]:
        """All columns, in the order of a line."""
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
    return [_layout(name, source) for name, source in tables if not source.actor.is_keyless]


def predecessors(wanted: Mapping[str, Labels], stored: Mapping[str, Labels]) -> dict[str, str]:
    """Map each wanted name to the stored name that shares a label with it. Stored labels include
    the former ones, so a rollback undoes a rename."""
    found: dict[str, str] = {}
    free = dict(stored)
    for count in (1, None):  # Current labels take precedence.
        for name, labels in wanted.items():
            same = [old for old in free if not set(labels[:count]).isdisjoint(free[old][:count])]
            if same and name not in found:
                found[name] = same[0]
                del free[same[0]]
    return found


def _layout(name: str, source: ActorTable) -> Layout:
    kind, names = simplified(source.kind), Names(EVERYTHING, [])
    values: list[Column] = []
    if isinstance(kind, info.DataclassType):
        given = names.fields([each.name for each in kind.fields], name)
        for column, declared in zip(given, kind.fields, strict=True):
            if column.lower() in SYSTEM_COLUMNS:
                column = names.prefixed(f"_{column}", column, is_ours=True)
            labels = _field_labels(kind.cls, declared.name)
            values.append(Column(_folded(column), column_type(declared.type), labels, labels[0]))

    def own(column: str, declared: info.Type) -> Column:
        label = f"({column})"
        return Column(names.prefixed(column, label, is_ours=True), column_type(declared), (label,))

    keys = [own("key", info.type_info(source.actor.key))]
    if source.item_key is not None:
        keys = [own("id", info.UUIDType()), *keys, own("item_key", source.item_key)]
        values = values or [own("value", kind)]
    return Layout(_folded(name), source, _scopes(source), tuple(keys), tuple(values))


def _scopes(source: ActorTable) -> tuple[Labels, ...]:
    cls = source.actor.cls
    declared: Labels = vars(cls)["__actor__"].names
    scopes = [declared or (cls.__name__,)]
    owner = info.type_info(cls)
    for step in source.path:
        assert isinstance(owner, info.DataclassType)
        scopes.append(_joined(scopes[-1], _field_labels(owner.cls, step)))
        owner = simplified(next(each.type for each in owner.fields if each.name == step))
    return tuple(scopes)


def _field_labels(cls: type, name: str) -> Labels:
    return name, *former_names_of(getattr(cls, "__origin__", cls)).get(name, ())


def _joined(outer: Labels, inner: Iterable[str]) -> Labels:
    return tuple(f"{owner}.{name}" for name in inner for owner in outer)


def _folded(name: str) -> str:
    """Fold a name as PostgreSQL does without quotes. A long name gets a hash, since PostgreSQL
    would cut it in silence."""
    folded = name.encode().lower()
    if len(folded) <= NAME_BYTES_MAX:
        return folded.decode()
    suffix = f"_{sha256(folded).hexdigest()[:8]}"
    return folded[: NAME_BYTES_MAX - len(suffix)].decode(errors="ignore") + suffix
