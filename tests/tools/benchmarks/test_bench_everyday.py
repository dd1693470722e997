"""Smoke test for the benchmark of everyday handlers."""

from itertools import islice

import pytest

from leftfold.tools.benchmarks import everyday
from leftfold.tools.benchmarks.load import app_loads
from leftfold.tools.benchmarks.load.driver import Driver

THIS_RELEASE = """
import sys
from pathlib import Path

sys.path.remove(str(Path(__file__).parents[1]))
del sys.modules["leftfold"]
import leftfold
"""


def test_every_load_is_measured(capsys):
    results = everyday.run(commands=250)
    everyday.show(results)

    assert results["cpu_ns"].keys() == everyday.LOADS.keys() and min(results["cpu_ns"].values()) > 0
    assert "restart a timer" in capsys.readouterr().out


def test_the_timers_that_are_due_fire():
    driver, request = everyday.variant(everyday.LOADS["timer_fired"][1])
    driver.apply([request()])

    assert driver.fold.machine.instance(everyday.Customer, "0").points == 2


@pytest.mark.long
def test_a_baseline_and_bare_objects_run_the_same_loads(tmp_path, capsys):
    (tmp_path / "leftfold").mkdir()
    (tmp_path / "leftfold" / "__init__.py").write_text(THIS_RELEASE)
    results = everyday.run_all(commands=250, baseline=tmp_path)
    everyday.show(results)

    assert results["speedups"].keys() == {*everyday.LOADS, *app_loads.APPS}
    assert results["bare_ns"].keys() == app_loads.APPS.keys()
    assert len(everyday.AVERAGED) == 9 and "Geometric mean" in capsys.readouterr().out


def test_the_book_on_bare_objects_makes_the_same_trades():
    load = app_loads.APPS["an order in an FX book"]
    actors, objects = (app_loads.module_of(load, is_bare=is_bare) for is_bare in (False, True))
    driver = Driver(actors.app)
    app_loads.apply_to_actors(driver, [*islice(load.calls(actors), 200)])
    app_loads.apply_to_objects([*islice(load.calls(objects), 200)])
    quotes = {key: trader.quote for key, trader in objects.Trader.instances.items()}

    assert any(quotes.values())
    assert quotes == {key: driver.fold.machine.instance(actors.Trader, key).quote for key in quotes}
