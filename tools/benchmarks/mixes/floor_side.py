"""Runs an app's calls (days.py) on bare Python objects, without leftfold.

Only the app's handlers and its `allow` functions are timed. That is the *floor*: the least that the
app could cost. stand_ins.py replaces what the app imports from leftfold, and side.py describes the
methods.
"""

from collections.abc import Callable, Iterable
from datetime import timedelta
from pathlib import Path
from time import thread_time_ns
from typing import Any

from ..load.bare_objects import on_bare_objects
from .side import DAY, Call, Partners, Side
from .stand_ins import Context, Rejected, actor_base, stand_ins

Run = tuple[Callable[..., object], object, tuple[object, ...]]
"""A function, its actor and its arguments."""


class FloorSide(Side):
    """Calls the app's methods directly. `find` and `count` return the `answers` in turn."""

    def __init__(self, name: str, answers: Iterable[object] = ()) -> None:
        self._context = Context()
        base = actor_base(self._context, iter(answers))
        super().__init__(on_bare_objects(Path(__file__).with_stem(name), stand_ins(base)))

    def ask(self, step: str, calls: list[Call], *, are_rejected: bool = False) -> None:
        context, rejections, prepared = self._context, 0, list[tuple[Any, ...]]()
        for cls, key, caller, method, *arguments in calls:
            # A standalone function takes the context, and all of these apps' functions allow
            # anyone.
            if cls is None:
                function, contexts = getattr(self.app, method), {key: context}
                prepared.append((contexts.get, key, caller, function, arguments, None))
                continue
            function = cls.__dict__[method]
            allow = function.options.get("allow", cls.allow)
            prepared.append((cls.at, key, caller, function, arguments, callable(allow) and allow))
        began_ns = thread_time_ns()
        for at, key, caller, function, arguments, allow in prepared:
            context.caller, actor = caller, at(key)
            if allow and caller not in allow(actor):
                raise PermissionError(caller)
            try:
                function(actor, *arguments)
            except Rejected:
                rejections += 1
        self.note(step, len(calls), thread_time_ns() - began_ns)
        assert rejections == (len(calls) if are_rejected else 0)

    def query(self, step: str, calls: list[Call]) -> None:
        self.ask(step, calls)

    def work(self, step: str, partners: Partners) -> None:
        context = self._context
        results: list[Run] = [
            (_result_method(actor, effect), actor, (effect, partners[type(effect)](effect)))
            for actor, effect in context.effects
        ]
        context.effects, context.caller = [], None
        self._run(step, results)

    def pass_day(self, step: str, span: timedelta = DAY) -> None:
        context, due = self._context, list[Run]()
        context.now += span
        for id, (since, delay, actor, message, recurs) in [*context.timers.items()]:
            if since + delay <= context.now:
                _, function, arguments = message
                due.append((function, actor, arguments))
                del context.timers[id]
                if recurs:
                    context.timers[id] = since + delay, delay, actor, message, recurs
        self._run(step, due)
        visits, context.visits = context.visits, []
        self._run(step, [(function, actor, given) for actor, (_, function, given) in visits])

    def actors(self) -> Iterable[object]:
        classes = self.app.Actor.__subclasses__()
        return (actor for cls in classes for actor in cls.instances.values())

    def _run(self, step: str, runs: list[Run]) -> None:
        began_ns = thread_time_ns()
        for function, actor, arguments in runs:
            function(actor, *arguments)
        self.note(step, len(runs), thread_time_ns() - began_ns)


def _result_method(actor: object, effect: object) -> Callable[..., object]:
    return next(
        member
        for member in vars(type(actor)).values()
        if getattr(member, "options", {}).get("kind") == "on_result"
        and type(effect) in member.__annotations__.values()
    )
