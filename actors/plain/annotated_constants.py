"""Tells an actor's annotated constants, such as `MAX: int = 5` and `fee: Final = 5`, from its fields.

As a field, `Account.MAX` would not be its value, and a new value would never reach existing actors.
An attribute that a method of the class assigns is a field, whatever it looks like.
"""

import dataclasses
import dis
from collections.abc import Iterator, Sized
from inspect import unwrap
from types import CodeType, FunctionType
from typing import Any, ClassVar, Final, get_origin

from .. import _native
from ..app_modules.class_scope import own_annotations, replace_annotation
from ..fields.default_values import can_change
from ..protocol.rules import Definitions
from .inheritance import is_mixin
from .methods import function_of


def declare_constants(cls: Any) -> None:
    """Make each constant of an actor's class and of its mixins a ClassVar, before attrs reads them."""
    if not Definitions.rules.constants_annotated:
        return
    actors = [base for base in cls.__mro__[1:] if _native.ActorBase in base.__mro__]
    fields = {field.name for base in actors for field in getattr(base, "__attrs_attrs__", ())}
    for owner in (cls, *filter(is_mixin, cls.__mro__[1:])):
        for name, hint in own_annotations(owner).items():
            if name in fields or name not in vars(owner) or "ClassVar" in str(hint):
                continue
            if _looks_constant(name, hint, vars(owner)[name]) and name not in _assigned_in(cls):
                replace_annotation(owner, name, ClassVar[Any])
                owner.__constants__ = (*vars(owner).get("__constants__", ()), name)


def _looks_constant(name: str, hint: object, value: object) -> bool:
    if isinstance(value, dataclasses.Field) or type(value).__module__.startswith("attr"):
        return False
    is_in_capitals = name.isupper() and sum(map(str.isalpha, name)) > 1  # Unlike `X`.
    if not can_change(value):
        return is_in_capitals or _is_final(hint)
    is_to_be_filled = isinstance(value, Sized) and not value
    return is_in_capitals and not is_to_be_filled


def _is_final(hint: object) -> bool:
    """The annotation may be a string."""
    if isinstance(hint, str):
        return hint.partition("[")[0].rpartition(".")[2] == "Final"
    return hint is Final or get_origin(hint) is Final


def _assigned_in(cls: type) -> set[str]:
    """The attributes that the methods of a class and of its bases assign, of any object."""
    members = (function_of(member) for base in cls.__mro__ for member in vars(base).values())
    functions = (each.fset if isinstance(each, property) else each for each in members)
    written = (unwrap(each) for each in functions if isinstance(each, FunctionType))
    codes = (each.__code__ for each in written if isinstance(each, FunctionType))
    return {name for code in codes for name in _stored_by(code)}


def _stored_by(code: CodeType) -> Iterator[str]:
    yield from (each.argval for each in dis.get_instructions(code) if each.opname == "STORE_ATTR")
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _stored_by(constant)
