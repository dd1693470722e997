"""The workload that is derived from TPC-C keeps its books, and all systems give the same replies."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack
from itertools import islice

import pytest

from leftfold import Folded, Rejected
from leftfold.runtime.errors import OperatorError
from leftfold.tools.benchmarks import tpcc
from leftfold.tools.benchmarks.load.tpcc_load import PERCENTAGES, Scale, batches, transactions
from leftfold.tools.benchmarks.mixes import wholesaler
from leftfold.tools.benchmarks.mixes.wholesaler import (
    Customer,
    District,
    History,
    Order,
    OrderLine,
    Warehouse,
)

SCALE = Scale(warehouses=2, items=50, customers=6)


def check_consistency():
    def by_key(cls):
        return {each.key: each for each in cls.all()}

    wholesaler.orders_are_counted(by_key(Order))
    wholesaler.money_adds_up(*map(by_key, (History, OrderLine, Customer)))
    for order in Order.all():
        order.is_consistent()
    assert all(each.new_orders_have_no_gaps() for each in District.all())
    assert all(each.districts_add_up() for each in Warehouse.all())


@pytest.mark.campaign
def test_the_mix_keeps_the_consistency_conditions():
    fold, counts, reasons = Folded(wholesaler.app, strict=False), Counter(), set()
    for table, rows in batches(SCALE):
        fold.ask("all", getattr(wholesaler.Load, table)(rows))
    for name, key, arguments in islice(transactions(SCALE), 600):
        counts[name] += 1
        try:
            getattr(fold.at(Warehouse if name == "delivery" else District, key), name)(*arguments)
        except Rejected as error:
            reasons.add(error.reason)

    fold.machine.read(check_consistency)
    assert counts == {name: 6 * share for name, share in PERCENTAGES.items()}
    assert reasons == {"Item number is not valid"}


@pytest.mark.long
def test_all_systems_agree_and_are_measured(capsys):
    report = tpcc.run(seconds=0.05, runs=1, terminals=[1, 4], warehouses=2, percent=1)
    if report["absent"]:
        pytest.skip(report["absent"]["PostgreSQL"])
    tpcc.show(report)

    assert [*report["systems"]] == [tpcc.OURS, *tpcc.RIVALS]
    assert all(loads["4"]["calls"] >= 4 for (loads,) in report["systems"].values())
    assert "not comparable with audited results" in capsys.readouterr().out


def test_a_reply_that_differs_is_an_error():
    contest = tpcc.Contest(AsyncExitStack(), SCALE, 1, None)
    for reply, name in enumerate([tpcc.OURS, *tpcc.RIVALS]):
        contest.terminals[name] = [lambda _, reply=reply: asyncio.sleep(0, reply)]

    with pytest.raises(OperatorError, match="replied 1, and leftfold 0"):
        asyncio.run(contest.compare_replies(transactions(SCALE)))
