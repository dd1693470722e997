"""Refuses `Card.find(limit=500)` if a Card has the field `limit`, and likewise `after`.

The argument reads as a condition on the field, but `find` takes it as its option of that name. A
call with `order_by` is accepted, since the argument then reads as the option.
"""

import ast
from types import FunctionType

from ... import _native
from ...access.function_source import nodes_in
from ...codec.records import field_names
from ..notices.app_warnings import Place
from ..notices.refusals import refuse_new_code
from ..reading.app_code import AppCode
from ..reading.references import References

OPTIONS = {"limit", "after"}


def refuse_ambiguous_options(code: AppCode) -> None:
    """Check each call of `find` that names its class."""
    if OPTIONS.isdisjoint(code.field_names):
        return
    for function, definition in code.functions_naming("find"):
        for node in nodes_in(definition):
            match node:
                case ast.Call(ast.Attribute(owner, "find")) if _has_lone_option(node):
                    cls = References(function, definition, code).namespace(owner)
                    _check_call(node, cls, function)
                case _:
                    pass


def _has_lone_option(call: ast.Call) -> bool:
    keywords = {keyword.arg for keyword in call.keywords}
    return not OPTIONS.isdisjoint(keywords) and "order_by" not in keywords


def _check_call(call: ast.Call, cls: object, function: FunctionType) -> None:
    keywords = {keyword.arg or "" for keyword in call.keywords}
    if not (isinstance(cls, type) and issubclass(cls, _native.ActorBase)):
        return
    for name in sorted(OPTIONS.intersection(keywords, field_names(cls))):
        refuse_new_code(
            f"`{name}=` is an option of find, and no condition on {cls.__qualname__}.{name}",
            f'For the field, write `{name}__in=[value]`. For the option, add `order_by="key"`',
            at=Place(function.__code__.co_filename, call.lineno),
        )
