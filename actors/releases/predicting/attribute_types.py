"""Finds an undeclared attribute that a release gives another type, as when `self.n = 0` becomes `self.n = []`.

The stored objects would keep their 0, and the new code would fail on it. No schema declares the
attribute's type, so this reads the source of the classes in both builds, to see what they assign.
Only if that has changed does it search the actors for a value that the new class would not have
made.

A class that has an upcaster with `of=` is skipped, since its author has dealt with the change. The
result is a guess from source, so it can stop a build only before its entry (screening.py).
"""

import ast
import builtins
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from types import ModuleType
from typing import Any

from attrs import Factory, define

from ...machine_state.state import State
from ...schema.routes import ActorType
from ...snapshot.writer import named
from ...undeclared.converting.object_graph import Anatomy
from ...undeclared.naming.lambdas import parsed
from ...undeclared.naming.names import Names
from ..judging.build_pair import BuildPair

DISPLAYS: dict[type, type] = {
    ast.List: list,
    ast.ListComp: list,
    ast.Dict: dict,
    ast.DictComp: dict,
    ast.Set: set,
    ast.SetComp: set,
    ast.Tuple: tuple,
    ast.JoinedStr: str,
}
"""The class of the value that each kind of literal makes."""
ABSTRACT_MODULES = ("typing", "collections.abc", "numbers")
WIDER_THAN_INT = frozenset(("float", "Decimal", "Fraction", "complex"))
"""The classes for which an `int` can stand, as in a declared field."""


@define
class Assignments:
    """The classes of the values that a class's own code assigns to one attribute. Classes are
    compared by name, and an assignment of None is ignored."""

    made: set[str] = Factory(set[str])
    """The classes of the literals and constructor calls that are assigned."""
    annotated: set[str] = Factory(set[str])
    """The classes in the attribute's annotations, and in those of the parameters that are assigned
    to it."""
    has_others: bool = False
    """Whether the attribute also gets values whose class the code does not show."""

    @property
    def classes(self) -> set[str]:
        """The names of all classes that the code shows."""
        return self.made | self.annotated

    def fits(self, cls: type) -> bool:
        """Return whether a value of this class matches one of the classes that the code shows."""
        names = {base.__name__ for base in cls.__mro__}
        if "int" in names:
            names |= WIDER_THAN_INT
        return bool(self.classes & names)

    def has_replaced(self, former: Assignments, cls: type) -> bool:
        """Return whether a stored value of this class is one that only the `former` code would have
        assigned."""
        if self.fits(cls):
            return False
        if former.fits(cls):
            return bool(self.classes - former.classes)
        # Neither build shows this class. It counts only if the former code could have assigned
        # anything, and the new code assigns only classes that it shows.
        return bool(self.made - former.made) and former.has_others and not self.has_others


Change = tuple[Assignments, Assignments]
"""The assignments of the active build, and those of the new one."""


def retyped_attributes(builds: BuildPair, state: State) -> Iterator[str]:
    """Yield the reasons to refuse this release, given the state before it."""
    for id in sorted(builds.old.actor_types.keys() & builds.new.actor_types.keys()):
        old, new = builds.old.actor_types[id], builds.new.actor_types[id]
        if not (state.actors.get(id) and new.graph_codec.may_hold_undeclared):
            continue
        # The judge upcasts the inverses' results again, which shows whatever they have missed.
        if builds.inverts_actor(id):
            continue
        changes = _changes(old, new)
        if not changes:
            continue
        for key, instance in state.actors[id].items():
            mistake = None
            # Skip an actor that cannot be read, which the judge refuses anyway.
            with suppress(Exception), builds.converting():
                converted, _ = new.graph_codec.take_over(instance, old.graph_codec)
                mistake = _mistake_in(converted, new, changes, is_rollback=builds.is_rollback)
            if mistake:
                yield f"in the stored {named(old, key)}, {mistake}"
                break


def retyping_warnings(builds: BuildPair, state: State) -> list[str]:
    """Return the findings of `retyped_attributes` as warnings, for a rollback. They are only
    guesses, and must not keep an operator from going back."""
    with suppress(Exception):  # An error in this guesswork must not end the process.
        return [f"{each[0].upper()}{each[1:]}." for each in retyped_attributes(builds, state)]
    return []


def _changes(old: ActorType, new: ActorType) -> dict[type, dict[str, Change]]:
    """Find the attributes that get a new type, by new class and attribute."""
    old_names, new_names = old.graph_codec.shapes.names, new.graph_codec.shapes.names
    old_reader, new_reader = _Reader(old_names), _Reader(new_names)
    upcast_classes = [*map(new.versions.class_upcast_from, range(old.version, new.version))]
    changes = defaultdict[type, dict[str, Change]](dict)
    for name, old_class in old_names.classes.items():
        cls = new_names.heir_of(name, old_names)
        # Skip a class that is gone, and a declared class, whose types the schema compares.
        if not isinstance(cls, type) or cls in new.graph_codec.shapes.classes:
            continue
        if issubclass(cls, tuple(filter(None, upcast_classes))):
            continue
        old_assignments = old_reader.assignments_of(old_class)
        new_assignments = new_reader.assignments_of(cls)
        for attribute in old_assignments.keys() & new_assignments.keys():
            if new_assignments[attribute].classes - old_assignments[attribute].classes:
                changes[cls][attribute] = old_assignments[attribute], new_assignments[attribute]
    return changes


def _mistake_in(
    actor: object, new: ActorType, changes: dict[type, dict[str, Change]], *, is_rollback: bool
) -> str | None:
    """Describe the first value in a converted actor that is of an attribute's former type, with the
    remedy. Return None if there is no such value."""
    anatomy = Anatomy(new.graph_codec.shapes)
    for holder in (each for each in new.graph_codec.entries_of(actor) if each.__class__ in changes):
        attributes = dict(anatomy.attributes(holder))
        for name, (was, now) in sorted(changes[holder.__class__].items()):
            value = attributes.get(name)
            if value is None or not now.has_replaced(was, value.__class__):
                continue
            owner = type(holder).__name__
            remedy = (
                f"convert it with @upcast(from_version={new.version}, of={owner}) in {new.name}, "
                "which may also leave it as it is"
            )
            if is_rollback:
                remedy = "change such values with commands or `leftfold set`"
            return (
                f"{owner}.{name} is of type {value.__class__.__name__}, and its class now gives it "
                f"{' or '.join(sorted(now.classes))}: {remedy}"
            )
    return None


class _Reader:
    """A reader of the assignments in the sources of one build."""

    def __init__(self, names: Names) -> None:
        self._names = names
        self._definitions_in = cache(self._find_definitions)

    def _find_definitions(self, module: str) -> dict[str, ast.ClassDef]:
        source = self._names.sources.get(module, "")
        return {node.name: node for node in ast.walk(parsed(source)) if type(node) is ast.ClassDef}

    def assignments_of(self, cls: type) -> dict[str, Assignments]:
        """Return the assignments to each attribute in a class and its bases."""
        found = defaultdict[str, Assignments](Assignments)
        for base in cls.__mro__:
            definition = self._definitions_in(base.__module__).get(base.__name__)
            if definition is None:
                continue
            module = self._names.modules[base.__module__]
            for name, value, annotation in _assigned_in(definition):
                # Python mangles a private name.
                if name.startswith("__") and not name.endswith("__"):
                    name = f"_{base.__name__.lstrip('_')}{name}"
                _note(found[name], value, annotation, module)
        return found


def _note(
    found: Assignments, value: ast.expr | None, annotation: ast.expr | None, module: ModuleType
) -> None:
    """Add one assignment to `found`. `value` is None for an annotation without a value."""
    found.annotated.update(_classes_in(annotation, module) if annotation else ())
    if value is None or (type(value) is ast.Constant and value.value is None):
        return
    if cls := _class_of(value, module):
        found.made.add(cls.__name__)
    else:
        found.has_others = True


Assigned = tuple[str, ast.expr | None, ast.expr | None]
"""The name of an attribute, its value and its annotation."""


def _assigned_in(definition: ast.ClassDef) -> Iterator[Assigned]:
    for member in definition.body:
        if type(member) is not ast.FunctionDef:
            for target, value, annotation in _targets_of(member):
                if type(target) is ast.Name:
                    yield target.id, value, annotation
        elif parameters := [*member.args.posonlyargs, *member.args.args, *member.args.kwonlyargs]:
            yield from _assigned_by(member, {each.arg: each.annotation for each in parameters})


def _assigned_by(method: ast.FunctionDef, parameters: dict[str, Any]) -> Iterator[Assigned]:
    """Yield a method's assignments to attributes of its first parameter, usually `self`.
    `parameters` has the annotation of each parameter. In `self.n = n`, the annotation of `n` serves
    as that of the attribute."""
    self_name = next(iter(parameters))
    for target, value, annotation in (
        each for node in ast.walk(method) for each in _targets_of(node)
    ):
        match target:
            case ast.Attribute(ast.Name(holder), name) if holder == self_name:
                given = parameters.get(value.id) if type(value) is ast.Name else None
                yield name, value, annotation or given
            case _:
                continue


def _targets_of(node: ast.AST) -> Iterator[tuple[ast.expr, ast.expr | None, ast.expr | None]]:
    """Yield each target of an assignment, with its value and its annotation."""
    if type(node) is ast.AnnAssign:
        yield node.target, node.value, node.annotation
    elif type(node) is ast.Assign:
        for target in node.targets:
            yield from ((each, value, None) for each, value in _unpacked(target, node.value))


def _unpacked(target: ast.expr, value: ast.expr) -> Iterator[tuple[ast.expr, ast.expr]]:
    if type(target) is not ast.Tuple:
        yield target, value
    elif type(value) is ast.Tuple and len(value.elts) == len(target.elts):
        yield from zip(target.elts, value.elts, strict=True)
    else:
        # The source does not show which part each target gets. `Starred` serves as an expression
        # whose class is unknown.
        yield from ((each, ast.Starred(value)) for each in target.elts)


def _class_of(value: ast.expr, module: ModuleType) -> type | None:
    """Return the class of an expression's value, or None if the expression does not show it."""
    match value:
        case ast.Constant(constant) | ast.UnaryOp(ast.USub(), ast.Constant(constant)):
            return type(constant)
        case ast.Call(function):
            found = _look_up(function, module)
            return found if isinstance(found, type) else None
        case ast.Attribute(scope) if isinstance(owner := _look_up(scope, module), type):
            # This is a member of an enum.
            return owner if type(_look_up(value, module)) is owner else None
        case _:
            return DISPLAYS.get(type(value))


def _classes_in(annotation: ast.expr, module: ModuleType) -> Iterator[str]:
    """Yield the names of the concrete classes in an annotation. No value has an abstract class as
    its own."""
    if type(annotation) is ast.BinOp:
        yield from _classes_in(annotation.left, module)
        yield from _classes_in(annotation.right, module)
        return
    found = _look_up(annotation, module)
    if isinstance(found, type) and found.__module__ not in ABSTRACT_MODULES:
        yield found.__name__


def _look_up(name: ast.expr, module: ModuleType) -> object:
    """Return what a dotted name means at the top level of a module, or None if the expression is no
    such name."""
    match name:
        case ast.Name(first):
            return vars(module).get(first, vars(builtins).get(first))
        case ast.Subscript(generic):
            return _look_up(generic, module)
        case ast.Attribute(scope, member):
            found = _look_up(scope, module)
            return vars(found).get(member) if isinstance(found, type | ModuleType) else None
        case _:
            return None
