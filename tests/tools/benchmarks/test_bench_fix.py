"""Smoke test for the FIX benchmark."""

import pytest
from fix_engines.quickfix import needs_quickfix

from leftfold.tools.benchmarks import fix


@pytest.mark.long
@needs_quickfix
def test_our_acceptor_and_both_forms_of_quickfix_are_measured(capsys):
    results = fix.run(orders=200, singles=20, in_flight=50, runs=1)
    fix.show(results)

    assert [len(runs) for runs in results["acceptors"].values()] == [1, 1, 1]
    assert results["cpu_us_per_order"]["acceptor"] > 0
    assert "leftfold / QuickFIX, synced: " in capsys.readouterr().out
