"""Refuses a schedule with a `zone` whose method takes a date from a time in UTC, without saying
that it means to.

`context.due` is in UTC, so the run at midnight in Berlin would book 1 April under 31 March. The check
follows `due` through local variables, helpers, calls between actors and the commands of jobs. It stops
at `astimezone`, with which the author names a zone, and at other timers, which have their own `due`.
"""

import ast
import inspect
from collections.abc import Iterator
from types import FunctionType

from ...access.function_source import Definition, nodes_in
from ..notices.app_warnings import Place
from ..notices.refusals import refuse_new_code
from ..reading.app_code import AppCode, syntax_of
from ..reading.resolver import Resolver

PARTS_OF_A_DATE = frozenset(
    (
        "date",
        "year",
        "month",
        "day",
        "weekday",
        "isoweekday",
        "isocalendar",
        "toordinal",
        "strftime",
    )
)
TIMER_CALLS = ("set_timer", "schedule")
RECEIVERS = ("self", "cls")


def refuse_utc_dates(code: AppCode) -> None:
    """Check the method of each schedule that is set with a zone."""
    for function in code.functions:
        if "schedule" not in function.__code__.co_names:
            continue
        schedules = filter(_is_zoned_schedule, _calls_in(syntax_of(function)))
        messages = [call.args[0] for call in schedules if isinstance(call.args[0], ast.Call)]
        for _, method in _callees(code, function, messages):
            for place in _DateSearch(code, method).places():
                _refuse(method, place)


def _refuse(method: FunctionType, place: Place) -> None:
    refuse_new_code(
        f"{method.__qualname__} is scheduled in a time zone, but takes a date from a time in UTC, "
        "where it may be another day",
        "Use `context.local_due`. If you mean the date in UTC, as you must in an idempotency key "
        "that is already in use, say so with `.astimezone(UTC)`",
        at=place,
    )


def _calls_in(definition: Definition | None) -> Iterator[ast.Call]:
    nodes = nodes_in(definition) if definition else ()
    return (node for node in nodes if isinstance(node, ast.Call))


def _is_zoned_schedule(call: ast.Call) -> bool:
    if not (isinstance(call.func, ast.Attribute) and call.func.attr == "schedule" and call.args):
        return False
    zone = next((keyword.value for keyword in call.keywords if keyword.arg == "zone"), None)
    is_utc = isinstance(zone, ast.Constant) and zone.value in (None, "UTC")
    return zone is not None and not is_utc and _is_context(call.func.value)


def _is_context(node: ast.expr) -> bool:
    match node:
        case ast.Name("context") | ast.Attribute(attr="context"):
            return True
        case _:
            return False


def _callees(
    code: AppCode, caller: FunctionType, calls: list[ast.Call]
) -> Iterator[tuple[ast.Call, FunctionType]]:
    """Yield each of a function's calls that leads to the app's own code, with the function that it
    calls."""
    definition = syntax_of(caller)
    if definition is None or not calls:
        return
    resolver = Resolver(caller, definition, code.owners.get(caller))
    for call in calls:
        if (callee := resolver.function_called_by(call)) and code.is_own(callee):
            yield call, callee


class _DateSearch:
    """Finds where the runs of one method take a date from UTC."""

    def __init__(self, code: AppCode, method: FunctionType) -> None:
        self._code = code
        self._method = method
        self._seen: set[tuple[FunctionType, frozenset[str]]] = set()

    def places(self) -> Iterator[Place]:
        return self._search(self._method, frozenset())

    def _search(self, function: FunctionType, parameters: frozenset[str]) -> Iterator[Place]:
        """Yield the lines that take a date from UTC, in a function and its callees. `parameters`
        are the ones that get a time in UTC."""
        definition = syntax_of(function)
        if definition is None or (function, parameters) in self._seen:
            return
        self._seen.add((function, parameters))
        # A helper may read `now` on behalf of commands, which have no zone.
        attributes = ("due", "now") if function is self._method else ("due",)
        times = _UtcTimes(definition, attributes, parameters)
        for node in nodes_in(definition):
            if isinstance(node, ast.expr) and times.is_date_taken_by(node):
                yield Place(function.__code__.co_filename, node.lineno)
        calls = [*_calls_in(definition)]
        # Building a timer's message looks like a call, but that method runs with its own `due`.
        timer_messages = [call.args[0] for call in calls if _sets_timer(call)]
        immediate = [call for call in calls if call not in timer_messages]
        for call, callee in _callees(self._code, function, immediate):
            yield from self._search(callee, times.parameters_in(call, callee))


def _sets_timer(call: ast.Call) -> bool:
    return (
        isinstance(call.func, ast.Attribute) and call.func.attr in TIMER_CALLS and bool(call.args)
    )


class _UtcTimes:
    """The expressions of one function that are certain to be the time of the scheduled run, in
    UTC."""

    def __init__(
        self, definition: Definition, attributes: tuple[str, ...], parameters: frozenset[str]
    ) -> None:
        """Find the variables that hold that time. It comes from these `attributes` of the context,
        and from these `parameters`. A variable that is assigned twice is not followed."""
        self._attributes = attributes
        nodes = nodes_in(definition)
        stored = [n.id for n in nodes if isinstance(n, ast.Name) and isinstance(n.ctx, ast.Store)]
        self._names = {name for name in parameters if name not in stored}
        for node in nodes:
            match node:
                case ast.Assign([ast.Name(name)], value) if stored.count(name) == 1:
                    if self._is_time(value):
                        self._names.add(name)
                case _:
                    pass

    def _is_time(self, node: ast.expr) -> bool:
        match node:
            case ast.Attribute(value, attribute):
                return attribute in self._attributes and _is_context(value)
            case ast.Name(name):
                return name in self._names
            case ast.BinOp(left, ast.Add() | ast.Sub()):
                return self._is_time(left)
            case _:
                return False

    def is_date_taken_by(self, node: ast.expr) -> bool:
        match node:
            case ast.Attribute(value, attribute):
                return attribute in PARTS_OF_A_DATE and self._is_time(value)
            case ast.FormattedValue(value, format_spec=ast.JoinedStr()):  # As in f"{due:%Y-%m}".
                return self._is_time(value)
            case _:
                return False

    def parameters_in(self, call: ast.Call, callee: FunctionType) -> frozenset[str]:
        """Return the parameters to which a call passes the run's time in UTC."""
        names = [name for name in inspect.signature(callee).parameters if name not in RECEIVERS]
        named = ((keyword.arg or "", keyword.value) for keyword in call.keywords)
        passed = (*zip(names, call.args, strict=False), *named)
        return frozenset(name for name, value in passed if self._is_time(value))
