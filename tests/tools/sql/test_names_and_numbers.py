"""No statement reads the wrong name, or treats numbers as text, in silence."""

import math
from decimal import Decimal
from functools import partial

import awkward
import duckdb
import pytest
from harnesses.sql_in_process import answer_of
from processes.console_server import save_log

from leftfold.runtime.errors import OperatorError
from leftfold.testing import Folded
from leftfold.tools.sql import worker

THIRD = Decimal("0.01") / 3


@pytest.fixture(scope="module")
def ask(tmp_path_factory):
    fold = Folded(awkward.app)
    fold.ask(awkward.create())
    fold.at(awkward.Fund, "a").put(THIRD, Decimal("-Infinity"), -(10**50), 0.5, math.inf)
    fold.at(awkward.Fund, "b").put(Decimal(9), Decimal(9), 9, 9, 1.0)
    fold.at(awkward.Fund, "c").put(Decimal(250_000_000), Decimal("1E+40"), 10**50 + 1, 10, math.nan)
    directory = save_log(fold, "awkward:app", tmp_path_factory.mktemp("awkward") / "data")
    return partial(answer_of, directory)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("statement", "remedy"),
    [
        ('select "T" from Quote', "For Quote.T, write T_2."),
        ("select 1 from Quote where T = 2", "For Quote.T, write T_2."),
        ('select top."B" from Quote', "For Quote.top.B, write B_1."),
        ("select tops[1].B from Quote", "For Quote.tops.B, write B_1."),
        ("select top['B'] from Quote", "For Quote.top.B, write B_1."),
        ('from "QUOTE"', "For awkward.QUOTE, write _QUOTE."),
        ("pivot Quote on t using sum(T)", "For Quote.T, write T_2."),
    ],
)
def test_a_name_that_differs_only_in_case_is_refused(ask, statement, remedy):
    with pytest.raises(OperatorError) as refused:
        ask(statement)

    assert str(refused.value).endswith(remedy)


@pytest.mark.campaign
def test_every_field_has_a_name_that_reaches_it(ask):
    answer = ask("""
        select t, T_2, T_1, q.Key, q._key, top.b, top.B_1, "order", "true", नाम, u.n, e.n,
            (select count(*) from _events)
        from Quote q, _QUOTE u, Events e
    """)

    assert answer.rows == [(1, 2, 5, "field", "k", 3, 4, 6, 7, 8, 9, 10, 0)]
    assert answer.notes == []


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("statement", "note"),
    [
        ("select key from Quote", "In SQL, key means Quote.Key. For the actor's key, write _key."),
        (
            "from events",
            "In SQL, events means awkward.Events. For the log's events, write _events.",
        ),
        ("select true from Quote", 'true is a constant in SQL. For Quote.true, write "true".'),
        ("from Quote", "In SQL, T means Quote.t. For Quote.T, write T_2."),
        (
            "select max(fields.units) from commands",
            "commands.fields is JSON, which SQL sorts as text",
        ),
        ("select fields.units as u from commands order by u", "commands.fields is JSON"),
        ("select either from Fund order by 1", "Fund.either is JSON"),
    ],
)
def test_what_may_be_a_mistake_gets_a_warning(ask, statement, note):
    assert ask(statement, accepts_inexact=True).notes[0].startswith(note)


def test_json_may_break_the_ties_of_order_by_all(ask):
    assert ask("select log_index, fields from commands order by all").rows


@pytest.mark.parametrize("columns", ["key, balance", "*", "key, balance, odd"])
def test_order_by_all_lists_wide_decimals_that_come_after_the_key(ask, columns):
    rows = ask(f"select {columns} from Fund order by all desc").rows

    assert [row[:2] for row in rows] == [("c", "250000000"), ("b", "9"), ("a", str(THIRD))]


def test_order_by_all_reads_only_what_is_selected(ask):
    rows = ask("select balance::decimal(38,2), count(*) from Fund group by all order by all").rows

    assert rows == [(0, 1), (9, 1), (250_000_000, 1)]
    assert ask("select units, key from Fund order by all").rows[0] == (-(10**50), "a")


def test_a_keyword_as_a_name_is_explained(ask):
    with pytest.raises(duckdb.ParserException) as refused:
        ask("select order from Quote")

    assert "keyword in double quotes" in worker._explain(refused.value)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("column", ["balance", "odd", "units", "mixed"])
@pytest.mark.parametrize(
    "statement",
    [
        "select key from Fund order by {} desc",
        "select key, {} as x from Fund order by x desc",
        "select {0}, key from Fund order by all desc",
        "select key, columns('{}') from Fund order by 2 desc",
        "select arg_max(key, {}) from Fund",
        "select key from Fund where {} > 9",
    ],
)
def test_numbers_of_any_size_compare_as_numbers(ask, statement, column):
    answer = ask(statement.format(column), accepts_inexact=True)

    assert "c" in answer.rows[0]
    notes = [note for note in answer.notes if note.startswith(f"Fund.{column} ")]
    assert ["rounded" in note for note in notes] == [True] * (column in ("balance", "odd"))


@pytest.mark.long
def test_only_decimals_that_share_no_type_are_rounded_and_only_to_compute(ask):
    statement = "select max(balance), sum(balance), min(odd), sum(units), sum(mixed) from Fund"
    total = Decimal("250000009.003333333333333333")
    assert ask(statement, accepts_inexact=True).rows == [
        (250_000_000, total, "-inf", 10, Decimal("19.5"))
    ]

    listed = ask("select balance, units from Fund where key < 'z' order by key")
    assert listed.rows == [(str(THIRD), -(10**50)), ("9", 9), ("250000000", 10**50 + 1)]
    assert listed.notes[0].startswith("Fund.balance") and listed.notes[0].endswith("as text.")


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("statement", "remedy"),
    [
        ("select key from Fund where balance < 1", "write balance::decimal(38,18) wherever"),
        ("select balance::double, balance as b from Fund order by b", "write balance::decimal"),
        ("select key < 'z', balance from Fund order by all", "write balance::decimal"),
        ("select a.key, b.balance from Fund a, Fund b order by all", "write balance::decimal"),
        ("select max(odd), min(odd::double) from Fund", "write odd::double wherever"),
        ("select max(fields.units) from commands", "Cast what you sort by"),
        ("select balance::decimal(38,2) / 3 from Fund", "decimal_division(a, b, 2)"),
    ],
)
def test_a_result_that_may_be_wrong_is_refused_with_the_cast_to_write(ask, statement, remedy):
    with pytest.raises(OperatorError, match="--accept-inexact") as refused:
        ask(statement)

    assert remedy in str(refused.value)


def test_wide_decimals_are_rounded_only_where_they_are_cast(ask):
    assert ask("select balance from Fund where balance::decimal(38,18) < 1").rows == [(str(THIRD),)]
    assert ask("select max(balance::decimal(38,2)) from Fund group by 1 = 1").rows == [
        (250_000_000,)
    ]


@pytest.mark.campaign
def test_a_float_that_is_not_finite_is_not_null_in_a_command(ask):
    answer = ask("select fields.ratio::double as r from commands where actor = 'Fund' order by r")

    assert (answer.rows, answer.notes) == ([(1,), ("inf",), ("nan",)], [])
