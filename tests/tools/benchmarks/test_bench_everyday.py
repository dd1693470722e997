"""Smoke test for the benchmark of everyday handlers."""

from leftfold.tools.benchmarks import everyday


def test_every_load_is_measured(capsys):
    results = everyday.run(commands=250)
    everyday.show(results)

    assert results["cpu_ns"].keys() == everyday.LOADS.keys() and min(results["cpu_ns"].values()) > 0
    assert "restart a timer" in capsys.readouterr().out


def test_the_timers_that_are_due_fire():
    driver, request = everyday.variant(everyday.LOADS["timer_fired"][1])
    driver.apply([request()])

    assert driver.fold.machine.instance(everyday.Customer, "0").points == 2
