"""Attaches a *note*, which is any value, to a record of the app, without changing the record or its
class.

Guarantees: no attribute, comparison, `repr` or encoding shows a note. A copy of the same class gets
the note too, if `dataclasses.replace`, `attrs.evolve`, the module `copy` or the class's own
`__copy__` has made it. These functions construct a new object from the fields alone. So this module
uses `sys.monitoring` to learn when they return, and then attaches the note to the copy. Nothing is
watched until the first note exists.
"""

import copy
import dataclasses
import sys
import threading
import weakref
from collections.abc import Callable
from types import CodeType
from typing import Any

import attrs

COPIERS = (dataclasses.replace, attrs.evolve, copy.replace, copy.copy, copy.deepcopy)
COPYING_METHODS = ("__replace__", "__copy__", "__deepcopy__")
TOOL_IDS = (4, 3, 5, 2, 1, 0)
"""The tool ids of `sys.monitoring` to try, in order. Python assigns 4 and 3 to no kind of tool."""
HELD_MIN = 256
"""How many records `_held` may have before the unused ones are first released."""


class RecordNotes[Note]:
    """The notes of one process, by the identity of their records. Any thread may use it."""

    def __init__(self, on_new_class: Callable[[], None]) -> None:
        self.classes = frozenset[type]()
        """The classes whose records have ever had a note."""
        self._on_new_class = on_new_class
        self._notes: dict[int, Note] = {}
        self._references: dict[int, weakref.ref[Any]] = {}
        self._held: dict[int, object] = {}
        """The records that take no weak reference. Holding them keeps their ids from being reused."""
        self._held_max = HELD_MIN
        self._tool_id: int | None = None
        self._lock = threading.RLock()

    def get(self, record: object) -> Note | None:
        """Return the record's note, or None if it has none."""
        return self._notes.get(id(record))

    def attach(self, record: object, note: Note) -> None:
        """Attach a note to a record, for as long as the record is in use."""
        cls, key = type(record), id(record)
        with self._lock:
            if cls not in self.classes:
                self._add_class(cls)
            self._notes[key] = note
            if cls.__weakrefoffset__:
                self._references[key] = weakref.ref(record, lambda _: self._forget(key))
                return
            self._held[key] = record
            if len(self._held) > self._held_max:
                self._release_unused()

    def _forget(self, key: int) -> None:
        del self._notes[key], self._references[key]

    def _release_unused(self) -> None:
        """Release the records to which nothing else refers, each before the records inside it."""
        # Measure the reference count of an object that only a dict holds.
        probe = {0: object()}
        unused_count = sys.getrefcount(probe[0])
        for key in [*self._held]:
            if sys.getrefcount(self._held[key]) == unused_count:
                del self._notes[key], self._held[key]
        self._held_max = max(HELD_MIN, 2 * len(self._held))

    def _add_class(self, cls: type) -> None:
        """Begin to watch the functions that may copy a record of this class."""
        monitoring = sys.monitoring
        if self._tool_id is None:
            self._tool_id = next(id for id in TOOL_IDS if monitoring.get_tool(id) is None)
            monitoring.use_tool_id(self._tool_id, "leftfold")
            monitoring.register_callback(self._tool_id, monitoring.events.PY_RETURN, self._pass_on)
        methods = (getattr(cls, name, None) for name in COPYING_METHODS)
        for function in (*COPIERS, *methods):
            if code := getattr(function, "__code__", None):
                monitoring.set_local_events(self._tool_id, code, monitoring.events.PY_RETURN)
        self.classes |= {cls}
        self._on_new_class()

    def _pass_on(self, code: CodeType, _offset: int, result: object) -> None:
        """Give a copy its original's note. This is called when a copying function is about to
        return, and that function's first argument is the original."""
        if type(result) not in self.classes:
            return
        copier_locals = sys._getframe(1).f_locals  # pyright: ignore[reportPrivateUsage]
        first_parameter = copier_locals[code.co_varnames[0]]
        # `evolve` takes only *args, so its first parameter is a tuple that begins with the
        # original.
        original = first_parameter if code.co_argcount else first_parameter[0]
        note = self.get(original)
        if note is not None and type(result) is type(original):
            self.attach(result, note)
