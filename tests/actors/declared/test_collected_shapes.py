"""A container from an actor's state, or one of its methods, may outlive its app."""

import subprocess
import sys

import pytest

PROGRAM = """
import gc
from collections import Counter, defaultdict, deque
from leftfold import Actor, App, Folded, command

class Cart(Actor[str]):
    counts: Counter[str] = Counter()
    groups: defaultdict[str, int] = defaultdict(int)
    prices: dict[str, int] = {}
    names: list[str] = []
    tags: set[str] = set()
    queue: deque[str] = deque()

    @command
    def create(self) -> None: ...

def survivors():
    fold = Folded(App(actors=[Cart]))
    fold.at(Cart, "ann").create()
    cart = fold.actor(Cart, "ann")
    return [cart.counts, cart.groups, cart.queue, cart.prices.pop, cart.names.append, cart.tags.add]

kept = survivors()
for _ in range(3):
    gc.collect()
# The collector clears older objects first, so this cycle ends after the classes.
cycle = [*kept]
cycle.append(cycle)
del kept, cycle
gc.collect()
"""


@pytest.mark.campaign
def test_containers_are_collected_together_with_their_shapes() -> None:
    # Python's development mode overwrites freed memory.
    result = subprocess.run([sys.executable, "-X", "dev", "-c", PROGRAM], check=False)

    assert result.returncode == 0
