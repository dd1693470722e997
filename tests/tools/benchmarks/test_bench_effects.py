"""The benchmark of effects measures each system that is installed, and names the others."""

import pytest

from leftfold.tools.benchmarks import effects
from leftfold.tools.benchmarks.rivals import task_queues


@pytest.mark.long
@pytest.mark.parametrize("name", effects.SYSTEMS)
def test_a_system_runs_its_tasks(name, capsys):
    report = effects.run(singles=3, backlog=50, idle_s=0.1, runs=1, only=[name])
    if report["absent"]:
        pytest.skip(report["absent"][name])
    effects.show(report)

    (figures,) = report["systems"][name]
    assert figures.keys() == effects.COLUMNS.keys()
    assert min(figures["per_s"], figures["worker_us"], figures["server_us"]) > 0
    assert name in capsys.readouterr().out


def test_a_rival_that_is_not_installed_is_named(monkeypatch, capsys):
    monkeypatch.setattr(task_queues, "find_spec", lambda _: None)
    effects.main(["--only", "dramatiq"])

    assert "dramatiq is not installed: pip install dramatiq redis" in capsys.readouterr().out


def test_an_empty_measurement_is_refused():
    with pytest.raises(SystemExit, match="must be above 0"):
        effects.main(["--singles", "0"])
