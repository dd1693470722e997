"""Reports each draw from NumPy's global generator, which pandas and SciPy use too, to the check of
a handler's calls (handler_calls.py).

NumPy is compiled, so none of its calls can be intercepted. But it lets a program replace that generator,
and takes the generator's lock for each draw. The replacement gives the same numbers.
"""

import importlib
import sys
from collections.abc import Callable
from typing import Any

from .logged_sources import SEEDED, note_seeded

EVENT = "numpy.random"
Hook = Callable[[str, tuple[object, ...]], None]


class _WatchedLock:
    """A lock for the generator that reports each draw, unless the running command has seeded the
    generator."""

    def __init__(self, lock: Any, hook: Hook) -> None:
        self._lock = lock
        self._hook = hook

    def __enter__(self) -> None:
        self._lock.acquire()

    def __exit__(self, *_: object) -> None:
        self._lock.release()
        # Test this on release and not on acquisition, since seeding takes the lock too.
        if id(self) not in SEEDED:
            self._hook(EVENT, ())


def watch_numpy(hook: Hook) -> None:
    """Call an audit hook for each draw, if the app has imported NumPy and has kept its generator."""
    if "numpy" not in sys.modules:
        return
    random: Any = importlib.import_module("numpy.random")
    former, base = random.get_bit_generator(), random.MT19937
    if type(former) is not base:
        return
    lock = _WatchedLock(former.lock, hook)

    def seed(generator: Any, value: object) -> None:
        if value is not None:
            note_seeded(lock)
        base._legacy_seeding(generator, value)

    # The subclass keeps the name of its base, since a saved state names its generator's class.
    watched = type(base.__name__, (base,), {"lock": lock, "_legacy_seeding": seed})(0)
    state = random.get_state(legacy=False)
    random.set_bit_generator(watched)
    random.set_state(state)
