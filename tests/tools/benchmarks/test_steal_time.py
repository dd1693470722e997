"""A benchmark says so when a hypervisor has distorted its results."""

import json

import pytest

from leftfold.tools.benchmarks.measure import steal_time
from leftfold.tools.benchmarks.measure.report import program


@pytest.mark.parametrize(("stolen", "warning"), [(25, "withheld 25% of"), (1, None)])
def test_much_steal_time_is_reported(tmp_path, monkeypatch, capsys, stolen, warning):
    stat = tmp_path / "stat"
    monkeypatch.setattr(steal_time, "STAT", stat)
    stat.write_text("cpu  100 0 50 800 0 0 0 50 40 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n")

    def run():
        stat.write_text(f"cpu  {200 - stolen} 0 50 800 0 0 0 {50 + stolen} 90 0\n")
        return {"per_second": 1}

    program(run, print)(["--json"])
    output = capsys.readouterr()
    assert json.loads(output.out) == {"per_second": 1}
    assert warning in output.err if warning else not output.err
