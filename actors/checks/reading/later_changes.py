"""Finds the attributes that handlers change after an object has been made."""

import ast
import copy
import dataclasses
from collections.abc import Collection, Iterable, Iterator
from inspect import getattr_static
from types import FunctionType
from typing import Any

from ...access.function_source import Definition, nodes_in
from ...codec.records import is_record
from ...graphs.kinds import attributes_named_by
from .app_code import CONSTRUCTORS, AppCode, syntax_of
from .references import References
from .resolver import Resolver
from .writes import MUTATORS, Write, fills_memo, holders_of, mentions, name_of, writes_in

SHALLOW_COPIERS = (copy.copy, copy.replace, dataclasses.replace)


def changed_among(
    names: Iterable[str], cls: type, code: AppCode, makers: Collection[FunctionType] = ()
) -> str | None:
    """The first of these attributes of a class that a function changes, other than to fill a memo.
    With `makers`, only the objects that those hand out matter."""
    spares_new = bool(makers) and _makes_new_objects(cls)
    spares_given = spares_new and _has_other_objects(cls, code, makers)
    for name in sorted(names):
        for function, definition in code.functions_naming(name):
            is_later = function in code.called and not _only_prepares(function, cls, code, makers)
            if not is_later:
                continue
            changed = _changed_objects(function, definition, cls, name, code, spares_new)
            if any(not (spares_given and _is_given(each, function)) for each in changed):
                return name
    return None


def _makes_new_objects(cls: Any) -> bool:
    """Whether each call of a class certainly does."""
    return cls.__new__ is object.__new__ and type(cls).__call__ is type.__call__


def _has_other_objects(cls: type, code: AppCode, makers: Collection[FunctionType]) -> bool:
    """Whether the app has objects of this class that the makers have not handed out."""
    others = (each for user, each in code.functions_naming(cls.__name__) if user not in makers)
    calls = (node for each in others for node in nodes_in(each) if isinstance(node, ast.Call))
    is_called = any(name_of(call.func) == cls.__name__ for call in calls)
    return is_called or is_record(cls) or cls in code.field_classes


def _is_given(changed: ast.expr, function: FunctionType) -> bool:
    """Whether an object is a parameter or a part of one, so the source does not tell which it is."""
    *_, root = holders_of(changed)
    code = function.__code__
    return name_of(root) in code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]


def _only_prepares(
    function: FunctionType,
    cls: type,
    code: AppCode,
    makers: Collection[FunctionType],
    callees: Collection[FunctionType] = (),
) -> bool:
    """Whether it is one of the makers, or only they and the class's constructors lead to it.

    Only a singleton gets the benefit of the doubt. Commands are there to change a stored object."""
    if function in makers or function in callees:
        return True
    if function.__name__.startswith("__") or function in code.handlers:
        return False
    is_singleton = bool(makers)
    if is_singleton and _runs_once(function):
        return True
    return all(
        (each.__name__ in CONSTRUCTORS and code.owners.get(each) in cls.__mro__)
        or _only_prepares(each, cls, code, makers, [*callees, function])
        for each in _callers_of(function, cls, code, is_singleton)
    )


def _runs_once(function: FunctionType) -> bool:
    """Whether it tests a flag and sets it, as a method does that loads its object lazily."""
    definition = syntax_of(function)
    nodes = nodes_in(definition) if definition else ()
    tests = [node.test for node in nodes if isinstance(node, ast.If)]
    for node in nodes:
        match node:
            case ast.Assign([ast.Attribute(attr=flag)], ast.Constant(True)):
                if any(mentions(test, flag) for test in tests):
                    return True
            case _:
                pass
    return False


def _callers_of(
    function: FunctionType, cls: type, code: AppCode, is_singleton: bool
) -> Iterator[FunctionType]:
    """A name alone is too little for a setter, and for a singleton's method that containers have too."""
    name = function.__name__
    member = getattr_static(cls, name, None)
    is_setter = type(member) is property and member.fset is function
    for caller, definition in code.functions_naming(name):
        if is_setter:
            may_call = any(name_of(write.target) == name for write in writes_in(definition))
        elif is_singleton and member is function and name in MUTATORS:
            references = References(caller, definition, code)
            receivers = (write.target for write in writes_in(definition) if write.method == name)
            may_call = any(_may_be_of(cls, each, references) for each in receivers)
        else:
            may_call = True
        if may_call and caller in code.called:
            yield caller


def _may_be_of(cls: type, node: ast.expr, references: References) -> bool:
    """An object whose class is unknown counts if a call has returned it, as a maker's does."""
    known = references.types.class_of(node)
    return cls in known.__mro__ if known else isinstance(references.origin(node), ast.Call)


def _changed_objects(
    function: FunctionType,
    definition: Definition,
    cls: type,
    name: str,
    code: AppCode,
    spares_new: bool,
) -> Iterator[ast.expr]:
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
                yield origin


def _is_on_new_object(write: Write, attribute: ast.Attribute, source: object, cls: type) -> bool:
    """A call of `source` has given the attribute's object. A shallow copy shares its parts."""
    is_replaced = write.target is attribute and isinstance(write.node, ast.Assign)
    sources = (cls, copy.deepcopy, *(SHALLOW_COPIERS if is_replaced else ()))
    return any(source is each for each in sources)


def _classes_with(name: str, code: AppCode) -> list[type]:
    return [cls for cls in code.classes if name in attributes_named_by(cls)]
