"""A Decimal that a statement only lists reaches JSON and CSV with its own number of places."""

import csv
import io
from dataclasses import dataclass
from decimal import Decimal

import awkward
import duckdb
import pyarrow
import pytest
from harnesses.sql_in_process import answer_of
from msgspec import inspect
from operating import apply_rows, plan_rows, row_file
from processes.console_server import save_log

from leftfold.testing import Folded
from leftfold.tools.sql import formats
from leftfold.tools.sql.columns import Converter

BALANCES = {"a": "9.5", "b": "-0.125", "c": "25", "d": "25.00", "e": "0.0000001"}


@dataclass
class Line:
    amount: Decimal | None


def funds(balances):
    fold = Folded(awkward.app)
    for key, balance in balances.items():
        fold.at(awkward.Fund, key).put(Decimal(balance), Decimal(0), 0, 0, 0.0)
    return fold


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return save_log(funds(BALANCES), "awkward:app", tmp_path_factory.mktemp("funds") / "data")


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("format", ["json", "csv"])
def test_a_repair_puts_back_the_same_places(directory, format):
    answer = answer_of(directory, "select key, balance from Fund order by key", format=format)
    erased = funds(dict.fromkeys(BALANCES, "0"))
    file = row_file(directory / "rows", answer.output)
    apply_rows(plan_rows(erased, "Fund", file, overwrites=True))

    assert {key: f"{erased.actor(awkward.Fund, key).balance:f}" for key in BALANCES} == BALANCES
    assert answer.notes == []


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("statement", "keys"),
    [
        ("select key, balance from Fund where balance > 9 order by 2 desc, key", "cda"),
        ("select key, f.BALANCE as balance from fund f order by balance limit 3", "bea"),
        ("select * from Fund where balance = 25 order by key", "cd"),
        ("select b.* from Fund a join Fund b using (balance) where a.key = 'c' order by 1", "cd"),
        ("select a.key, b.balance from Fund a join Fund b using (key) order by 2, 1", "beacd"),
        ("select key, balance from Fund where balance = (select min(balance) from Fund)", "b"),
    ],
)
def test_a_statement_may_join_filter_and_sort(directory, statement, keys):
    answer = answer_of(directory, statement, format="csv")
    rows = [*csv.DictReader(io.StringIO(answer.output.decode()))]
    assert [(row["key"], row["balance"]) for row in rows] == [(key, BALANCES[key]) for key in keys]
    assert answer.notes == [] and b"decimal_" not in answer.output


@pytest.mark.campaign
def test_they_stay_numbers_in_json(directory):
    answer = answer_of(directory, "select balance from Fund where key = 'a'")
    assert answer.output == b'[\n{"balance":9.5}\n]\n'


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("statement", "warns"),
    [
        ("select key, balance + 1 from Fund", True),
        ("select key, balance, -balance from Fund where balance > 9", True),
        ("select a.key, balance from Fund a join Fund b using (balance)", True),
        ("select distinct key, balance from Fund", True),
        ("select key, balance from Fund group by key, balance", True),
        ("select key, balance from (from Fund)", True),
        ("select balance, key from Fund order by all", True),
        ("select key, balance from Fund order by all", False),
        ("select key from Fund where balance > 9", False),
        ("select sum(balance) from Fund", False),
    ],
)
def test_padded_values_that_could_be_set_get_a_warning(directory, statement, warns):
    notes = answer_of(directory, statement).notes
    assert ["Fund.balance with the same number of places" in note for note in notes] == [
        True
    ] * warns


@pytest.mark.campaign
def test_a_statement_may_compute_with_whole_rows(directory):
    ((text,),) = answer_of(directory, "select f::varchar from Fund f where key = 'a'").rows
    assert "'balance': 9.5" in text


@pytest.mark.parametrize(
    ("hint", "value", "written"),
    [
        (
            list[Line],
            [Line(Decimal("1.50")), Line(None), Line(Decimal(2))],
            '[{"amount":1.50},{"amount":null},{"amount":2}]',
        ),
        (
            dict[Decimal, Decimal],
            {Decimal("1.5"): Decimal(1), Decimal(2): Decimal("0.10")},
            '{"1.5":1,"2":0.10}',
        ),
        (
            dict[tuple[Decimal, ...], int],
            {(Decimal("1.5"), Decimal(2)): 3},
            '{"[1.5,2]":3}',
        ),
    ],
)
def test_nested_ones_keep_their_places_too(hint, value, written):
    converter = Converter(is_computed=False, keeps_places=True)
    held = converter.array(inspect.type_info(hint), [value], "held")
    with duckdb.connect() as database:
        relation = database.from_arrow(pyarrow.table({"held": held}))
        columns = formats.columns_of(relation)
        table = pyarrow.table(formats.as_strings(relation, columns))
    formats.write_json(table, columns, output := io.BytesIO())

    assert output.getvalue().decode() == f'[\n{{"held":{written}}}\n]\n'
