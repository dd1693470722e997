"""The records that an app's modules hold when its App is created.

A commit copies whatever has a second reference, so no actor ever holds one of these. A command that
stores one need not search its actor for another reference to it (undeclared/ownership/shared_objects.c). A
record that is missing here gets the same verdict, only later.
"""

import builtins
import gc
import sys
from collections import OrderedDict, defaultdict, deque
from collections.abc import Collection, Iterator
from types import CellType, FunctionType, MappingProxyType, ModuleType

from ..app_modules.opaque_objects import is_opaque
from ..codec.records import is_record
from ..table import Table
from .mentions import is_library, packages_of

HOLDERS = (dict, defaultdict, OrderedDict, MappingProxyType, list, tuple, deque, Table, CellType)
CODE = (ModuleType, FunctionType)


class Constants:
    """The records that some classes and functions, or their modules, lead to."""

    def __init__(self, roots: Collection[object]) -> None:
        self._packages = packages_of(roots)
        self._own_modules: dict[object, bool] = {}
        self.by_address = Table[int, tuple[object]]()
        """The constants by address. Each is in a tuple, since a Table might store a record inline
        and free its address."""
        modules = (sys.modules.get(root.__module__) for root in roots)
        for record in self._records_in([*roots, *modules]):
            self.by_address[id(record)] = (record,)

    def __deepcopy__(self, _memo: object) -> Constants:
        return self  # Old logs hold the error that a handler got from copying its context.

    def _records_in(self, level: list[object]) -> Iterator[object]:
        """Yield the records that these objects lead to. The search is breadth first, and judges the
        values by their class, since a catalog may have very many."""
        seen = {id(vars(builtins))}
        while level:
            entered = {
                id(value): value for value in self._holders_in(level) if id(value) not in seen
            }
            seen.update(entered)
            records = {*filter(is_record, {*map(type, entered.values())})}
            yield from (value for value in entered.values() if type(value) in records)
            # The collector does not track a scalar, or a tuple of scalars.
            level = [*filter(gc.is_tracked, gc.get_referents(*entered.values()))]

    def _holders_in(self, values: list[object]) -> Iterator[object]:
        """The app's containers, objects, classes and modules. A function stands for its variables."""
        samples = dict(zip(map(id, map(type, values)), values, strict=True))
        if opaque := {address for address, value in samples.items() if is_opaque(value)}:
            values = [value for value in values if id(type(value)) not in opaque]
        classes = {*map(type, values)}
        data = {cls for cls in classes if cls in HOLDERS or self._is_own(cls)}
        code = {cls for cls in classes if cls in CODE or issubclass(cls, type)}
        for value in values:
            if type(value) not in code:
                if type(value) in data:
                    yield value
            elif is_opaque(value) or not self._is_own(value):
                continue
            elif isinstance(value, FunctionType):
                yield from filter(None, (sys.modules.get(value.__module__), value.__closure__))
            else:
                yield value

    def _is_own(self, thing: object) -> bool:
        module = thing if type(thing) is ModuleType else getattr(thing, "__module__", None)
        if module not in self._own_modules:
            self._own_modules[module] = not is_library(thing, self._packages)
        return self._own_modules[module]
