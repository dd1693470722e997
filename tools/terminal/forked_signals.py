"""Keeps a service's signal handling out of the processes that the app's code forks.

A forked child inherits the handlers, and the descriptor through which they wake the event loop. So a
child of `multiprocessing` would survive `terminate()`, and its parent would stop instead.
"""

import os
import signal
import threading
from collections.abc import Collection, Generator
from contextlib import contextmanager
from typing import Any

_handlers: dict[signal.Signals, Any] = {}
"""The handlers that a child gets. Empty outside the block, and in the child."""
_forking = threading.local()


@contextmanager
def restored_in_children(signals: Collection[signal.Signals]) -> Generator[None]:
    """Give a process that is forked within the block the handlers that these signals had before the
    block.
    """
    _handlers.update({signum: signal.getsignal(signum) or signal.SIG_DFL for signum in signals})
    try:
        yield
    finally:
        _handlers.clear()


def _block() -> None:
    """Block the handled signals across a fork, since a child may be signalled before it has run at
    all."""
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, [*_handlers]) if _handlers else None


def _unblock() -> None:
    if _forking.mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _restore() -> None:
    if _handlers:
        signal.set_wakeup_fd(-1)
    while _handlers:
        signal.signal(*_handlers.popitem())
    _unblock()


os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_restore)
