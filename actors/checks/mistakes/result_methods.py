"""Refuses @on_result methods that would mistake an outcome for another, or would never get one.

An *effect* is work that an actor starts for a worker outside of the cluster. Its @on_result method
gets the worker's result, or `GaveUp` once the retries are over.

These checks apply only to new code, and nothing replicated depends on them.
"""

import ast
import sys
from collections.abc import Iterator, Sequence
from inspect import unwrap
from types import FunctionType, NoneType, UnionType
from typing import Annotated, Any, TypeVar, Union, get_args, get_origin

from ...access.function_source import definition_of, variables_of
from ...actor import Declaration, Method
from ...app_modules.class_scope import evaluated, signature_of
from ...effect import Effect, GaveUp
from ...fields.aliases import without_alias
from ...plain.contents import ignore_result
from ...plain.mentions import messages_named_by, reached_from, values_named_by
from ..notices.app_warnings import Place
from ..notices.refusals import refuse_new_code

RESULT_PARAMETER = 2
"""The position of the result among a method's parameters, after `self` and the effect."""


def check_result_methods(actors: Sequence[tuple[type, Declaration]]) -> None:
    """Check the @on_result methods of one App's actors, given their complete declarations."""
    # The classes that have an @on_result method for each effect, with that method.
    receivers: dict[type, list[tuple[type, Method]]] = {}
    # The classes that may start each effect, but have no method of their own for its result.
    ignorers: dict[type, list[tuple[type, Declaration]]] = {}
    for cls, declared in actors:
        for method in (each for each in declared.methods if each.kind == "on_result"):
            if method.function is ignore_result:
                ignorers.setdefault(method.message, []).append((cls, declared))
            else:
                receivers.setdefault(method.message, []).append((cls, method))
                _check_annotation(method)
    for effect, starters in ignorers.items():
        if effect not in receivers:
            continue
        # A receiver whose own code mentions the effect presumably starts it, and gets its results.
        if effect not in messages_named_by(cls for cls, _ in receivers[effect]):
            _check_is_started_for(effect, receivers[effect][0], starters)


def _check_annotation(method: Method) -> None:
    """Refuse a method whose annotation of the result leaves out something that it may get."""
    function: Any = method.function
    parameter = [*signature_of(function).parameters.values()][RESULT_PARAMETER]
    outcomes = [*_results_of(method.message), GaveUp]
    remedy = (
        f"Annotate `{parameter.name}` with the effect's result type `| GaveUp`, and tell them apart "
        "with `isinstance`"
    )
    if parameter.annotation is parameter.empty:
        problem = f"{method.name} does not declare its result, which may be GaveUp"
        refuse_new_code(problem, remedy, at=function)
        return
    try:
        declared = [*_members(evaluated(parameter.annotation, unwrap(function).__globals__, {}))]
    except Exception:  # noqa: BLE001 - only type checkers need to know this annotation
        # The annotation cannot be evaluated, so require only that its text names GaveUp.
        if "GaveUp" in str(parameter.annotation):
            return
        declared, outcomes = [], [GaveUp]
    if missing := [outcome for outcome in outcomes if not _is_admitted(outcome, declared)]:
        names = " and ".join("None" if each is NoneType else each.__name__ for each in missing)
        problem = f"{method.name} also gets {names}, which the type of its result leaves out"
        refuse_new_code(problem, remedy, at=function)


def _results_of(effect: type) -> list[type]:
    """Return the classes that a worker may return for this effect, as far as they are plain to
    see."""
    # The result's type is the `T` of the base `Effect[T]`.
    bases = (base for base in vars(effect).get("__orig_bases__", ()) if get_origin(base) is Effect)
    hint = next((get_args(base)[0] for base in bases), None)
    try:
        results = [*_members(evaluated(hint, vars(sys.modules[effect.__module__]), {}))]
    except KeyError, NameError:
        return []
    return [each for each in results if isinstance(each, type) and each not in (object, Any)]


def _members(hint: Any) -> Iterator[Any]:
    """Yield the alternatives of a type. A generic class stands without its parameters."""
    hint = without_alias(hint)
    origin = get_origin(hint)
    if origin is Annotated:
        yield from _members(get_args(hint)[0])
    elif origin in (Union, UnionType):
        for alternative in get_args(hint):
            yield from _members(alternative)
    else:
        yield NoneType if hint is None else origin or hint


def _is_admitted(outcome: type, declared: list[Any]) -> bool:
    """Return whether one of the declared types may take an outcome of this class. A type that
    cannot be judged by its class alone is assumed to take any result, but not GaveUp or None."""
    for member in declared:
        if member in (object, Any) or isinstance(member, TypeVar) or member in outcome.__mro__:
            return True
        # A class with a metaclass, such as Sequence, may take classes that do not derive from it.
        # So may `float`, which takes an int.
        is_vague = not isinstance(member, type) or type(member) is not type or member is float
        if is_vague and outcome not in (GaveUp, NoneType):  # Such as a Literal or a Sequence.
            return True
    return False


def _check_is_started_for(
    effect: type, receiver: tuple[type, Method], starters: list[tuple[type, Declaration]]
) -> None:
    """Refuse an effect whose result would never reach its @on_result method. A result goes to the
    actor whose context has started the effect. No class with such a method mentions the effect, so
    the other classes, `starters`, would have to start it through the receiver's context, and not
    their own."""
    roots = [root for cls, declared in starters for root in (cls, *_functions_of(declared))]
    functions = (each for each in reached_from(roots) if isinstance(each, FunctionType))
    naming_effect = [
        each for each in functions if any(value is effect for value in values_named_by(each))
    ]
    starts = [
        (function, call) for function in naming_effect for call in _starts_in(function, effect)
    ]
    if not starts or not all(_uses_own_context(call) for _, call in starts):
        return
    function, call = starts[0]
    cls, method = receiver
    refuse_new_code(
        f"The result of this {effect.__qualname__} would be dropped: it goes to the actor that starts "
        f"the effect, and never to {method.name}",
        f"Start it in a method of {cls.__qualname__}, or move the @on_result method",
        at=Place(function.__code__.co_filename, call.lineno),
    )


def _functions_of(declared: Declaration) -> Iterator[object]:
    return (method.function for method in declared.methods if method.function is not ignore_result)


def _starts_in(function: FunctionType, effect: type) -> Iterator[ast.Call]:
    """Yield the calls of `start` in a function, unless they plainly start another effect."""
    definition, variables = definition_of(function), variables_of(function)
    for node in ast.walk(definition) if definition else ():
        match node:
            case ast.Call(ast.Attribute(attr="start"), [ast.Call(ast.Name(name)), *_]):
                if variables.get(name) is effect:
                    yield node
            case ast.Call(ast.Attribute(attr="start")):
                yield node
            case _:
                pass


def _uses_own_context(start: ast.Call) -> bool:
    return ast.unparse(start.func) in ("self.context.start", "context.start")
