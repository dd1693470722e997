"""Writes an actor with shared or undeclared objects as the statements of a test.

    order_2 = object.__new__(Order)
    vars(order_2).update(name="a", price=100, size=5)

This is part of the console's "Copy as pytest", which turns one step of the log into a test
(reproduction.py). No constructor could make objects that refer to each other. So the test creates
all objects empty, and then fills them, as a restart does. It asserts on what the step has changed,
since `==` cannot compare such objects.

An actor with many objects, or with one that no statement can create, is saved as a block of text
instead (actors/simulation/saved_actors.py).

A *node* is an object or a container in the actor's `Graph` (objects/graph.py), and its *referrers*
are the references that lead to it. A node gets a variable if it is an object or may be shared. Any
other container is written as a literal where it is used. A *stand-in* is an object that leftfold
stores in place of a library's, and whose `__class__` is the library's class. A value's *parts*
are its attributes and items, and it has an *identity* if it can change (objects/values.py).

Before the step, the caller asks for either `construction`, the statements, or `saved`, the block of
text. After the step, it asks for `assertions`, or for `all_assertions` if the actor is new.
"""

import re
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from enum import Enum
from functools import partial
from itertools import chain
from keyword import iskeyword
from types import MethodType
from typing import Any, Protocol

from attrs import define, field

from ...actors import App
from ...actors.codec.extensions import is_secret
from ...actors.simulation.saved_actors import saved_text
from ...actors.simulation.source import fields_of
from ...actors.undeclared.storable import kinds
from ..objects.graph import Change, Graph, Node
from ..objects.values import ABSENT, SCALAR_CLASSES, Values, is_set, labeled

NODES_MAX = 1_000
"""The most objects and containers that a test creates with statements."""
SAVED_BYTES_MAX = 8 << 20
TOO_LARGE = "The actors are too large for a test."
ASSERTIONS_MAX = 100
ASSERTED_ITEMS_MAX, ASSERTED_DEPTH_MAX = 50, 4


class Unwritable(Exception):
    """A test cannot hold this actor. The message says why."""


class Source(Protocol):
    """The text of the test (`AssertingText`)."""

    def name(self, module: str, qualified: str) -> str: ...
    def module(self, name: str) -> str: ...
    def of(self, value: Any) -> str: ...
    def assertion(self, expression: str, value: Any) -> str: ...


@define(eq=False)
class ObjectSource:
    """The statements for one actor. Its methods raise Unwritable."""

    app: App
    actor: object
    source: Source
    variables: set[str]
    """The names that the test uses, for all of its actors."""
    _graph: Graph = field(init=False)
    _names: dict[Node, str] = field(factory=dict[Node, str], init=False)
    """The variable of each node that has one."""

    def __attrs_post_init__(self) -> None:
        self._graph = Graph(Values(self.app), self.actor)

    # Before the step

    def saved(self) -> str:
        """Return the actor as the text that `Scenario.given_saved` takes."""
        if any(map(self._holds_secret, self._graph.nodes.values())):
            raise Unwritable("A test of this actor would have to contain its secrets.")
        text = saved_text(self.app.actor_type(type(self.actor)), self.actor)
        if len(text) > SAVED_BYTES_MAX:
            raise Unwritable(TOO_LARGE)
        return text

    def _holds_secret(self, node: Node) -> bool:
        """Return whether a node has a secret, directly or in a tuple or a frozen record."""
        values, seen = self._graph.values, set[int]()
        parts = [*node.attributes.values(), *chain.from_iterable(labeled(node.items))]
        for part in parts:  # It grows by the parts of tuples and frozen records.
            if type(part) in SCALAR_CLASSES or id(part) in seen:
                continue
            seen.add(id(part))
            if is_secret(part):
                return True
            if values.has_parts(part) and not values.has_identity(part):
                parts += values.attributes(part).values()
                parts += (item for _, item in labeled(values.items(part)))
        return False

    def construction(self) -> tuple[list[str], str]:
        """Return the statements that build the objects, and the expression for the actor."""
        if len(self._graph.nodes) > NODES_MAX:
            raise Unwritable(TOO_LARGE)
        values = self._graph.values
        root, *nodes = self._graph.nodes.values()  # The first node is the actor's.
        if root.referrers:
            raise Unwritable("A test cannot be written for objects that refer to their actor.")
        # First create each node that needs a variable, empty, so that any other can refer to it.
        lines: list[str] = []
        for node in nodes:
            if values.is_object(node.value) or len(node.referrers) > 1 or self._is_in_tuple(node):
                self._names[node] = self._new_variable(node)
                lines.append(f"{self._names[node]} = {self._empty(node)}")
        # Then fill them. A key has to be complete before it is hashed, so that takes two passes.
        for is_second_pass in False, True:
            for node in self._names:
                lines += self._filling(node, is_second_pass)
        cls = type(self.actor)
        arguments = ", ".join(
            f"{getattr(attribute, 'alias', attribute.name)}="
            f"{self._expression(root.attributes[attribute.name])}"
            for attribute in fields_of(cls)
            if attribute.init
        )
        return lines, f"{self._class(cls)}({arguments})"

    def _is_in_tuple(self, node: Node) -> bool:
        """Return whether a tuple or the like holds this node. The graph counts one reference for a
        tuple, even if that holds the node twice, so the node may be shared and needs a variable.
        """
        # If what the holder has there is not the node's value, it is a tuple around that value.
        return any(
            holder.get(is_attribute, label) is not node.value
            for holder, is_attribute, label in node.referrers
        )

    def _new_variable(self, node: Node) -> str:
        """Make up an unused name from the node's class and number, such as `order_book_1`."""
        words = re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", node.value.__class__.__name__).lower()
        name = f"{words}_{abs(node.number)}"
        while name in self.variables:
            name += "_"
        self.variables.add(name)
        return name

    def _empty(self, node: Node) -> str:
        """Return the expression for an empty container, or for an object without attributes. An
        object with items is an instance of a subclass of dict."""
        if not self._graph.values.is_object(node.value):
            return self._container(node.value, [])
        base = "dict" if node.items is not None else "object"
        return f"{base}.__new__({self._class(self._stored_class(node.value))})"

    def _filling(self, node: Node, is_second_pass: bool) -> Iterator[str]:
        """Yield the statements that fill an empty object or container, in one of two passes.

        The first pass sets the attributes whose values hash no object. The second pass
        sets the other attributes and adds the items. By then, the first pass has set the attributes
        from which the hashes of the keys are computed.
        """
        name, value = self._names[node], node.value
        if self._graph.values.is_object(value):
            slots = kinds.slot_owners(self._stored_class(value))
            keywords: list[str] = []
            for attribute, part in self._graph.values.all_attributes(value).items():
                needs_second_pass = self._has_object_keys(part)
                if needs_second_pass != is_second_pass:
                    continue
                can_be_keyword_argument = attribute.isidentifier() and not iskeyword(attribute)
                if can_be_keyword_argument and attribute not in slots:
                    keywords.append(f"{attribute}={self._expression(part)}")
                else:
                    yield f"object.__setattr__({name}, {attribute!r}, {self._expression(part)})"
            if keywords:
                yield f"vars({name}).update({', '.join(keywords)})"
        if node.items and is_second_pass:
            items = self._items_text(value, [*labeled(node.items)])
            if isinstance(node.items, list):
                yield f"{name}.extend({items})"
            elif self._graph.values.is_object(value):
                yield f"dict.update({name}, {items})"
            else:
                yield f"{name}.update({items})"

    def _has_object_keys(self, value: object) -> bool:
        """Return whether the expression for a value would hash an object, as a key of a dict or a
        member of a set.
        """
        values = self._graph.values
        if not values.has_parts(value) or self._graph.nodes.get(id(value)) in self._names:
            return False
        for key, item in labeled(values.items(value)):
            key_holds_object = any(True for _ in values.held_by(key))
            if key_holds_object or self._has_object_keys(item):
                return True
        return False

    def _expression(self, value: Any) -> str:
        """Return the source for a value: its variable if it has one, and otherwise a literal."""
        values, node = self._graph.values, self._graph.nodes.get(id(value))
        if node in self._names:
            return self._names[node]
        if not values.has_parts(value):
            return self._constant(value) or self.source.of(value)
        if type(value) is MethodType:
            return f"{self._expression(value.__self__)}.{value.__name__}"
        items = values.items(value)
        if items is None:
            return self.source.of(value)  # It is a record in which nothing can change.
        return self._container(value, [*labeled(items)])

    def _constant(self, value: object) -> str:
        """Return the expression for what is stored by its name, such as a module's function or
        constant, or "" for any other value. Enums and classes are left to `source.of`."""
        try:
            name = "" if isinstance(value, Enum | type) else self.app.shapes.names.name_of(value)
        except TypeError:
            return ""
        if "<" in name:  # As in "<lambda>" and "<locals>".
            raise Unwritable("A test cannot be written for a stored lambda or inner function.")
        if not name:
            return ""
        module, _, path = name.partition(":")
        return f"{self.source.module(module)}.{path}"

    def _container(self, value: Any, items: list[tuple[Any, Any]]) -> str:
        """Return the expression for a container of the same kind as `value`, with these (key, item)
        pairs.
        """
        cls, text = value.__class__, self._items_text(value, items)
        if cls in (list, dict):
            return text
        if cls is defaultdict:
            text = f"{self._expression(value.default_factory)}, {text}"
        elif cls is deque and value.maxlen is not None:
            text = f"{text}, {value.maxlen}"
        # A named tuple takes its items as separate arguments, so the brackets are removed.
        elif hasattr(value, "_fields"):
            text = text[1:-1]
        return f"{self._class(value.__class__)}({text})"

    def _items_text(self, value: object, items: list[tuple[Any, Any]]) -> str:
        """Write the items as a list, or as a dict if `value` is a mapping."""
        if is_set(value) or isinstance(value, list | tuple | deque):
            return f"[{', '.join(self._expression(item) for _, item in items)}]"
        pairs = (f"{self._expression(key)}: {self._expression(item)}" for key, item in items)
        return f"{{{', '.join(pairs)}}}"

    def _stored_class(self, value: object) -> type:
        """Return a value's real class. That of a stand-in differs from its `__class__`."""
        return type(value)

    def _class(self, cls: type) -> str:
        is_builtin = cls.__module__ == "builtins"
        return cls.__name__ if is_builtin else self.source.name(cls.__module__, cls.__qualname__)

    # After the step

    def assertions(self, actor_expression: str) -> list[str]:
        """Return the assertions on what has changed since `construction`."""
        changes = self._graph.update(None).changes
        return _first_assertions(
            partial(self._assertions_for_change, change, actor_expression) for change in changes
        )

    def all_assertions(self, actor_expression: str) -> list[str]:
        """Return the assertions on an actor that the step has created."""
        return _first_assertions(
            partial(self._assertions_for_value, f"{actor_expression}.{name}", value)
            for name, value in self._graph.root.attributes.items()
        )

    def _assertions_for_change(self, change: Change, actor_expression: str) -> list[str]:
        """Return the assertions on one changed attribute or item. Return none if the test cannot
        reach it from the actor.
        """
        (node, is_attribute, key), _, new = change
        holder = self._path(node, actor_expression)
        if holder is None or self._is_stand_in(node.value):
            return []
        if is_attribute and new is ABSENT:
            return [f"assert not hasattr({holder}, {key!r})"]
        if is_attribute:
            return self._assertions_for_value(f"{holder}.{key}", new)
        # Assert on the whole container if the item cannot be picked out well: a list's items shift,
        # a set has no subscripts, and some keys have no literal.
        if (
            isinstance(node.items, list)
            or is_set(node.value)
            or not self._is_comparable_literal(key)
        ):
            return self._assertions_for_value(holder, node.value)
        if new is ABSENT:
            return [f"assert {self.source.of(key)} not in {holder}"]
        return self._assertions_for_value(f"{holder}[{self.source.of(key)}]", new)

    def _path(self, node: Node, expression: str) -> str | None:
        """Return an expression that leads from the actor to a node, or None if the way passes
        through a set, a tuple, or a key that no literal can spell.
        """
        for holder, is_attribute, key in self._graph.path_to(node):
            is_direct = id(holder.get(is_attribute, key)) in self._graph.nodes
            if not is_direct or is_set(holder.value) or not self._is_comparable_literal(key):
                return None
            expression += f".{key}" if is_attribute else f"[{self.source.of(key)}]"
        return expression

    def _assertions_for_value(
        self, expression: str, value: Any, *, is_inner: bool = False
    ) -> list[str]:
        """Return assertions that an expression has this value. If a short literal equals the
        value, it is compared whole. Otherwise they check a container's length, or an object's class
        and its attributes. `is_inner` marks such an attribute, whose own attributes are left out.
        """
        values = self._graph.values
        if self._is_comparable_literal(value):
            return [self.source.assertion(expression, value)]
        if not values.has_parts(value):
            return [f"assert {expression} is {self._expression(value)}"]
        if not values.has_identity(value):
            return []
        if not values.is_object(value):
            return [f"assert len({expression}) == {len(value)}"]
        lines = [f"assert isinstance({expression}, {self._class(value.__class__)})"]
        if is_inner or self._is_stand_in(value):
            return lines
        for name, part in values.attributes(value).items():
            lines += self._assertions_for_value(f"{expression}.{name}", part, is_inner=True)
        return lines

    def _is_stand_in(self, value: object) -> bool:
        """Return whether an object stands in for a library's, so that its attributes are private."""
        return self._graph.values.is_object(value) and type(value) is not value.__class__

    def _is_comparable_literal(self, value: Any, depth: int = 0) -> bool:
        """Return whether a test can check a value by comparing it with a short literal. That
        excludes objects, methods, named constants, and large or deep containers."""
        values = self._graph.values
        if not values.has_parts(value):
            return not self._constant(value)
        if type(value) is MethodType or (values.has_identity(value) and values.is_object(value)):
            return False
        items = values.items(value) or []
        return (
            depth < ASSERTED_DEPTH_MAX
            and len(items) <= ASSERTED_ITEMS_MAX
            and all(
                self._is_comparable_literal(part, depth + 1)
                for pair in labeled(items)
                for part in pair
            )
        )


def _first_assertions(writers: Iterable[Callable[[], list[str]]]) -> list[str]:
    """Collect assertions up to a limit. Leave out those on a value without a name, such as a lambda."""
    lines: dict[str, None] = {}
    for write in writers:
        if len(lines) >= ASSERTIONS_MAX:
            return [*lines, "# The step has made more changes than are asserted here."]
        with suppress(Unwritable):
            lines |= dict.fromkeys(write())
    return [*lines]
