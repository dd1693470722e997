"""Everyday lines of a plain model: in plain Python, and in an actor beside few and many other objects.

    python -m leftfold.tools.benchmarks.idioms [--few N] [--many N] [--runs N] [--json]

An *idiom* is a method of `Model` in load/everyday_idioms.py. The benchmark looks for idioms that
are far slower in an actor than in plain Python, or that get slower when the actor holds many other
objects. Times are CPU time, and medians of the runs. In an actor, the time covers a whole command
with its commit, minus the time of a command that does nothing.
"""

import gc
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from importlib import util
from itertools import count
from pathlib import Path
from statistics import median
from typing import Any, cast

from ...actors import Rejected
from ...actors.testing import Folded
from .measure.report import program

GROWTH_STEP = 100_000
UNDONE = "remove_a_key"
"""The idiom whose command is rejected afterwards, so that its rollback is measured too."""
MOVE = "move_to_another_actor"
"""The name of an extra row, which has no counterpart in plain Python."""


@cache
def _app() -> Any:
    """Import the app outside of leftfold's package, whose classes cannot be stored."""
    name = "everyday_idioms"
    spec: Any = util.spec_from_file_location(name, Path(__file__).parent / "load" / f"{name}.py")
    module = sys.modules[name] = util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _idioms() -> list[str]:
    members = cast(dict[str, Any], vars(_app().Model))
    return [name for name in members if not name.startswith("_")]


def _median_us(work: Callable[[], object], runs: int) -> float:
    times_ns: list[int] = []
    for _ in range(runs):
        began_ns = time.thread_time_ns()
        with suppress(Rejected):
            work()
        times_ns.append(time.thread_time_ns() - began_ns)
    return median(times_ns) / 1e3


def _in_plain_python(others: int, runs: int) -> dict[str, float]:
    model = _app().Model()
    model.others = {number: _app().Task(number) for number in range(others)}
    return {idiom: _median_us(getattr(model, idiom), runs) for idiom in _idioms()}


def _in_an_actor(others: int, runs: int) -> dict[str, float]:
    fold = Folded(_app().app, strict=False)
    keeper, numbers = fold.at(_app().Keeper, "giver"), count(1)
    for first in range(0, others, GROWTH_STEP):
        keeper.grow(first, min(others, first + GROWTH_STEP))
    works: dict[str, Callable[[], object]] = {
        idiom: partial(keeper.perform, idiom, idiom == UNDONE) for idiom in _idioms()
    }
    works[MOVE] = lambda: keeper.hand_over(next(numbers), "receiver")
    # `__sizeof__` serves as a method that does nothing.
    empty_us = _median_us(partial(keeper.perform, "__sizeof__", False), 10 * runs)
    return {idiom: max(0, _median_us(work, runs) - empty_us) for idiom, work in works.items()}


def run(few: int = 1_000, many: int = 1_000_000, runs: int = 7) -> dict[str, Any]:
    """Return the microseconds of each idiom, by the number of other objects."""
    # Running an actor patches parts of Python, such as the iteration of sets, and slows them down
    # a little. So all of plain Python's times are taken first.
    plain_us = {others: _in_plain_python(others, runs) for others in (few, many)}
    return {
        str(others): {"plain_us": plain_us[others], "actor_us": _in_an_actor(others, runs)}
        for others in (few, many)
    }


def show(results: dict[str, Any]) -> None:
    """Print a row for each idiom."""
    print(f"{'µs, beside':32}", *(f"{int(others):>14,} objects{'':8}" for others in results))
    print(f"{'':32}", *(f"{'plain':>10}{'actor':>10}{'ratio':>8}  " for _ in results))
    for idiom in (*_idioms(), MOVE):
        cells = (
            _cell(each["plain_us"].get(idiom), each["actor_us"][idiom]) for each in results.values()
        )
        print(f"{idiom.replace('_', ' '):32}", *cells)


def _cell(plain_us: float | None, actor_us: float) -> str:
    """Format both times and their ratio. If the plain time is missing, or too short for the clock
    to measure, only the actor's time is shown."""
    if plain_us is None or plain_us < 2:
        return f"{'':10}{actor_us:10,.0f}{'':10}"
    return f"{plain_us:10,.0f}{actor_us:10,.0f}{actor_us / plain_us:8.1f}  "


main = program(run, show)

if __name__ == "__main__":
    gc.disable()  # The logic process disables the collector too.
    main()
