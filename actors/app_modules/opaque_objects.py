"""Protects the checks that inspect an app's code from objects that raise when they are inspected.

Code may name anything, such as a proxy that raises outside of a web request, or settings that fail
until they are configured. For those, even `isinstance` and `hasattr` raise. Such an object is
*opaque*: the search for the app's messages does not follow it, and no check judges it.
"""

from collections.abc import Iterable, Iterator, Mapping
from inspect import getattr_static
from types import (
    ClassMethodDescriptorType,
    FunctionType,
    GetSetDescriptorType,
    MemberDescriptorType,
    MethodDescriptorType,
    ModuleType,
    NoneType,
    WrapperDescriptorType,
)
from typing import Any, cast

OPAQUE = object()
"""Stands for each opaque object."""
CONTAINERS = (dict, list, tuple, set, frozenset)
DESCRIPTORS = (
    property,
    ClassMethodDescriptorType,
    GetSetDescriptorType,
    MemberDescriptorType,
    MethodDescriptorType,
    WrapperDescriptorType,
)
ORDINARY = frozenset[type](
    {str, bytes, int, float, bool, NoneType, FunctionType, *CONTAINERS, *DESCRIPTORS}
)
"""The classes whose instances are never opaque. They are most of what classes and modules hold."""
EXPECTED_OF: dict[type, tuple[str, ...]] = {
    FunctionType: ("__code__", "__globals__"),
    ModuleType: ("__name__", "__dict__"),
    type: ("__mro__", "__bases__"),
}
"""The attributes that the checks read from an instance of each of these classes."""


def is_opaque(value: object) -> bool:
    """Return whether inspecting an object or its class raises, or gives absurd answers, such as
    having every attribute."""
    cls = type(value)
    if type(cls) is type and cls in ORDINARY:
        return False
    try:
        return not (_bears_inspection(cls) and _bears_inspection(value))
    except Exception:  # noqa: BLE001 (a proxy may raise anything)
        return True


def _bears_inspection(subject: Any) -> bool:
    """Try on an object what the checks may do with it, and return whether its answers make sense.
    Some calls are made only to see whether they raise, which `is_opaque` catches."""
    cls = type(cast(object, subject))
    if cls is type:  # No code of a metaclass can run.
        return _names_its_module(subject)
    if issubclass(cls, type):
        hash(subject)
    if issubclass(cls, ModuleType):
        return True  # Asking a lazy module for a name may import one.
    if issubclass(cls, CONTAINERS):
        len(subject)
        iter(subject)
    return (
        all(hasattr(subject, name) for name in _expected_of_proxy(subject))
        and not hasattr(subject, "__nobody_has_this__")
        and _names_its_module(subject)
    )


def _names_its_module(subject: object) -> bool:
    module = getattr(subject, "__module__", None)
    return module is None or isinstance(module, str)


def _expected_of_proxy(subject: object) -> Iterable[str]:
    """Return the attributes that an object must have if its `__class__` claims another class than
    its own, since `isinstance` believes that claim."""
    if (cls := subject.__class__) is type(subject):
        return ()
    return EXPECTED_OF.get(cls) or (name for name in vars(cls) if not name.startswith("_"))


def inspectable(value: object) -> Any:
    """Return the value, or OPAQUE if it is opaque."""
    return OPAQUE if is_opaque(value) else value


def member_of(owner: object, name: str, default: object = None) -> Any:
    """Return an attribute as it is stored, or OPAQUE if it is opaque. No descriptor runs."""
    return inspectable(getattr_static(owner, name, default))


class Namespace(Mapping[str, Any]):
    """A view of a module's or a class's names, in which each opaque value reads as OPAQUE."""

    def __init__(self, names: Mapping[str, object]) -> None:
        self._names = names

    def __getitem__(self, name: str) -> Any:
        return inspectable(self._names[name])

    def __contains__(self, name: object) -> bool:
        return name in self._names

    def __iter__(self) -> Iterator[str]:
        return iter([*self._names])  # Inspecting an incomplete model of pydantic may complete it.

    def __len__(self) -> int:
        return len(self._names)


def globals_of(function: FunctionType) -> Namespace:
    """Return the globals of a function's module as a `Namespace`."""
    return Namespace(function.__globals__)


def members_of(owner: object) -> Namespace:
    """Return `vars(owner)` as a `Namespace`."""
    return Namespace(vars(owner))
