"""The benchmark of memory runs, in a short form."""

import pytest

from leftfold.tools.benchmarks import memory


@pytest.mark.campaign
def test_each_figure_is_measured_and_shown(capsys):
    found = memory.run(30_000)
    memory.show(found)

    assert 0 < found.pop(memory.CLIENT)["leftfold"] < 100_000
    assert all(0 < sizes["leftfold"] < 1_000 for sizes in found.values())
    assert "cached key" in capsys.readouterr().out
