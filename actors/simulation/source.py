"""Writes values as Python source, and collects the imports that the source needs."""

import dataclasses
import math
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from typing import Any, cast
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
from attrs import define, field

from ..codec.containers import is_named_tuple
from ..codec.records import GIVEN
from ..table import Table

PUBLIC = ("Table", "GaveUp", "Cancelled", "Rejected", "ActorFailed")
"""The names that are imported from `leftfold` itself."""


@lru_cache(1_024)
def is_record(cls: Any) -> bool:
    """Whether this is an attrs class or a dataclass."""
    return attrs.has(cls) or dataclasses.is_dataclass(cls)


def fields_of(cls: Any) -> Sequence[Any]:
    """The fields of an attrs class or a dataclass."""
    if attrs.has(cls):
        return attrs.fields(cls)
    return [field for field in dataclasses.fields(cls) if field.name != GIVEN]


@define
class FunctionText:
    """The text of one test function."""

    lines: list[str] = field(factory=list[str], init=False)
    _names: dict[str, str] = field(factory=dict[str, str], init=False)
    """The module from which each name is imported."""
    _modules: set[str] = field(factory=set[str], init=False)

    def name(self, module: str, qualified: str) -> str:
        """Return the expression by which the test refers to something in a module, and note its
        import. If another module already provides that name, the expression is qualified."""
        first = qualified.partition(".")[0]
        if module.startswith("leftfold.") and first in PUBLIC:
            module = "leftfold"
        if self._names.setdefault(first, module) == module:
            return qualified
        return f"{self.module(module)}.{qualified}"

    def module(self, name: str) -> str:
        """Note that the test imports this module, and return the module's name."""
        self._modules.add(name)
        return name

    def of(self, value: Any) -> str:
        """Return an expression that equals the value. Fields that have their default are left
        out."""
        cls: Any = value.__class__
        if isinstance(value, type):
            return self.name(value.__module__, value.__qualname__)
        if isinstance(value, Enum):
            name = self.name(cls.__module__, cls.__qualname__)
            is_member = value.name in cls.__members__
            return f"{name}.{value.name}" if is_member else f"{name}({value.value!r})"
        if is_record(cls):
            return f"{self.name(cls.__module__, cls.__qualname__)}({self.arguments(value)})"
        if isinstance(value, Mapping):
            pairs = cast(Mapping[Any, Any], value).items()
            text = f"{{{', '.join(f'{self.of(key)}: {self.of(item)}' for key, item in pairs)}}}"
            if cls is defaultdict:
                return f"{self.name('collections', 'defaultdict')}(None, {text})"
            if cls in (Table, Counter):
                return f"{self.name(cls.__module__, cls.__name__)}({text})"
            return text
        if is_named_tuple(cls):
            items = ", ".join(map(self.of, value))
            return f"{self.name(cls.__module__, cls.__qualname__)}({items})"
        if cls is deque:
            return f"{self.name('collections', 'deque')}({self.of(list(value))})"
        if isinstance(value, list | tuple | set | frozenset):
            return self._collection(cls, [self.of(item) for item in cast(Iterable[Any], value)])
        if cls is float and not math.isfinite(value):
            return f'float("{value}")'
        if cls is str:  # Use double quotes, unless the string has quotes of its own.
            return repr(value) if {"'", '"'} & set(value) else f'"{repr(value)[1:-1]}"'
        if isinstance(value, timedelta):
            return f"{self.name('datetime', 'timedelta')}({_units_of(value)})"
        # Anything else is written by `repr`. Note the imports that its text needs.
        if cls is ZoneInfo or isinstance(getattr(value, "tzinfo", None), ZoneInfo):
            self.module("zoneinfo")
        if isinstance(value, date | time):
            self.module("datetime")
        elif cls in (Decimal, UUID):
            self.name(cls.__module__, cls.__name__)
        return repr(value)

    def arguments(self, value: Any) -> str:
        """Write the fields of an instance as keyword arguments."""
        return ", ".join(
            f"{getattr(attribute, 'alias', attribute.name)}={self.of(item)}"
            for attribute in fields_of(value.__class__)
            if attribute.init
            if (item := getattr(value, attribute.name)) != attribute.default
            or type(item) is not type(attribute.default)
        )

    def function(self, name: str) -> str:
        """Write the imports, and a function of this name whose body is `lines`."""
        by_module: dict[str, list[str]] = {}
        for imported, module in sorted(self._names.items()):
            by_module.setdefault(module, []).append(imported)
        imports = [
            *(f"import {module}" for module in sorted(self._modules)),
            *(
                f"from {origin} import {', '.join(by_module[origin])}"
                for origin in sorted(by_module)
            ),
        ]
        body = (f"    {line}" for line in self.lines)
        return "\n".join([*imports, "", "", f"def {name}():", *body, ""])

    def _collection(self, cls: type, items: list[str]) -> str:
        if issubclass(cls, list):
            return f"[{', '.join(items)}]"
        if issubclass(cls, tuple):
            comma = "," if len(items) == 1 else ""
            return f"({', '.join(items)}{comma})"
        text = f"{{{', '.join(sorted(items))}}}" if items else "set()"
        return f"frozenset({text})" if issubclass(cls, frozenset) else text


def _units_of(duration: timedelta) -> str:
    """Write the arguments of a timedelta as a person would, such as "days=1, hours=2"."""
    sign, rest = (-1 if duration < timedelta() else 1), abs(duration)
    arguments: list[str] = []
    for unit in ("days", "hours", "minutes", "seconds", "milliseconds", "microseconds"):
        count, rest = divmod(rest, timedelta(**{unit: 1}))
        if count:
            arguments.append(f"{unit}={sign * count}")
    return ", ".join(arguments)
