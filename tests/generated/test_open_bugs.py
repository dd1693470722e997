"""The bugs of open_bugs.py, each as a test that will pass once it is fixed."""

import pytest
from simulated_cluster import build_of

from leftfold import Folded

is_open = pytest.mark.xfail(strict=True, raises=AssertionError)

PAYER = """
from leftfold import *

@effect(id=1)
class Pay(Effect[None]):
    pass

@message(id=2)
class Plan(Command[None]):
    pass

@message(id=3, version={version})
class Due:
    amount: int
    {upcaster}

@actor(id=1, key=int)
class Payer:
    @handler
    def plan(self, sent: Plan, context: Context) -> None:
        context.set_timer(Due(1), after_ns=5)

    @on_timer
    def due(self, sent: Due, context: Context) -> None:
        context.start(Pay())

    @on_result
    def paid(self, sent: Pay, result: GaveUp | None, context: Context) -> None:
        pass

app = App(actors=[Payer])
"""
IN_CENTS = """
    @upcast(from_version=0)
    @staticmethod
    def in_cents(fields: Fields) -> Fields:
        return {"amount": 100 * fields["amount"]}
"""


@is_open
def test_an_upcast_timer_starts_its_effect_with_the_same_key():
    """A fix has to remember the message as it was set. It cannot leave the message out of the key:
    tests/actors/machine/test_timer_effect_keys.py shows why."""
    old = build_of(PAYER.format(version=0, upcaster=""))
    original, restored = Folded(old.app), Folded(old.app)
    for fold in (original, restored):
        fold.ask(1, old.Plan())
    original.upgrade(build_of(PAYER.format(version=1, upcaster=IN_CENTS)).app)
    keys = set()
    for fold in (original, restored):
        fold.advance(seconds=1)
        keys.update(fold.machine.state.timers.effects.by_key)
    assert len(keys) == 1, "an upcast timer's effect has another key"
