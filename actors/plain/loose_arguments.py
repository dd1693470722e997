"""Lets a method's message take `*args`, and lets any iterable serve as an `Iterable` argument or
reply.

The message has one field for each parameter, so `*songs: str` is `songs: tuple[str, ...]`. JSON and
pages pass it by that name, as they do any other.
"""

import re
from collections.abc import Callable, Iterable, Iterator, MappingView
from functools import wraps
from inspect import Parameter, Signature
from types import GenericAlias, MappingProxyType, NoneType, UnionType
from typing import Any, cast, get_args, get_origin

ITERABLE_TEXT = re.compile(r"([\w.]+\.)?Iterable\[.*\]( \| None)?")


def field_hint(parameter: Parameter) -> Any:
    """Return the type of the message's field for a parameter."""
    if parameter.kind is Parameter.VAR_POSITIONAL:
        return GenericAlias(tuple, (parameter.annotation, ...))
    return parameter.annotation


def constructor_for(parameters: list[Parameter]) -> Callable[..., None] | None:
    """Make an `__init__` for a method's message, which packs `*args` into one field and turns
    iterables into lists. Return None if the fields take the arguments as they are."""
    rest = _rest_of(parameters)
    iterables = {each.name for each in parameters if _is_iterable(each.annotation)} - {rest}
    if not rest and not iterables:
        return None
    signature = Signature(parameters)

    def __init__(self: Any, /, *arguments: object, **named: object) -> None:
        # A caller may pass `*args` already packed, by its name, as in `songs=("a", "b")`. The
        # signature would refuse that, so the arguments then go to attrs as they are.
        is_packed = rest in named
        fields = named if is_packed else signature.bind(*arguments, **named).arguments
        for name in iterables & fields.keys():
            if isinstance(fields[name], Iterable):
                fields[name] = list(cast(Iterable[object], fields[name]))
        positional = arguments if is_packed else ()
        self.__attrs_init__(*positional, **fields)

    return __init__


def taking_fields(function: Callable[..., Any], signature: Signature) -> Callable[..., Any]:
    """Wrap a function that has `*args`, so that it takes them as one tuple, as its message holds
    them. Any other function is returned as it is."""
    if not _rest_of(signature.parameters.values()):
        return function

    @wraps(function)
    def call(*arguments: Any, **named: Any) -> Any:
        *leading, rest = arguments
        return function(*leading, *rest, **named)

    return call


def collected(reply: Any) -> object:
    """Convert an iterator or a view, which no encoder takes, to a list or a dict."""
    cls = reply.__class__
    if cls in (list, dict):  # Skip the tests for abstract classes below, which are slow.
        return reply
    if cls is MappingProxyType:
        return dict(reply)
    return list(reply) if issubclass(cls, Iterator | MappingView) else reply


def _rest_of(parameters: Iterable[Parameter]) -> str:
    """Return the name of the `*args` parameter, or "" if there is none."""
    return next((each.name for each in parameters if each.kind is Parameter.VAR_POSITIONAL), "")


def _is_iterable(annotation: object) -> bool:
    """Return whether an annotation is `Iterable[...]`, perhaps with `| None`. The annotation may be
    a string."""
    text = getattr(annotation, "__forward_arg__", annotation)
    if isinstance(text, str):
        return bool(ITERABLE_TEXT.fullmatch(text))
    members = get_args(annotation) if get_origin(annotation) is UnionType else (annotation,)
    return [get_origin(member) for member in members if member is not NoneType] == [Iterable]
