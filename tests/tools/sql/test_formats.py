"""Every supported type, with its extreme values and in every nesting, in every output format."""

import csv
import io
import json
from datetime import timedelta
from decimal import Decimal
from uuid import UUID

import duckdb
import pyarrow
import pyarrow.parquet
import pytest
from msgspec import inspect as info
from samples.edge_values import SAMPLES, Point, nestings

from leftfold import state
from leftfold.actors.codec.field_types import SCALARS
from leftfold.runtime.errors import OperatorError
from leftfold.tools.sql import formats, parquet
from leftfold.tools.sql.columns import CONVERTERS, Converter


@pytest.fixture(scope="module")
def database():
    with duckdb.connect() as connection:
        connection.execute("set TimeZone = 'UTC'")
        yield connection


def declared(hint):
    """The type of a field with this annotation."""
    holder = state(type("Holder", (), {"__annotations__": {"held": hint}, "held": None}))
    return info.type_info(holder).fields[0].type


def written(database, *columns, is_computed=False):
    """One row with these (type, value) in JSON, CSV and Parquet, as read back; and the notes."""
    converter = Converter(is_computed=is_computed)
    arrays = {
        f"c{at}": converter.array(declared(hint), [value, None], f"c{at}")
        for at, (hint, value) in enumerate(columns)
    }
    relation = database.from_arrow(pyarrow.table(arrays))
    names, outputs = formats.columns_of(relation), [io.BytesIO() for _ in range(3)]
    strings = formats.as_strings(relation, names).to_arrow_table()
    formats.write_json(strings, names, outputs[0])
    formats.write_csv(strings, names, outputs[1], escapes_formulas=True)
    stored = parquet.storable(relation).to_arrow_table()
    notes = (
        converter.flaws
        + converter.notes
        + parquet.write_parquet(stored, names, relation.types, outputs[2])
    )
    as_json = json.loads(outputs[0].getvalue(), parse_float=Decimal)
    _, *as_csv = csv.reader(io.StringIO(outputs[1].getvalue().decode(), newline=""))
    as_parquet = pyarrow.parquet.ParquetFile(outputs[2]).read().to_pylist()
    assert not any([*as_json[1].values(), *as_csv[1], *as_parquet[1].values()])
    return [*as_json[0].values()], as_csv[0], [*as_parquet[0].values()], notes


@pytest.mark.campaign
def test_a_key_that_is_a_list_is_named_by_its_json(database):
    value = {("a", "b, c"): 1, (): 2}

    (as_json,), (as_csv,), _, _ = written(database, (dict[tuple[str, ...], int], value))

    assert as_json == json.loads(as_csv) == {'["a","b, c"]': 1, "[]": 2}


def test_every_scalar_type_has_a_column():
    classes = {row.cls.__name__ for row in SCALARS.values()}
    assert {*CONVERTERS, "Decimal", "NoneType"} == classes


@pytest.mark.campaign
@pytest.mark.parametrize("sample", SAMPLES, ids=lambda sample: sample.name)
def test_no_value_is_lost_in_any_format(database, sample):
    columns = [(hint, value) for hint, value in nestings(sample) if value is not None]

    *rows, notes = written(database, *columns, is_computed=sample.name == "union")

    assert all(None not in row and len(row) == len(columns) for row in rows)
    assert not any("undeclared" in note for note in notes)


@pytest.mark.parametrize("name", ["bool", "str", "bytes", "date", "datetime"])
def test_parquet_gives_these_back_as_they_were(database, name):
    sample = next(sample for sample in SAMPLES if sample.name == name)

    _, _, row, notes = written(database, (list[sample.hint], sample.values))

    assert (row, notes) == ([sample.values], [])


def test_a_duration_is_exact_in_parquet_at_any_depth(database):
    long, short = timedelta(days=-100_000_000, microseconds=1), timedelta(minutes=3)
    nested = dict[timedelta, list[timedelta | None]], {short: [long, None]}

    _, _, row, notes = written(database, (timedelta, long), nested, (timedelta, timedelta.max))

    assert row == [long, [(short, [long, None])], timedelta.max // timedelta.resolution]
    assert [note[:20] for note in notes] == ["c2 holds a duration "]


def test_numbers_stay_numbers_and_bytes_are_hexadecimal_at_any_depth(database):
    tiny, huge = Decimal("-1E-38"), -(10**60)
    points = dict[bytes, list[Point | None]], {b"\xff": [Point(huge, b"\0a"), None]}

    as_json, as_csv, as_parquet, notes = written(database, (Decimal, tiny), (int, huge), points)

    assert as_json == [tiny, huge, {"ff": [{"y": huge, "x": "0061"}, None]}]
    assert as_csv[:2] == [f"{tiny:f}", str(huge)]
    assert as_parquet[:2] == [tiny, str(huge)]
    assert notes[0] == "Parquet has no BIGNUM, so c1 holds it as text."


def test_a_dict_whose_keys_sql_would_merge_is_kept(database):
    nans = dict[float, int], {float("nan"): 1, float("nan"): 2}
    close = dict[Decimal, int], {Decimal("1E-40"): 1, Decimal("2E-40"): 2}
    grid = dict[tuple[int, int], str], {(1, 2): "X"}

    as_json, *_ = written(database, nans, close, grid, is_computed=True)

    assert as_json == [[["nan", 1], ["nan", 2]], {"1E-40": 1, "2E-40": 2}, {"[1,2]": "X"}]


def test_a_key_that_holds_an_infinity_is_valid_json():
    relation = duckdb.sql("select [map([['inf'::double, 1.5, null, 'nan'::double]], [1])] as maps")
    table = formats.as_strings(relation, formats.columns_of(relation)).to_arrow_table()
    ((text,),) = formats.rows_of(table)
    assert json.loads(text) == [{'["Infinity",1.5,null,"NaN"]': 1}]


def test_parquet_keeps_uuids_at_any_depth(database):
    id = UUID("fedcba98-7654-4210-8123-456789abcdef")
    columns = (UUID, id), (list[UUID], [id]), (dict[UUID, timedelta], {id: timedelta(1)})

    assert written(database, *columns)[2:] == ([id, [id], [(id, timedelta(1))]], [])


def test_csv_escapes_a_formula_or_leaves_it_alone_only_if_told_which(database):
    relation = database.sql("select '+1555' as phone, '-5' as debt")
    arguments = relation.to_arrow_table(), formats.columns_of(relation)

    with pytest.raises(OperatorError, match=r"a value in phone .* --no-escape-formulas"):
        formats.write_csv(*arguments, io.BytesIO())
    formats.write_csv(*arguments, safe := io.BytesIO(), escapes_formulas=True)
    formats.write_csv(*arguments, plain := io.BytesIO(), escapes_formulas=False)
    assert safe.getvalue().endswith(b"\n'+1555,-5\r\n")
    assert plain.getvalue().endswith(b"\n+1555,-5\r\n")
