"""What a simulation learns from an App's code: the lines that have run, the constants and
comparisons in a handler, and whether it would ever end.

A simulation searches for bugs by running many *histories*, which are sequences of commands and
other steps. `Lines` traces the handlers while they run, and the search prefers steps that run new
lines: those lines *guide* it. `Code` reads the handlers' bytecode, to find values worth sending.

The same seed must give the same histories, whatever the process has run before. So only lines in
the modules that define handlers guide the search: other modules may keep state from earlier runs.
For the same reason, the lines of a cached function and of whatever it calls do not guide the
search.
"""

import dis
import sys
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import cached_property
from inspect import getattr_static
from itertools import groupby, pairwise
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any, cast

from ..app import App
from ..app_modules.opaque_objects import is_opaque
from ..errors import StrictViolation
from ..schema.routes import Route
from .written_times import times_written_in

CONSTANT_LENGTH_MAX = 64
"""The length of the longest string in the code that is used as an argument or a caller."""
HANDLER_LINES_MAX = 1_000_000
LOOPS_IN_C = frozenset(("range", "pow", "factorial", "comb", "perm"))
"""The functions that can keep C code busy for as long as a number says. No trace sees that work."""
LOADS_CONSTANT = ("LOAD_CONST", "LOAD_SMALL_INT", "LOAD_COMMON_CONSTANT")
"""The opcodes that load a constant. The operands of the last two, such as 3, -1 and "", are not
among a function's `co_consts`."""
CONSTANT_TYPES = (int, float, Decimal, str, timedelta)

Line = tuple[str, int]
"""A line of source code: its file and its number."""
TraceFunction = Callable[[FrameType, str, Any], Any]
Catalogs = dict[tuple[int, ...], dict[str, list[FunctionType]]]
"""The results of `_functions_by_name`, which is slow, by the ids of the globals that it searched."""


class _Stopped(KeyboardInterrupt):
    """Stops a handler that runs too long. It passes through the handler's `except Exception`, and
    through the machine."""


class Lines:
    """Records the lines of the App that run in a `with` block, and stops a handler that a large
    value keeps busy. The limit counts lines and not time, so that a seed has the same result on
    every machine. A debugger is suspended meanwhile."""

    def __init__(self, *apps: App | None) -> None:
        self.path: set[Line] = set()
        """The lines that have run and may guide the search. The caller empties this set before each
        step."""
        self.reached: set[Line] = set()
        """All lines of the App that have run, whether or not they may guide the search."""
        self._suspended: Any = None
        self._outermost: FrameType | None = None
        """The first frame of the App on the stack. The count of lines starts again when it
        returns."""
        self._count = 0
        functions = [function for app in apps if app for function in _handlers_of(app)]
        handler_code_ids = {id(function.__code__) for function in functions}
        handler_modules = {function.__module__ for function in functions}
        # The modules whose globals the handlers use. Unlike `handler_modules`, this includes the
        # module of a decorator's wrapper, which must not be classed as a library.
        wrapper_modules = {function.__globals__.get("__name__") for function in functions}
        libraries: set[str | None] = set()

        def tracer(*sets: set[Line]) -> TraceFunction:
            """Make a trace function that adds each line to these sets, and enforces the limit."""

            def on_line(frame: FrameType, event: str, argument: object) -> TraceFunction:
                if event == "line":
                    line = frame.f_code.co_filename, frame.f_lineno
                    for lines in sets:
                        lines.add(line)
                    self._count += 1
                    if self._count > HANDLER_LINES_MAX:
                        raise _Stopped((self._outermost or frame).f_code.co_qualname)
                elif event == "return" and frame is self._outermost:
                    self._outermost, self._count = None, 0
                return on_line

            return on_line

        # Both record a line as reached, but only the lines that `guiding` sees guide the search.
        # `on_call` gives a frame:
        #
        # - `guiding` in a handler, and in an uncached function of a handler's module that a guiding
        #   frame has called;
        # - `recording` in the rest of those modules, and in the App's other modules while a traced
        #   frame runs;
        # - nothing in a library.
        guiding, recording = tracer(self.reached, self.path), tracer(self.reached)

        def on_call(frame: FrameType, event: str, argument: object) -> TraceFunction | None:
            """Choose the trace function of a new frame, or None if the frame is not the App's."""
            # Most calls end here. `id` and `f_code` are slow, since they run the audit hooks.
            if (module := frame.f_globals.get("__name__")) in libraries:
                return None
            namespace, caller = frame.f_globals, frame.f_back
            if id(frame.f_code) in handler_code_ids:
                self._outermost = self._outermost or frame
                return guiding
            if module not in handler_modules:
                if _is_app_module(namespace):
                    return recording if self._outermost else None
                if module not in wrapper_modules:
                    libraries.add(module)
                return None
            self._outermost = self._outermost or frame
            is_cached = hasattr(namespace.get(frame.f_code.co_name), "cache_info")
            return guiding if caller and caller.f_trace is guiding and not is_cached else recording

        self._on_call = on_call

    def __enter__(self) -> None:
        self._suspended = sys.gettrace()
        sys.settrace(self._on_call)

    def __exit__(self, cls: object, error: BaseException | None, traceback: object) -> None:
        sys.settrace(self._suspended)
        self._outermost, self._count = None, 0
        if isinstance(error, _Stopped):
            raise StrictViolation(
                f"{error} has run {HANDLER_LINES_MAX:,} lines without ending, which would stall "
                "every replica: reject such a value, or declare a limit for it"
            ).with_traceback(error.__traceback__) from None


class Code:
    """The names, constants and comparisons in the bytecode of some handlers, and of the App's
    functions that they may call."""

    def __init__(
        self, functions: Iterable[Any], actor: type = object, catalogs: Catalogs | None = None
    ) -> None:
        self._catalogs = catalogs or {}
        self._reachable = _reachable_functions(functions, self._catalogs)
        """The code object and the globals of each function that may run."""
        self._parts: dict[Route, Code] = {}
        self.names = {name for code, _ in self._reachable for name in code.co_names}
        """The names of all globals and attributes that the code mentions."""
        found = [
            value
            for code, namespace in self._reachable
            for value in _values_in(code, namespace, actor, set())
        ]
        self.constants: dict[type, list[Any]] = {cls: [] for cls in CONSTANT_TYPES}
        """The literals and the global constants in the code, by type and in order."""
        for cls, value in {(value.__class__, value) for value in found if _is_constant(value)}:
            self.constants[cls].append(value)
        for values in self.constants.values():
            values.sort()
        for code, namespace in self._reachable:
            found += times_written_in(code, namespace)
        self.durations = sorted({value for value in found if type(value) is timedelta})
        """The app's durations, both named constants and literals."""
        self.moments = sorted(
            {as_moment(value) for value in found if type(value) in (date, datetime)}
        )
        """The app's dates and times, both named constants and literals."""

    @classmethod
    def of(cls, *apps: App | None) -> Code:
        """Analyze all handlers of these apps."""
        return cls(function for app in apps if app for function in _handlers_of(app))

    def of_route(self, route: Route) -> Code:
        """Return the part of the code that one handler and its guard may reach."""
        if route not in self._parts:
            functions = [route.method.function]
            if route.guard and isinstance(route.guard.allow, FunctionType):
                functions.append(route.guard.allow)
            self._parts[route] = Code(functions, route.actor.cls, self._catalogs)
        return self._parts[route]

    @cached_property
    def may_loop_in_c(self) -> bool:
        """Whether the code may reach something like `set(range(n))` or `2 ** n`, which nothing
        could stop for a huge n."""
        if LOOPS_IN_C & self.names:
            return True
        return any(
            operation.argrepr in ("**", "**=") and operand.opname not in LOADS_CONSTANT
            for code, _ in self._reachable
            for operand, operation in pairwise(dis.get_instructions(code))
        )

    @cached_property
    def attributes_read(self) -> set[str]:
        """The names of the attributes that the code may read."""
        return {
            instruction.argval
            for code, _ in self._reachable
            for instruction in dis.get_instructions(code)
            if instruction.opname == "LOAD_ATTR"
        }

    @cached_property
    def may_never_end(self) -> bool:
        """Whether the code has a loop that is not over a collection."""
        for code, _ in self._reachable:
            by_offset = {op.offset: op for op in dis.get_instructions(code)}
            for jump in (op for op in by_offset.values() if "JUMP_BACKWARD" in op.opname):
                # A `for` loop jumps back to FOR_ITER, and a `while` loop to something else.
                if by_offset[jump.argval].opname != "FOR_ITER":
                    return True
        return self.may_loop_in_c

    @property
    def reads_time(self) -> bool:
        """Whether the code's outcome may depend on when it runs."""
        return "now" in self.names or "time_ns" in self.names

    @cached_property
    def keys(self) -> dict[str, list[Any]]:
        """The constant keys in calls such as `Bank.at("main")`, by the name of the class."""
        found: dict[str, set[Any]] = {}
        for code, namespace in self._reachable:
            ops = [op for op in dis.get_instructions(code) if op.opname != "PUSH_NULL"]
            # Look for three instructions in a row: load a class, get `at` or `exists`, load the
            # key.
            for cls, method, argument in zip(ops, ops[1:], ops[2:], strict=False):
                if cls.opname != "LOAD_GLOBAL" or method.argval not in ("at", "exists"):
                    continue
                key: object = None
                if argument.opname == "LOAD_GLOBAL":
                    key = namespace.get(argument.argval)
                elif argument.opname in LOADS_CONSTANT:
                    key = argument.argval
                if type(key) in (str, int):
                    found.setdefault(cls.argval, set()).add(key)
        return {name: sorted(keys, key=repr) for name, keys in found.items()}

    def comparisons(self) -> dict[str, list[str | int]]:
        """Map each attribute or variable to what it may be compared with. For
        `if len(self.loans) >= 5`, the entry of "loans" includes 5.

        This is an estimate: it lists the other names and the nonzero integers on any line that has
        a comparison or a subtraction.
        """
        found: dict[str, dict[str | int, None]] = {}  # The inner dicts are ordered sets.
        for code, namespace in self._reachable:
            # An instruction's first position is its line number.
            by_line = groupby(
                dis.get_instructions(code), lambda op: op.positions and op.positions[0]
            )
            for line in (list(instructions) for _, instructions in by_line):
                if not any(op.opname == "COMPARE_OP" or op.argrepr == "-" for op in line):
                    continue
                names = [op.argval for op in line if op.opname == "LOAD_ATTR"]
                for op in line:
                    if op.opname.startswith("LOAD_FAST"):
                        names += op.argrepr.split(", ")  # One instruction may load two variables.
                values = [namespace.get(op.argval) for op in line if op.opname == "LOAD_GLOBAL"]
                values += [op.argval for op in line if op.opname in LOADS_CONSTANT]
                integers = [value for value in values if type(value) is int and value]
                operands = [*names, *integers]
                for name in names:
                    compared = found.setdefault(name, {})
                    compared.update((operand, None) for operand in operands if operand != name)
        return {name: list(compared) for name, compared in found.items()}

    def lines_outside(self, reached: set[Line]) -> list[Line]:
        """Return the lines that were not reached, in order. Cached functions are left out, since
        they may have run before the simulation."""
        return sorted(
            {
                (code.co_filename, number)
                for code, namespace in self._reachable
                if not hasattr(namespace.get(code.co_name), "cache_info")
                for _, _, number in code.co_lines()
                if number and number != code.co_firstlineno
            }
            - reached
        )


def as_moment(value: date) -> datetime:
    """Convert a date or a datetime to an aware datetime. A value without a zone counts as UTC,
    which is what a handler's naive clock shows."""
    moment = value if isinstance(value, datetime) else datetime.combine(value, time())
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


def _is_constant(value: Any) -> bool:
    """Return whether a value from the code is worth sending as an argument. A string with a space
    is probably an error message."""
    if type(value) is str:
        return len(value) <= CONSTANT_LENGTH_MAX and " " not in value
    if type(value) in (float, Decimal):
        return Decimal(value).is_finite()
    return type(value) in CONSTANT_TYPES


def _reachable_functions(
    functions: Iterable[Any], catalogs: Catalogs
) -> list[tuple[CodeType, dict[str, Any]]]:
    """Return the code and the globals of these functions, and of each function of the app that they
    may call. Calls are matched by name alone."""
    found = [(function.__code__, function.__globals__) for function in functions]
    modules = {id(namespace): namespace for _, namespace in found}
    module_ids = tuple(modules)
    if module_ids not in catalogs:
        catalogs[module_ids] = _functions_by_name(list(modules.values()))
    # Each name is popped from this copy when it is first met, so that recursion ends.
    by_name = catalogs[module_ids].copy()
    for code, namespace in found:  # The list grows during the loop.
        found += [(inner, namespace) for inner in code.co_consts if isinstance(inner, CodeType)]
        for name in code.co_names:
            found += [(callee.__code__, callee.__globals__) for callee in by_name.pop(name, ())]
    return found


def _functions_by_name(modules: list[dict[str, Any]]) -> dict[str, list[FunctionType]]:
    """Collect, by name, the functions and methods in these globals and in the app's modules that
    they import."""
    by_name: dict[str, list[FunctionType]] = {}
    seen = {id(namespace): namespace for namespace in modules}
    waiting = [item for namespace in seen.values() for item in namespace.items()]
    classes: set[type] = set()

    def enter(namespace: dict[str, Any]) -> bool:
        """Queue a module's globals, if the module is the app's. Return whether it is searched."""
        if id(namespace) not in seen and _is_app_module(namespace):
            seen[id(namespace)] = namespace
            waiting.extend(namespace.items())
        return id(namespace) in seen

    while waiting:
        name, value = waiting.pop()
        if is_opaque(value):
            continue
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


def _is_app_module(namespace: dict[str, Any]) -> bool:
    """Whether these globals belong to neither leftfold nor a library."""
    package = str(namespace.get("__name__")).partition(".")[0]
    is_installed = "-packages" in str(namespace.get("__file__"))
    return package != "leftfold" and package not in sys.stdlib_module_names and not is_installed


def _handlers_of(app: App) -> list[Any]:
    tables = (app.commands, app.queries, app.timers, app.results)
    return [route.method.function for by_id in tables for route in by_id.values()]


def callers_named_by(route: Route) -> list[str]:
    """Return the strings in a route's `allow` function and in the globals that it reads. They may
    be the names of callers whom it admits."""
    allow = route.guard and route.guard.allow
    if not isinstance(allow, FunctionType):
        return []
    values = _values_in(allow, allow.__globals__, route.actor.cls, set())
    names = {value for value in values if type(value) is str}
    return sorted(name for name in names if len(name) <= CONSTANT_LENGTH_MAX)


def _values_in(value: Any, namespace: dict[str, Any], actor: type, seen: set[Any]) -> Iterator[Any]:
    """Yield the constants in a function, a code object or a collection. A name in the code is
    looked up in the globals (`namespace`) and then in the actor's class, and searched too."""
    parts: list[Any] = []
    if is_opaque(value):
        return
    if isinstance(value, FunctionType) and value.__globals__ is namespace:
        parts = [value.__code__]
    elif isinstance(value, CodeType) and value not in seen:
        seen.add(value)
        named = (namespace.get(name, vars(actor).get(name)) for name in value.co_names)
        loads = (op for op in dis.get_instructions(value) if op.opname in LOADS_CONSTANT)
        parts = [*(op.argval for op in loads), *named]
    elif isinstance(value, tuple | frozenset):
        parts = list(cast(tuple[Any, ...], value))
    # Only its strings are taken, since a mutable container may hold itself.
    elif isinstance(value, list | set | dict):
        parts = [item for item in cast(list[Any], value) if type(item) is str]
    else:
        yield value
    for part in parts:
        yield from _values_in(part, namespace, actor, seen)
