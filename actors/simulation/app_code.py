"""What a simulation learns from an App's code: the lines that have run, the constants that a
handler uses, and whether it would ever end.

The same seed must give the same histories, whatever the process has run before. So only the modules
of the handlers guide it, since others may keep state, and nothing below a cached function does.
"""

import dis
import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from inspect import getattr_static
from itertools import pairwise
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any, cast

from ..app import App
from ..errors import StrictViolation
from ..schema.routes import Route

CONSTANT_LENGTH_MAX = 64
HANDLER_LINES_MAX = 1_000_000
LOOPS_IN_C = frozenset(("range", "pow", "factorial", "comb", "perm"))

TraceFunction = Callable[[FrameType, str, Any], Any]


class Lines:
    """Records the lines of the first handler in a `with` block, and of what it calls. The rest,
    such as the checks of strict mode, runs at full speed. A debugger is suspended meanwhile."""

    def __init__(self, app: App) -> None:
        self.reached: set[tuple[str, int]] = set()
        self._suspended: Any = None
        self._outermost: FrameType | None = None
        functions: list[Any] = [route.method.function for route in _routes_of(app)]
        handlers = {id(function.__code__) for function in functions}
        modules = {function.__module__ for function in functions}
        add = self.reached.add

        def on_line(frame: FrameType, event: str, argument: object) -> TraceFunction:
            if event == "line":
                add((frame.f_code.co_filename, frame.f_lineno))
            elif event == "return" and frame is self._outermost:
                sys.settrace(None)
            return on_line

        def on_call(frame: FrameType, event: str, argument: object) -> TraceFunction | None:
            if id(frame.f_code) in handlers:
                self._outermost = self._outermost or frame
                return on_line
            names = frame.f_globals
            if names.get("__name__") not in modules:
                return None
            is_cached = hasattr(names.get(frame.f_code.co_name), "cache_info")
            caller = frame.f_back
            return on_line if caller and caller.f_trace is on_line and not is_cached else None

        self._on_call = on_call

    def __enter__(self) -> None:
        self._suspended = sys.gettrace()
        sys.settrace(self._on_call)

    def __exit__(self, *raised: object) -> None:
        self._outermost = None
        sys.settrace(self._suspended)


class _Stopped(KeyboardInterrupt):
    """It passes through a handler's `except Exception`, and through the machine."""


@contextmanager
def limited_lines(*apps: App | None) -> Generator[None]:
    """Stop a handler that an extreme value keeps busy. This counts lines and not time, so that a
    seed has the same result on every machine."""
    modules = {route.method.function.__module__ for app in apps if app for route in _routes_of(app)}
    outermost, count, suspended = None, 0, sys.gettrace()

    def on_line(frame: FrameType, event: str, argument: object) -> TraceFunction:
        nonlocal outermost, count
        count += 1
        if event == "return" and frame is outermost:
            outermost, count = None, 0
        elif count > HANDLER_LINES_MAX:
            raise _Stopped(
                f"{(outermost or frame).f_code.co_qualname} has run {HANDLER_LINES_MAX:,} lines "
                "without ending, which would stall every replica: reject such a value, or declare "
                "a limit for it"
            )
        return on_line

    def on_call(frame: FrameType, event: str, argument: object) -> TraceFunction | None:
        nonlocal outermost
        names = frame.f_globals
        if names.get("__name__") not in modules and not (outermost and _is_app_module(names)):
            return None
        outermost = outermost or frame
        return on_line

    sys.settrace(on_call)
    try:
        yield
    except _Stopped as stopped:
        raise StrictViolation(str(stopped)).with_traceback(stopped.__traceback__) from None
    finally:
        sys.settrace(suspended)


def may_loop_in_c(app: App) -> bool:
    """Whether a handler may reach something like `set(range(n))` or `2 ** n`, which nothing could
    stop for a huge n."""
    for code in _reachable_code(app):
        if not LOOPS_IN_C.isdisjoint(code.co_names):
            return True
        for operand, operation in pairwise(dis.get_instructions(code)):
            is_constant = operand.opname in ("LOAD_CONST", "LOAD_SMALL_INT")
            if operation.argrepr in ("**", "**=") and not is_constant:
                return True
    return False


def _reachable_code(app: App) -> list[CodeType]:
    """The handlers, and each function of the app whose name appears in reachable code."""
    waiting: list[Any] = [route.method.function for route in _routes_of(app)]
    by_name = _functions_by_name([function.__globals__ for function in waiting])
    found: list[CodeType] = []
    while waiting:
        value = waiting.pop()
        if isinstance(code := getattr(value, "__code__", value), CodeType):
            found.append(code)
            waiting += code.co_consts
            for name in code.co_names:
                waiting += by_name.pop(name, ())
    return found


def _functions_by_name(modules: list[dict[str, Any]]) -> dict[str, list[FunctionType]]:
    """The functions and methods in these globals, and in the app's modules that they import."""
    by_name: dict[str, list[FunctionType]] = {}
    seen = {id(names): names for names in modules}
    waiting = [item for names in seen.values() for item in names.items()]
    classes: set[type] = set()

    def enter(names: dict[str, Any]) -> bool:
        if id(names) not in seen and _is_app_module(names):
            seen[id(names)] = names
            waiting.extend(names.items())
        return id(names) in seen

    while waiting:
        name, value = waiting.pop()
        if isinstance(value, ModuleType):
            enter(vars(value))
        elif isinstance(value, type):
            module = sys.modules.get(value.__module__)
            if value not in classes and module and enter(vars(module)):
                classes.add(value)
                waiting += vars(value).items()
        elif isinstance(value, property):
            waiting.append((name, value.fget))
        elif isinstance(value, FunctionType) and enter(value.__globals__):
            by_name.setdefault(name, []).append(value)
        if getattr_static(value, "__wrapped__", None) is not None:
            waiting.append((name, cast(Any, value).__wrapped__))
    return by_name


def _is_app_module(names: dict[str, Any]) -> bool:
    """Whether these globals belong to neither leftfold nor a library."""
    package = str(names.get("__name__")).partition(".")[0]
    is_installed = "-packages" in str(names.get("__file__"))
    return package != "leftfold" and package not in sys.stdlib_module_names and not is_installed


def _routes_of(app: App) -> list[Route]:
    tables = (app.commands, app.queries, app.timers, app.results)
    return [route for by_id in tables for route in by_id.values()]


def constants_of(route: Route) -> dict[type, list[Any]]:
    """By type, the integers and words in a handler and the functions of its module that it calls:
    literals, and global constants. Integers come with their neighbors."""
    found: set[Any] = set()
    function: Any = route.method.function
    for value in _values_in(function.__code__, function.__globals__, route.actor.cls, set()):
        if type(value) is int and abs(value) < 1 << 62:
            found |= {value - 1, value, value + 1}
        elif type(value) is str and len(value) <= CONSTANT_LENGTH_MAX and " " not in value:
            found.add(value)
    return {cls: sorted(value for value in found if type(value) is cls) for cls in (int, str)}


def callers_named_by(route: Route) -> list[str]:
    """The strings in a route's `allow` function and in the globals that it reads."""
    allow = route.guard and route.guard.allow
    if not isinstance(allow, FunctionType):
        return []
    values = _values_in(allow, allow.__globals__, route.actor.cls, set())
    names = {value for value in values if type(value) is str and value != allow.__doc__}
    return sorted(name for name in names if len(name) <= CONSTANT_LENGTH_MAX)


def _values_in(value: Any, names: dict[str, Any], actor: type, seen: set[Any]) -> Iterator[Any]:
    parts: list[Any] = []
    if isinstance(value, FunctionType) and value.__globals__ is names:
        parts = [value.__code__]
    elif isinstance(value, CodeType) and value not in seen:
        seen.add(value)
        named = (names.get(name, vars(actor).get(name)) for name in value.co_names)
        parts = [*value.co_consts, *named]
    elif isinstance(value, tuple | frozenset):
        parts = list(cast(tuple[Any, ...], value))
    elif isinstance(value, list | set):  # Only its words, since a list may hold itself.
        parts = [item for item in cast(list[Any], value) if type(item) is str]
    else:
        yield value
    for part in parts:
        yield from _values_in(part, names, actor, seen)
