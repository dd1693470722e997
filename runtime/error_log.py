"""Passes the exceptions of an app's handlers and effects to `logging`, where error trackers listen.

A tracker is other people's code, which may be slow, hang or raise. So records are made in a thread of
their own, behind a bounded queue, and whoever adds one never waits for it. The thread pauses after
each record, since it shares the GIL with the app. A forked child has no such thread, and must add
nothing.

A tracker also inspects the variables of each frame, and a handler's variables lead to the live
state. So the tracker gets a stand-in for the exception, which has no variables, but has the same
class name, message, files, lines and functions.
"""

import logging
import signal
import sys
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from contextvars import Context, copy_context
from functools import lru_cache
from pathlib import PurePath
from types import FunctionType, TracebackType

from attrs import define, field, frozen

from ..actors.protocol.failure import describe_error
from .redaction import redact
from .trackers.sentry_scopes import own_scopes

LOGGER = "leftfold.failures"
WAITING_MAX = 1_000
ALIKE_MAX = 10
"""How many equal reports may wait, so that a frequent bug neither crowds out nor delays a rare
one."""
PAUSE_S_MIN, PAUSE_S_MAX = 0.05, 2.0
PAUSE_FACTOR = 20
"""The pause after a record is this many times its CPU time."""
WARNING_INTERVAL_S = 60
CLASSES_MAX = 1_000

Stack = tuple[tuple[str, int, str], ...]
"""File, line and function, outermost first."""

_NOT_PRINTED = logging.NullHandler()
"""A handler that discards records. Without one, `logging` would write them to stderr, although the
process prints its failures itself."""


@frozen
class ErrorReport:
    """An exception as plain values. Two reports of one class from one line of code are equal."""

    handler: str
    module: str
    error: str
    """The name of the exception's class, which `module` defines."""
    message: str = field(eq=False)
    stack: Stack
    details: Mapping[str, object] = field(eq=False)
    """The record gets these as attributes, with the prefix `leftfold_`."""
    context: Context = field(factory=copy_context, eq=False)
    """The context variables of the failed call, where trackers keep its user and breadcrumbs."""


def _print(sentence: str) -> None:
    print(sentence, file=sys.stderr, flush=True)


@define(eq=False)
class ErrorLog:
    """The queue, and a thread for as long as reports are waiting."""

    warn: Callable[[str], object] = _print
    """Tells the operator of lost reports. Either thread may call it."""
    _waiting: deque[ErrorReport] = field(factory=deque[ErrorReport], init=False)
    _alike: Counter[ErrorReport] = field(factory=Counter[ErrorReport], init=False)
    _is_draining: bool = field(default=False, init=False)
    """Whether the thread is running."""
    _lock: threading.Lock = field(factory=threading.Lock, init=False)
    """Guards the three fields above. It is never held while a tracker runs."""
    _warning_due_s: float = field(default=0, init=False)

    def add(self, report: ErrorReport) -> None:
        """Queue a report, unless too many are waiting."""
        with self._lock:
            if len(self._waiting) >= WAITING_MAX:
                self._note_loss(f"{WAITING_MAX:,} are already waiting")
            elif self._alike[report] < ALIKE_MAX:
                self._waiting.append(report)
                self._alike[report] += 1
            if not self._is_draining:
                with suppress(RuntimeError):  # No threads are left. The next report tries again.
                    threading.Thread(target=self._drain, name=LOGGER, daemon=True).start()
                    self._is_draining = True

    def _drain(self) -> None:
        # Block signals in this thread, since they must interrupt the main thread's wait.
        if sys.platform != "win32":
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        while (report := self._take()) is not None:
            began_s = time.thread_time()
            try:
                report.context.run(_log, report)
            except BaseException as error:  # noqa: BLE001 (a tracker may even call sys.exit)
                self._note_loss(f"logging raised {redact(describe_error(error))}")
            pause_s = PAUSE_FACTOR * (time.thread_time() - began_s)
            time.sleep(min(max(pause_s, PAUSE_S_MIN), PAUSE_S_MAX))

    def _take(self) -> ErrorReport | None:
        with self._lock:
            if not self._waiting:
                self._is_draining = False
                return None
            report = self._waiting.popleft()
            self._alike -= Counter([report])  # Unlike `-= 1`, this removes a count that reaches 0.
            return report

    def _note_loss(self, reason: str) -> None:
        if (now_s := time.monotonic()) >= self._warning_due_s:
            self._warning_due_s = now_s + WARNING_INTERVAL_S
            with suppress(OSError):
                self.warn(f"A failure did not reach the app's error tracker, because {reason}.")


def _log(report: ErrorReport) -> None:
    # Create the logger only now, since the app's `dictConfig` disables the loggers that already
    # exist.
    logger = logging.getLogger(LOGGER)
    logger.addHandler(_NOT_PRINTED)
    if not logger.isEnabledFor(logging.ERROR):
        return
    cls = _stand_in_class(report.module, report.error)
    # Whatever writes or sends the record could not encode a lone surrogate.
    message = redact(report.message).encode(errors="backslashreplace").decode()
    error = cls(message).with_traceback(_traceback_of(report.stack))
    exc_info = cls, error, error.__traceback__
    file, line, function = report.stack[-1] if report.stack else ("", 0, report.handler)
    text = f"{report.handler} failed"
    record = logger.makeRecord(LOGGER, logging.ERROR, file, line, text, (), exc_info, function)
    details = {"handler": report.handler, **report.details}
    extra = {f"leftfold_{name}": value for name, value in details.items()}
    # The logic process gives every record some of these attributes already, and `makeRecord` would
    # refuse to overwrite them.
    vars(record).update(extra)
    with own_scopes():  # Otherwise the record would be a breadcrumb of later reports.
        logger.handle(record)
        # Also tell Sentry directly, since Sentry 3 ignores `logging` by default. If it has seen the
        # record, it drops this duplicate.
        if sentry := sys.modules.get("sentry_sdk"):
            sentry.capture_exception(error, extras=extra)


@lru_cache(CLASSES_MAX)
def _stand_in_class(module: str, name: str) -> type[Exception]:
    """Return a stand-in for an exception class. It is cached: a class is a reference cycle, and the
    logic process never frees a cycle that has survived its garbage collections."""
    return type(name, (Exception,), {"__module__": module})


def _traceback_of(stack: Stack) -> TracebackType | None:
    """Build a traceback that has the files, lines and functions of `stack`.

    Its frames belong to generators that never start, so they have no variables or callers.
    """

    def blank() -> Iterator[None]:
        yield

    inner = None
    for file, line, function in reversed(stack):
        code = blank.__code__.replace(co_filename=file, co_name=function, co_qualname=function)
        names = {"__name__": PurePath(file).stem}  # Without a module name, Sentry shows no source.
        inner = TracebackType(inner, FunctionType(code, names)().gi_frame, -1, line or 0)
    return inner
