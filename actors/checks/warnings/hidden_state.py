"""Warns of state outside the fields, which a restart would change and a rollback would miss.

The App refuses what its source shows (checks/mistakes/shared_state.py). For the rest, class attributes, globals
and closures are watched: `Folded` compares them around each entry, and a replica a few times a second.
Of a large value, only the size and the ends are compared.
"""

import dis
import itertools
from collections import deque
from collections.abc import Callable, Iterator
from decimal import Decimal
from enum import Enum
from functools import partial
from operator import is_
from types import CodeType, ModuleType
from typing import Any, NamedTuple, cast

from attrs import Factory, define

from ...app import App
from ...app_modules.lazy_imports import names_in
from ...app_modules.opaque_objects import globals_of, is_opaque
from ...codec.records import field_names, is_record
from ...table import Table
from ..mistakes.shared_objects import KEEP_IN_FIELD
from ..notices.app_warnings import UNKNOWN, Place, warn
from ..reading.app_code import AppCode

END_ITEMS, DEPTH_MAX = 8, 3


class Variable(NamedTuple):
    """Something outside the state that a handler can reach."""

    description: str
    name: str
    read: Callable[[], object]


class HiddenState:
    """What the code of one App could keep outside its fields."""

    def __init__(self, app: App) -> None:
        self._owned: dict[type, bool] = {}
        code = AppCode(app)
        self._is_own, self._functions, self._classes = code.is_own, code.functions, code.classes
        self._variables = [*{each.description: each for each in self._find_variables()}.values()]
        self._prints = self._fingerprints()

    @staticmethod
    def of(app: App) -> HiddenState:
        """The hidden state of an App. Each App is searched only once."""
        known = vars(app.written)
        return known.get("_hidden") or known.setdefault("_hidden", HiddenState(app))

    def __deepcopy__(self, _memo: object) -> HiddenState:
        return self  # Old logs hold the error that a handler got from copying its context.

    def _find_variables(self) -> Iterator[Variable]:
        for cls in self._classes:
            if not issubclass(cls, Enum):
                yield Variable(
                    f"the class {cls.__qualname__}", "", _Attributes(cast(object, cls)).read
                )
        for function in self._functions:
            names, where = dict.fromkeys(names_in(function.__code__)), function.__qualname__
            spaces = [function.__globals__]
            modules = (globals_of(function).get(name) for name in names)
            spaces += (vars(each) for each in modules if self._is_own_module(each))
            for space, name in itertools.product(spaces, names):
                is_shared = (
                    space is not function.__globals__
                )  # It can be assigned without `global`.
                if (
                    name in space
                    and _is_data(space[name])
                    and (is_shared or self._may_change(space[name]))
                ):
                    description = f"the global {space['__name__']}.{name}"
                    yield Variable(description, name, partial(space.get, name))
            for name, cell in zip(
                function.__code__.co_freevars, function.__closure__ or (), strict=True
            ):
                if _is_data(_contents(cell)):
                    yield Variable(
                        f"{name} in the closure of {where}", name, partial(_contents, cell)
                    )
            if "__leftfold__" not in vars(function):  # A handler gets copies of its defaults.
                if any(map(self._may_change, function.__defaults__ or ())):
                    read = partial(getattr, function, "__defaults__")
                    yield Variable(f"a default argument of {where}", function.__name__, read)
                if function.__name__ in names:
                    yield Variable(f"the function {where}", "", _Attributes(function).read)

    def _is_own_module(self, value: object) -> bool:
        return isinstance(value, ModuleType) and self._is_own(value)

    def _may_change(self, value: object) -> bool:
        return type(self._fingerprint(value, DEPTH_MAX)) is list

    def _fingerprint(self, value: Any, depth: int) -> object:
        """A list, if the value is mutable. Objects of libraries, such as loggers, are ignored."""
        cls = cast(type[Any], type(value))
        if is_opaque(value):
            return id(value)
        if cls is itertools.count or cls is bytearray:
            return [repr(value)[:100]]
        if issubclass(cls, dict | Table):
            items = value.items() if cls is Table else dict[Any, Any].items(value)
        elif issubclass(cls, list | set | deque | tuple):
            items = value
        elif cls.__module__ in ("builtins", "decimal", "datetime", "uuid"):
            if isinstance(value, Decimal) and value.is_snan():  # Comparing it would raise.
                return id(value)
            return value if cls.__eq__ is not object.__eq__ and value == value else id(value)  # noqa: PLR0124
        elif self._is_own_class(cls):
            names = field_names(cls) if is_record(cls) else getattr(value, "__dict__", ())
            value = items = [getattr(value, name, None) for name in names]
        else:
            return id(value)
        ends = [*itertools.islice(items, END_ITEMS)] if depth else []
        if depth and len(value) > END_ITEMS and not issubclass(cls, set | Table):
            ends += itertools.islice(reversed(items), END_ITEMS)
        prints = [self._fingerprint(item, depth - (type(item) is not tuple)) for item in ends]
        is_constant = issubclass(cls, tuple) and list not in map(type, prints)
        return (len(value), *prints) if is_constant else [len(value), *prints]

    def _is_own_class(self, cls: type) -> bool:
        if cls not in self._owned:
            self._owned[cls] = self._is_own(cls) and not issubclass(cls, Enum | type)
        return self._owned[cls]

    def _fingerprints(self) -> list[Any]:
        prints: list[Any] = []
        for variable in self._variables:
            value: Any = variable.read()
            if variable.name:
                prints.append({variable.name: self._fingerprint(value, DEPTH_MAX)})
            elif not value:
                prints.append(value)
            else:
                prints.append({n: self._fingerprint(item, DEPTH_MAX) for n, item in value.items()})
        return prints

    def forget_changes(self) -> None:
        """No handler has made the changes so far."""
        self._prints = self._fingerprints()

    def report_changes(self) -> None:
        """Warn of what has changed since the last call."""
        former, self._prints = self._prints, self._fingerprints()
        for variable, old, new in zip(self._variables, former, self._prints, strict=True):
            for name in () if old == new else sorted({*old, *new}):
                if old.get(name, old) != new.get(name, new):
                    what = (
                        variable.description
                        if variable.name
                        else f"{name} of {variable.description}"
                    )
                    problem = f"A handler has changed {what}, which a restart resets"
                    warn("W109", problem, KEEP_IN_FIELD, at=self._line_of(name), about=what)

    def _line_of(self, name: str) -> object:
        """A line that assigns to this name, or else one that uses it."""
        uses = [
            (not each.opname.startswith("STORE"), Place(code.co_filename, each.positions.lineno))
            for function in self._functions
            for code in _codes(function.__code__)
            for each in dis.get_instructions(code)
            if each.argval == name and each.positions and each.positions.lineno
        ]
        return min(uses)[1] if uses else UNKNOWN


def _codes(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _codes(constant)


def _is_data(value: object) -> bool:
    if is_opaque(value):
        return False
    is_code = callable(value) or hasattr(type(value), "__get__")
    return not is_code and not isinstance(value, ModuleType)


@define(eq=False)
class _Attributes:
    """The data among the attributes of a class or a function. Most attributes are code, so they are
    sorted out only after one has been replaced."""

    owner: object
    _names: list[str] = Factory(list[str])
    _values: list[object] = Factory(list[object])
    _data: dict[str, object] = Factory(dict[str, object])

    def read(self) -> dict[str, object]:
        attributes = vars(self.owner)
        if [*attributes] != self._names or not all(map(is_, attributes.values(), self._values)):
            self._names = [*attributes]
            self._values = [*attributes.values()]
            self._data = {
                name: value
                for name, value in attributes.items()
                if not name.startswith(("__", "_abc_")) and _is_data(value)
            }
        return self._data


def _contents(cell: Any) -> object:
    try:
        return cell.cell_contents
    except ValueError:  # It has no value yet.
        return None
