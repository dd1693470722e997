"""Finds the handlers that lose work in silence before cluster version 16, and fail from then on.

Each does so only when something rare happens, so recent commands may not show it. version_changes.py
lists these finders.
"""

import ast
from collections.abc import Iterator
from types import FunctionType, NoneType

from ....actors import App
from ....actors.app_modules.lazy_imports import names_in
from ....actors.checks.mistakes.context_uses import context_calls
from ....actors.checks.mistakes.open_access import functions_run_by
from ....actors.checks.mistakes.result_methods import RESULT_PARAMETER
from ....actors.checks.notices.app_warnings import Place, place_of
from ....actors.checks.notices.refusals import Mistake
from ....actors.checks.reading.app_code import AppCode, syntax_of
from ....actors.checks.reading.references import References
from ....actors.checks.reading.writes import writes_in
from ....actors.machine.simple_effects import is_unwatched_webhook
from ....actors.plain.mentions import reached_from, values_named_by
from ....actors.schema.routes import reply_types

VERSION = 16
SINCE = f"From cluster version {VERSION}"


def deletions_amid_effects(app: App, code: AppCode) -> Iterator[Mistake]:
    """A timer that fails this way has no client to tell."""
    routes = [*(app.commands | app.timers).values(), *app.results.values()]
    awaited = (route for key, route in app.results.items() if key not in app.shared_results)
    starters = {route.actor.id for route in awaited if route.method.kind == "on_result"}
    for actor in (app.actor_types[id] for id in sorted(starters)):
        handlers = [route.method.function for route in routes if route.actor is actor]
        timers = (route for route in app.timers.values() if route.actor is actor)
        timed = {function for route in timers for function in functions_run_by(route, code)}
        for function in _reached_by([actor.cls, *handlers], code):
            for call, place in context_calls(function, "delete"):
                if not call.keywords:
                    when = " when a timer fires" if function in timed else ""
                    yield Mistake(
                        f"{actor.name} starts effects, and {function.__qualname__} deletes the actor"
                        f"{when}. {SINCE}, that fails while an effect is pending",
                        "Delete it once the last result has come, or call `cancel_effect` first",
                        place,
                    )


def careless_final_methods(app: App, code: AppCode) -> Iterator[Mistake]:
    """Those that `then=` names, and that never read `context.job`."""
    names = {
        ast.unparse(keyword.value.func).rpartition(".")[2]
        for function in code.functions
        for call, _ in context_calls(function, "for_each")
        for keyword in call.keywords
        if keyword.arg == "then" and isinstance(keyword.value, ast.Call)
    }
    for route in (app.commands | app.timers).values():
        function = route.method.function
        if function.__name__ in names or route.message.__name__ in names:
            helpers = functions_run_by(route, code)
            if not any("job" in names_in(each.__code__) for each in helpers):
                yield Mistake(
                    f"{route.method.name} ends a job, and never reads `context.job`. {SINCE}, it "
                    "fails if the job has missed an actor",
                    "Test `context.job.is_complete`",
                    place_of(function),
                )


def results_tested_for_truth(app: App, code: AppCode) -> Iterator[Mistake]:
    """`if result:` takes a `GaveUp` for a success."""
    for route in app.results.values():
        if route.method.kind != "on_result" or reply_types(route.message) == (NoneType,):
            continue
        function = next(iter(functions_run_by(route, code)), None)
        if function is None or (definition := syntax_of(function)) is None:
            continue
        result = function.__code__.co_varnames[RESULT_PARAMETER]
        for node in _truth_tests_before_narrowing(definition, result):
            yield Mistake(
                f"{route.method.name} tests `{result}` for truth. {SINCE}, that fails for a GaveUp",
                f"Test `isinstance({result}, GaveUp)` first",
                Place(function.__code__.co_filename, node.lineno),
            )


def _truth_tests_before_narrowing(definition: ast.AST, name: str) -> list[ast.Name]:
    tested, narrowed = list[ast.expr](), list[ast.expr]()
    for node in ast.walk(definition):
        match node:
            case (
                ast.If(test=test)
                | ast.IfExp(test=test)
                | ast.While(test=test)
                | ast.Assert(test=test)
            ):
                tested.append(test)
            case ast.UnaryOp(op=ast.Not(), operand=test) | ast.Call(ast.Name("bool"), [test]):
                tested.append(test)
            case ast.BoolOp(values=values):
                tested += values
            case ast.Call(ast.Name("isinstance"), [subject, _]) | ast.Match(subject=subject):
                narrowed.append(subject)
            case _:
                pass
    lines = (each.lineno for each in narrowed if isinstance(each, ast.Name) and each.id == name)
    first_line = min(lines, default=None)
    uses = (each for each in tested if isinstance(each, ast.Name) and each.id == name)
    return [each for each in uses if first_line is None or each.lineno < first_line]


def unwatched_webhooks(app: App, code: AppCode) -> Iterator[Mistake]:
    """Their refusals will be kept, and raise an alert."""
    for key, route in app.results.items():
        if key in app.shared_results or not is_unwatched_webhook(route):
            continue
        requests = (app.commands | app.timers).values()
        handlers = [each.method.function for each in requests if each.actor is route.actor]
        for function in _reached_by([route.actor.cls, *handlers], code):
            if any(value is route.message for value in values_named_by(function)):
                yield Mistake(
                    f"{function.__qualname__} starts a Webhook, and {route.actor.name} has no "
                    f"@on_result method for it. {SINCE}, one that is refused is kept as given up",
                    "Add such a method, if a refusal needs no operator",
                    place_of(function),
                )


def queries_that_write(app: App, code: AppCode) -> Iterator[Mistake]:
    """Clients' queries are in no log."""
    for route in app.queries.values():
        for function in functions_run_by(route, code):
            if (definition := syntax_of(function)) is None:
                continue
            references = References(function, definition, code)
            for write in writes_in(definition):
                if path := references.path_from_self(write.target):
                    yield Mistake(
                        f"The query {route.method.name} changes `{path[0]}`. {SINCE}, that fails",
                        "Make it a @command, or let it change a copy",
                        Place(function.__code__.co_filename, write.node.lineno),
                    )


def _reached_by(roots: list[object], code: AppCode) -> list[FunctionType]:
    reached = {*map(id, reached_from(roots))}
    return [each for each in code.functions if id(each) in reached]
