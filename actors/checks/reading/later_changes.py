"""Finds the attributes that handlers change after an object has been made."""

import ast
import copy
import dataclasses
from collections.abc import Collection, Iterable
from types import FunctionType
from typing import Any

from ...access.function_source import Definition
from ...graphs.kinds import attributes_named_by
from .app_code import CONSTRUCTORS, AppCode
from .references import References
from .resolver import Resolver
from .writes import Write, fills_memo, holders_of, writes_in

SHALLOW_COPIERS = (copy.copy, copy.replace, dataclasses.replace)


def changed_among(
    names: Iterable[str], cls: type, code: AppCode, makers: Collection[FunctionType] = ()
) -> str | None:
    """The first of these attributes of a class that a function changes, other than to fill a memo.
    With `makers`, only the objects that those hand out matter."""
    spares_new = bool(makers) and _makes_new_objects(cls)
    for name in sorted(names):
        for function, definition in code.functions_naming(name):
            is_later = function in code.called and not _only_prepares(function, cls, code, makers)
            if is_later and _changes(function, definition, cls, name, code, spares_new):
                return name
    return None


def _makes_new_objects(cls: Any) -> bool:
    """Whether each call of a class certainly does."""
    return cls.__new__ is object.__new__ and type(cls).__call__ is type.__call__


def _only_prepares(
    function: FunctionType, cls: type, code: AppCode, makers: Collection[FunctionType]
) -> bool:
    """Whether it is one of the makers, or only they and the class's constructors lead to it."""
    if function in makers:
        return True
    if function.__name__.startswith("__") or function in code.handlers:
        return False
    callers = (each for each, _ in code.functions_naming(function.__name__) if each in code.called)
    return all(
        (each.__name__ in CONSTRUCTORS and code.owners.get(each) in cls.__mro__)
        or _only_prepares(each, cls, code, [*makers, function])
        for each in callers
    )


def _changes(
    function: FunctionType,
    definition: Definition,
    cls: type,
    name: str,
    code: AppCode,
    spares_new: bool,
) -> bool:
    """An object whose class is unknown counts if no other class has such an attribute."""
    references = References(function, definition, code)
    resolver = Resolver(function, definition, code.owners.get(function))
    for write in writes_in(definition):
        is_on_self = references.path_from_self(write.target) is not None
        is_memo = is_on_self and fills_memo(write, definition)
        for part in () if is_memo else holders_of(write.target):
            if not (isinstance(part, ast.Attribute) and part.attr == name):
                continue
            if function.__name__ in CONSTRUCTORS and references.is_self(part.value):
                continue
            origin = references.origin(part.value)
            source = resolver.value_of(origin.func) if isinstance(origin, ast.Call) else None
            if spares_new and _is_on_new_object(write, part, source, cls):
                continue
            holder = references.types.class_of(part.value)
            others = [holder] if holder else _classes_with(name, code)
            if all(other in cls.__mro__ or cls in other.__mro__ for other in others):
                return True
    return False


def _is_on_new_object(write: Write, attribute: ast.Attribute, source: object, cls: type) -> bool:
    """A call of `source` has given the attribute's object. A shallow copy shares its parts."""
    is_replaced = write.target is attribute and isinstance(write.node, ast.Assign)
    sources = (cls, copy.deepcopy, *(SHALLOW_COPIERS if is_replaced else ()))
    return any(source is each for each in sources)


def _classes_with(name: str, code: AppCode) -> list[type]:
    return [cls for cls in code.classes if name in attributes_named_by(cls)]
