"""Runs a failed handler's finalizers while their writes can still be rolled back.

An exception keeps the handler's local variables alive through its traceback. A generator's `finally`
or a `__del__` would therefore run after the rollback, and its writes would stay.
"""

import gc
from types import FunctionType, GeneratorType, ModuleType, TracebackType
from typing import cast

from .. import _native
from ..errors import Rejected

CAUSES_MAX = 32
OBJECTS_MAX = 10_000


def release_locals(error: BaseException, is_debugged: bool) -> None:
    """Clear the finished frames that an exception refers to; files and lines remain. If the failure
    `is_debugged`, frames without finalizers keep their variables."""
    spares = is_debugged and not isinstance(error, Rejected)
    _clear(error.__traceback__, spares)
    if error.__context__ is error.__cause__ is None:
        return
    for _ in range(CAUSES_MAX):
        cause = error.__context__ or error.__cause__
        if cause is None or cause.__traceback__ is None:
            break
        # The frame that caught it is either in the traceback above, or has yet to finish.
        _clear(cause.__traceback__.tb_next, spares)
        error = cause


def _clear(entry: TracebackType | None, spares: bool) -> None:
    while entry is not None:
        frame = entry.tb_frame  # Only once, since reading it calls the audit hooks.
        if not spares or _may_finalize(frame):
            try:
                frame.clear()
                _ = frame.f_locals  # This updates the dict that `locals()` may have made.
            except RuntimeError:  # It is still running.
                pass
        entry = entry.tb_next


def _may_finalize(frame: object) -> bool:
    """Whether the variables of a frame lead to a finalizer. The state holds none."""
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
