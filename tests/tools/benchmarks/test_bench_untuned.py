"""Each mix makes the same calls, and reaches the same state, on a machine and on bare objects."""

import pytest

from leftfold.tools.benchmarks import untuned


@pytest.mark.long
@pytest.mark.parametrize("app", untuned.MIXES)
def test_both_sides_run_each_step(app, capsys):
    results = untuned.run([app], weeks=1, per_day=10)
    untuned.show(results)

    calls, sides = results["apps"][app]["calls"], results["apps"][app]["cpu_ns"]
    assert len(calls) >= 9
    assert all(sides[side][step] > 0 for side in ("ours", "floor") for step in calls)
    assert f"{sum(calls.values()):,}" in capsys.readouterr().out


def test_a_day_without_orders_is_refused():
    with pytest.raises(SystemExit, match="--per-day is 1 to 200"):
        untuned.main(["--per-day", "0"])
