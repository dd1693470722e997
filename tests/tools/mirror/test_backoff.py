"""The pauses between attempts at a batch that keeps failing."""

from types import SimpleNamespace

import pytest

from leftfold.tools.mirror import backoff


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(backoff, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    return clock


@pytest.mark.parametrize(
    ("attempt_s", "pauses_s"),
    [(0.01, [2, 2, 2, 2, 2, 2]), (0.5, [2, 8, 32, 50, 50, 50]), (60, [2, 8, 32, 128, 512, 600])],
)
def test_pauses_grow_with_the_cost_of_an_attempt(clock, attempt_s, pauses_s):
    failures, waited_s = backoff.Backoff(), []
    for _ in pauses_s:
        failures.note_failure("a problem", "the same", attempt_s)
        began_s = clock.now_s
        assert failures.is_due("others")
        while not failures.is_due("the same"):
            clock.now_s += 1
        waited_s.append(clock.now_s - began_s)
    assert waited_s == pauses_s
