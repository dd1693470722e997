"""The keys of a timer's effects, in a cluster and in a restored copy whose history differs."""

import pytest
from simulated_cluster import build_of

from leftfold import Folded

PAYER = """
from datetime import timedelta
from typing import Annotated

from leftfold import *

@effect
class Pay(Effect[None]):
    pass

class Payer(Actor[int]):
    @command
    def plan(self, invoice: int) -> None:
        self.context.set_timer(Payer.due(invoice), after=timedelta(seconds=1))

    @timer
    def due(self, {parameters}) -> None:
        self.context.start(Pay())

app = App(actors=[Payer])
"""


def with_timer(invoice):
    build = build_of(PAYER.format(parameters="invoice: int"))
    fold = Folded(build.app)
    fold.at(build.Payer, 1).plan(invoice)
    return fold


def key_when_due(fold):
    fold.advance(seconds=2)
    (key,) = fold.machine.state.timers.effects.by_key
    return key


@pytest.mark.parametrize(
    "parameters", ["number: Annotated[int, Was('invoice')]", "invoice: int, fee: int = 0"]
)
def test_a_renamed_or_added_argument_keeps_the_key(parameters):
    original = with_timer(invoice=1)
    restored = with_timer(invoice=1)
    original.upgrade(build_of(PAYER.format(parameters=parameters)).app)
    assert key_when_due(original) == key_when_due(restored)


def test_a_new_timer_with_the_id_and_deadline_of_a_lost_one_has_another_key():
    """A restored cluster reuses ids, and many timers share a deadline, such as the end of a month.
    With equal keys, the second invoice would never be paid."""
    original = with_timer(invoice=1)
    restored = with_timer(invoice=2)
    (lost,) = original.machine.state.timers.by_id.values()
    (new,) = restored.machine.state.timers.by_id.values()
    assert (lost.id, lost.deadline_ns) == (new.id, new.deadline_ns)
    assert key_when_due(original) != key_when_due(restored)
