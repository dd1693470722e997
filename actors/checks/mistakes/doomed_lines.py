"""Refuses the lines of an actor's methods that would fail every command that reaches them."""

import ast
import dis
from difflib import get_close_matches
from inspect import getattr_static
from types import FunctionType

from ... import _native
from ...access.function_source import nodes_in
from ...app_modules.lazy_imports import names_in
from ...codec.records import field_names
from ..notices.app_warnings import Place
from ..notices.refusals import refuse_new_code
from ..reading.app_code import AppCode, syntax_of
from ..reading.defined_app import DefinedApp
from ..reading.references import References
from .context_uses import context_calls

STORE_ATTR = dis.opmap["STORE_ATTR"]
MESSAGE_TAKERS = ("set_timer", "schedule")


def refuse_doomed_lines(app: DefinedApp, code: AppCode) -> None:
    """A method of a base or a mixin is accepted if it works in any of the app's actors."""
    actors = [actor.cls for actor in app.actor_types.values()]
    for function in code.functions:
        owner = code.owners.get(function)
        heirs = [cls for cls in actors if owner in cls.__mro__ and _native.ActorBase in cls.__mro__]
        if heirs and function.__code__.co_argcount:
            _check_attributes(function, heirs, code)
            _check_messages(function, heirs[0])


def _check_attributes(function: FunctionType, heirs: list[type], code: AppCode) -> None:
    if STORE_ATTR not in function.__code__.co_code[::2] or any(map(_has_own_setter, heirs)):
        return
    lacking = {name for name in names_in(function.__code__) if not _is_in_any(name, heirs)}
    stored = {step.argval for step in dis.get_instructions(function) if step.opcode == STORE_ATTR}
    if lacking.isdisjoint(stored) or function not in code.called:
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
                        _remedy_for(name, heirs[0]),
                        at=Place(function.__code__.co_filename, node.lineno),
                    )
            case _:
                pass


def _has_own_setter(cls: type) -> bool:
    setter = getattr_static(cls, "__setattr__")
    return isinstance(setter, FunctionType) and not hasattr(setter, "__refuses__")


def _is_in_any(name: str, classes: list[type]) -> bool:
    return any(name in vars(base) for cls in classes for base in cls.__mro__)


def _remedy_for(name: str, actor: type) -> str:
    if similar := get_close_matches(name, field_names(actor), 1):
        return f"Write `{similar[0]}`, or declare `{name}` in the class's body"
    return f"Declare it in the class's body, as in `{name}: int = 0`"


def _check_messages(function: FunctionType, actor: type) -> None:
    """As `set_timer(self.expire, ...)`."""
    receiver = function.__code__.co_varnames[0]
    for taker in MESSAGE_TAKERS:
        for call, place in context_calls(function, taker):
            match call.args:
                case [ast.Attribute(ast.Name(owner), name), *_] if owner in (
                    receiver,
                    actor.__name__,
                ):
                    if isinstance(getattr_static(actor, name, None), _native.Method):
                        refuse_new_code(
                            f"{function.__qualname__} gives `{taker}` a method, and not its message",
                            f"Write `{actor.__name__}.{name}()`, with any arguments",
                            at=place,
                        )
                case _:
                    pass
