"""The loads of ../everyday.py that also run without leftfold: two apps, and math functions.

Each load runs once on a state machine, and once on *bare objects*, which are the same classes with
leftfold stubbed out (bare_objects.py). The difference is what leftfold costs.
"""

import time
from collections.abc import Callable, Iterator
from decimal import Decimal
from functools import partial
from importlib import import_module
from itertools import islice, repeat
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from .bare_objects import on_bare_objects
from .driver import ENTRY_COMMANDS, Driver
from .math_app import CALLS

PLAYERS = 1_000
Call = tuple[Any, str, str, tuple[Any, ...]]
"""Actor class, key, method and arguments."""


class Load(NamedTuple):
    """The calls to one app."""

    source: str
    """The name of the app's module in this folder."""
    calls: Callable[[Any], Iterator[Call]]
    """Yields the calls, given the app's module."""
    setup_calls: int = 1
    """How many of the first calls are not measured."""
    step_calls: int = 1
    """How many calls are timed together, as one log entry."""
    units: int = 1
    """How many operations one call performs. The time is reported per operation."""


def _orders(fx: Any) -> Iterator[Call]:
    rng = Random(1)
    while True:
        trader, side = f"trader {rng.randrange(100)}", rng.choice([*fx.Side])
        rate, amount = Decimal(rng.randint(10_835, 10_845)).scaleb(-4), Decimal(rng.randint(1, 9))
        yield fx.Market, "EURUSD", "order", (trader, side, rate, 1_000 * amount)


def _ticks(world: Any) -> Iterator[Call]:
    rng = Random(1)
    for number in range(PLAYERS):
        x, y = rng.uniform(-1e5, 1e5), rng.uniform(-1e5, 1e5)
        yield world.Player, f"player {number}", "travel", ("plains", x, y)
    yield from repeat((world.Region, "plains", "tick", ()))


def _computations(name: str, module: Any) -> Iterator[Call]:
    return repeat((module.Calculator, "", "compute", (name,)))


APPS = {
    "an order in an FX book": Load("fx_app", _orders, 1_000, ENTRY_COMMANDS),
    f"an MMO tick that moves {PLAYERS:,} players": Load("world_app", _ticks, PLAYERS),
} | {
    name: Load("math_app", partial(_computations, name), units=CALLS)
    for name in ("sin", "cos", "atan2", "exp", "log", "pow")
}


def apply_to_actors(driver: Driver, calls: list[Call]) -> float:
    """Apply the calls to a state machine, and return the nanoseconds per call."""
    return driver.apply((key, getattr(cls, name)(*values)) for cls, key, name, values in calls)


def apply_to_objects(calls: list[Call]) -> float:
    """Make the calls on bare objects, and return the nanoseconds per call."""
    started_ns = time.thread_time_ns()
    for cls, key, name, values in calls:
        getattr(cls.at(key), name)(*values)
    return (time.thread_time_ns() - started_ns) / len(calls)


def module_of(load: Load, *, is_bare: bool) -> Any:
    """Import the module of a load's app, with or without leftfold."""
    if is_bare:
        return on_bare_objects(Path(__file__).parent / f"{load.source}.py")
    return import_module(f".{load.source}", __package__)


def step_of(name: str, *, is_bare: bool) -> Callable[[], float]:
    """Make a function that runs a load's next calls, and returns their nanoseconds per unit."""
    load = APPS[name]
    module = module_of(load, is_bare=is_bare)
    apply = apply_to_objects if is_bare else partial(apply_to_actors, Driver(module.app))
    calls = load.calls(module)
    apply([*islice(calls, load.setup_calls)])
    return lambda: apply([*islice(calls, load.step_calls)]) / load.units
