"""Finds the attributes that handlers change after an object has been made."""

import ast
from collections.abc import Collection, Iterable
from types import FunctionType

from ...access.function_source import Definition
from ...graphs.kinds import attributes_named_by
from .app_code import CONSTRUCTORS, AppCode
from .references import References
from .writes import fills_memo, holders_of, writes_in


def changed_among(
    names: Iterable[str], cls: type, code: AppCode, makers: Collection[FunctionType] = ()
) -> str | None:
    """The first of these attributes of a class that a function changes, other than to fill a memo."""
    for name in sorted(names):
        for function, definition in code.functions_naming(name):
            is_later = function in code.called and not _only_prepares(function, cls, code, makers)
            if is_later and _changes(function, definition, cls, name, code):
                return name
    return None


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
    function: FunctionType, definition: Definition, cls: type, name: str, code: AppCode
) -> bool:
    """An object whose class is unknown counts if no other class has such an attribute."""
    references = References(function, definition, code)
    for write in writes_in(definition):
        is_on_self = references.path_from_self(write.target) is not None
        is_memo = is_on_self and fills_memo(write, definition)
        for part in () if is_memo else holders_of(write.target):
            if not (isinstance(part, ast.Attribute) and part.attr == name):
                continue
            if function.__name__ in CONSTRUCTORS and references.is_self(part.value):
                continue
            holder = references.types.class_of(part.value)
            others = [holder] if holder else _classes_with(name, code)
            if all(other in cls.__mro__ or cls in other.__mro__ for other in others):
                return True
    return False


def _classes_with(name: str, code: AppCode) -> list[type]:
    return [cls for cls in code.classes if name in attributes_named_by(cls)]
