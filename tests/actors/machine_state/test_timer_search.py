"""The search for the due timers of some methods agrees with sorting all of them."""

import random

import pytest

from leftfold.actors.machine_state.ticks import Tick
from leftfold.actors.machine_state.timers import Timer, TimerTable


@pytest.mark.parametrize("count", [0, 1, 3, 50, 1_000])
def test_it_finds_the_first_that_are_due_wanted_and_not_held(count):
    rng, table = random.Random(count), TimerTable()
    for id in range(1, 601):
        tick = {"tick": rng.choice([*map(int, Tick)])} if id % 3 else {}
        table.put(Timer(id, rng.randrange(40), 1, b"key", rng.randint(1, 5), b"", **tick))
    held = rng.sample(range(1, 601), 100)
    for id in held:
        table.hold(id)

    wanted = (each for each in table.values() if each.message_id in (1, 3) and each.id not in held)
    due = sorted((each.deadline_ns, each.id) for each in wanted if each.deadline_ns <= 30)
    found = table.due_among(30, bytes([0, 1, 0, 1]), count)
    assert [(each.deadline_ns, each.id) for each in found] == due[:count]
