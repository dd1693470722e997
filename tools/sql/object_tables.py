"""The tables of the objects in all actors: one for each class, and one for each container attribute.

An actor may hold ordinary Python objects, whose attributes no annotation declares. Each class of
such objects gets a table with a row for each object, and each attribute that holds a list, a dict
or a set gets a table of its items. objects/cells.py shows an example.

Only the values say which of these tables exist and what types their columns have. So when a
statement names a table that is not one of the declared ones, the actors' objects have to be walked.
"""

from collections.abc import Iterator, Sequence
from decimal import Decimal
from typing import Any

from attrs import define, field
from msgspec import inspect as info

from ...actors.fields.constraints import all_members
from ...actors.machine.machine import Machine
from ...actors.schema.routes import ActorType, decode_key
from ..objects.cells import NUMBERS, Cells, ItemRow, Json, as_plain, classes_of, named_attributes
from ..objects.graph import Graph, Node
from ..objects.values import Values, labeled
from .columns import Converter, strings
from .declared_types import JSON
from .names import Names
from .numbers import Array, pa
from .statement import EVERYTHING

Instance = tuple[Cells, Node]
"""One object: the `Cells` of its actor, which turn values into the cells of rows, and the object's
node in that actor's graph.
"""


@define(eq=False)
class ObjectTables:
    """Loads the tables for one statement."""

    machine: Machine
    converter: Converter
    _instances: dict[type, list[Instance]] = field(factory=dict[type, list[Instance]], init=False)

    def load(self, names: Names, *, is_listing: bool) -> dict[str, Any]:
        """Return the Arrow tables that the statement reads. With `is_listing`, there is no
        statement and the user wants a list of the tables, so return all that have rows.
        """
        values = Values(self.machine.app)
        tables: dict[str, Any] = {}
        if not is_listing:
            self._instances = {cls: [] for cls in values.stored_classes()}
        for actor in self.machine.app.actor_types.values():
            if not actor.is_keyless and self._may_hold_needed(actor, is_listing):
                self._walk(actor, values)
        needs = EVERYTHING if is_listing else self.converter.needs
        # All classes get their names first, so that no table of items takes a class's name.
        named = [(self._table_name(cls, names), cls) for cls in self._instances]
        for name, cls in named:
            instances = self._instances[cls]
            if needs.table(name):
                tables[name] = self._class_table(name, cls, instances)
            for attribute in _attributes(cls, instances):
                table = names.spare(f"{name}_{attribute}", f"the items of {name}.{attribute}")
                if not needs.table(table):
                    continue
                if is_listing and not any(_containers(instances, attribute)):
                    continue
                tables[table] = self._items_table(table, attribute, instances)
        return tables

    def _may_hold_needed(self, actor: ActorType, is_listing: bool) -> bool:
        """Return whether the actors of this type must be walked.

        A type that is always stored as a graph of objects may hold anything. A type whose fields
        are all declared may have a million small actors, so it is walked only if the statement
        names a table that begins like one of the classes that it declares.
        """
        if actor.graph_codec.is_always:
            return True
        if is_listing:
            return False
        wanted = self.converter.needs.tables
        declared = [
            each.cls
            for each in (member.info for member in all_members(info.type_info(actor.cls)))
            if isinstance(each, info.DataclassType) and isinstance(each.cls, type)  # pyright: ignore
        ]
        subclasses = self.machine.app.shapes.names.subclasses
        classes = [*declared, *(each for cls in declared for each in subclasses(cls))]
        # The actor's own table of objects begins with an underscore (`_table_name`), since its
        # plain name is taken by its declared table.
        prefixes = tuple(f"_{cls.__name__}".lower() for cls in classes if cls is actor.cls)
        prefixes += tuple(cls.__name__.lower() for cls in classes if cls is not actor.cls)
        return wanted is None or any(
            name.startswith(prefixes) or name.lstrip("_").startswith(prefixes) for name in wanted
        )

    def _walk(self, actor: ActorType, values: Values) -> None:
        """Add the objects in all actors of this type to `_instances`."""
        self._instances.setdefault(actor.cls, [])
        for key, instance in self.machine.state.actors[actor.id].items():
            graph = Graph(values, instance)
            cells = Cells.of_actor(graph, actor.name, decode_key(actor.key, key))
            for node in graph.nodes.values():
                if values.is_object(node.value):
                    self._instances.setdefault(node.value.__class__, []).append((cells, node))

    def _table_name(self, cls: type, names: Names) -> str:
        label = f"the objects of {cls.__module__}.{cls.__qualname__}"
        if "__actor__" in vars(cls):
            return names.spare(f"_{cls.__name__}", label)
        return names.prefixed(cls.__name__, label, is_ours=True)

    def _class_table(self, label: str, cls: type, instances: list[Instance]) -> Any:
        names, attributes = self.converter.names(), _attributes(cls, instances)
        id_name, key_name = (names.spare(name, name) for name in ("_id", "_key"))
        columns = {
            id_name: strings([cells.id_of(node) for cells, node in instances]),
            key_name: strings([cells.key for cells, _ in instances]),
        }
        for name, attribute in zip(names.fields(attributes, label), attributes, strict=True):
            if self.converter.needs.column(name):
                values = [cells.of_attribute(node, attribute) for cells, node in instances]
                columns[name] = self._column(name, values, label)
            else:
                columns[name] = pa.nulls(len(instances))
        return pa.table(columns)

    def _items_table(self, label: str, attribute: str, instances: list[Instance]) -> Any:
        holders, keys, rows = list[str](), list[str](), list[ItemRow]()
        for cells, node, container in _containers(instances, attribute):
            new_rows = [
                row for key, item in labeled(container.items) for row in cells.item_rows(key, item)
            ]
            holders += [cells.id_of(node)] * len(new_rows)
            keys += [cells.key] * len(new_rows)
            rows += new_rows
        columns = {"_holder": strings(holders), "_key": strings(keys)}
        for at, name in enumerate(ItemRow._fields):
            columns[name] = self._column(name, [row[at] for row in rows], label)
        return pa.table(columns)

    def _column(self, name: str, cells: Sequence[Any], table: str) -> Array:
        """Convert cells to their common type, or else to JSON."""
        classes, label = classes_of(cells), f"{table}.{name}"
        if not classes:
            return pa.nulls(len(cells))
        if len(classes) == 1 and Json not in classes:
            return self.converter.column(name, info.type_info(classes.pop()), cells, label)
        if classes <= NUMBERS:
            return self.converter.column(name, info.type_info(int | float | Decimal), cells, label)
        return self.converter.column(name, JSON, [*map(as_plain, cells)], label)


def _attributes(cls: type, instances: list[Instance]) -> list[str]:
    """Return the attributes in the order in which the objects have them, and then the others that the
    class's code names."""
    present = dict[str, Any]()
    for _, node in instances:
        present |= node.attributes
    return [*dict.fromkeys((*present, *named_attributes(cls)))]


def _containers(instances: list[Instance], attribute: str) -> Iterator[tuple[Cells, Node, Node]]:
    """Yield each instance whose attribute holds a container, with that container's node."""
    for cells, node in instances:
        if container := cells.container_in(node, attribute):
            yield cells, node, container
