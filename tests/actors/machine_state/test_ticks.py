"""Which timers are marked as ticks, in C as in Python, and through a snapshot."""

from datetime import timedelta

import pytest
from msgspec import UNSET

from leftfold import Actor, App, Folded, command, timer
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine_state.ticks import Tick
from leftfold.actors.protocol.rules import NEWEST, TIMERS_AWAITED


class Room(Actor[int]):
    @command
    def begin(self, how: str, ms: int) -> None:
        self.context.set_timer(Room.step(how, ms), after=timedelta(seconds=1))

    @timer
    def step(self, how: str, ms: int) -> None:
        context, step = self.context, timedelta(milliseconds=ms)
        if how == "after":
            context.set_timer(Room.step(how, ms), after=step)
        elif how == "at":
            context.set_timer(Room.step(how, ms), at=context.due + step)
        elif how == "other method":
            context.set_timer(Room.rest(), after=step)
        elif how == "other actor":
            Room.at(1).context.set_timer(Room.step(how, ms), after=step)
        elif how in ("catches up", "skips"):
            context.schedule(Room.rest(), every=step, catch_up=how != "skips")
        else:
            context.schedule(Room.rest(), how)

    @timer
    def rest(self) -> None:
        pass


app = App(actors=[Room])


def mark(how, ms, *, strict=False, rules=NEWEST):
    fold = Folded(app, strict=strict, rules=rules)
    fold.at(Room, 0).begin(how, ms)
    fold.outage(seconds=1, backlog=True)
    fold.fire_timers(1)
    running = fold.machine
    restored = Machine.restore(app, running.limits, running.seed, running.snapshot())
    (pending,) = restored.state.timers.by_id.values()
    return pending.tick


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize(
    ("how", "ms", "tick"),
    [
        ("after", 0, Tick.SKIPS),
        ("after", 1000, Tick.SKIPS),
        ("after", 1001, UNSET),
        ("at", 0, Tick.SKIPS),
        ("at", 1000, Tick.CATCHES_UP),
        ("at", 1001, UNSET),
        ("other method", 10, UNSET),
        ("other actor", 10, UNSET),
        ("catches up", 1000, Tick.CATCHES_UP),
        ("skips", 1000, Tick.SKIPS),
        ("skips", 1001, UNSET),
        ("* * * * * *", 0, Tick.CATCHES_UP),
        ("*/2 * * * * *", 0, UNSET),
        ("* * * * *", 0, UNSET),
    ],
)
def test_only_what_recurs_within_a_second_is_a_tick(how, ms, tick, strict):
    assert mark(how, ms, strict=strict) == tick


@pytest.mark.parametrize("how", ["after", "at", "skips"])
def test_an_older_cluster_version_marks_nothing(how):
    assert mark(how, 10, rules=TIMERS_AWAITED - 1) is UNSET
