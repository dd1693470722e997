"""Refuses `Card.find(limit=500)` if a Card has the field `limit`, and likewise `after`.

It reads as a condition, but is the option of that name. Next to `order_by`, it reads as that option.
"""

import ast
from types import FunctionType

from .. import _native
from ..codec.records import field_names
from ..fields.refusals import refuse_new_code
from ..notices.app_warnings import Place
from .app_code import AppCode
from .references import References

OPTIONS = {"limit", "after"}


def refuse_ambiguous_options(code: AppCode) -> None:
    """Check each call of `find` that names its class."""
    if OPTIONS.isdisjoint(code.field_names):
        return
    for function, definition in code.functions_naming("find"):
        references = References(function, definition, code)
        for node in ast.walk(definition):
            match node:
                case ast.Call(func=ast.Attribute(value=owner, attr="find")):
                    _check_call(node, references.namespace(owner), function)
                case _:
                    pass


def _check_call(call: ast.Call, cls: object, function: FunctionType) -> None:
    keywords = {keyword.arg or "" for keyword in call.keywords}
    if not (isinstance(cls, type) and issubclass(cls, _native.ActorBase)) or "order_by" in keywords:
        return
    for name in sorted(OPTIONS.intersection(keywords, field_names(cls))):
        refuse_new_code(
            f"`{name}=` is an option of find, and no condition on {cls.__qualname__}.{name}",
            f'For the field, write `{name}__in=[value]`. For the option, add `order_by="key"`',
            at=Place(function.__code__.co_filename, call.lineno),
        )
