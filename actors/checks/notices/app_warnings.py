"""Warnings to an app's author: a handler did not behave as it would in plain Python.

A warning has a code, a line in the author's code, and a remedy; docs/reference/warnings.md lists
them. It is never state, and never changes a reply: `warn` only takes a note for whoever listens.
`Folded` turns the notes into Python warnings, and a replica prints each once. Without a listener,
as in the tools that replay a log, they are dropped.
"""

import dis
import inspect
import sys
from collections.abc import Container
from types import CodeType, FrameType
from typing import Any, ClassVar, NamedTuple, Self

from ... import _native
from ...protocol.plain_text import one_line

WARNINGS_MAX = 256
"""A listener ignores whatever follows this many different warnings."""
MACHINE = __name__.replace("checks.notices.app_warnings", "machine.machine")
"""The name of the module that applies the log. A search up the stack ends at its frame, since the
frames beyond belong to whoever runs the machine, such as a test."""
NOT_THE_APP = frozenset({"leftfold", "attr", "attrs", "msgspec", *sys.stdlib_module_names})


class Place(NamedTuple):
    """A line of the author's code."""

    file: str
    line: int

    def __str__(self) -> str:
        return f"{self.file}:{self.line}"


UNKNOWN = Place("<unknown>", 0)


class AppWarning(UserWarning):
    """In `Folded` and `simulate`, this warns that a handler did not behave as it would in plain
    Python. The message starts with a `code`, and ends with the remedy. `file` and `line` give the
    source location.
    """

    code = ""
    file, line = UNKNOWN

    def __str__(self) -> str:
        return f"{super().__str__()} ({self.file}:{self.line})"


class ReleaseWarning(UserWarning):
    """Issued by `Folded` if a release seems to contain a mistake, and if a rollback
    drops values or widens access. A filter for `AppWarning`
    does not match this warning.
    """


class Listener:
    """Collects each warning once, inside a `with` block or from `start` on."""

    current: ClassVar[Listener | None] = None

    def __init__(self) -> None:
        self.known: set[tuple[str, object, object]] = set()
        """The `code`, `at` and `about` of each warning so far."""
        self.notes: list[tuple[str, str, object]] = []
        """The code, the text and the location of each warning that `take` has not returned yet."""
        self._outer: Listener | None = None

    def start(self) -> None:
        """Listen in place of the current listener."""
        self._outer, Listener.current = Listener.current, self

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        Listener.current = self._outer

    def take(self) -> list[AppWarning]:
        """Return the warnings since the last call. Call it outside of handlers, since it may read
        source files."""
        notes, self.notes = self.notes, []
        return [_warning(*note) for note in notes]


def _warning(code: str, text: str, at: object) -> AppWarning:
    warning = AppWarning(f"{code} {one_line(text)}")
    warning.code = code
    warning.file, warning.line = place_of(at)
    return warning


def warn(code: str, problem: str, remedy: str, *, at: object = None, about: object = None) -> None:
    """Warn the app's author. `problem` and `remedy` are sentences without their final period.

    `at` is a Place, a function or a class; by default, the app's line that is running. Warnings
    with the same `code`, `at` and `about` count as one, so none of the three may vary with the data.
    """
    listener = Listener.current
    if listener is None or len(listener.known) >= WARNINGS_MAX:
        return
    try:
        at = running_line() if at is None else at
    except RecursionError:  # Raising would fail the command only on a machine with a listener.
        return
    if (code, at, about) not in listener.known:
        listener.known.add((code, at, about))
        listener.notes.append((code, f"{problem}. {remedy}.", at))


def would_warn(code: str, *, at: object) -> bool:
    """Return whether `warn` would record this warning. Ask this first if the warning's text is
    costly."""
    listener = Listener.current
    if listener is None or len(listener.known) >= WARNINGS_MAX:
        return False
    return (code, at, None) not in listener.known


def running_line() -> object:
    """Return the innermost line of the app on the stack. If there is none, as during a commit,
    return the command's handler."""
    frame: FrameType | None = inspect.currentframe()
    while frame is not None and (module := str(frame.f_globals.get("__name__"))) != MACHINE:
        is_generated = frame.f_code.co_filename.startswith("<attrs")
        if module.partition(".")[0] not in NOT_THE_APP and not is_generated:
            return Place(frame.f_code.co_filename, frame.f_lineno)
        frame = frame.f_back
    return running_handler() or UNKNOWN


def running_handler() -> object:
    """Return the function that the open transaction has begun with, or None if there is no
    transaction."""
    try:
        context: Any = _native.active_context()
    except RuntimeError:
        return None
    return context._handler()


def line_naming(function: Any, attributes: Container[str]) -> object:
    """Return the last line of a function that uses one of these attributes, or else the
    function."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    lines = [
        each.positions.lineno
        for each in (dis.get_instructions(code) if code else ())
        if each.opname in ("LOAD_ATTR", "STORE_ATTR") and each.argval in attributes
        if each.positions and each.positions.lineno
    ]
    return Place(code.co_filename, max(lines)) if code and lines else function


def place_of(at: Any) -> Place:
    """Return the line at which a function or a class is defined."""
    if isinstance(at, Place):
        return at
    code = getattr(inspect.unwrap(at), "__code__", at)
    if isinstance(code, CodeType):
        return Place(code.co_filename, code.co_firstlineno)
    file = getattr(sys.modules.get(getattr(at, "__module__", "")), "__file__", None)
    try:
        return Place(file or UNKNOWN.file, inspect.getsourcelines(at)[1])
    except OSError, TypeError, SyntaxError:  # Its source is gone, or has changed.
        return Place(file or UNKNOWN.file, 0)
