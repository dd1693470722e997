"""Random calls of every method of a container, which are the same for a stored one and a built-in one."""

import copy
import heapq
import operator
import pickle
import re
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterator, Mapping, MappingView
from random import Random
from typing import Any

NOT_COMPARED = {
    *("__class__", "__dir__", "__doc__", "__getattribute__", "__init_subclass__", "__new__"),
    *("__subclasshook__", "__class_getitem__", "__sizeof__", "__getstate__", "__dict__"),
    *("__reduce__", "__reduce_ex__", "__setattr__", "__delattr__", "__hash__", "__init__"),
}
"""They describe the class, or are tested through `pickle`. `__init__` fails on all replicas."""


class Shelf(dict):
    """An app's subclass, whose writes a watcher logs."""


class Pairs(Mapping):
    """A mapping that is no dict, and whose values depend on a container."""

    def __init__(self, keys: list[int], container: Any) -> None:
        self.listed, self.container = dict.fromkeys(keys), container

    def __getitem__(self, key: int) -> int:
        return len(self.container)

    def __iter__(self) -> Iterator[int]:
        return iter(self.listed)

    def __len__(self) -> int:
        return len(self.listed)


def failing(items: list[Any]) -> Iterator[Any]:
    yield from items
    raise ZeroDivisionError


def changing(container: Any, items: list[Any]) -> Iterator[Any]:
    for item in items:
        if isinstance(container, dict):
            container[50] = len(container)
        else:
            (container.add if isinstance(container, set) else container.append)(50)
        yield item


def argument(container: Any, dice: Random) -> Any:
    numbers = [dice.randrange(40) for _ in range(dice.randrange(5))]
    pairs = [(number, dice.randrange(-2, 9)) for number in numbers]
    items = pairs if isinstance(container, dict) and dice.random() < 0.7 else numbers
    ends = [dice.choice([None, dice.randrange(-9, 30)]) for _ in range(2)]
    return dice.choice(
        [
            *[dice.randrange(-3, 40)] * 5,
            dice.randrange(-1, 3),
            slice(*ends, dice.choice([None, None, 2, -1])),
            container,
            items,
            tuple(items),
            [*items, []],
            {*numbers} if isinstance(container, set) else deque(items),
            frozenset(numbers) if isinstance(container, set) else range(len(numbers)),
            dict(pairs),
            Counter(dict(pairs)),
            Pairs(numbers, container),
            (number for number in numbers * 2 if number not in container),
            (len(container) for _ in numbers),
            ((number, len(container)) for number in numbers if number not in container),
            failing(items),
            changing(container, items),
        ]
    )


def rename_last(container: Any) -> None:
    for key in reversed(container):
        container[key + 100] = container.pop(key)
        break


FUNCTIONS: dict[type, list[Callable[..., Any]]] = {
    object: [
        copy.copy,
        lambda container: copy.deepcopy(container),
        lambda container: pickle.loads(pickle.dumps(container)),
        *(operator.iadd, operator.ior, operator.iand, operator.isub, operator.ixor),
        *(operator.setitem, operator.delitem, operator.getitem),
        *(operator.eq, operator.ne, operator.or_),
        lambda container, other: other | container,
        lambda container, other: other - container,
        lambda container, other: other + container,
    ],
    list: [
        *(getattr(heapq, name) for name in heapq.__all__ if name.startswith("heap")),
        lambda items: items.sort(key=lambda item: (items.count(item), -item)),
        lambda items: items.sort(key=lambda item: 1 // (item - 7)),
        lambda items: items.sort(key=lambda item: items.append(item) or item),
        lambda items: items.sort(reverse=True),
    ],
    dict: [rename_last, lambda entries, items: entries.update(items)],
}


def operations(cls: type) -> list[Any]:
    """List the names of all methods, and the functions that take such a container."""
    names = [name for name in dir(cls) if name not in NOT_COMPARED and callable(getattr(cls, name))]
    skipped = ("__repr__", "__str__", "__format__", "__iter__", "pop") if cls is set else ()
    if cls is OrderedDict:  # The stand-in evaluates the whole operator, which FUNCTIONS compares.
        skipped = "__eq__", "__ne__", "__or__", "__ror__"
    functions = (each for base in cls.__mro__ for each in FUNCTIONS.get(base, ()))
    return [*(name for name in names if name not in skipped), *functions]


def shown(value: Any) -> str:
    if isinstance(value, frozenset):  # A handler sees its members in sorted order.
        return f"frozenset({sorted(map(shown, value))})"
    return re.sub(" at 0x[0-9a-f]+", "", repr(value))


def picture(value: Any) -> Any:
    """Describe a result by its class and its items, in order unless it is a set."""
    name = value.__class__.__name__
    if isinstance(value, Counter):  # Python's own repr never ends for a Counter that holds itself.
        return name, shown(
            [(key, "itself" if item is value else item) for key, item in value.items()]
        )
    if isinstance(value, dict):
        return name, getattr(value, "default_factory", None), shown([*value.items()])
    if isinstance(value, set | frozenset):
        return name, sorted(map(shown, value))
    if isinstance(value, list | tuple | deque):
        return name, getattr(value, "maxlen", None), shown([*value])
    if isinstance(value, Iterator | MappingView):
        return [*map(picture, value)]
    return shown(value)


def call(container: Any, operation: Any, seed: int) -> Any:
    """Make one call, and describe its result or the class of its exception."""
    dice = Random(seed)
    arguments = [argument(container, dice) for _ in range(dice.choice([0, 1, 1, 1, 2]))]
    try:
        if isinstance(operation, str):
            result = getattr(container, operation)(*arguments)
        else:
            result = operation(container, *arguments)
        return "itself" if result is container else picture(result)
    except Exception as error:  # noqa: BLE001
        return type(error)


def examples() -> dict[str, Any]:
    numbers = [number * 7 % 23 for number in range(20)]
    entries = {number: number % 5 for number in numbers}
    return {
        "list": numbers,
        "dict": entries,
        "set": {*numbers},
        "deque": deque(numbers),
        "ring": deque(numbers, maxlen=8),
        "defaults": defaultdict(int, entries),
        "counter": Counter(entries),
        "ordered": OrderedDict(entries),
        "subclass": Shelf(entries),
    }
