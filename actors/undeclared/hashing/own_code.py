"""Prepares the app's own modules and classes, so that actors can hold their plain objects.

Two problems need changes to the app's code, which each process makes in the same way:

- An object's address differs between replicas, so a handler must not learn it from `repr`, `id` or
  `hash`. `hide_addresses` replaces the default `repr`, and lets addresses.c check the other two.
- Two keys of a dict that have the same hash may later become equal, and a restart would then merge
  them. `admit_probes` lets colliding_keys.c find such keys.

Python's own classes are left alone. Each step is safe to repeat, for another App or for classes
that a module has defined since.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false, reportUnknownLambdaType=false

from collections.abc import Callable, Collection, Hashable
from functools import wraps
from types import FunctionType
from typing import Any

from ... import _native
from ..naming.names import Names
from ..storable.kinds import is_compiled

MARK = "__refuses_id__"
"""The global that marks a module as the app's own. addresses.c looks for it in the running code. It is
False in a library, which may ask for the `id()` of its functions."""


def admit_probes(names: Names) -> None:
    """Prepare the classes with an `__eq__` in Python for colliding_keys.c, which finds colliding
    keys."""
    for cls in _own_classes(names):
        if issubclass(cls, Hashable) and type(cls.__eq__) is FunctionType:
            _native.admit_probes(cls)


def _own_classes(names: Names) -> list[type]:
    """List the app's classes that are written in Python, apart from its actor classes."""
    members = (value for module in names.modules.values() for value in vars(module).values())
    classes = (*names.classes.values(), *(each for each in members if issubclass(type(each), type)))
    return [
        cls
        for cls in {id(cls): cls for cls in classes}.values()
        if names.is_own(cls) and not is_compiled(cls) and "__actor__" not in vars(cls)
    ]


def hide_addresses(names: Names) -> None:
    """Leave the address out of the default `repr`, and let addresses.c check `id()` and `hash()`."""
    for module in names.modules.values():
        vars(module).setdefault(MARK, True)
        vars(module).setdefault("hash", _native.hash)
    classes = _own_classes(names)
    for cls in classes:
        _hide_in_repr(cls)
        _check_generated_hash(cls)
    # This needs a second loop: the first assigns to `__hash__`, and doing that to a base class
    # would undo `watch_hash` for its subclasses.
    for cls in classes:
        method: object = getattr(cls, "__hash__", None)
        if type(method) is FunctionType and MARK in method.__globals__:
            _native.watch_hash(cls)


def mark_libraries(names: Names, libraries: Collection[str]) -> None:
    """Let these packages of the build call `id()` on functions and on local containers.

    networkx does that when it compiles a decorated function. The `id()` of an object stays refused,
    since a package of the build can store it: transitions keeps a dict by the ids of its models.
    """
    for name, module in names.modules.items():
        vars(module)[MARK] = name.partition(".")[0] not in libraries


def _hide_in_repr(cls: Any) -> None:
    """Wrap a class's `__repr__` if it is the default one, or if it may call the default one."""
    own = vars(cls).get("__repr__")
    if hasattr(own, "__hides_address__"):
        return
    if cls.__repr__ is object.__repr__:
        # In a subclass, a base with its own `__repr__` may follow this class in the MRO.
        cls.__repr__ = _without_address(lambda self: super(cls, self).__repr__())
    elif type(own) is FunctionType and "__repr__" in own.__code__.co_names:
        cls.__repr__ = wraps(own)(_without_address(own))


def _without_address(method: Callable[[Any], str]) -> Callable[[Any], str]:
    def __repr__(self: object) -> str:
        return method(self).replace(object.__repr__(self), f"<{type(self).__qualname__} object>")

    vars(__repr__)["__hides_address__"] = True
    return __repr__


def _check_generated_hash(cls: Any) -> None:
    """Make a `__hash__` from attrs or pydantic use the checked `hash`. These generated methods have
    other globals than their class's module."""
    method = vars(cls).get("__hash__")
    is_generated = "__attrs_attrs__" in vars(cls) or "__pydantic_fields__" in vars(cls)
    if is_generated and type(method) is FunctionType and MARK not in method.__globals__:
        checked_globals = method.__globals__ | {MARK: True, "hash": _native.hash}
        cls.__hash__ = FunctionType(
            method.__code__,
            checked_globals,
            argdefs=method.__defaults__,
            closure=method.__closure__,
            kwdefaults=method.__kwdefaults__,
        )
