"""Finds the attributes that handlers change after an object has been made."""

import ast
import copy
import dataclasses
from collections.abc import Collection, Iterable, Iterator
from inspect import getattr_static
from itertools import takewhile
from types import FunctionType
from typing import Any, cast

from ...access.function_source import Definition, nodes_in
from ...codec.records import is_record
from ...graphs.kinds import attributes_named_by
from .app_code import CONSTRUCTORS, AppCode, cached_among, parameters_of, syntax_of
from .bindings import Bindings
from .fixed_values import holds_fixed_value
from .references import References
from .resolver import Resolver
from .writes import MUTATORS, Write, fills_memo, holders_of, mentions, name_of, writes_in

SHALLOW_COPIERS = (copy.copy, copy.replace, dataclasses.replace)


def changed_among(
    names: Iterable[str], cls: type, code: AppCode, makers: Collection[FunctionType]
) -> str | None:
    """The first of these attributes of a class that a function changes, other than to fill a memo.
    Only the objects that the makers hand out matter."""
    spares_given = _makes_new(cls) and _has_other_objects(cls, code, makers)
    for name in sorted(names):
        for function, definition in code.functions_naming(name):
            is_later = function in code.called and not _only_prepares(function, cls, code, makers)
            if not is_later:
                continue
            for changed in _changed_objects(function, definition, cls, name, code, makers):
                parameter = _parameter_holding(changed, function) if spares_given else ""
                if not parameter or _gets_singleton(function, parameter, cls, code, makers):
                    return name
    return None


def _makes_new(cls: Any) -> bool:
    """Whether each call of the class certainly makes another object."""
    return cls.__new__ is object.__new__ and type(cls).__call__ is type.__call__


def _has_other_objects(cls: type, code: AppCode, makers: Collection[FunctionType]) -> bool:
    """Whether the app has objects of this class that the makers have not handed out."""
    others = (each for user, each in code.functions_naming(cls.__name__) if user not in makers)
    calls = (node for each in others for node in nodes_in(each) if isinstance(node, ast.Call))
    is_called = any(name_of(call.func) == cls.__name__ for call in calls)
    return is_called or is_record(cls) or cls in code.field_classes


def _parameter_holding(node: ast.expr, function: FunctionType) -> str:
    """The one that an object is, or is a part of; else empty."""
    *_, root = holders_of(node)
    return name_of(root) if name_of(root) in parameters_of(function) else ""


def _gets_singleton(
    function: FunctionType,
    parameter: str,
    cls: type,
    code: AppCode,
    makers: Collection[FunctionType],
) -> bool:
    """Whether a call passes what a maker has returned, directly or through other parameters."""
    waiting = [(function, parameter)]
    for callee, name in waiting:  # It grows.
        owner = code.owners.get(callee)
        if owner and owner not in cls.__mro__ and name == parameters_of(callee)[0]:
            continue  # It is the `self` of another class.
        if (definition := syntax_of(callee)) and name not in Bindings(definition).parameters:
            continue  # It may have been replaced with a copy.
        for caller, passed in _passed_as(name, callee, code):
            if isinstance(passed, ast.Call) and _called_by(passed, caller, code) in makers:
                return True
            is_parameter = isinstance(passed, ast.Name) and passed.id in parameters_of(caller)
            if is_parameter and (caller, name_of(passed)) not in waiting:
                waiting.append((caller, name_of(passed)))
    return False


def _called_by(call: ast.Call, caller: FunctionType, code: AppCode) -> object:
    """The function, also behind a cache; None if the source does not tell."""
    definition = syntax_of(caller)
    assert definition is not None
    resolver = Resolver(caller, definition, code.owners.get(caller))
    member: object = resolver.member_of(call.func)
    if type(member) in (classmethod, staticmethod):
        member = cast(Any, member).__func__
    return next(iter(cached_among([member])), None) or resolver.function_called_by(call)


def _passed_as(
    parameter: str, callee: FunctionType, code: AppCode
) -> Iterator[tuple[FunctionType, ast.expr]]:
    """By each call of that name which a handler may reach, with the caller."""
    for caller, definition in code.functions_naming(callee.__name__):
        if caller not in code.called:
            continue
        references = References(caller, definition, code)
        for node in nodes_in(definition):
            if not (isinstance(node, ast.Call) and name_of(node.func) == callee.__name__):
                continue
            if passed := _arguments_of(node, callee, references, code).get(parameter):
                yield caller, references.origin(passed)


def _arguments_of(
    call: ast.Call, callee: FunctionType, references: References, code: AppCode
) -> dict[str, ast.expr]:
    """By parameter, as far as the source tells; none if it calls a namesake."""
    positional = [*takewhile(lambda each: not isinstance(each, ast.Starred), call.args)]
    receiver = call.func.value if isinstance(call.func, ast.Attribute) else None
    is_on_object = receiver is not None and not references.namespace(receiver)
    if owner := code.owners.get(callee):  # A static method has none.
        holder = receiver and references.types.class_of(receiver)
        if not receiver or (holder and not _are_related(holder, owner)):
            return {}
        if is_on_object or type(getattr_static(owner, callee.__name__, None)) is classmethod:
            positional.insert(0, receiver)
    elif is_on_object and callee.__qualname__ == callee.__name__:
        return {}
    named = {each.arg: each.value for each in call.keywords if each.arg}
    return dict(zip(parameters_of(callee), positional, strict=False)) | named


def _are_related(cls: type, other: type) -> bool:
    return other in cls.__mro__ or cls in other.__mro__


def _only_prepares(
    function: FunctionType,
    cls: type,
    code: AppCode,
    makers: Collection[FunctionType],
    callees: Collection[FunctionType] = (),
) -> bool:
    """Whether it is one of the makers, or only they and the class's constructors lead to it."""
    if function in makers or function in callees:
        return True
    if function.__name__.startswith("__") or function in code.handlers:
        return False
    if _runs_once(function):
        return True
    return all(
        (each.__name__ in CONSTRUCTORS and code.owners.get(each) in cls.__mro__)
        or _only_prepares(each, cls, code, makers, [*callees, function])
        for each in _callers_of(function, cls, code)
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


def _callers_of(function: FunctionType, cls: type, code: AppCode) -> Iterator[FunctionType]:
    """A name alone is too little for a setter, and for a singleton's method that containers have too."""
    name = function.__name__
    member = getattr_static(cls, name, None)
    is_setter = type(member) is property and member.fset is function
    for caller, definition in code.functions_naming(name):
        if is_setter:
            may_call = any(name_of(write.target) == name for write in writes_in(definition))
        elif member is function and name in MUTATORS:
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
    makers: Collection[FunctionType],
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
            if _makes_new(cls) and _is_on_new_object(write, part, source, cls, code, makers):
                continue
            holder = references.types.class_of(part.value)
            others = [holder] if holder else _classes_with(name, code)
            if all(_are_related(cls, other) for other in others):
                yield origin


def _is_on_new_object(
    write: Write,
    attribute: ast.Attribute,
    source: object,
    cls: type,
    code: AppCode,
    makers: Collection[FunctionType],
) -> bool:
    """A call of `source` has given the attribute's object. A shallow copy shares its parts."""
    if source is cls or source is copy.deepcopy:
        return True
    if write.target is not attribute or not any(source is each for each in SHALLOW_COPIERS):
        return False
    if isinstance(write.node, ast.AugAssign):
        return holds_fixed_value(cls, attribute.attr, code, makers)
    return isinstance(write.node, ast.Assign)


def _classes_with(name: str, code: AppCode) -> list[type]:
    return [cls for cls in code.classes if name in attributes_named_by(cls)]
