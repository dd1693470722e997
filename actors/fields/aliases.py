"""Resolves the aliases that a `type` statement makes, such as `type Pair[T] = tuple[T, T]`."""

import sys
import typing
from types import GenericAlias, UnionType
from typing import Any, Union, cast, get_args, get_origin

from ..app_modules.class_scope import evaluated, type_parameters
from ..errors import DefinitionError
from ..protocol.rules import Definitions
from ..table import Table

ALIAS = getattr(typing, "TypeAliasType", ())


def alias_in(hint: Any) -> Any:
    """Return the alias in a hint, such as `Pair` for `Pair` and for `Pair[int]`, or None."""
    alias = get_origin(hint) or hint
    return alias if isinstance(alias, ALIAS) else None


def value_of(alias: Any, arguments: tuple[Any, ...]) -> Any:
    """Return what an alias stands for, given these type arguments. Raises NameError if a name in it
    is not defined yet, and DefinitionError if the arguments do not fit."""
    parameters = type_parameters(alias)
    module = getattr(sys.modules.get(alias.__module__), "__dict__", {})
    try:
        value = evaluated(alias.__value__, module, parameters)
    except ImportError as error:  # A lazy import, from a module that is still being imported.
        raise NameError(str(error)) from error
    # Older versions of leftfold left a generic alias without arguments to msgspec, which replaces
    # each parameter by its bound. Code from their logs must be read in the same way.
    is_left_to_msgspec = not (arguments or Definitions.are_checked)
    if not parameters or (is_left_to_msgspec and not all(map(has_default, parameters.values()))):
        return value
    # Let Python substitute the arguments, and fill in defaults. It matches them to the parameters in
    # their order of appearance, which in the value may differ from the declared order. So subscript
    # `tuple[tuple[*parameters], value]`, and take its second item.
    with_parameters: Any = GenericAlias(tuple, (GenericAlias(tuple, alias.__parameters__), value))
    try:
        return get_args(with_parameters[arguments])[1]
    except TypeError as error:
        declared = f"{alias}[{', '.join(parameters)}]"
        raise DefinitionError(f"give one type for each parameter of {declared}") from error


def without_alias(hint: Any) -> Any:
    """Return what a hint stands for if it is an alias, and otherwise the hint. Aliases within it
    remain."""
    seen: list[Any] = []
    while (alias := alias_in(hint)) is not None and hint not in seen:
        seen.append(hint)
        hint = value_of(alias, get_args(hint))
    return hint


def subscripted(origin: Any, parts: tuple[Any, ...]) -> Any:
    """Make the container type `origin[parts]`, or the union of `parts`."""
    is_union = origin in (Union, UnionType)
    if is_union or origin is Table:
        return cast(Any, Union if is_union else Table)[parts]
    if getattr(origin, "_name", None) in ("Required", "NotRequired", "ReadOnly"):
        return origin[parts[0]]
    return GenericAlias(cast(type, origin), parts)


def has_default(parameter: Any) -> bool:
    """Return whether a type parameter has a default, as it may from Python 3.13 on."""
    return hasattr(parameter, "has_default") and parameter.has_default()
