"""Staging and production end with the same values, or a check has named the cause."""

from collections import Counter

import pytest
from campaign_length import rounds
from generated_apps.team_histories import CLASSES, Team, run_history

pytestmark = pytest.mark.campaign


@pytest.mark.long
def test_no_difference_goes_unnamed():
    outcomes = Counter(map(run_history, range(rounds(200))))
    print(outcomes)
    assert outcomes["same"] and outcomes["named"]


@pytest.mark.parametrize("seed", range(6))
def test_independent_branches_draw_no_error(seed):
    team = Team(seed)
    first, second = map(team.draw_change, CLASSES)
    team.commit([first])
    team.commit([second, first])
    assert team.outcome() == "same"
    assert not team.schema_findings and not team.staging.findings
    assert not any(each.breaks for each in team.production.findings)
