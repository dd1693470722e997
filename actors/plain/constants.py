"""Finds the records (attrs and dataclass instances) that an app's modules hold when its App is
created.

This only saves time. When a command stores a record that has a second reference, the commit has to
find out whether that reference is in the same actor. A module's constant is copied whenever it is
stored, so no actor holds the constant itself, and that search can be skipped
(undeclared/ownership/shared_objects.c). A record that is missing here is treated in the same way,
after the search.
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
"""The built-in types whose contents are searched for records."""
CODE = (ModuleType, FunctionType)


class Constants:
    """The records that can be reached from some classes and functions, or from their modules."""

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
        # Never copy this. Old logs hold the error that a handler got from copying its context, and
        # a new error from here would change it.
        return self

    def _records_in(self, level: list[object]) -> Iterator[object]:
        """Yield the records that can be reached from these objects. The search is breadth first,
        and tests each class once instead of each value, since a catalog may have very many
        values."""
        seen = {id(vars(builtins))}
        while level:
            entered = {
                id(value): value for value in self._holders_in(level) if id(value) not in seen
            }
            seen.update(entered)
            classes = {*map(type, entered.values())}
            record_classes = {*filter(is_record, classes)}
            yield from (value for value in entered.values() if type(value) in record_classes)
            # The collector does not track a scalar, or a tuple of scalars.
            level = [*filter(gc.is_tracked, gc.get_referents(*entered.values()))]

    def _holders_in(self, values: list[object]) -> Iterator[object]:
        """Yield the values that the search enters: containers, and the app's own objects, classes
        and modules. For a function, yield its module and its closure."""
        # Drop opaque objects, such as proxies, which cannot be inspected safely. One value is
        # tested for each class. Classes go by address, since hashing one could run its code.
        samples = dict(zip(map(id, map(type, values)), values, strict=True))
        if opaque := {address for address, value in samples.items() if is_opaque(value)}:
            values = [value for value in values if id(type(value)) not in opaque]
        classes = {*map(type, values)}
        data_classes = {cls for cls in classes if cls in HOLDERS or self._is_own(cls)}
        code_classes = {cls for cls in classes if cls in CODE or issubclass(cls, type)}
        for value in values:
            if type(value) not in code_classes:
                if type(value) in data_classes:
                    yield value
            elif is_opaque(value) or not self._is_own(value):
                continue
            elif isinstance(value, FunctionType):
                yield from filter(None, (sys.modules.get(value.__module__), value.__closure__))
            else:
                yield value

    def _is_own(self, thing: object) -> bool:
        """Return whether a module, a class or a function is the app's, and not a library's."""
        module = thing if type(thing) is ModuleType else getattr(thing, "__module__", None)
        if module not in self._own_modules:
            self._own_modules[module] = not is_library(thing, self._packages)
        return self._own_modules[module]
