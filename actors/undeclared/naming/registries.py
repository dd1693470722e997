"""Finds and names the objects inside of a *registry*: a container at the top of a module or a
class.

    CURRENCIES = {"usd": Currency(2), "jpy": Currency(0)}
    self.currency = CURRENCIES["usd"]  # In a handler.

The object belongs to the module, so the state stores only its name, which is the *path* that
leads to it. A dict's key makes a path that lasts across releases, as in `CURRENCIES['usd']`. A
position in a list does not, since a release that inserted an item would change the meaning of
the others.

The search runs no code of the app.
"""

# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false
# pyright: reportUnknownVariableType=false

import gc
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from enum import Enum
from functools import cached_property, partial, partialmethod
from types import (
    CellType,
    FunctionType,
    MappingProxyType,
    MethodType,
    ModuleType,
    NoneType,
    SimpleNamespace,
)
from typing import Any

MAPPINGS = (dict, defaultdict, OrderedDict, frozendict, MappingProxyType)
CONTAINERS = frozenset((*MAPPINGS, list, tuple, deque, set, frozenset))
SCALAR_CLASS_IDS = frozenset(map(id, (NoneType, bool, int, float, str, bytes, Decimal)))
FLAT_CLASS_IDS = SCALAR_CLASS_IDS | frozenset(map(id, CONTAINERS))
WRAPPERS = staticmethod, classmethod, property, cached_property, partial, partialmethod, MethodType
HOLDERS: Any = (*CONTAINERS, *WRAPPERS, CellType, SimpleNamespace)


def items_in(
    registry: Any, is_wanted: Callable[[object], bool]
) -> Iterator[tuple[str | None, object]]:
    """Yield the wanted objects at any depth, each with its path, or with None if no path lasts."""
    waiting: list[tuple[str | None, Any]] = [("", registry)] if _is_container(registry) else []
    entered = {id(registry)}
    for path, container in waiting:  # The list grows during the loop.
        if _has_only_flat_rows(container):
            continue
        for key, item in _entries(container):
            if not _is_container(item):
                if is_wanted(item):
                    yield _extended(path, key), item
            elif not _has_only_scalars(item) and id(item) not in entered:
                entered.add(id(item))
                waiting.append((_extended(path, key), item))


def functions_kept_by(
    modules: Iterable[ModuleType], is_own: Callable[[object], bool]
) -> list[FunctionType]:
    """Return the app's own functions that the modules hold at any depth. Their order is the same
    in each process.

    The search is breadth first. It enters closures and defaults, the app's classes, and *holders*:
    containers, wrappers such as a `partial`, and instances of the app's classes. The functions in
    sets come last, so that the order of a set cannot affect the position of any other function.
    """
    waiting = [
        member
        for module in modules
        for name, member in vars(module).items()
        if not name.startswith("__")
    ]
    found: list[FunctionType] = []
    in_sets: list[FunctionType] = []
    seen = set[int]()
    is_holder: dict[int, bool] = {}
    for value in waiting:  # The list grows during the loop.
        if id(value) in seen:
            continue
        seen.add(id(value))
        cls = type(value)
        if id(cls) not in is_holder:
            is_holder[id(cls)] = issubclass(cls, HOLDERS) or is_own(cls)
        if cls is FunctionType:
            found.append(value)
            waiting += value.__closure__, value.__defaults__, value.__kwdefaults__
        elif issubclass(cls, type):
            if is_own(value):
                waiting += vars(value).values()
        elif issubclass(cls, set | frozenset):  # Its order may depend on addresses.
            in_sets += (each for each in gc.get_referents(value) if type(each) is FunctionType)
        elif is_holder[id(cls)]:
            # `gc.get_referents` gives the items of a list or a tuple backward. A release that
            # appended a function would then change the positions of the others, by which names.py
            # numbers them.
            parts = value if cls is list or cls is tuple else gc.get_referents(value)
            waiting += filter(gc.is_tracked, parts)
    return [*filter(is_own, dict.fromkeys((*found, *in_sets)))]


def _is_container(value: object) -> bool:
    cls = type(value)
    return type(cls) is type and cls in CONTAINERS  # Another metaclass may refuse to hash it.


def _has_only_scalars(container: object) -> bool:
    """Tell whether a container holds only scalars, as the rows of a large table do. This test takes
    a fraction of the time needed to search the container."""
    return SCALAR_CLASS_IDS.issuperset(map(id, map(type, gc.get_referents(container))))


def _has_only_flat_rows(container: object) -> bool:
    """Tell whether a container holds only scalars, and containers of scalars. It tests all rows at
    once, which is several times faster than one by one."""
    rows = gc.get_referents(container)
    if not FLAT_CLASS_IDS.issuperset(map(id, map(type, rows))):
        return False
    return SCALAR_CLASS_IDS.issuperset(map(id, map(type, gc.get_referents(*rows))))


def _entries(container: Any) -> list[tuple[object, object]]:
    """Return a container's keys and items. If it is not a mapping, each key is `...`, which has
    no text in a path."""
    if type(container) in MAPPINGS:
        return [*container.items()]
    return [(..., item) for item in container]


def _extended(path: str | None, key: object) -> str | None:
    text = key_text(key)
    return f"{path}[{text}]" if text and path is not None else None


def key_text(key: Any) -> str:
    """Write a key as a path has it. The text is empty if another build might not recognize the key."""
    cls = type(key)
    if key is None or cls in (str, bytes, int, bool):
        return repr(key)
    if issubclass(cls, Enum):
        return f"{cls.__qualname__}.{key._name_}" if key._name_ else ""
    parts = [*map(key_text, key)] if cls is tuple else []
    return f"({', '.join(parts)})" if parts and all(parts) else ""
