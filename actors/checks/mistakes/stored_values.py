"""Refuses code that relies on more of a value than storing it keeps: its class or its identity."""

import ast
import dis
from collections.abc import Callable
from enum import Enum
from functools import cache, partial
from inspect import getattr_static
from types import FunctionType
from typing import Any, get_type_hints

import attrs

from ...access.function_source import nodes_in, variables_of
from ...app_modules.class_scope import own_annotations
from ...codec.field_types import SCALARS
from ...codec.records import field_names, is_record
from ...fields.default_values import defaults_of
from ...fields.open_hints import is_any
from ...transaction.conversion import check_unchanged, converter, has_own_behavior
from ..notices.app_warnings import Place
from ..notices.refusals import refuse_new_code
from ..reading.app_code import AppCode, place_of_field, syntax_of
from ..reading.defined_app import DefinedApp
from ..reading.references import References

WITHOUT_IDENTITY = (tuple, frozenset, *(row.cls for row in SCALARS.values() if row.cls))
"""A restore makes new instances of these, and of records."""


def refuse_changing_values(app: DefinedApp, code: AppCode) -> None:
    """Check the actors' defaults, and the app's uses of `is`."""
    for actor in app.actor_types.values():
        _check_defaults(actor.cls)
    fields = {name for cls in app.shapes.classes for name in field_names(cls)}
    scalar_fields = cache(partial(_scalar_fields, app, code))
    for function in code.functions:
        if _may_test_identity(function, fields, is_handler=function in code.handlers):
            _check_identity_tests(function, code, fields, scalar_fields)


def _scalar_fields(app: DefinedApp, code: AppCode) -> set[str]:
    """The names that are a plain `str` or `int` in each class that has them, stored or not."""
    classes = {*app.shapes.classes, *app.messages.values(), *code.classes}
    bases = {base for cls in classes for base in cls.__mro__}
    hints = [pair for base in bases for pair in own_annotations(base).items()]
    others = {name for name, hint in hints if hint not in (str, int, "str", "int")}
    others |= {
        name
        for cls in classes
        for name, member in vars(cls).items()
        if isinstance(member, property)
    }
    return {name for name, _ in hints} - others


def _check_defaults(cls: type) -> None:
    """As `status: Status = "open"`."""
    for field in attrs.fields(cls):
        default = defaults_of(cls).get(field.name, field.default)
        is_made_later = default is attrs.NOTHING or hasattr(type(default), "factory")
        is_plain = default is None or (type(default) is field.type and type(default) in (int, str))
        if is_made_later or is_plain or has_own_behavior(default):
            continue
        hint = get_type_hints(cls, include_extras=True)[field.name]
        if is_any(hint):
            continue  # It is stored as what it is.
        try:
            stored = converter(hint, is_state=False)(default)
        except TypeError:
            continue  # `Shapes.check_defaults` reports it.
        try:
            check_unchanged(default, stored, is_field=True)
        except TypeError as error:
            refuse_new_code(
                f"The default of {cls.__qualname__}.{field.name} would change: {error}",
                "Write a default of the declared type",
                at=place_of_field(cls, field.name),
            )


def _may_test_identity(function: FunctionType, fields: set[str], *, is_handler: bool) -> bool:
    """This saves parsing most functions."""
    code = function.__code__
    codes = [code, *(each for each in code.co_consts if isinstance(each, type(code)))]
    has_test = any(dis.opmap["IS_OP"] in each.co_code[::2] for each in codes)
    has_copies = is_handler or any(fields.intersection(each.co_names) for each in codes)
    return has_test and has_copies


def _check_identity_tests(
    function: FunctionType, code: AppCode, fields: set[str], scalar_fields: Callable[[], set[str]]
) -> None:
    """As `self.tier is GOLD`, or `name is KEEP` for an argument. A `str` field keeps no enum member."""
    if (definition := syntax_of(function)) is None:
        return
    references = References(function, definition, code)
    arguments = (*definition.args.args, *definition.args.kwonlyargs)
    names = [each.arg for each in arguments] if function in code.handlers else []
    assigned = (each for each in nodes_in(definition) if isinstance(each, ast.Name))
    decoded = {*names} - {each.id for each in assigned if isinstance(each.ctx, ast.Store)}

    def constant(node: ast.expr) -> Any:
        match node:
            case ast.Name(id=name) if name not in function.__code__.co_varnames:
                return variables_of(function).get(name)
            case ast.Attribute(value=inner, attr=name) if owner := references.namespace(inner):
                return getattr_static(owner, name, None)
            case _:
                return None

    for node in nodes_in(definition):
        match node:
            case ast.Compare(left=left, ops=[ast.Is() | ast.IsNot()], comparators=[right]):
                for stored, other in ((left, right), (right, left)):
                    field, value = getattr(references.origin(stored), "attr", None), constant(other)
                    is_copy = field in fields or getattr(stored, "id", None) in decoded
                    is_member = isinstance(value, Enum) and field in fields
                    if (is_copy and _loses_identity(value)) or (
                        is_member and field in scalar_fields()
                    ):
                        holder = "a field" if field in fields else "an argument"
                        refuse_new_code(
                            f"`{ast.unparse(node)}` compares identities, and {holder} holds a copy "
                            f"of {ast.unparse(other)}",
                            "Compare with `==`, or use an enum",
                            at=Place(function.__code__.co_filename, node.lineno),
                        )
            case _:
                pass


def _loses_identity(value: object) -> bool:
    is_copied = isinstance(value, WITHOUT_IDENTITY) or is_record(type(value))
    return is_copied and not isinstance(value, Enum | bool | None)
