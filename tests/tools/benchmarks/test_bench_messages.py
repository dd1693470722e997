"""The benchmark of models, `Any` and local datetimes runs, and none of them sends each item through Python."""

import pytest

from leftfold.tools.benchmarks import messages
from leftfold.tools.benchmarks.load.messages_app import app_for, orders
from leftfold.tools.benchmarks.options import Case, Trial, python_calls


@pytest.mark.parametrize("kind", orders(0))
def test_the_calls_in_python_do_not_grow_with_the_order(kind):
    app, desk = app_for(orders(0)[kind][1])
    for method in desk.echo, desk.announce, desk.postpone, desk.ship:
        trial = Trial(Case(method(orders(400)[kind][0])), app)
        assert trial.cost(1, python_calls) < 200, method


@pytest.mark.campaign
def test_a_short_run_shows_each_step(capsys):
    messages.main(["--items", "10", "--runs", "1"])
    assert capsys.readouterr().out.count("HTTP") == 2
