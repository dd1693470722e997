"""An app's author can test the internal commands that imports send."""

import pytest

from leftfold import Actor, App, Rejected, command
from leftfold.testing import CommandFailed, Scenario, SimulationFailed, simulate


class Customer(Actor[tuple[str, int]]):
    cents: int = 0

    @command(internal=True)
    def take_over(self, cents: int) -> None:
        if self.cents:
            raise Rejected("taken over already")
        self.cents = cents

    @command(internal=True)
    def crash(self) -> None:
        raise ValueError("a bug")


app = App(actors=[Customer], imports=[Customer.take_over])
broken = App(actors=[Customer], imports=[Customer.crash])


def test_ask_trusted_runs_what_an_import_may_send():
    scenario, key = Scenario(app), ("ann", 1)
    scenario.ask_trusted(key, Customer.take_over(5))
    assert scenario.actor(Customer, key).cents == 5
    with pytest.raises(Rejected, match="already"):
        scenario.ask_trusted(key, Customer.take_over(6))
    with pytest.raises(CommandFailed, match="UNKNOWN_MESSAGE"):
        scenario.ask_trusted(key, Customer.crash())
    with pytest.raises(CommandFailed, match="UNKNOWN_MESSAGE"):
        scenario.ask(key, Customer.take_over(5))
    scenario.check_replay()


@pytest.mark.long
def test_simulate_sends_it(tmp_path):
    assert not simulate(app, histories=3, determinism=False, directory=tmp_path).never_succeeded
    with pytest.raises(SimulationFailed, match=r"Customer\.crash\(\)"):
        simulate(broken, histories=3, determinism=False, directory=tmp_path)
