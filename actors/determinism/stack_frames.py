"""Tells whether a frame on a handler's stack runs the app's code, a library's, an import or a
debugger. handler_calls.py uses that to exempt calls from its check, so replicated outcomes depend
on the answers."""

import sys
from collections.abc import Iterable
from inspect import CO_VARARGS
from types import FrameType
from typing import Any

from ..app_modules.own_packages import is_declared_own
from ..protocol.file_paths import is_installed

EXEMPT = frozenset({
    # These packages only report, in whatever way each replica is configured. They return nothing to
    # the handler.
    "logging", "warnings", "_py_warnings", "traceback", "linecache", "structlog", "loguru", "rich",
    "sentry_sdk", "opentelemetry", "prometheus_client",
    # These load tables on first use.
    "zoneinfo", "encodings", "_strptime", "gettext", "mimetypes", "sysconfig", "platform",
    # Debuggers, and finalizers.
    "bdb", "pdb", "pydevd", "_pydevd_bundle", "_pydevd_sys_monitoring", "coverage", "weakref",
})  # fmt: skip
"""The packages whose calls of the clock, of files and the like never fail a handler."""

_app_packages: set[str] = set()
"""The packages that define actors."""


def note_app_packages(actors: Iterable[type]) -> None:
    """Record the packages of these classes as the app's own, and not libraries, wherever they are
    installed."""
    _app_packages.update(cls.__module__.partition(".")[0] for cls in actors)


def package_of(frame: FrameType) -> str:
    """Return the top-level package of a frame's module."""
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def is_import(frame: FrameType) -> bool:
    """Return whether the frame is importing a module."""
    return frame.f_code.co_filename.startswith("<frozen importlib")


def is_of_library(frame: FrameType) -> bool:
    """Return whether the frame belongs to a library: an installed package that is not the app's
    own. The app's package must never count, since it may be installed on one replica and loaded
    from the log on another."""
    if not is_installed(frame.f_code.co_filename):
        return False
    package = package_of(frame)
    return package not in _app_packages and not is_declared_own(package)


def is_bystander(frame: FrameType) -> bool:
    """Return whether the frame runs code that observes the handler, and is not part of it.

    Such code is recognized by its arguments. A signal handler or a trace function receives the
    frame that it interrupts. A callback of `sys.monitoring` receives that frame's code. A method of
    the stream that `print` writes to receives that stream.
    """
    code, values, caller = frame.f_code, frame.f_locals, frame.f_back
    arguments: list[object] = [
        values.get(name, ()) for name in code.co_varnames[: code.co_argcount]
    ]
    if any(value is sys.stdout or value is sys.stderr for value in arguments[:1]):
        return True
    if code.co_flags & CO_VARARGS:
        rest: Any = values.get(code.co_varnames[code.co_argcount + code.co_kwonlyargcount])
        arguments += rest if type(rest) is tuple else ()
    return caller is not None and any(
        value is caller or value is caller.f_code for value in arguments
    )
