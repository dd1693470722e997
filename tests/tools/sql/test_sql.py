"""`leftfold sql`: its tables, its formats, and what a statement may not do.

Starting a worker takes a second, so most tests run the worker's function in this process.
"""

import csv
import io
import json
import os
import subprocess
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import plain_bank
import pyarrow.parquet
import pytest
import warehouse
from harnesses.sql_in_process import answer_of
from msgspec import inspect as info
from paths import APPS
from processes.replica import replica
from samples.written_log import START_NS, WrittenLog

from leftfold import BlockingClient
from leftfold.runtime.errors import OperatorError
from leftfold.tools.cli import call
from leftfold.tools.commands.sql import sql
from leftfold.tools.sql import SqlLimits, run_sql, runner
from leftfold.tools.sql.columns import Converter
from leftfold.tools.sql.log_tables import LOG_TABLES
from leftfold.tools.sql.runner import MIB
from leftfold.tools.terminal import progress_bar

Query = Callable[..., Any]


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Entry 3 stocks two shelves, 4 is rejected, 5 repeats a command of 3, and 6 and 7 add more."""
    log = WrittenLog.create(tmp_path_factory.mktemp("sql") / "data", warehouse.app, "warehouse:app")
    first = log.command("north", warehouse.Stock("nails", 10))
    log.commands(first, log.command("=1+1", warehouse.Stock("bolts", 5)))
    log.commands(log.command("north", warehouse.Stock("nails", -1)))
    log.snapshot(log.commands(first))
    log.commands(log.command(-7, warehouse.Touch()))
    log.commands(log.command("north", warehouse.Stock("screws", 100)))
    log.close()
    return log.directory


@pytest.fixture(autouse=True)
def in_the_apps_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(APPS)


@pytest.fixture
def query(directory: Path) -> Query:
    """Runs a statement, and returns its rows as tuples or its output in another format."""

    def run(statement: str | None, at=None, since=None, format=None) -> Any:
        answer = answer_of(
            directory, statement, at=at, since=since, format=format or "json", escapes_formulas=True
        )
        return answer.rows if format is None else answer.output

    return run


def time_of(index: int) -> str:
    return datetime.fromtimestamp(START_NS / 1e9 + index, UTC).isoformat()


@pytest.mark.parametrize(
    ("at", "expected"),
    [(None, (2, 115)), ("2", (0, None)), ("3.0", (1, 10)), ("5", (2, 15)), (time_of(6), (2, 15))],
)
def test_actors_are_as_they_were_at_the_position(query: Query, at, expected) -> None:
    assert query("select count(*), sum(total) from shelf;", at) == [expected]


@pytest.mark.campaign
def test_each_dict_is_a_table_of_its_own(query: Query) -> None:
    assert query("from Shelf order by key") == [
        ("=1+1", 5, {"city": "Oslo"}),
        ("north", 110, {"city": "Oslo"}),
    ]
    assert query("select _key, item_key, count, key, tags['a'] from Shelf_bins order by count") == [
        ("=1+1", "bolts", 5, "record", 1),
        ("north", "nails", 10, "record", 1),
        ("north", "screws", 100, "record", 1),
    ]
    assert query("from Shelf_site_docks where key = 'north'") == [("north", 1, True)]


def test_every_type_of_field_keeps_its_value(query: Query) -> None:
    (row,) = json.loads(query('from "Order"', format="json"), parse_float=Decimal)

    assert row == {
        "_key": -7,
        "key": "field",
        "big": 2**70 + 1,
        "huge": 10**40 + 1,
        "price": Decimal("0.10"),
        "ratio": "inf",
        "raw": "00ff",
        "day": "2026-12-24",
        "wait": "01:00:00",
        "id": "00000000-0000-0000-0000-000000000001",
        "grade": "fine",
        "side": "buy",
        "note": None,
        "either": 3,
        "pair": [1, "a"],
        "sizes": [1, 2],
        "box": {"inner": [{"inner": []}]},
    }


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("select s from Shelf s where key = 'north'", '"total":110'),
        ("select #2 from Shelf", "110"),
        ("select b from Shelf s(a, b)", "110"),
        ("select columns('tot.*') from Shelf", "110"),
        ("select count(*) from Shelf a natural join Shelf b", ":2}"),
        ("with s as (select total from Shelf) select max(total) from s", "110"),
        ("select total from query_table('She' || 'lf')", "110"),
        ("from histogram_values(Shelf, total)", "110"),
        ("summarize Shelf", '"max":"110"'),
        ("pivot Shelf on key using sum(total)", '"north":110'),
        ('describe "Order"', "DECIMAL(38,2)"),
    ],
)
def test_what_a_statement_reads_without_naming_it_is_loaded(query, statement, expected) -> None:
    assert expected in query(statement, format="json").decode()


@pytest.mark.campaign
def test_each_command_is_listed_once_with_its_outcome(query: Query) -> None:
    statement = (
        "select log_index, ordinal, key, message, fields.count, status, error, reply from commands"
    )

    assert query(statement) == [
        (3, 0, "north", "Stock", 10, "OK", None, {"count": 10}),
        (3, 1, "=1+1", "Stock", 5, "OK", None, {"count": 5}),
        (4, 0, "north", "Stock", -1, "REJECTED", "a negative count", None),
        (6, 0, "-7", "Touch", None, "OK", None, None),
        (7, 0, "north", "Stock", 100, "OK", None, {"count": 110}),
    ]
    assert query("select log_index from commands", "6", "4") == [(4,), (6,)]
    assert query("select log_index from commands", None, time_of(6)) == [(6,), (7,)]


def test_events_join_with_the_state_of_the_same_position(query: Query) -> None:
    statement = """
        select log_index, message, fields.count, total, epoch(time)::bigint
        from events join Shelf using (key) where key = 'north' order by log_index
    """

    assert query(statement, "6") == [(3, "Stocked", 10, 10, START_NS // 10**9 + 3)]


@pytest.mark.campaign
def test_without_a_statement_the_tables_are_listed(query: Query) -> None:
    tables = {table for table, _, _ in query(None)}

    assert tables == {"Shelf", "Shelf_bins", "Shelf_site_docks", "Order", "timers", *LOG_TABLES}
    assert "DECIMAL" in {kind for table, _, kind in query(None) if table == "Order"}


def test_csv_holds_no_formula(query: Query) -> None:
    statement = """select key as "@k", -total, ' -2', e'\\tx', null from Shelf where total = 5"""

    header, row = csv.reader(io.StringIO(query(statement, format="csv").decode()))

    assert header[0] == "'@k"
    assert row == ["'=1+1", "-5", "' -2", "'\tx", ""]


@pytest.mark.campaign
def test_csv_keeps_negative_numbers_null_and_the_empty_string_apart(query: Query) -> None:
    statement = """
        select key as a, fields.count as b, '-1.5E+3' as c, -interval 1 hour as d, '-1+1' as e,
            null as f, '' as g, ''::blob as h, e'"x",\n' as i, '\\.' as j
        from commands where key = '-7' or status = 'REJECTED' order by log_index
    """
    rest = '-1.5E+3,-01:00:00,\'-1+1,,"","","""x"",\n","\\."\r\n'

    assert (
        query(statement, format="csv").decode().partition("\n")[2] == f"north,-1,{rest}-7,,{rest}"
    )
    assert query("select unnest(['', null]) as x", format="csv") == b'x\r\n""\r\n\r\n'


def test_parquet_keeps_the_types(query: Query) -> None:
    written = query('select big, day, sizes, 1 as a, 2 as a from "Order"', format="parquet")

    (row,) = pyarrow.parquet.ParquetFile(io.BytesIO(written)).read().to_pylist()
    day = warehouse.Order().day
    assert row == {"big": 2**70 + 1, "day": day, "sizes": [1, 2], "a": 1, "a_": 2}


@pytest.mark.long
def test_a_large_result_keeps_its_order(query: Query) -> None:
    statement = "select range from range(200000) order by hash(range) % 2, range desc"

    rows = query(statement, format="csv").split()[1:]

    assert list(map(int, rows)) == [number for (number,) in duckdb.sql(statement).fetchall()]


@pytest.mark.parametrize(
    "statement",
    [
        "from read_text('{}/schema.sql')",
        "from '{}/rows.csv'",
        "from glob('{}/*')",
        "import database '{}'",
        "copy (select 1) to '{}/new.csv'",
        "explain analyze copy (select 1) to '{}/new.csv'",
        "copy (pivot Shelf on key) to '{}/new.csv'",
        "attach '{}/new.db'",
        "set enable_external_access = true",
        "select 1; select 2",
        "delete from Shelf",
        "",
    ],
)
def test_a_statement_only_reads_the_tables(query: Query, tmp_path: Path, statement: str) -> None:
    (tmp_path / "schema.sql").write_text("private words")
    (tmp_path / "rows.csv").write_text("a\n1\n")

    with pytest.raises((OperatorError, duckdb.PermissionException)) as refused:
        query(statement.format(tmp_path))

    assert "private" not in str(refused.value)
    assert sorted(os.listdir(tmp_path)) == ["rows.csv", "schema.sql"]


def test_a_value_of_an_undeclared_type_is_null_and_reported() -> None:
    converter = Converter()

    numbers = converter.array(info.IntType(), [1, 2.5, True, None], "A.cents")
    names = converter.array(info.StrType(), ["\ud800"], "A.name")

    assert (numbers.to_pylist(), names.to_pylist()) == ([1, None, 1, None], ["\\ud800"])
    assert converter.flaws == ["A.cents holds values of an undeclared type (float); they are NULL."]


def test_datetimes_keep_their_instant_and_sets_are_sorted() -> None:
    def converted(hint: object, *values: object) -> list[object]:
        return Converter().array(info.type_info(hint), values, "A.field").to_pylist()

    aware, naive = datetime.fromisoformat("2026-12-24T18:00+01:00"), datetime.max

    assert converted(datetime, aware, None) == [aware, None]
    assert converted(datetime, naive) == [naive]
    assert converted(datetime, aware, naive) == [aware.isoformat(), naive.isoformat()]
    assert converted(set[int] | None, {8, 1}, None) == [[1, 8], None]


# With a real worker


@pytest.mark.long
def test_a_table_is_truncated_and_escapes_control_characters(directory: Path, capfd) -> None:
    statement = """select total, chr(27) || '[2J[b]' as x from Shelf, "Order" order by total"""

    assert call(["sql", statement, "--dir", str(directory), "--rows", "1"]) == 0

    output = capfd.readouterr()
    assert output.out.split() == ["total", "x", "5", "\\x1b[2J[b]"]
    assert "The first 1 row, as of entry 7" in output.err


@pytest.mark.long
def test_a_time_is_local_and_a_failure_leaves_the_file(directory: Path, tmp_path: Path) -> None:
    report = tmp_path / "report.csv"

    def sql(statement: str) -> subprocess.CompletedProcess[str]:
        local = datetime.fromtimestamp(START_NS / 1e9 + 6 + 2 * 3600, UTC).replace(tzinfo=None)
        options = ["--dir", directory, "--at", str(local), "-o", report]
        command = [sys.executable, "-m", "leftfold.tools", "sql", statement, *options]
        environment = os.environ | {"TZ": "EET-2"}
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    assert sql("select sum(total) as total from Shelf").returncode == 0
    failed = sql("select count(*) from Order")

    assert failed.returncode == 1 and 'write "Order" in double quotes' in failed.stderr
    assert report.read_bytes() == b"total\r\n15\r\n"
    assert os.listdir(tmp_path) == ["report.csv"]


@pytest.mark.long
def test_an_error_is_indented_with_spaces_which_the_terminal_shows(directory: Path) -> None:
    with pytest.raises(OperatorError, match="\n    Candidate functions"):
        run_sql(directory, "select sum(true, true)")


@pytest.mark.long
def test_a_statement_is_stopped_at_its_time_limit(directory: Path) -> None:
    with pytest.raises(OperatorError, match=r"took longer than 0\.1 s"):
        run_sql(directory, "select sum(range) from range(1e15::bigint)", limits=SqlLimits(0.1))


@pytest.mark.long
@pytest.mark.parametrize(
    "statement",
    [
        "from range(1e10::bigint) order by random()",
        "select repeat('x', 1e5::int) from range(20000)",
    ],
)
def test_a_statement_is_stopped_at_its_memory_limit(directory: Path, statement: str) -> None:
    with pytest.raises(OperatorError, match="needs more than 64 MiB"):
        run_sql(directory, statement, rows_max=10**9, limits=SqlLimits(memory_bytes=64 * MIB))


def test_without_the_extra_it_says_what_to_install(directory: Path, monkeypatch, capsys) -> None:
    monkeypatch.setattr(runner, "find_spec", lambda name: None)

    assert call(["sql", "--dir", str(directory)]) == 1
    assert "pip install duckdb pyarrow" in capsys.readouterr().err


@pytest.mark.long
def test_a_running_replica_of_plain_actors(tmp_path: Path) -> None:
    statement = """
        select message, fields.cents, status, caller, cents, (select count(*) from events)
        from commands join Account using (key) order by log_index
    """
    with (
        replica(tmp_path / "data", "plain_bank:app") as running,
        BlockingClient("127.0.0.1", running.port, caller="ann") as client,
    ):
        client.at(plain_bank.Account, "alice").deposit(100)
        client.at(plain_bank.Account, "alice").transfer("bob", 30)
        rows = run_sql(running.directory, statement).rows

    assert [row[1:] for row in rows] == [
        ["100", "OK", "ann", "70", "1"],
        ["30", "OK", "ann", "70", "1"],
    ]
    assert "deposit" in rows[0][0] and "transfer" in rows[1][0]


@pytest.mark.campaign
def test_a_nested_value_in_csv_is_valid_json(query: Query) -> None:
    statement = """select ['nan'::double, '-inf', 1.5] as a, ['NaN', 'x" NaN'] as b"""

    _, row = csv.reader(io.StringIO(query(statement, format="csv").decode()))

    assert row == ['["NaN","-Infinity",1.5]', '["NaN","x\\" NaN"]']


@pytest.mark.long
def test_the_command_shows_progress_beside_its_result(
    directory: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(progress_bar, "WAITING_INTERVAL_S", 0.01)

    sql("select 1 as one", directory=directory, json=True)

    output, errors = capfd.readouterr()
    assert json.loads(output) == [{"one": 1}]
    assert "loading and querying the tables: " in errors
