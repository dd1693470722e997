"""Open-loop load: a request's latency counts from when it was due, even if it was sent late."""

import threading

import pytest
from harnesses.gateway_thread import Fold, RunningGateway, until

from leftfold.actors.ledger import app
from leftfold.tools.benchmarks.load import frames_load as load
from leftfold.tools.benchmarks.load.open_loop import OpenLoop, Schedule

RATE = 1000
STALL_S = 0.3


@pytest.mark.parametrize("rate", [10, 999, 4000, 12_345, 700_000])
def test_a_schedule_has_the_requested_rate(rate: float) -> None:
    schedule = Schedule.of(rate, 10)

    assert schedule.per_second == pytest.approx(rate, rel=1e-3)
    assert schedule.count * schedule.connections == pytest.approx(rate * 10, rel=0.02, abs=1)


@pytest.mark.campaign
def test_a_stall_delays_every_request_that_was_due_during_it() -> None:
    with RunningGateway(Fold(app)) as served:
        load.prepare(served.host, served.port, 50)
        paced = OpenLoop.connect(served.host, served.port, 50, RATE, 1)

        def stall() -> None:
            until(lambda: paced.replies.tally.replies > RATE // 10, "replies arrive")
            served.frozen.set()
            threading.Timer(STALL_S, served.frozen.clear).start()

        stalling = threading.Thread(target=stall)
        stalling.start()
        try:
            results = paced.run()
        finally:
            stalling.join()
            paced.close()

    assert results.commands == RATE
    assert 0 < results.p50_ms <= results.p99_ms <= results.max_ms
    half_s = STALL_S / 2  # The machine may add other stalls, but only with more late requests.
    late = sum(took_ns >= half_s * 1e9 for took_ns in paced.took_ns)
    assert paced.stall_ns > 0.2e9
    assert late >= RATE * half_s - 2, "latency counts from the due time"
