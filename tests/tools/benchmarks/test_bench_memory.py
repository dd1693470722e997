"""The benchmarks of memory and of records run, in a short form."""

import pytest

from leftfold.tools.benchmarks import memory, records


@pytest.mark.campaign
def test_each_figure_is_measured_and_shown(capsys):
    found = memory.run(30_000)
    memory.show(found)

    assert 0 < found.pop(memory.CLIENT)["leftfold"] < 100_000
    assert all(0 < sizes["leftfold"] < 1_000 for sizes in found.values())
    assert "cached key" in capsys.readouterr().out


@pytest.mark.campaign
def test_records_are_measured_in_a_dict_and_in_a_table(capsys):
    found = records.run(40_000, 1)
    records.show(found)

    assert min(found["transfer_us"].values()) > 0
    assert "snapshot_s" in capsys.readouterr().out
