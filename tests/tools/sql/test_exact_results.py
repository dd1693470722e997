"""`leftfold sql` gives a result that is exact and complete, or none."""

import io
import zipfile
from decimal import Decimal
from xml.etree import ElementTree

import duckdb
import pyarrow
import pytest
from harnesses.sql_in_process import answer_of
from samples.written_log import LAST, written_deposits

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.replica import acknowledged
from leftfold.runtime.replica.acknowledged import Acknowledged
from leftfold.tools.cli import call
from leftfold.tools.history import committed
from leftfold.tools.history.committed import Progress
from leftfold.tools.history.log_reader import History
from leftfold.tools.sql import formats, xlsx
from leftfold.tools.sql.rounding import find_rounding

LOANS = pyarrow.table(
    {
        "debt": pyarrow.array([Decimal("1.50")], pyarrow.decimal128(38, 2)),
        "rate": pyarrow.array([Decimal("0.125")], pyarrow.decimal128(38, 3)),
        "days": [3],
        "text": ["1.5"],
        "fee": [{"amount": Decimal("2.5")}],
    }
)
SHEET = "{http://schemas.openxmlformats.org/spreadsheetml/2006/main}"


@pytest.fixture(scope="module")
def rounding():
    with duckdb.connect() as planner:

        def find(expression):
            planner.execute("drop table if exists Loan")
            return find_rounding(planner, f"select {expression} from Loan", {"Loan": LOANS}, [])

        yield find


@pytest.mark.parametrize(
    ("expression", "remedy"),
    [
        ("round(debt * 19 / 100, 2)::decimal(9,2)", "decimal_division"),
        ("debt * (19 / 100) > 1", "decimal_division"),
        ("avg(debt) over ()", "decimal_division"),
        ("(select max(debt) from Loan) / 2", "decimal_division"),
        ("text::decimal(9,2) / 3", "decimal_division"),
        ("fee.amount / 3", "decimal_division"),
        ("median(debt)", "quantile_disc"),
        ("quantile_cont(debt, [0.5])", "quantile_disc"),
        ("list_concat([debt], [rate])", "::decimal(38,3)"),
        ("coalesce({'a': debt}, {'a': rate})", "::decimal(38,3)"),
        ("list_concat([debt], [days::double])", "a::double"),
        ("case when days > 1 then rate else debt end", "::decimal(38,3)"),
        ("debt from Loan union all select rate", "::decimal(38,3)"),
        ("debt = '1.504'", "::decimal(38,3)"),
    ],
)
def test_rounding_that_nobody_asked_for_is_found(rounding, expression, remedy):
    assert remedy in rounding(expression)[0]


@pytest.mark.parametrize(
    "expression",
    [
        "round(debt * rate + 0.001, 2), debt = rate, debt = '1.500'",
        "decimal_division(sum(debt), count(debt), 2)",
        "'é', debt::double / 3, CAST(debt * 2 AS DOUBLE) / 3, rate::decimal(9,1)",
        "sum(debt)::double / 3, 100.0 * count(*) / 7",
        "coalesce(debt::decimal(38,3), rate)",
        "[rate]::decimal(9,1)[], [debt]::double[], fee::struct(amount double), [debt]::varchar",
        "list_concat([0.5], [days::double]), quantile_cont(days, [0.5]), quantile_disc(debt, [0.5])",
    ],
)
def test_exact_arithmetic_and_written_casts_pass(rounding, expression):
    assert rounding(expression) == []


def workbook_of(statement):
    """The rows of its sheet, with each cell's type and text."""
    relation = duckdb.sql(statement)
    columns, output = formats.columns_of(relation), io.BytesIO()
    xlsx.write_xlsx(formats.as_strings(relation, columns).to_arrow_table(), columns, output)

    sheet = ElementTree.fromstring(zipfile.ZipFile(output).read("xl/worksheets/sheet1.xml"))
    return [
        [(cell.get("t", "number"), "".join(cell.itertext())) for cell in row]
        for row in sheet.iter(f"{SHEET}row")
    ]


@pytest.mark.parametrize("number", [1.39 * 5, 0.1 + 0.2, 1.7976931348623157e308, -1e-305, 2.0**62])
def test_every_finite_double_is_a_number_in_a_workbook(number):
    _, [(kind, text)] = workbook_of(f"select '{number!r}'::double")

    assert (kind, float(text)) == ("number", number)


def test_no_column_of_a_workbook_has_exact_numbers_that_a_sum_would_skip():
    _, *rows = workbook_of("from (values (1.5, 1.5), (2.5, 0.3333333333333333333), (3.5, null))")

    kinds = [[kind for kind, _ in row] for row in rows]
    assert kinds == [["number", "inlineStr"], ["number", "inlineStr"], ["number"]]


def test_a_workbook_changes_no_value_and_has_no_formula():
    header, row = workbook_of("""
        select '=1+1' as "=a", '007', '<r>x</r>', 12.50, 12345678901234567, 'inf'::double, true,
            date '1970-01-01', date '1800-01-01'
    """)
    text = "inlineStr"
    assert header[0] == (text, "=a")
    assert row[:4] == [(text, "=1+1"), (text, "007"), (text, "<r>x</r>"), ("number", "12.5")]
    assert row[4:7] == [(text, "12345678901234567"), (text, "inf"), ("b", "1")]
    assert row[7:] == [("number", "25569"), (text, "1800-01-01")]


@pytest.fixture
def log(tmp_path):
    written = written_deposits(tmp_path / "data")
    yield written
    written.close()


def test_a_running_replica_shows_only_what_is_committed(log, monkeypatch):
    def newest(progress, **options):
        statement = "select max(log_index) from commands"
        return answer_of(log.directory, statement, progress=progress, **options).rows[0][0]

    monkeypatch.setattr(committed, "WAIT_S", 0.05)
    acknowledged.store(log.directory, Acknowledged(Acknowledged.pack(LAST - 2, 0)))

    assert newest(None) == LAST
    assert newest(Progress()) == newest(Progress(), at="2099-01-01") == LAST - 2
    assert newest(Progress(LAST), at=str(LAST - 2)) == LAST - 2
    with pytest.raises(OperatorError, match="not committed yet"):
        newest(Progress(), at=str(LAST - 1))
    with pytest.raises(OperatorError, match="not keeping up with its leader"):
        newest(Progress(LAST))
    with pytest.raises(OperatorError, match="may lack acknowledged commands"):
        newest(Progress(doubt="its leader could not be asked"))
    assert newest(Progress(doubt="it has no leader"), accepts_inexact=True) == LAST - 2


def test_a_new_cluster_has_empty_tables(log, monkeypatch):
    monkeypatch.setattr(History, "committed", 0)

    assert answer_of(log.directory, "from commands", progress=Progress()).rows == []


def test_commands_that_are_not_retained_are_left_out_only_on_request(log, capsys):
    log.snapshot(LAST - 1)
    min((log.directory / "journal").glob("0*")).unlink()
    statement = "select count(*) from commands"

    for since in (None, "2"):
        with pytest.raises(OperatorError, match="--from earliest"):
            answer_of(log.directory, statement, since=since)
    for since in ("earliest", str(LAST)):
        assert answer_of(log.directory, statement, since=since).rows == [(2,)]
    assert call(["log", str(log.directory), "--from", "2"]) == 1
    assert "not retained" in capsys.readouterr().err


@pytest.mark.long
def test_a_table_that_is_cut_short_is_no_success_unless_that_was_asked_for(log):
    command = ["sql", "from range(1001)", "--dir", str(log.directory)]

    assert (call(command), call([*command, "--rows", "5"])) == (1, 0)
