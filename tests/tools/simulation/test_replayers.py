"""Other processes can replay the log of any scenario."""

import pytest

from leftfold import Actor, App, command
from leftfold.testing import Scenario, UpgradeRefused, check_determinism
from leftfold.tools.simulation.replayers import log_of


def counting_by(step):
    class Counter(Actor[str]):
        count: int = 0

        @command
        def add(self) -> int:
            self.count += step
            return self.count

    return Counter


class Lamp(Actor[str]):
    is_on: bool = False


Slow, Fast = counting_by(1), counting_by(2)
first = App(actors=[Slow], name="counter")
refused = App(actors=[Lamp], name="counter")
second = App(actors=[Fast], name="counter")


@pytest.mark.campaign
def test_a_refused_app_keeps_its_number_in_the_log():
    scenario = Scenario(first)
    scenario.ask("a", Slow.add())
    with pytest.raises(UpgradeRefused):
        scenario.upgrade(refused)
    scenario.upgrade(second)
    assert scenario.ask("a", Fast.add()) == 3
    with pytest.raises(UpgradeRefused):
        scenario.upgrade(refused)

    check_determinism(scenario)
    log = log_of(scenario)
    assert log.apps[log.active].attribute == "second"
