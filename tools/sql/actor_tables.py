"""The tables of an app's state: one for each actor type, and one for each dict or Table in it.

An actor's table has its `key` and a column for each field. A dict, even inside a nested object, is
left out of the actor's table, and becomes a table of its own: `Account.orders` becomes
`Account_orders`. A dict's table has the actor's `key`, the `item_key`, and then the fields of each
value if the values are records, or else one column `value`.
"""

from collections.abc import Iterator

from attrs import frozen
from msgspec import inspect as info
from msgspec.structs import replace

from ...actors import App
from ...actors.codec.records import field_names
from ...actors.schema.routes import ActorType
from .declared_types import simplified
from .names import Names


@frozen(eq=False)
class ActorTable:
    """The table of an actor type, or of one of its dicts."""

    actor: ActorType
    kind: info.Type
    """The type of a row: the actor's class, or the dict's values."""
    path: tuple[str, ...] = ()
    """The fields that lead from the actor to the dict; empty for the actors themselves."""
    item_key: info.Type | None = None
    """The type of the dict's keys; None for the actors themselves."""

    @property
    def label(self) -> str:
        """The application's name for the table's contents."""
        return ".".join((self.actor.name, *self.path))


def actor_tables(app: App, names: Names) -> dict[str, ActorTable]:
    """The tables of an app, by name. An actor type's name takes precedence over a dict's."""
    of_actors: list[ActorTable] = []
    dicts: list[ActorTable] = []
    for actor in app.actor_types.values():
        kind = info.type_info(actor.cls)
        assert isinstance(kind, info.DataclassType)
        # msgspec lists the fields without a default first.
        fields = {declared.name: declared for declared in kind.fields}
        kind = replace(kind, fields=tuple(fields[name] for name in field_names(actor.cls)))
        of_actors.append(ActorTable(actor, _without_dicts(kind, ())))
        dicts += [
            ActorTable(actor, dict_type.value_type, path, dict_type.key_type)
            for path, dict_type in _dicts(kind, ())
        ]
    tables: dict[str, ActorTable] = {}
    for table in of_actors + dicts:
        name = "_".join((table.actor.cls.__name__, *table.path))
        cls = table.actor.cls
        label = ".".join((cls.__module__, cls.__qualname__, *table.path))
        tables[names.prefixed(name, label, is_ours=False)] = table
    return tables


def _dicts(
    kind: info.DataclassType, outer: tuple[type, ...]
) -> Iterator[tuple[tuple[str, ...], info.DictType]]:
    """Yield the dicts among the fields of a class and of its nested objects, each with its path.
    `outer` has the enclosing classes, which are not entered again.
    """
    outer = (*outer, kind.cls)
    for declared in kind.fields:
        inner = simplified(declared.type)
        if isinstance(inner, info.DictType):
            yield (declared.name,), inner
        elif isinstance(inner, info.DataclassType) and inner.cls not in outer:
            yield from (
                ((declared.name, *path), dict_type) for path, dict_type in _dicts(inner, outer)
            )


def _without_dicts(kind: info.DataclassType, outer: tuple[type, ...]) -> info.DataclassType:
    """The class without its dicts, and without nested objects that hold only dicts."""
    outer = (*outer, kind.cls)
    fields: list[info.Field] = []
    for declared in kind.fields:
        inner = simplified(declared.type)
        if isinstance(inner, info.DataclassType) and inner.cls not in outer:
            if (rest := _without_dicts(inner, outer)).fields:
                fields.append(replace(declared, type=rest))
        elif not isinstance(inner, info.DictType):
            fields.append(declared)
    return replace(kind, fields=tuple(fields))
