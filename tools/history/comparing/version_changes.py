"""Finds the code that cluster version 16 accepts, but treats differently, for `upgrade --check`.

A replay shows only the cases that recent commands have met, so these are found in the source. To add a
kind, write a function that yields its findings, and list it in FINDERS.
"""

import ast
from collections.abc import Callable, Iterable, Iterator
from datetime import timedelta
from types import FunctionType

from ....actors import App
from ....actors.access.function_source import variables_of
from ....actors.access.private_events import UsualAudience
from ....actors.checks.mistakes.context_uses import context_calls
from ....actors.checks.mistakes.open_access import calls_in, functions_run_by
from ....actors.checks.notices.app_warnings import Place
from ....actors.checks.notices.refusals import Mistake
from ....actors.checks.reading.app_code import AppCode
from ....actors.machine_state.ticks import EVERY_SECOND, TICK_NS_MAX
from ....actors.schema.routes import Route
from . import lost_work
from .lost_work import VERSION

LONG_UNITS = ("minutes", "hours", "days", "weeks")
TICK_MAX = timedelta(microseconds=TICK_NS_MAX // 1_000)


def version_changes(app: App, active_version: int) -> list[str]:
    """A warning for each finding, unless the cluster has that version already."""
    if active_version >= VERSION:
        return []
    code = AppCode(app)
    findings = dict.fromkeys(finding for find in FINDERS for finding in find(app, code))
    return [f"{finding}." for finding in findings]


def _ticks_that_catch_up(app: App, code: AppCode) -> Iterator[Mistake]:
    if app.wait_for_timers_s is not None:
        return
    for function in code.functions:
        for call, place in context_calls(function, "schedule"):
            options = {keyword.arg: keyword.value for keyword in call.keywords}
            options |= dict(zip(("message", "cron"), call.args, strict=False))
            if "catch_up" in options and _value_of(options["catch_up"], function) is False:
                continue
            period = options.get("every") or options.get("cron")
            is_tick = period and _is_tick(period, function)
            if is_tick is not False:
                yield Mistake(
                    f"{function.__qualname__} {'sets' if is_tick else 'may set'} a schedule that runs "
                    f"at least once a second, and catches up. From cluster version {VERSION}, "
                    "requests wait for the other timers, which a backlog of such runs delays",
                    "Pass `catch_up=False`, or give the App `wait_for_timers_s`",
                    place,
                )


def _nested_queries(app: App, code: AppCode) -> Iterator[Mistake]:
    """A replay shows no queries, and only the callers that commands have had."""
    guarded = [route for route in app.queries.values() if route.guard and not route.method.internal]
    for route in (app.commands | app.queries).values():
        for function in functions_run_by(route, code):
            calls = calls_in(function)
            declared = {
                each for call in calls if _has_keyword(call, "guarded") for each in call.args
            }
            for call in (each for each in calls if each not in declared):
                if any(_may_refuse(query, call, route) for query in guarded):
                    yield Mistake(
                        f"{function.__qualname__} nests the query {_name_called(call)}. From cluster "
                        f"version {VERSION}, a client's request is refused unless that guard admits "
                        "its caller",
                        "If the caller may know the result, or the handler keeps it from them, "
                        "write `context.query(key, ..., guarded=False)`",
                        Place(function.__code__.co_filename, call.lineno),
                    )


def _may_refuse(query: Route, call: ast.Call, outer: Route) -> bool:
    """Whether a call may run this query, under another guard than its caller has passed. A query is
    recognized by its name."""
    if _name_called(call) not in (query.method.function.__name__, query.message.__name__):
        return False
    if ast.unparse(call.func).rpartition(".")[0] == "self":
        return query.actor is outer.actor and query.guard != outer.guard
    return True


def _name_called(call: ast.Call) -> str:
    return ast.unparse(call.func).rpartition(".")[2]


def _has_keyword(call: ast.Call, name: str) -> bool:
    return any(keyword.arg == name for keyword in call.keywords)


def _receivers_that_may_be_none(_: App, code: AppCode) -> Iterator[Mistake]:
    for function in code.functions:
        for call, place in context_calls(function, "emit"):
            for to in (keyword.value for keyword in call.keywords if keyword.arg == "to"):
                if _may_be_none(to, function):
                    yield Mistake(
                        f"{function.__qualname__} emits an event with `to={ast.unparse(to)}`. From "
                        f"cluster version {VERSION}, the command fails if that is None",
                        "Pass `[]` for nobody, or `UsualAudience` for the usual receivers",
                        place,
                    )


def _may_be_none(node: ast.expr, function: FunctionType) -> bool:
    match node:
        case ast.IfExp(body=body, orelse=other):
            return _may_be_none(body, function) or _may_be_none(other, function)
        case ast.BoolOp(op=ast.Or(), values=[*_, last]):
            return _may_be_none(last, function)
        case ast.Call(func=ast.Name(id="list" | "set" | "sorted" | "tuple" | "frozenset")):
            return False
        case ast.List() | ast.Tuple() | ast.Set() | ast.ListComp() | ast.SetComp():
            return False
        case ast.GeneratorExp() | ast.BinOp():
            return False
        case _:
            return _value_of(node, function) is not UsualAudience


def _is_tick(node: ast.expr, function: FunctionType) -> bool | None:
    """For an interval or a cron expression; None if the source does not tell."""
    period = _value_of(node, function)
    if isinstance(period, str):
        fields = period.split()
        return len(fields) == 6 and fields[0] in EVERY_SECOND
    if isinstance(period, timedelta):
        return period <= TICK_MAX
    return False if _counts_in_long_units(node, function) else None


def _counts_in_long_units(node: ast.expr, function: FunctionType) -> bool:
    """Whether a period that depends on variables is made of minutes, days or the like."""
    match node:
        case ast.JoinedStr(values=parts):
            texts = (str(part.value) if isinstance(part, ast.Constant) else "0" for part in parts)
            return len("".join(texts).split()) == 5  # A sixth field would be the seconds.
        case ast.Call(func=called, keywords=keywords) if ast.unparse(called).endswith("timedelta"):
            return any(keyword.arg in LONG_UNITS for keyword in keywords)
        case ast.BinOp(left=left, op=ast.Mult(), right=right):
            return _is_tick(left, function) is False or _is_tick(right, function) is False
        case _:
            return False


def _value_of(node: ast.expr, function: FunctionType) -> object:
    """The value of an expression of constants and `timedelta`; else None."""
    calls = (each for each in ast.walk(node) if isinstance(each, ast.Call))
    if not all(ast.unparse(call.func).endswith("timedelta") for call in calls):
        return None
    names = {each.id for each in ast.walk(node) if isinstance(each, ast.Name)}
    if not names.isdisjoint(function.__code__.co_varnames):  # Their defaults prove nothing.
        return None
    try:
        return eval(ast.unparse(node), {}, dict(variables_of(function)))
    except Exception:  # noqa: BLE001 - the expression is the app's
        return None


FINDERS: tuple[Callable[[App, AppCode], Iterable[Mistake]], ...] = (
    lost_work.deletions_amid_effects,
    lost_work.careless_final_methods,
    lost_work.results_tested_for_truth,
    lost_work.unwatched_webhooks,
    lost_work.queries_that_write,
    _ticks_that_catch_up,
    _nested_queries,
    _receivers_that_may_be_none,
)
