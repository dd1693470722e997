"""Finds out how to call a class with the values of its fields, and whether that call does more than
store them.

A decoder only stores the values in a new object. That is not enough for a request that comes as
JSON, since nobody has constructed its objects yet. So if a class has validators, converters or
other code of its own (`needs_constructors`), arguments.py calls its constructor (`constructor_of`).
Nothing here decides a replicated outcome.

A *record* is a dataclass or an attrs class, and a *model* is a pydantic BaseModel.
"""

import dataclasses
from collections import Counter, deque
from functools import lru_cache
from inspect import Parameter, isfunction
from itertools import takewhile
from types import GenericAlias
from typing import Any, get_args, get_origin, get_type_hints

import attrs
from msgspec import inspect

from ..app_modules.class_scope import signature_of
from ..codec.containers import NamedTupleType, TypedDictType, is_named_tuple
from ..codec.field_types import has_only_scalars
from ..codec.json_input import type_info
from ..codec.records import (
    CLASSES_MAX,
    HOOKS,
    field_names,
    is_model,
    is_pydantic,
    is_pydantic_field,
)
from .constraints import all_members
from .default_values import DefaultValue

EMPTY_FACTORIES: tuple[object, ...] = (None, list, dict, set, frozenset, tuple, deque, Counter)
VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


@attrs.frozen
class Constructor:
    """The constructor of a record or a NamedTuple."""

    cls: type
    parameters: dict[str, str]
    """The parameter that takes each field. The class sets its other fields itself."""
    optional: frozenset[str] = frozenset()
    """The parameters that have a default, even if their fields have none."""
    positional: tuple[str, ...] = ()
    """The parameters that cannot be passed by name."""

    def __call__(self, fields: dict[str, Any]) -> Any:
        named = {self.parameters[name]: value for name, value in fields.items()}
        # Positional arguments can be passed only up to the first one that is missing.
        leading = [named.pop(name) for name in takewhile(named.__contains__, self.positional)]
        return self.cls(*leading, **named)


def class_of(info: inspect.Type) -> Any:
    """Return the record or the NamedTuple that a type describes, or None for any other type."""
    if isinstance(info, TypedDictType):
        return None
    if isinstance(info, inspect.DataclassType | NamedTupleType):
        return get_origin(info.cls) or info.cls
    return None


@lru_cache(CLASSES_MAX)
def field_hints(hint: Any) -> dict[str, Any]:
    """Return the annotations of a class, with the type arguments of a generic one filled in."""
    cls = get_origin(hint) or hint
    hints = get_type_hints(cls, include_extras=True)
    if cls is hint:
        return hints
    # Substitute the type arguments in all hints at once, by subscripting one tuple type. Its first
    # item fixes the order of the parameters.
    together: Any = GenericAlias(tuple, (GenericAlias(tuple, cls.__parameters__), *hints.values()))
    return dict(zip(hints, get_args(together[get_args(hint)])[1:], strict=True))


@lru_cache(CLASSES_MAX)
def constructor_of(cls: Any) -> Constructor | None:
    """Describe a class's constructor, or return None if the class cannot be called with its
    fields."""
    if is_pydantic(cls):
        return _pydantic_constructor(cls)
    if is_named_tuple(cls):
        return _matched(cls, cls.__new__, {name: name for name in cls._fields})
    if attrs.has(cls):
        parameters = {field.name: field.alias for field in attrs.fields(cls) if field.init}
    else:
        parameters = {field.name: field.name for field in dataclasses.fields(cls) if field.init}
    if "__message_id__" in vars(cls):  # It is a message class.
        return Constructor(cls, parameters)
    return _matched(cls, cls.__init__, parameters) if isfunction(cls.__init__) else None


def _matched(cls: type, function: Any, wanted: dict[str, str]) -> Constructor | None:
    """Match fields to the parameters of `function` by name. `wanted` maps each field to the
    parameter that a generated constructor would have for it. Returns None if a required parameter
    has no field, or if both a field and a parameter are left over, since nothing says whether or
    how they belong together."""
    _self, *declared = signature_of(function).parameters.values()
    named = {each.name: each for each in declared if each.kind not in VARIADIC}
    takes_kwargs = any(each.kind is Parameter.VAR_KEYWORD for each in declared)
    fields = wanted if is_named_tuple(cls) else field_names(cls)
    parameters = {field: name for field, name in wanted.items() if takes_kwargs or name in named}
    # A parameter with a field's own name takes that field, whatever `wanted` says.
    parameters |= {field: field for field in fields if field in named}
    optional = frozenset(name for name, each in named.items() if each.default is not each.empty)
    # These are the parameters that no field fills, including any `*args` and `**kwargs`.
    unfilled = {each.name for each in declared} - {*parameters.values()}
    unfilled_required = (unfilled & named.keys()) - optional
    unmatched_fields = wanted.keys() - parameters.keys()
    if unfilled_required or (unfilled and unmatched_fields):
        return None
    positional = (each.name for each in declared if each.kind is Parameter.POSITIONAL_ONLY)
    return Constructor(cls, parameters, optional, tuple(positional))


def _pydantic_constructor(cls: Any) -> Constructor:
    """Describe which fields a request may set. validators.py builds the instances."""
    described = cls.__pydantic_fields__
    fields = (field for field in dataclasses.fields(cls) if field.init and field.name in described)
    names = (field.name for field in fields if described[field.name].init is not False)
    return Constructor(cls, {name: name for name in names})


def pydantic_config(cls: Any) -> dict[str, Any]:
    """Return the configuration of a pydantic dataclass or model."""
    return getattr(cls, "__pydantic_config__", None) or getattr(cls, "model_config", {})


@lru_cache(CLASSES_MAX)
def needs_constructors(hint: Any) -> bool:
    """Return whether decoding a value of this type may have another outcome than constructing
    it."""
    if isinstance(hint, type) and has_only_scalars(hint):
        return _has_own_code(hint)
    classes = (class_of(member.info) for member in all_members(type_info(hint)))
    return any(_has_own_code(cls) for cls in classes if cls is not None)


def runs_code_when_decoded(hint: Any) -> bool:
    """Tell whether the app's code may change a decoded value, other than by a model's default."""
    if not needs_constructors(hint):
        return False
    classes = (class_of(member.info) for member in all_members(type_info(hint)))
    return any(_has_own_code(cls) for cls in classes if cls is not None and not is_model(cls))


def _has_own_code(cls: Any) -> bool:
    """Return whether constructing a class may do more than store its arguments and fixed
    defaults."""
    if is_named_tuple(cls):
        # The generated base has `_fields` and a generated `__new__`, so look only at its
        # subclasses.
        return any("__new__" in vars(base) for base in takewhile(_lacks_fields, cls.__mro__))
    if is_pydantic(cls) or any(hasattr(cls, name) for name in (*HOOKS, "__attrs_pre_init__")):
        return True
    if has_own_constructor(cls):
        return True
    if attrs.has(cls):
        return any(
            field.validator is not None
            or field.converter is not None
            or not field.init
            or is_pydantic_field(field.default)
            or _may_vary(getattr(field.default, "factory", None))
            for field in attrs.fields(cls)
        )
    return any(
        not field.init or is_pydantic_field(field.default) or _may_vary(field.default_factory)
        for field in dataclasses.fields(cls)
    )


def has_own_constructor(cls: Any) -> bool:
    """Tell whether the app has written any of the methods that create an instance."""
    return any(
        map(is_handwritten, (cls.__init__, cls.__new__, cls.__setattr__, type(cls).__call__))
    )


@lru_cache(CLASSES_MAX)
def pydantic_classes(hint: Any) -> frozenset[Any]:
    """Find the models and the pydantic dataclasses in a type, at any depth."""
    if not needs_constructors(hint):
        return frozenset()
    classes = (class_of(member.info) for member in all_members(type_info(hint)))
    return frozenset(filter(is_pydantic, classes))


def has_own_factories(message: type) -> bool:
    """Return whether the app's code makes a default of a message, or of a record in it."""
    classes = (message, *vars(message).get("__record_types__", ()))
    return any(_may_vary(factory) for cls in classes for factory in _factories_of(cls))


def _factories_of(cls: Any) -> list[object]:
    if attrs.has(cls):
        return [getattr(field.default, "factory", None) for field in attrs.fields(cls)]
    return [field.default_factory for field in dataclasses.fields(cls)]


def _lacks_fields(base: type) -> bool:
    return "_fields" not in vars(base)


def is_handwritten(method: object) -> bool:
    """Return whether a method is a function that neither attrs nor dataclasses has generated."""
    if not isfunction(method):
        return False
    code = method.__code__
    is_from_attrs = code.co_filename.startswith("<attrs ") or method.__module__ == "attr._make"
    return not is_from_attrs and not code.co_qualname.startswith("__create_fn__")  # A dataclass's.


def _may_vary(factory: object) -> bool:
    """Tell whether a factory may give different results. A default such as a random UUID must be
    drawn once, and not by each replica."""
    if factory is dataclasses.MISSING or isinstance(factory, DefaultValue):
        return False
    return (get_origin(factory) or factory) not in EMPTY_FACTORIES
