"""The benchmark of many waiting effects measures each of its steps."""

import pytest

from leftfold.tools.benchmarks import waiting


@pytest.mark.long
def test_each_step_is_measured_and_shown(capsys):
    results = waiting.run(groups=300, effects=900)
    waiting.show(results)

    steps = [results["steps"][name] for name in waiting.TITLES]
    assert all(0 < step["without_stalls_ms"] <= step["wait_ms"] for step in steps)
    assert any(step["cpu_ms"] for step in steps)
    assert "its rollback" in capsys.readouterr().out
