"""Refuses a *singleton* that has state: an object that a function makes once, and then hands out again.

Such a function, its *maker*, is a `__new__`, a metaclass's `__call__`, a cached function or any other memo. A
restart makes the object anew, a rollback misses it, and an actor that stores it gets a copy.
"""

import ast
from collections.abc import Iterator
from types import FunctionType
from typing import Any

from ...access.function_source import Definition, nodes_in
from ...graphs.kinds import attributes_named_by
from ..notices.refusals import refuse_new_code
from ..reading.app_code import CONSTRUCTORS, AppCode, cached_among, syntax_of
from ..reading.later_changes import changed_among
from ..reading.references import References
from ..reading.resolver import Resolver
from ..reading.writes import Write, holders_of, reads, starts_afresh, values_of, writes_in


def refuse_changing_singletons(code: AppCode) -> None:
    """One that is only written to, such as a counter for metrics, does no harm."""
    for cls, maker in singletons_in(code).items():
        definition = syntax_of(maker)
        assert definition is not None
        writes = (write.target for write in writes_in(definition))
        given = {each.attr for each in writes if isinstance(each, ast.Attribute)}
        names = (name for name in {*attributes_named_by(cls), *given} if _lasts(name, code))
        if name := changed_among(names, cls, code, makers=[maker]):
            refuse_new_code(
                f"{maker.__qualname__} gives all callers one {cls.__name__}, and a restart resets "
                f"its `{name}`",
                f"Return a new {cls.__name__} each time, keep it in an actor, and pass it to "
                "whatever needs it",
                at=maker,
            )


def singletons_in(code: AppCode) -> dict[type, FunctionType]:
    """Their classes, each with its maker."""
    cached = [*filter(code.is_own, cached_among(code.reached))]
    others = (each for each in code.functions if _may_keep(each, code) and each in code.called)
    found: dict[type, FunctionType] = {}
    for function in (*cached, *others):
        if definition := syntax_of(function):
            made = _Maker(function, definition, code).classes(is_cached=function in cached)
            found.update(dict.fromkeys(made, function))
    return found


def _may_keep(function: FunctionType, code: AppCode) -> bool:
    """This saves parsing most functions."""
    if function in code.handlers:
        return False
    names, variables = function.__code__.co_names, function.__globals__
    has_registry = any(issubclass(type(variables.get(name)), dict) for name in names)
    is_of_class = function.__name__ == "__new__" or "cls" in function.__code__.co_varnames
    return has_registry or is_of_class or _owner_name(function) in names


def _owner_name(function: FunctionType) -> str:
    return function.__qualname__.rpartition(".")[0]


def _class_made_by(function: FunctionType, code: AppCode) -> type | None:
    """For a `__new__`, which is a static method."""
    return next((cls for cls in code.classes if _own_new(cls) is function), None)


def _own_new(cls: type) -> object:
    return getattr(vars(cls).get("__new__"), "__func__", None)


def _lasts(name: str, code: AppCode) -> bool:
    """Whether the app reads what an earlier call may have left in an attribute."""
    users = {
        function: each for function, each in code.functions_naming(name) if function in code.called
    }
    methods = (each for function, each in users.items() if function.__name__ not in CONSTRUCTORS)
    is_reset = any(starts_afresh(name, each) for each in methods)
    return not is_reset and any(reads(each, name) for each in users.values())


class _Maker:
    """A function that may be one."""

    def __init__(self, function: FunctionType, definition: Definition, code: AppCode) -> None:
        self._function, self._definition, self._code = function, definition, code
        self._owner: Any = code.owners.get(function) or _class_made_by(function, code)
        self._resolver = Resolver(function, definition, self._owner)
        self._references = References(function, definition, code)

    def classes(self, *, is_cached: bool) -> Iterator[type]:
        """Those whose new instances it keeps outside of the state."""
        if is_cached:
            nodes = nodes_in(self._definition)
            kept = [node.value for node in nodes if isinstance(node, ast.Return) and node.value]
        else:
            writes = filter(self._is_outside, writes_in(self._definition))
            kept = [value for write in writes for value in write.values]
        for node in kept:
            for value in values_of(node, self._definition):
                yield from self._made_by(value)

    def _is_outside(self, write: Write) -> bool:
        """Whether it stores in a class or a global, which the function also reads."""
        *parts, root = holders_of(write.target)
        is_class = self._references.namespace(root) or self._is_class_parameter(root)
        variable = getattr(parts[-1], "attr", "") if is_class and parts else getattr(root, "id", "")
        is_shared = is_class or self._references.shared(root)
        return bool(is_shared) and reads(self._definition, variable)

    def _is_class_parameter(self, node: ast.expr) -> bool:
        gets_class = self._function.__name__ == "__new__" or self._is_of_metaclass
        return gets_class and getattr(node, "id", None) == self._resolver.receiver

    @property
    def _is_of_metaclass(self) -> bool:
        return self._owner is not None and issubclass(self._owner, type)

    def _made_by(self, node: ast.expr) -> list[type]:
        match node:
            case ast.Call(ast.Attribute(_, "__new__")) if self._function.__name__ == "__new__":
                return [cls for cls in self._code.classes if self._owner in cls.__mro__]
            case ast.Call(ast.Attribute(_, "__call__")) if self._is_of_metaclass:
                return [cls for cls in self._code.classes if isinstance(cls, self._owner)]
            case ast.Call(callee):
                made = self._resolver.value_of(callee)
                return [cls for cls in self._code.classes if cls is made]
            case _:
                return []
