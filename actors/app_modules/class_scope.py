"""Reads the annotations of classes and methods.

An annotation is evaluated on demand, in the finished class. It may name a class that is defined
later, but a member hides the type of the same name, as the method does here:

    class Shop(Actor[str]):
        offers: list[str] = []

        def list(self, item: str) -> None: ...

A method or a field is never the type that was meant, so annotations do not see such members.
"""

import annotationlib
import builtins
import inspect
import types
import typing
from collections.abc import Callable, Mapping
from types import ModuleType
from typing import Any, ForwardRef, cast, get_origin


def own_annotations(cls: type) -> dict[str, Any]:
    """Return the annotations in the class's own body. A name that is not defined yet is a
    `ForwardRef`."""
    _uncover_types(cls)
    return annotationlib.get_annotations(cls, format=annotationlib.Format.FORWARDREF)


def replace_annotation(cls: type, name: str, hint: Any) -> None:
    """Change one annotation in the class's own body."""
    annotations = {**own_annotations(cls), name: hint}
    cls.__annotations__ = annotations
    if dict in cls.__mro__:
        # This is a TypedDict. Its subclasses inherit their fields through `__annotate__`, which
        # assigning `__annotations__` has just removed.
        cls.__annotate__ = lambda _format: dict(annotations)


def signature_of(function: Callable[..., object]) -> inspect.Signature:
    """Return a function's signature, with the annotations of its parameters and its result."""
    _uncover_types(inspect.unwrap(function))
    return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)


def evaluated(hint: Any, module: dict[str, Any], members: dict[str, Any]) -> Any:
    """Evaluate the strings and forward references in an annotation. As for msgspec, the module's
    names take precedence over a class's members. Raises NameError if a name is not defined yet."""
    holder = type("Holder", (), {"__annotations__": {"hint": hint}})
    try:
        return typing.get_type_hints(holder, dict(members), module, include_extras=True)["hint"]
    except (ImportError, AttributeError) as error:  # The hint's module may still be being imported.
        raise NameError(str(error)) from error


def referent(hint: Any, module: dict[str, Any]) -> Any:
    """Return what a string or a forward reference stands for; any other hint is returned as it is.
    Raises NameError if it is not defined yet."""
    try:
        if isinstance(hint, ForwardRef) and getattr(hint, "__owner__", None) is not None:
            # The hint was written without quotes, and knows its scope.
            return cast(Any, hint).evaluate()
        text = hint.__forward_arg__ if isinstance(hint, ForwardRef) else hint
        return eval(text, module) if isinstance(text, str) else hint
    except ImportError as error:  # A lazy import has failed.
        raise NameError(str(error)) from error


def type_parameters(owner: object) -> dict[str, Any]:
    """Return the type parameters of a class, a function or an alias, such as the `T` of `class
    Box[T]`, by name."""
    return {each.__name__: each for each in getattr(owner, "__type_params__", ())}


def hiding_members(members: Mapping[str, Any], module: Mapping[str, Any]) -> set[str]:
    """Return the members of a class that are not types, but have the name of one."""
    return {
        name
        for name, value in members.items()
        if _may_be_type(module.get(name, vars(builtins).get(name)))
        and not _may_be_type(value)
        and not name.startswith("__")
    }


def _may_be_type(value: object) -> bool:
    kind = type(value)
    is_special = kind is types.LazyImportType or kind.__module__ == "typing"
    return is_special or issubclass(kind, type | ModuleType) or get_origin(value) is not None


def _uncover_types(owner: Any) -> None:
    """Take the hiding members out of the scope in which a class's or a method's annotations are
    evaluated. The class itself keeps them."""
    annotate = getattr(owner, "__annotate__", None)
    if not inspect.isfunction(annotate) or "__classdict__" not in annotate.__code__.co_freevars:
        return
    # The annotations see the class's members through the closure variable `__classdict__`.
    scope = (annotate.__closure__ or ())[annotate.__code__.co_freevars.index("__classdict__")]
    # Work on a copy. The dict may belong to a class that attrs has replaced, and the garbage
    # collector empties that dict whenever it frees that class.
    members: dict[str, Any] = scope.cell_contents.copy()
    if hiding := hiding_members(members, annotate.__globals__):
        scope.cell_contents = {name: members[name] for name in members.keys() - hiding}
        owner.__annotate__ = annotate  # This discards what has been evaluated so far.
