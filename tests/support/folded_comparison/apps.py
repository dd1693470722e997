"""Writes an app whose state shows the order of everything that has run, but not how late it ran.

Its timers use `context.due`, and its visits commute with everything but other visits of the same
schedule. The ids of timers are in a field of their own, which is not compared. What else it avoids,
docs/guides/testing.md lists as differences between `Folded` and a cluster.
"""

from textwrap import indent

from attrs import frozen

KEYS = ("a", "b", "c")
DELAYS_MS = (200, 250, 500, 500, 1_000, 1_000, 2_000, 5_000, 3_600_000)
"""They are multiples of each other, so that many timers are due at the same time."""
RUNS = (3, 8, 30)

PREAMBLE = '''
from datetime import datetime, timedelta

from simulated_cluster.costs import work

from leftfold import Actor, App, Effect, GaveUp, Rejected, Retry, command, effect, on_result, timer

MS = timedelta(milliseconds=1)


@effect(lease_s=2)
class Errand(Effect[str]):
    """The worker returns its label."""

    label: str


@effect(retry=Retry(give_up_after_s=1))
class Wish(Effect[str]):
    """No worker runs it."""

    label: str


class Journal(Actor[str]):
    lines: list[str] = []

    @command(internal=True)
    def add(self, line: str) -> None:
        self.lines.append(line)


class Cell(Actor[str]):
    value: int = 1
    runs: dict[int, int] = {}
    visits: dict[str, list[datetime]] = {}
    jobs_ended: int = 0
    timer_ids: list[int] = []
    schedule_ids: dict[int, int] = {}

    def _note(self, name: str, at: object) -> str:
        work(name, self.key)
        line = f"{self.key}.{name} at {at} with {self.value}"
        Journal.at("main").add(line)
        return line

    @command(internal=True)
    def stir(self, amount: int) -> None:
        self.value = (self.value * 3 + amount) % 1_009

    @command(internal=True)
    def visit(self, origin: str, at: datetime) -> None:
        work("visit", self.key)
        self.visits.setdefault(origin, []).append(at)

    @timer
    def job_ended(self) -> None:
        self.jobs_ended += self.context.job.done

    @on_result
    def wish_ended(self, wish: Wish, result: str | GaveUp) -> None:
        self._note("wish_ended", wish.label)
'''


@frozen
class AppSource:
    text: str
    commands: list[str]
    """Each takes a serial number."""
    waits: bool
    """Whether its `app` has `wait_for_timers_s`. Its `impatient_app` never waits."""


def draw_app(rng):
    return _Writer(rng).write()


class _Writer:
    def __init__(self, rng):
        self._rng = rng
        self._timers = [f"timer_{number}" for number in range(rng.randint(2, 5))]
        self._schedules = [f"run_{number}" for number in range(rng.randint(1, 3))]

    def write(self):
        rng = self._rng
        commands = [f"command_{number}" for number in range(rng.randint(3, 5))]
        methods = [
            *map(self._command, commands),
            *map(self._timer, self._timers),
            *map(self._schedule, self._schedules),
            self._result(),
        ]
        waits = rng.random() < 0.5
        option = ", wait_for_timers_s=60" if waits else ""
        apps = (
            f"app = App(actors=[Journal, Cell], strict_releases=True{option})\n"
            "impatient_app = App(actors=[Journal, Cell], strict_releases=True, wait_for_timers_s=0)\n"
        )
        return AppSource("\n".join([PREAMBLE, *methods, "", apps]), commands, waits)

    def _command(self, name):
        actions = [*self._common(self._timers), self._after, self._start_schedule, self._wish]
        actions += [self._start_schedule, self._reject, self._errand, self._single_job]
        lines = ["at = self.context.now", f"label = self._note({name!r}, (serial, str(at)))"]
        return _method("@command", f"{name}(self, serial: int)", lines + self._some(actions))

    def _timer(self, name):
        """It sets only later timers, and itself a limited number of times."""
        later = self._timers[self._timers.index(name) + 1 :]
        actions = [*self._common(later), self._errand, self._single_job]
        lines = ["at = self.context.due", f"label = self._note({name!r}, at)"]
        if self._rng.random() < 0.6:
            again = f"self.context.set_timer(Cell.{name}(left - 1), at=at + {self._delay()})"
            lines += ["if left:", f"    {again}"]
        return _method("@timer", f"{name}(self, left: int)", lines + self._some(actions, 2))

    def _schedule(self, name):
        actions = [*self._common(self._timers[-1:]), self._errand, *[self._recurring_job] * 2]
        lines = [
            "at = self.context.due",
            f"label = self._note({name!r}, at)",
            "self.runs[serial] -= 1",
            "if not self.runs[serial]:",
            "    self.context.cancel_timer(self.schedule_ids[serial])",
        ]
        return _method("@timer", f"{name}(self, serial: int)", lines + self._some(actions, 2))

    def _result(self):
        signature = "errand_ended(self, errand: Errand, result: str | GaveUp)"
        lines = ["at = self.context.now", 'self._note("errand_ended", (result, str(at)))']
        actions = [self._stir, self._cancel]
        return _method("@on_result", signature, lines + self._some(actions, 2))

    def _some(self, actions, count_max=3):
        """The lines of a few different actions, of which some depend on the state."""
        lines = []
        for action in dict.fromkeys(self._rng.choices(actions, k=self._rng.randint(1, count_max))):
            own = action()
            if self._rng.random() < 0.25:
                own = ["if self.value % 2:", *(f"    {line}" for line in own)]
            lines += own
        return lines

    def _common(self, timers):
        def set_timer():
            return self._set_timer(timers, f"at=at + {self._delay()}")

        return [self._stir, self._cancel, *([set_timer, set_timer] if timers else [])]

    def _delay(self):
        return f"{self._rng.choice(DELAYS_MS)} * MS"

    def _set_timer(self, timers, when):
        message = f"Cell.{self._rng.choice(timers)}({self._rng.choice((0, 2, 4))})"
        return [f"self.timer_ids.append(self.context.set_timer({message}, {when}))"]

    def _after(self):
        return self._set_timer(self._timers, f"after={self._delay()}")

    def _stir(self):
        return [f"Cell.at({self._rng.choice(KEYS)!r}).stir(self.value + {self._rng.randrange(9)})"]

    def _cancel(self):
        return ["if self.timer_ids:", "    self.context.cancel_timer(self.timer_ids.pop())"]

    def _reject(self):
        return ["if self.value % 3 == 0:", '    raise Rejected("it is a multiple of three")']

    def _start_schedule(self):
        rng = self._rng
        when = rng.choice(
            (
                *[f"every={self._delay()}"] * 3,
                '"* * * * * *"',
                '"0 * * * *"',
                '"0 * * * *", catch_up=False',
            )
        )
        message = f"Cell.{rng.choice(self._schedules)}(serial)"
        return [
            "if len(self.runs) < 2:",
            f"    self.runs[serial] = {rng.choice(RUNS)}",
            f"    self.schedule_ids[serial] = self.context.schedule({message}, {when})",
        ]

    def _errand(self):
        return ["self.context.start(Errand(f\"{label} #{len(Journal.at('main').lines)}\"))"]

    def _wish(self):
        return ["self.context.start(Wish(label))"]

    def _single_job(self):
        return ["self.context.for_each(Cell.visit(label, at), then=Cell.job_ended())"]

    def _recurring_job(self):
        return ['self.context.for_each(Cell.visit(f"schedule {serial}", at))']


def _method(decorator, signature, lines):
    body = indent("\n".join(lines), "    ")
    return indent(f"{decorator}\ndef {signature} -> None:\n{body}\n", "    ")
