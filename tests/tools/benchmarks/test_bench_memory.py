"""Smoke test for the memory benchmark."""

import pytest

from leftfold.tools.benchmarks import memory


@pytest.mark.long
def test_every_result_is_measured_and_shown(capsys):
    results = memory.run(30_000)
    memory.show(results)

    assert 0 < results.pop(memory.CLIENT)["leftfold"] < 100_000
    assert all(0 < sizes["leftfold"] < 1_000 for sizes in results.values())
    assert "cached key" in capsys.readouterr().out
