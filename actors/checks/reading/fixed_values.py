"""Tells whether an attribute holds a *fixed* value, such as a number, which `+=` replaces and cannot change."""

import ast
from collections.abc import Collection, Iterator
from datetime import date, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from inspect import getattr_static
from types import FunctionType, MemberDescriptorType, NoneType

from ...access.function_source import Definition, nodes_in
from .app_code import CONSTRUCTORS, AppCode, parameters_of, syntax_of
from .declared_types import Source, Typed, hints_of
from .references import References
from .writes import name_of

NUMBERS = (bool, int, float, complex, Decimal, Fraction)
FIXED = (*NUMBERS, NoneType, str, bytes, tuple, frozenset, date, datetime, timedelta)


def holds_fixed_value(
    cls: type, name: str, code: AppCode, makers: Collection[FunctionType]
) -> bool:
    """Whether the source shows that, for the objects of a class that the makers hand out."""
    if hint := hints_of(cls).get(name):
        return Typed(hint, Source.OTHER).cls in FIXED
    default = getattr_static(cls, name, None)
    has_default = default is not None and type(default) is not MemberDescriptorType
    verdicts = [type(default) in FIXED] if has_default else []
    gets_fixed_values = all(_passes_fixed_values(maker, cls, code) for maker in makers)
    for method, definition in code.functions_naming(name):
        if code.owners.get(method) not in cls.__mro__:
            continue
        references = References(method, definition, code)
        is_trusted = gets_fixed_values and method.__name__ in CONSTRUCTORS
        trusted = _trusted_parameters(method) if is_trusted else ()
        values = _assigned_to(name, definition)
        verdicts += (_is_fixed(value, references, trusted) for value in values)
    return bool(verdicts) and all(verdicts)


def _trusted_parameters(method: FunctionType) -> tuple[str, ...]:
    """Without `self`, and none if a default could be anything but fixed."""
    defaults = *(method.__defaults__ or ()), *(method.__kwdefaults__ or {}).values()
    return parameters_of(method)[1:] if all(type(each) in FIXED for each in defaults) else ()


def _passes_fixed_values(maker: FunctionType, cls: type, code: AppCode) -> bool:
    """Whether it calls the class by its name, and only with those."""
    definition = syntax_of(maker)
    if definition is None:
        return False
    references = References(maker, definition, code)
    calls = (node for node in nodes_in(definition) if isinstance(node, ast.Call))
    made = [call for call in calls if name_of(call.func) == cls.__name__]
    passed = [each for call in made for each in call.args]
    passed += (each.value for call in made for each in call.keywords)
    return bool(made) and all(_is_fixed(each, references) for each in passed)


def _assigned_to(name: str, definition: Definition) -> Iterator[ast.expr | None]:
    """None stands for a value that comes from unpacking."""
    for node in nodes_in(definition):
        match node:
            case ast.Assign(targets, value):
                for target in targets:
                    yield from _paired(name, target, value)
            case ast.AnnAssign(target, _, ast.expr() as value):
                yield from _paired(name, target, value)
            case _:
                pass


def _paired(name: str, target: ast.expr, value: ast.expr | None) -> Iterator[ast.expr | None]:
    if isinstance(target, ast.Attribute) and target.attr == name:
        yield value
    elif isinstance(target, ast.Tuple):
        values = value.elts if isinstance(value, ast.Tuple) else []
        is_aligned = len(values) == len(target.elts)
        for at, part in enumerate(target.elts):
            yield from _paired(name, part, values[at] if is_aligned else None)


def _is_fixed(node: ast.expr | None, references: References, trusted: Collection[str] = ()) -> bool:
    match node:
        case None:
            return False
        case ast.Constant() | ast.JoinedStr() | ast.Tuple():
            return True
        case ast.UnaryOp(_, operand):
            return _is_fixed(operand, references, trusted)
        case ast.BinOp(left, _, right):
            return _is_fixed(left, references, trusted) and _is_fixed(right, references, trusted)
        case ast.Name(name) if name in trusted:
            return True
        case _:
            return references.types.class_of(node) in FIXED
