"""A `Folded` leaves none of its rules to the other machines and the clients of its process."""

from datetime import datetime, timedelta, timezone

import pytest
from secret_logins import Login, Vault

from leftfold import Actor, App, Folded, command, query, timer
from leftfold.actors.protocol.entry_rules import RUNNING_ENTRY
from leftfold.actors.protocol.rules import NEWEST
from leftfold.runtime.client.codec import call
from leftfold.testing import Scenario, simulate

NOON = datetime(2027, 1, 9, 12, tzinfo=timezone(timedelta(hours=2)))


class Diary(Actor[str]):
    count: int = 0

    @command
    def note(self) -> None:
        self.count += 1

    @timer
    def remind(self, at: datetime) -> None: ...

    @query
    def hour_of(self, at: datetime) -> int:
        return at.hour


LOCAL, IN_UTC = App(actors=[Diary]), App(actors=[Diary], datetimes="utc")


def test_a_query_runs_under_the_rules_of_its_own_app():
    local, in_utc = (Folded(app).at(Diary, "a") for app in (LOCAL, IN_UTC))
    local.note()
    in_utc.note()

    assert local.hour_of(NOON) == 12
    local.note()
    assert in_utc.hour_of(NOON) == 10


@pytest.mark.parametrize(
    "use",
    [
        lambda fold: None,
        lambda fold: fold.at(Diary, "a").note(),
        lambda fold: fold.advance(seconds=1),
        lambda fold: fold.check_replay(),
    ],
)
def test_a_client_encodes_as_if_no_older_machine_had_run(use):
    message = Vault.join(Login(name="ann", password="hush"))
    body = call("a", message).body

    use(Folded(LOCAL, rules=NEWEST - 1))

    assert call("a", message).body == body


def use_scenario():
    scenario = Scenario(IN_UTC)
    scenario.given("a", Diary())
    scenario.given_timer("a", Diary.remind(NOON))
    assert scenario.timers[0][1].at.hour == 10
    scenario.advance()
    scenario.restart()


@pytest.mark.parametrize(
    "use", [use_scenario, lambda: simulate(IN_UTC, histories=1, determinism=False)]
)
def test_a_simulation_leaves_no_rules_behind(use):
    use()

    assert not RUNNING_ENTRY.makes_utc


def test_a_scenario_reads_its_timers_under_its_own_rules(monkeypatch):
    scenario = Scenario(LOCAL)
    monkeypatch.setattr(RUNNING_ENTRY, "makes_utc", True)

    scenario.given_timer("a", Diary.remind(NOON))

    assert scenario.timers[0][1].at.hour == 12
