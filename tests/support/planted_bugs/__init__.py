"""Realistic apps with ten planted bugs each: the benchmark of `simulate`.

Each app is a correct module, `NAME.py`. Its bugs are in `NAME_bugs.py`, as replacements in that
source, each with a short history that shows it.

- billing: subscriptions, coupons, invoices and declined cards
- warehouse: reservations, shipping and returns
- tickets: a box office
- parking: bays, meters and nightly fees, whose bugs show only when timers are late; held out

The others need four or more steps of set-up, and also have a happy path to start from:

- market: sellers, checkouts, returns and payouts
- clinic: appointments and insurance claims
- rental: equipment rental; held out, so do not tune the search on it
"""

import importlib
import sys
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

from leftfold.testing import Scenario

DEEP_APPS = ("market", "clinic", "rental")
APPS = ("billing", "warehouse", "tickets", "parking", *DEEP_APPS)


class Call:
    """A step that sends a command: `Call("Plan.publish", "basic", cents=500)`. An argument may
    be a function, which gets the app's module."""

    def __init__(self, command, key, /, caller="", **arguments):
        self.actor, self.method = command.split(".")
        self.key = key
        self.caller = caller
        self.arguments = arguments


@dataclass(frozen=True)
class Finish:
    """A step that gives a result to the oldest pending effect of this class."""

    effect: str
    result: object


@dataclass(frozen=True)
class RunJobs:
    """A step in which the jobs make this many visits."""

    steps: int


@dataclass(frozen=True)
class Outage:
    """A step in which time passes, and no timer fires. The next timedelta fires the backlog."""

    duration: timedelta


@dataclass(frozen=True)
class Bug:
    old: str
    new: str
    history: list[Call | Finish | RunJobs | Outage | timedelta]
    """A timedelta lets that much time pass."""


def bugs(app):
    """The bugs of this app, by name."""
    return importlib.import_module(f"{__name__}.{app}_bugs").BUGS


def load(app, bug, directory):
    """The app's module, with this bug or with None. Its `app` is the App.

    The source is written to `directory`, which joins `sys.path`, because `simulate` reads the
    handlers' source and imports the module in other processes.
    """
    source = Path(__file__).with_name(f"{app}.py").read_text()
    if bug is not None:
        planted = bugs(app)[bug]
        assert source.count(planted.old) == 1, f"{bug} must match one place in {app}.py"
        source = source.replace(planted.old, planted.new)
    name = f"planted_{app}_{bug or 'clean'}"
    Path(directory, f"{name}.py").write_text(source)
    if str(directory) not in sys.path:
        sys.path.append(str(directory))
    importlib.invalidate_caches()
    return importlib.import_module(name)


def happy_path(app, module):
    """The fixture that the app's author would have."""
    scenario = Scenario(module.app)
    for step in importlib.import_module(f"{__name__}.{app}_bugs").HAPPY_PATH:
        play(scenario, module, step)
        assert not scenario.refusal
    return scenario


def play(scenario, module, step):
    """Take one step of a history."""

    def built(value):
        return value(module) if callable(value) else value

    if isinstance(step, Call):
        command = getattr(getattr(module, step.actor), step.method)
        arguments = {name: built(value) for name, value in step.arguments.items()}
        scenario.attempt(step.key, command(**arguments), caller=step.caller)
    elif isinstance(step, Finish):
        kind = getattr(module, step.effect)
        scenario.finish(
            next(e for e in scenario.effects if isinstance(e, kind)), built(step.result)
        )
    elif isinstance(step, RunJobs):
        scenario.run_jobs(step.steps)
    elif isinstance(step, Outage):
        scenario.outage(step.duration, backlog=True)
    else:
        scenario.advance(step)
