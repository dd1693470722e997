"""Refuses methods that would not get the calls that their author expects, or whose writes would be lost.

A method's *mark* is what a decorator such as `@command` records on the function. There
are four mistakes, each with its own `_check_...` function:

- another decorator wraps a marked method, and hides its mark;
- a handler compares the result of `Account.at(key)` with None;
- a query assigns to an attribute of its actor;
- a decorator looks among the keywords for an argument that arrives by position.

These checks may read the source, so they apply only to new code, and nothing replicated depends on
them. Each looks at the compiled code first, since parsing a module takes much longer.
"""

import ast
import gc
from collections import Counter
from collections.abc import Iterable, Iterator
from inspect import CO_VARKEYWORDS, unwrap
from opcode import opmap
from types import FunctionType
from typing import Any

from ... import _native
from ...access.function_source import definition_of, variables_of
from ...actor import Declaration, Mark, Method
from ...app_modules.opaque_objects import members_of
from ..notices.app_warnings import Place
from ..notices.refusals import refuse_new_code
from ..reading.app_code import syntax_of

ASSIGNMENTS = frozenset((opmap["STORE_ATTR"], opmap["DELETE_ATTR"]))
NONE_TESTS = frozenset(code for name, code in opmap.items() if name.endswith(("_NONE", "IS_OP")))
"""The opcodes to which `is None` and `is not None` may compile."""
READERS = frozenset(("get", "pop", "setdefault", "items", "values"))
"""The methods of a dict that raise no error if a keyword argument is missing from it."""
WRAPPERS_MAX = 8
"""How many levels of wrappers are searched for a hidden mark."""


def check_marked_methods(cls: type, declared: Declaration) -> None:
    """Check an actor class of either style, or the class that hosts an App's functions."""
    for base in cls.__mro__:
        for name, value in members_of(base).items():
            if not name.startswith("__"):
                _check_mark_is_visible(cls, name, value, declared)
    for method in declared.methods:
        _check_tests_for_actors(method)
        if method.kind == "query":
            _check_assigns_nothing(method)
        if method.as_handler:  # The method takes ordinary arguments, and not a message.
            _check_wrappers(method)


def _check_mark_is_visible(cls: type, name: str, value: object, declared: Declaration) -> None:
    """Refuse a class member that wraps a marked method, but does not pass the mark on."""
    if isinstance(value, _native.Method) or _is_marked(value) or not _may_wrap(value):
        return
    hidden = next((each for each in _wrapped_by(value) if each.__name__ == name), None)
    if hidden and all(method.name.rpartition(".")[2] != name for method in declared.methods):
        refuse_new_code(
            f"A decorator hides the mark of {cls.__qualname__}.{name}, which would become an "
            "ordinary method",
            "Put leftfold's decorator outermost, and give any wrapper `@functools.wraps`",
            at=hidden,
        )


def _is_marked(value: object) -> bool:
    return isinstance(value, FunctionType) and isinstance(vars(value).get("__leftfold__"), Mark)


def _may_wrap(value: object) -> bool:
    """Return whether a value could be what a decorator has returned in place of a function."""
    if isinstance(value, FunctionType):
        return value.__closure__ is not None
    return isinstance(value, property | classmethod) or (
        callable(value) and not isinstance(value, type)
    )


def _wrapped_by(wrapper: object) -> Iterator[FunctionType]:
    """Yield the marked functions that a decorator's result holds, through any further decorators."""
    level = [wrapper]
    for _ in range(WRAPPERS_MAX):
        level = [inner for outer in level for inner in _held_by(outer)]
        yield from (each for each in level if isinstance(each, FunctionType) and _is_marked(each))
        level = [each for each in level if _may_wrap(each)]


def _held_by(wrapper: object) -> list[object]:
    """Return the objects that a wrapper refers to: a function's closure variables, or any other
    object's attributes."""
    if isinstance(wrapper, FunctionType):
        return gc.get_referents(*wrapper.__closure__ or ())
    if isinstance(wrapper, _native.Method):
        return []
    return [*gc.get_referents(wrapper), *getattr(wrapper, "__dict__", {}).values()]


def _check_tests_for_actors(method: Method) -> None:
    """Refuse a test of the result of `at` for None. `at` never returns None, so the handler would
    conclude that an actor exists for every key."""
    function: Any = unwrap(method.function)
    code = getattr(function, "__code__", None)
    if not code or "at" not in code.co_names:
        return
    opcodes = code.co_code[::2]  # Each opcode is followed by one byte of argument.
    if NONE_TESTS.isdisjoint(opcodes):
        return
    definition = syntax_of(function)
    if not definition:
        return
    nodes = [*_own_nodes(definition)]
    assigned_names = (
        node.id for node in nodes if isinstance(node, ast.Name) and type(node.ctx) is ast.Store
    )
    # A tested variable stands for its assigned value if it is bound only once, as in `account =
    # Account.at(key)` followed by `if account is None`.
    binding_counts = Counter(
        [*assigned_names, *(node.arg for node in nodes if isinstance(node, ast.arg))]
    )
    assigned_values = {
        node.targets[0].id: node.value
        for node in nodes
        if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name)
    }
    for node in nodes:
        match node:
            case ast.Compare(tested, [ast.Is() | ast.IsNot()], [ast.Constant(None)]):
                if isinstance(tested, ast.Name) and binding_counts[tested.id] == 1:
                    tested = assigned_values.get(tested.id, tested)
                if name := _class_of_lookup(tested, function):
                    refuse_new_code(
                        f"{method.name} compares the result of {name}.at with None, which it never is",
                        f"Test `{name}.exists(key)`",
                        at=Place(function.__code__.co_filename, node.lineno),
                    )
            case _:
                pass


def _class_of_lookup(node: ast.AST, function: FunctionType) -> str:
    """Return the name of the actor class on which this node calls `at`; empty if it does something
    else."""
    match node:
        case ast.Call(ast.Attribute(ast.Name(name), "at")):
            is_actor = _native.ActorBase in getattr(variables_of(function).get(name), "__mro__", ())
            return name if is_actor else ""
        case _:
            return ""


def _check_assigns_nothing(query: Method) -> None:
    """Refuse a query that assigns or deletes an attribute of `self`."""
    function: Any = unwrap(query.function)
    # A *keyless* query is a function of the App, which has no `self`.
    if vars(query.message).get("__is_keyless__") or not isinstance(function, FunctionType):
        return
    code = function.__code__
    opcodes = code.co_code[::2]
    if ASSIGNMENTS.isdisjoint(opcodes):
        return
    definition = definition_of(function)
    if not definition:
        return
    for node in _own_nodes(definition):
        is_assigned = isinstance(node, ast.Attribute) and not isinstance(node.ctx, ast.Load)
        if is_assigned and _is_name(node.value, code.co_varnames[0]):
            refuse_new_code(
                f"The query {query.name} assigns to `{ast.unparse(node)}`, and queries store nothing",
                "Make it a @command or a method without a decorator, or use a local variable",
                at=Place(code.co_filename, node.lineno),
            )


def _own_nodes(node: ast.AST) -> Iterator[Any]:
    """Yield the nodes of a function, except for those of the classes that it defines."""
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.ClassDef):
            yield child
            yield from _own_nodes(child)


def _is_name(node: object, name: str) -> bool:
    return isinstance(node, ast.Name) and node.id == name


def _check_wrappers(method: Method) -> None:
    """Refuse a decorator that looks for an argument only among the keywords. A message does not say
    which arguments its sender has named, so they arrive by position."""
    wrapper: Any = method.function
    if not hasattr(wrapper, "__wrapped__"):
        return
    fields: Iterable[Any] = vars(method.message)["__attrs_attrs__"]
    positional = [field.name for field in fields if not field.kw_only]
    while positional and isinstance(wrapper, FunctionType) and hasattr(wrapper, "__wrapped__"):
        if line := _line_that_reads_keywords(wrapper, positional):
            refuse_new_code(
                f"A decorator of {method.name} looks for an argument among the keywords, but those "
                "of a client arrive by position",
                "Make the arguments keyword-only with `*`, or read them with "
                "`inspect.signature(method).bind(...)`",
                at=Place(wrapper.__code__.co_filename, line),
            )
        wrapper = vars(wrapper)["__wrapped__"]


def _line_that_reads_keywords(wrapper: FunctionType, positional: list[str]) -> int | None:
    """Return the line at which a wrapper looks for a positional argument among its keywords, or
    None. A wrapper that also inspects its positional arguments gives None."""
    if not wrapper.__code__.co_flags & CO_VARKEYWORDS:
        return None
    definition = definition_of(wrapper)
    if not definition:
        return None
    # These are the wrapper's `*args` and `**kwargs`.
    star_args, keywords = definition.args.vararg, definition.args.kwarg
    if not keywords or not star_args:
        return None
    nodes = [*_own_nodes(definition)]
    # Any use of `args` other than passing on `*args` counts as inspecting them.
    uses = [node for node in nodes if _is_name(node, star_args.arg)]
    forwarded = [node.value for node in nodes if isinstance(node, ast.Starred)]
    if any(use not in forwarded for use in uses):
        return None
    for node in nodes:
        key = _name_looked_up(node, keywords.arg)
        # A key that is not a constant may be the name of any argument.
        if key and (not isinstance(key, ast.Constant) or key.value in positional):
            return node.lineno
    return None


def _name_looked_up(node: ast.AST, keywords: str) -> ast.AST | None:
    """Return the key that a node looks up in the dict named `keywords`, or the node itself if it
    reads all keys. Any other node gives None."""
    match node:
        case ast.Call(ast.Attribute(mapping, reader), arguments) if _is_name(mapping, keywords):
            return next(iter(arguments), node) if reader in READERS else None
        case ast.Compare(key, [ast.In() | ast.NotIn()], [mapping]) if _is_name(mapping, keywords):
            return key
        case _:
            return None
