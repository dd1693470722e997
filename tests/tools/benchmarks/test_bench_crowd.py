"""The benchmark of overload: its figures for systems with known behavior, and a short real run."""

import asyncio
import json

import pytest

from leftfold.tools.benchmarks import crowd as bench_crowd
from leftfold.tools.benchmarks.crowds.arrivals import Crowd, Outcome

pytestmark = pytest.mark.long


def peak_of(call, costs_us):
    crowd = Crowd(call, costs_us, deadline_s=1)
    crowd.capacity_per_s = 1000
    return asyncio.run(crowd.peak(load=2, retries=0, peak_s=2, calm_s=0.5))


def test_buyers_do_not_wait_for_each_other():
    async def call(buyer, deadline_s):
        await asyncio.sleep(deadline_s)
        return Outcome.UNKNOWN

    peak = peak_of(call, [1])
    assert peak.offered > 1
    assert (peak.goodput, peak.unknown, peak.recovery_s) == (0, 1, None)


def test_a_reply_after_the_deadline_is_no_goodput():
    async def call(buyer, deadline_s):
        await asyncio.sleep(deadline_s + 0.05)
        return Outcome.SERVED

    peak = peak_of(call, [1])
    assert (peak.goodput, peak.unknown) == (0, 1)


def test_serving_only_the_cheap_calls_is_little_goodput():
    async def call(buyer, deadline_s):
        return Outcome.SERVED if buyer.cost_us == 1 else Outcome.REFUSED

    peak = peak_of(call, [1, 99])
    assert peak.refused == pytest.approx(0.5, abs=0.1)
    assert 0 < peak.goodput < 0.03


@pytest.mark.parametrize("via", bench_crowd.WAYS)
def test_a_light_load_is_served(via, tmp_path, capsys):
    svg = tmp_path / "crowd.svg"
    short = ["--loads", "0.2", "--peak-s", "1", "--capacity-s", "0.3", "--deadline-s", "20"]
    bench_crowd.main(["--via", via, *short, "--svg", str(svg), "--json"])
    results = json.loads(capsys.readouterr().out)
    if results["absent"]:
        pytest.skip(results["absent"][via])

    (row,) = results["rows"]
    assert row["unknown"] == 0
    assert 0 < row["p50_ms"] <= row["p99_ms"]
    assert via in svg.read_text().lower()
    bench_crowd.show(results)
    assert "goodput" in capsys.readouterr().out
