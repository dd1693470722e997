"""Runs a failed handler's finalizers while their writes can still be rolled back.

An exception keeps the handler's local variables alive through its traceback. A generator's `finally`
or a `__del__` would therefore run after the rollback, and its writes would stay.
"""

import gc
from types import FunctionType, GeneratorType, ModuleType
from typing import cast

from .. import _native
from ..errors import Rejected

OBJECTS_MAX = 10_000
"""The limit of the search for finalizers. A frame that leads to more objects is assumed to have
one."""


def release_locals(error: BaseException, is_debugged: bool) -> None:
    """Clear the variables of the finished frames that an exception refers to. The traceback
    keeps its files and lines. With `is_debugged`, frames without finalizers keep their variables
    for the debugger, unless the handler has only rejected the command."""
    spares = is_debugged and not isinstance(error, Rejected)
    _native.clear_locals(error, _may_finalize if spares else None)


def _may_finalize(frame: object) -> bool:
    """Return whether a frame's variables may lead to a finalizer. The search skips the state, which
    holds none."""
    reached, seen = gc.get_referents(frame), set[int]()
    for value in reached:
        cls = cast(type[object], type(value))
        if cls is GeneratorType or hasattr(cls, "__del__") or len(reached) > OBJECTS_MAX:
            return True
        is_outside = isinstance(value, type | ModuleType | _native.ActorBase | type(frame))
        if is_outside or id(value) in seen or cls.__module__.startswith("leftfold."):
            continue
        seen.add(id(value))
        if isinstance(value, FunctionType):
            reached += value.__closure__ or ()
        else:
            reached += filter(gc.is_tracked, gc.get_referents(value))
    return False
