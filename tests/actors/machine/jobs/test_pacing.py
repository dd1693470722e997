"""A batch is sized by how long the last ones took, and shared among the jobs."""

import pytest
from apps.betting import Market, app

from leftfold import Folded
from leftfold.actors.machine.jobs.pacing import (
    BATCH_BYTES,
    BATCH_JOBS_MAX,
    BATCH_NS,
    PACE_MAX,
    Pacer,
)
from leftfold.actors.machine.jobs.waits import Waits
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import encode_batch, read_batch


def market_of(bets):
    fold = Folded(app, strict=False)
    fold.at(Market, "cup").place(0, bets)
    return fold


@pytest.mark.parametrize(
    ("step_ns", "step_bytes", "steps"),
    [
        (100, 50, PACE_MAX),
        (BATCH_NS // 100, 50, 100),
        (100, BATCH_BYTES // 64, 64),
        (10 * BATCH_NS, 0, 1),
    ],
)
def test_the_pace_follows_the_time_and_the_events_of_a_step(step_ns, step_bytes, steps):
    fold, pacer = market_of(5_000), Pacer()
    fold.at(Market, "cup").settle("home")
    state = fold.machine.state
    for _ in range(12):
        ((_, count),) = batch = pacer.plan(fold.app, Waits(state, timers_max=100)).batch
        pacer.learn(batch, state, count * step_ns, count * step_bytes)

    assert count == pytest.approx(steps, abs=1)


def test_the_pace_falls_at_once_when_steps_become_slow_and_recovers_after_them():
    fold, pacer = market_of(5_000), Pacer()
    fold.at(Market, "cup").settle("home")
    state, counts = fold.machine.state, []
    for step_ns in [100] * 12 + [BATCH_NS] * 4 + [100] * 13:
        ((_, count),) = batch = pacer.plan(fold.app, Waits(state, timers_max=100)).batch
        pacer.learn(batch, state, count * step_ns, 0)
        counts.append(count)

    assert counts[12:16] == [PACE_MAX, 4, 2, 1]
    assert counts[-1] == PACE_MAX


def test_small_jobs_share_a_batch_and_do_not_wait_for_a_large_one():
    fold, pacer = market_of(1_000), Pacer()
    large = fold.at(Market, "cup").settle("home")
    for _ in range(40):
        fold.at(Market, "empty").settle("home")
    state = fold.machine.state

    for _ in range(12):
        batch = pacer.plan(fold.app, Waits(state, timers_max=100)).batch
        assert len(batch) <= BATCH_JOBS_MAX
        fold.apply(EntryKind.TIME, encode_batch(batch))

    assert [*state.jobs.running] == [large]


def test_a_batch_is_repeated_only_after_its_job_has_been_measured_by_itself():
    fold = market_of(2_000)
    pacer = Pacer()
    job, other = (fold.at(Market, "cup").settle("home") for _ in range(2))
    waits = Waits(fold.machine.state, timers_max=100)
    assert pacer.plan(fold.app, waits).copies_max == 1

    pacer.learn([(other, 470), (job, 10)], waits.state, BATCH_NS, 0)
    assert pacer.plan(fold.app, waits).copies_max == 1

    pacer.learn([(job, 100)], waits.state, BATCH_NS, 0)
    assert pacer.plan(fold.app, waits).copies_max > 1


def test_no_other_body_of_a_time_entry_is_a_batch():
    assert read_batch(encode_batch([(1 << 60, 7), (2, 0)])) == [(1 << 60, 7), (2, 0)]
    for body in b"", b"visits".ljust(32), b"forget".ljust(30), bytes(12):
        assert read_batch(body) == []
