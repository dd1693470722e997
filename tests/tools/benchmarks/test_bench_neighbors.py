"""The benchmark of tenants that share workers measures each system that is installed."""

import pytest

from leftfold.tools.benchmarks import neighbors

pytestmark = pytest.mark.long


@pytest.mark.parametrize("name", neighbors.SYSTEMS)
def test_a_system_runs_all_parts(name, capsys):
    report = neighbors.run(mails=200, texts=25, webhooks=20, only=[name])
    if report["absent"]:
        pytest.skip(report["absent"][name])
    neighbors.show(report)

    assert report["systems"][name].keys() == neighbors.ROWS.keys()
    assert "webhooks a second" in capsys.readouterr().out
