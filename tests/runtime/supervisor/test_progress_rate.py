"""The rate and the remaining time of a long task are computed from its progress."""

from pathlib import Path

import pytest

from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.supervisor import progress_rate as pace
from leftfold.runtime.supervisor.progress_rate import ProgressRate
from leftfold.runtime.supervisor.supervisor import Supervisor


@pytest.fixture
def now(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The monotonic clock's time, which only the test advances."""
    now = [10.0]
    monkeypatch.setattr(pace.time, "monotonic", lambda: now[0])
    return now


def test_the_rate_is_measured_from_the_first_report(now: list[float]) -> None:
    progress = ProgressRate()

    assert progress.details(500, 1000) == {"rate": 0.0, "left_s": None}
    now[0] += 2.0
    assert progress.details(700, 1000) == {"rate": 100.0, "left_s": 3.0}
    assert progress.details(700, 0)["left_s"] is None, "the total is unknown"


def test_the_rate_is_reset_when_a_task_restarts(now: list[float]) -> None:
    progress = ProgressRate()
    progress.details(500, 1000)
    now[0] += 1.0

    assert progress.details(100, 1000) == {"rate": 0.0, "left_s": None}
    now[0] += 1.0
    assert progress.details(200, 1000)["rate"] == 100.0


def test_the_remaining_time_allows_for_a_growing_total(now: list[float]) -> None:
    progress = ProgressRate()
    progress.details(0, 1000)

    now[0] += 1.0
    assert progress.details(100, 1200) == {"rate": 100.0, "left_s": None}, "it is falling behind"
    now[0] += 1.0
    assert progress.details(200, 1250) == {"rate": 100.0, "left_s": 21.0}, "it gains 50 a second"


def test_restoring_after_a_replay_starts_a_new_rate(now: list[float]) -> None:
    rates: list[float] = []
    config = ReplicaConfig(directory=Path("unused"), app="an:app")
    supervisor = Supervisor(config, lambda _, fields: rates.append(fields["rate"]))
    restored = ({"restored": done, "of": 9000, "index": 7} for done in (1000, 3000))

    with supervisor.selector:
        for report in ({"replayed": 5, "of": 50}, *restored):
            supervisor._take_report(None, report)
            now[0] += 1.0
    assert rates == [0.0, 0.0, 2000.0], "entries and bytes are not mixed"
