"""The benchmark of many waiting effects measures each of its steps."""

import pytest

from leftfold.tools.benchmarks import waiting


@pytest.mark.long
def test_each_step_is_measured_and_shown(capsys):
    results = waiting.run(groups=300, effects=900)
    waiting.show(results)

    assert all(results["steps"][name]["cpu_ms"] > 0 for name in waiting.TITLES)
    assert "its rollback" in capsys.readouterr().out
