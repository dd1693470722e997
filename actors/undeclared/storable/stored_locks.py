"""The *stand-ins* for locks and conditions: classes that replace them when an actor stores one.

A domain object may have a lock, as each `queue.Queue` does. A rollback could not release a real
lock, so the stand-in counts how often it is held in the attribute `depth`, whose writes can be
undone. One thread runs all handlers, so nothing could ever end a wait. A call that would wait
therefore raises RuntimeError.

Snapshots hold the attributes of the stand-ins, so those names must not change.
"""

from _thread import LockType, RLock
from threading import Condition
from typing import Any, NoReturn


def _refuse_to_wait(what: str) -> NoReturn:
    raise RuntimeError(
        f"this call would wait forever for a stored {what}, since one thread runs all handlers: "
        "check first, or use the form that does not block, such as `get_nowait()`"
    )


class StoredLock:
    """A `threading.Lock` in the state."""

    def __init__(self, original: Any) -> None:
        if original.locked():
            raise TypeError("a lock can be stored only while it is free: release it first")
        self.depth = 0

    @property
    def __class__(self) -> type:  # pyright: ignore[reportIncompatibleMethodOverride]
        return LockType

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Take the lock, or return False if it is held and the call may not wait."""
        if not self.depth:
            self.depth = 1
            return True
        if blocking and timeout:
            _refuse_to_wait("lock")
        return False

    def release(self) -> None:
        """Give up the lock once."""
        if not self.depth:
            raise RuntimeError("release unlocked lock")
        self.depth -= 1

    def locked(self) -> bool:
        """Tell whether the lock is held."""
        return self.depth > 0

    def __enter__(self) -> bool:
        return self.acquire()

    def __exit__(self, *_: object) -> None:
        self.release()

    def __repr__(self) -> str:
        return f"<{'locked' if self.depth else 'unlocked'} {self.__class__.__name__} object>"


class StoredReentrantLock(StoredLock):
    """A `threading.RLock` in the state."""

    @property
    def __class__(self) -> type:  # pyright: ignore[reportIncompatibleMethodOverride]
        return RLock

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Take the lock once more. Whoever holds it is the running thread."""
        self.depth += 1
        return True


class StoredCondition:
    """A `threading.Condition` in the state, such as the three of a `queue.Queue`. No thread can
    wait for it, so it is only a wrapper around its lock."""

    def __init__(self, original: Any) -> None:
        self.lock: StoredLock = original._lock

    @property
    def __class__(self) -> type:  # pyright: ignore[reportIncompatibleMethodOverride]
        return Condition

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Take its lock."""
        return self.lock.acquire(blocking, timeout)

    def release(self) -> None:
        """Give up its lock."""
        self.lock.release()

    def locked(self) -> bool:
        """Tell whether its lock is held."""
        return self.lock.locked()

    def __enter__(self) -> bool:
        return self.lock.acquire()

    def __exit__(self, *_: object) -> None:
        self.lock.release()

    def wait(self, timeout: float | None = None) -> bool:
        """Return False, which means a timeout, if `timeout` is 0 or less. Otherwise raise."""
        if timeout is None or timeout > 0:
            _refuse_to_wait("queue or condition")
        return False

    def wait_for(self, predicate: Any, timeout: float | None = None) -> Any:
        """Return the predicate's result if it is true, and otherwise behave as `wait` does."""
        return predicate() or self.wait(timeout)

    def notify(self, n: int = 1) -> None:
        """Check that the lock is held, as a Condition does."""
        if not self.lock.locked():
            raise RuntimeError("cannot notify on un-acquired lock")

    def notify_all(self) -> None:
        """Do what `notify` does."""
        self.notify()

    def __repr__(self) -> str:
        return f"<Condition({self.lock!r}, 0)>"


LOCKS: dict[type, type] = {
    LockType: StoredLock,
    RLock: StoredReentrantLock,
    Condition: StoredCondition,
}
