"""`import --command` reads a table the same however it was saved, or names the line at fault."""

import gzip
import json
import re
from datetime import date
from decimal import Decimal
from io import BytesIO
from typing import Annotated

import pytest

from leftfold import Actor, App, Unbounded, command
from leftfold.runtime.streams.records import MessageReader
from leftfold.tools.input_files.columns import TableOptions
from leftfold.tools.input_files.json_rows import JsonRows
from leftfold.tools.input_files.table_messages import TableMessages
from leftfold.tools.input_files.text_file import TableError


class Payee(Actor[str]):
    @command
    def pay(self, cents: int, rate: Decimal, due_on: date, note: str | None = None) -> None: ...

    @command
    def cap(
        self, rate: Decimal, limit: Annotated[float | None, Unbounded], tag: bytes = b"a"
    ) -> None: ...

    @command
    def split(self, shares: dict[int | str, int]) -> None: ...


READER = MessageReader(App(actors=[Payee]))
CLEAN = "key,cents,rate,due_on\nann,3000,1234.5,2026-01-31\nbob,12,0.25,2026-03-02\n"
SEMICOLONS = CLEAN.replace(",", ";")
HEADER = "key;cents;rate;due_on\n"


@pytest.fixture
def read(tmp_path):
    def read(content, name="Payee.pay", **options):
        path, output, options = tmp_path / "rows", BytesIO(), TableOptions(**options)
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        route = READER.route_named(name)
        TableMessages(options.open(path), options, READER, route, "key").write(output, int)
        messages = map(json.loads, filter(None, output.getvalue().splitlines()))
        return [(each["key"], *each["fields"].values()) for each in messages]

    return read


@pytest.mark.parametrize(
    ("content", "options"),
    [
        (CLEAN, {}),
        (gzip.compress(f"\ufeff{CLEAN}".replace("\n", "\r\n").encode(), mtime=0), {}),
        (CLEAN.replace("\n", "\r").replace(",", "\t"), {}),
        (CLEAN.replace(",", " , "), {}),
        (re.sub(r"[^,\n]+", r'"\g<0>"', CLEAN), {}),
        (CLEAN.replace("key,cents,rate,due_on", "KEY,Cents ,Rate,Due on"), {}),
        (f"Payments, March\n,,,\n{CLEAN},,,\n\n  \n", {}),
        (CLEAN.replace("\n", ",\n"), {}),
        (CLEAN.replace(",12,", ",12.0,"), {}),
        (SEMICOLONS.replace(".", ",").replace("3000", "3.000").replace("1234", "1.234"), {}),
        (CLEAN.replace("2026-01-31", "31/01/2026").replace("2026-03-02", "02/03/2026"), {}),
        (CLEAN.replace("2026-03-02", "2 Mar 2026"), {}),
        (CLEAN.replace("2026-03-02", "03/02/2026"), {"date_order": "mdy"}),
        (CLEAN.encode("utf-16"), {"encoding": "utf-16"}),
        (f"{CLEAN}Total,3012,,\n", {"last_row": "totals"}),
        (CLEAN.replace("\n", ",x\n"), {"ignored": ("X",)}),
    ],
)
def test_a_table_is_read_however_it_was_saved(read, content, options):
    assert read(content, **options) == [
        ("ann", 3000, "1234.5", "2026-01-31"),
        ("bob", 12, "0.25", "2026-03-02"),
    ]


def test_quotes_keep_spaces_line_breaks_and_empty_strings(read):
    notes = ['" a "', '"two\n""lines"""', '""', ""]
    rows = "".join(f"a,1,1,2026-01-01,{note}\n" for note in notes)

    assert [row[-1] for row in read(f"key,cents,rate,due_on,note\n{rows}")] == [
        *(" a ", 'two\n"lines"', "", None)
    ]


def test_a_negative_zero_an_infinity_and_empty_bytes_arrive_as_they_are(read):
    assert read('key,rate,limit,tag\na,-0,inf,""\n', "Payee.cap") == [("a", "-0", "inf", "")]


def test_the_key_of_a_dict_keeps_its_type(read):
    assert read("key;shares\na;[[1, 5]]\n", "Payee.split") == [("a", [[1, 5]])]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (
            f"{HEADER}a;3.000;1;2026-01-01",
            "line 2, column cents: '3.000' is 3000 or 3.0000: pass --dec",
        ),
        (f"{HEADER}a;1;1;02/03/2026", "could be day first or month first: pass --date-order"),
        (f"{HEADER}a;1;1;31/01/65", "lacks its century"),
        (f"{HEADER}a;1;1,5;2026-01-01\nb;1;1.5;2026-01-01", "line 3, column rate: a number with"),
        (f"{HEADER}a;1.5;1;2026-01-01", "line 2, column cents: cents takes int"),
        (f"{HEADER}a;1;NaN;2026-01-01", "line 2, column rate: rate takes no NaN"),
        (f"{HEADER}a;1;-Infinity;2026-01-01", "line 2, column rate: rate takes no NaN"),
        (f"{HEADER}a;;1;2026-01-01", "line 2, column cents: the cell is empty"),
        (f"{HEADER};1;1;2026-01-01", "line 2, column key: the key is missing"),
        (f"{CLEAN}cat,1", "line 4: it has 2 cells, but the header has 4"),
        (f"{CLEAN}Total,3012,1,2026-01-01", "pass --last-row totals"),
        (CLEAN.replace("\n", ",x\n"), "leave it out with --ignore 'x'"),
        (CLEAN.replace("rate", "rat"), "needs a column rate"),
        (f"{CLEAN}zoë,1,1,2026-01-01".encode("cp1252"), "line 4: this is not text in utf-8"),
        (gzip.compress(CLEAN.encode())[:-9], "damaged or incomplete"),
        (
            CLEAN + '"a' + ",1,1,2026-01-01\n" * 99_999,
            "line 4: a quote is never closed within 1,048",
        ),
        (CLEAN + "x" * 2_000_000, "line 4: a line has at most 1,048,576 characters"),
        ("\n", "is empty"),
    ],
    ids=lambda value: str(value)[-30:],
)
def test_a_refusal_names_the_line_and_the_remedy(read, content, message):
    with pytest.raises(TableError, match=re.escape(message)):
        read(content)


@pytest.mark.parametrize(
    ("value", "message"),
    [("[" * 300 + "]" * 300, "200 levels"), ("[" * 99_999, "200 levels"), ("NaN", "no NaN")],
    ids=["deep", "deeper", "NaN"],
)
def test_bad_json_is_refused_with_its_line(value, message):
    with pytest.raises(TableError, match=f"f, line 2: .*{message}"):
        [*JsonRows(iter(['[{"a": 1},\n', f'{{"a": {value}}}]']), "f")]
