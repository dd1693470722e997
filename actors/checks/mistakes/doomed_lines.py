"""Refuses the lines of an actor's methods that would fail every command that reaches them.

These are an assignment to an attribute that is no field, a field that is read on its class, and a
timer that gets a method instead of a message. In this file, the *heirs* of a class are the app's
actor classes that are it, or derive from it.
"""

import ast
import dis
from collections.abc import Iterable
from difflib import get_close_matches
from inspect import getattr_static
from itertools import batched
from types import FunctionType

import attrs

from ... import _native
from ...access.function_source import nodes_in
from ...app_modules.lazy_imports import names_in
from ...app_modules.opaque_objects import globals_of
from ...codec.records import field_names
from ..notices.app_warnings import Place
from ..notices.refusals import refuse_new_code
from ..reading.app_code import DOTTED, AppCode, source_of, syntax_of
from ..reading.defined_app import DefinedApp
from ..reading.references import References
from .context_uses import context_calls

STORE_ATTR = dis.opmap["STORE_ATTR"]
ARGUMENT_MAX = 255
"""The largest argument of a bytecode instruction without an EXTENDED_ARG prefix."""
MESSAGE_TAKERS = ("set_timer", "schedule")
"""The methods of the context whose first argument is a timer's message."""


def refuse_doomed_lines(app: DefinedApp, code: AppCode) -> None:
    """Check each function of the app. A method of a base or a mixin is accepted if it works in any
    of the app's actors."""
    heirs_by_base: dict[object, list[type]] = {}
    for cls in (actor.cls for actor in app.actor_types.values()):
        if _native.ActorBase in cls.__mro__:  # It derives from `Actor`, and is no `@actor` class.
            for base in cls.__mro__:
                heirs_by_base.setdefault(base, []).append(cls)
    for function in code.functions:
        _check_fields_of_classes(function, code)
        heirs = heirs_by_base.get(code.owners.get(function))
        if (
            heirs
            and function.__code__.co_argcount
            and not _has_ordinary_subclass(code.owners[function])
        ):
            _check_attributes(function, heirs, code)
            _check_messages(function, heirs[0])


def _check_fields_of_classes(function: FunctionType, code: AppCode) -> None:
    """Refuse `Shop.limit`, where `limit` is a field. The class has only a descriptor under that name."""
    names = {*names_in(function.__code__)}
    variables = globals_of(function)
    if names.isdisjoint(code.field_names) or function not in code.called:
        return
    # Parsing every function would slow the import, so first search its text for `owner.name`. The
    # class may also be reached as `type(self)`, `self.__class__` or `cls`.
    dotted_names = DOTTED.findall(source_of(function))
    may_get_own_class = "type" in names or "__class__" in names
    is_suspect = may_get_own_class or any(
        owner == "cls" or _is_field_of(variables.get(owner), name) for owner, name in dotted_names
    )
    if not is_suspect or (definition := syntax_of(function)) is None:
        return
    references = References(function, definition, code)
    for node in nodes_in(definition):
        if not isinstance(node, ast.Attribute):
            continue
        if _is_field_of(references.namespace(node.value), node.attr):
            refuse_new_code(
                f"{function.__qualname__} uses {ast.unparse(node)}, but a field has no value on its class",
                f'Use an instance, or the name "{node.attr}" in a lookup. For a constant, write '
                f"`{node.attr}: ClassVar[...]`",
                at=Place(function.__code__.co_filename, node.lineno),
            )


def _is_field_of(owner: object, name: str) -> bool:
    return isinstance(owner, type) and attrs.has(owner) and name in field_names(owner)


def _has_ordinary_subclass(base: type) -> bool:
    """Return whether a base is a mixin that an ordinary class uses too."""
    return any(_native.ActorBase not in heir.__mro__ for heir in type.__subclasses__(base))


def _check_attributes(function: FunctionType, heirs: list[type], code: AppCode) -> None:
    """Refuse `self.name = ...` if none of the actor classes that have this method has such a
    field."""
    lacking = {name for name in _attributes_assigned_by(function) if not _is_in_any(name, heirs)}
    if not lacking or any(map(_has_own_setter, heirs)) or function not in code.called:
        return  # Parsing every method would slow the import.
    if (definition := syntax_of(function)) is None:
        return
    references = References(function, definition, code)
    for node in nodes_in(definition):
        match node:
            case ast.Attribute(owner, name, ast.Store()) if name in lacking:
                if references.is_self(owner) and references.keeps_receiver:
                    refuse_new_code(
                        f"{function.__qualname__} assigns {name}, which is no field of its actor",
                        _remedy_for(name, heirs[0], function),
                        at=Place(function.__code__.co_filename, node.lineno),
                    )
            case _:
                pass


def _attributes_assigned_by(function: FunctionType) -> Iterable[str]:
    """Return the attributes that a function may assign. This reads the raw bytecode, since
    disassembling is much slower."""
    names, bytecode = function.__code__.co_names, function.__code__.co_code
    if len(names) > ARGUMENT_MAX:  # An index may not fit in one byte, so assume any name.
        return names
    return (
        names[name_index]
        for opcode, name_index in batched(bytecode, 2, strict=True)
        if opcode == STORE_ATTR
    )


def _has_own_setter(cls: type) -> bool:
    """Return whether a class has a `__setattr__` of its author's, which may accept any name. The
    setters that leftfold adds to refuse unknown names are marked with `__refuses__`."""
    setter = getattr_static(cls, "__setattr__")
    return isinstance(setter, FunctionType) and not hasattr(setter, "__refuses__")


def _is_in_any(name: str, classes: list[type]) -> bool:
    return any(name in vars(base) for cls in classes for base in cls.__mro__)


def _remedy_for(name: str, actor: type, function: FunctionType) -> str:
    """Suggest a field that `name` may be a misspelling of. The fields that the function also
    assigns are no candidates."""
    candidates = {*field_names(actor)}.difference(_attributes_assigned_by(function))
    if similar := get_close_matches(name, sorted(candidates), 1):
        return f"Write `{similar[0]}`, or declare `{name}` in the class's body"
    return f"Declare it in the class's body, as in `{name}: int = 0`"


def _check_messages(function: FunctionType, actor: type) -> None:
    """Refuse a method where its message is meant, as in `set_timer(self.expire, ...)`."""
    self_name = function.__code__.co_varnames[0]
    own_names = (self_name, actor.__name__)
    for taker in MESSAGE_TAKERS:
        for call, place in context_calls(function, taker):
            match call.args:
                case [ast.Attribute(ast.Name(owner), name), *_] if owner in own_names:
                    if isinstance(getattr_static(actor, name, None), _native.Method):
                        refuse_new_code(
                            f"{function.__qualname__} gives `{taker}` a method, and not its message",
                            f"Write `{actor.__name__}.{name}()`, with any arguments",
                            at=place,
                        )
                case _:
                    pass
