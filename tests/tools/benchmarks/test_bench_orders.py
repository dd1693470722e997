"""Smoke test for the warehouse's whole order, on leftfold and on PostgreSQL."""

import asyncio

import pytest

from leftfold.runtime.errors import OperatorError
from leftfold.tools.benchmarks import orders
from leftfold.tools.benchmarks.rivals.warehouse_interface import System


@pytest.mark.long
@pytest.mark.parametrize("name", orders.SYSTEMS)
def test_a_system_delivers_its_orders(name, capsys):
    report = orders.run(0.05, 1, [1, 8], [name])
    if report["absent"]:
        pytest.skip(report["absent"][name])
    orders.show(report)

    (loads,) = report["systems"][name]
    assert loads["1"]["calls"] >= 1 and loads["8"]["calls"] >= 8
    assert capsys.readouterr().out.count(name) == 2


def test_a_system_that_loses_orders_is_an_error():
    system = System(lambda purchase: asyncio.sleep(0), lambda: asyncio.sleep(0, 0))
    with pytest.raises(OperatorError, match="Only 0 of 2 orders"):
        asyncio.run(orders._measure(system, orders._purchases(), [2], 0.0))
