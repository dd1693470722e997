"""`import --command` reads a table the same however it was saved, or names the line at fault."""

import gzip
import json
import re
from datetime import date
from decimal import Decimal
from io import BytesIO
from typing import Annotated

import pytest
from pydantic import AfterValidator, BaseModel, SecretStr

from leftfold import Actor, App, Unbounded, command
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.streams.records import MessageReader
from leftfold.tools.input_files.columns import TableOptions
from leftfold.tools.input_files.json_rows import JsonRows
from leftfold.tools.input_files.table_messages import TableMessages
from leftfold.tools.input_files.text_file import TableError


class Fee(BaseModel):
    cents: Annotated[int, AfterValidator(lambda cents: cents + 25)]
    pin: SecretStr
    tag: bytes
    note: str = ""


class Payee(Actor[str]):
    @command
    def pay(self, cents: int, rate: Decimal, due_on: date, note: str | None = None) -> None: ...

    @command
    def cap(
        self, rate: Decimal, limit: Annotated[float | None, Unbounded], tag: bytes = b"a"
    ) -> None: ...

    @command
    def charge(self, fee: Fee) -> None: ...

    @command
    def split(self, shares: dict[int | str, int]) -> None: ...


class Invoice(Actor[int]):
    @command
    def close(self) -> None: ...


READER = MessageReader(App(actors=[Payee, Invoice]))
CLEAN = "key,cents,rate,due_on\nann,3000,1234.5,2026-01-31\nbob,12,0.25,2026-03-02\n"
SEMICOLONS = CLEAN.replace(",", ";")
HEADER = "key;cents;rate;due_on\n"


@pytest.fixture
def read(tmp_path):
    def read(content, name="Payee.pay", columns=(), **options):
        path, output, options = tmp_path / "rows", BytesIO(), TableOptions(**options)
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        route = READER.route_named(name)
        TableMessages(options.open(path), options, READER, route, "key", dict(columns)).write(
            output, int
        )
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


def rates(*cells):
    return HEADER + "".join(f"a;1;{cell};2026-01-01\n" for cell in cells)


@pytest.mark.parametrize(
    ("cell", "number"),
    [
        ("(1,234.50)", "-1234.50"),
        ("( 5 )", "-5"),
        ("1.234,50-", "-1234.50"),
        ("5 \u2212", "-5"),
        ("$1,234.50", "1234.50"),
        ("$ .5", "0.5"),
        ("-$5", "-5"),
        ("$-5", "-5"),
        ("+£5", "5"),
        ("($5.25)", "-5.25"),
        ("$ (5.25)", "-5.25"),
        ("1\u202f234,50\u00a0€", "1234.50"),
        ("-5,25 €", "-5.25"),
        ("5,25- €", "-5.25"),
        ("5,25 €-", "-5.25"),
        ("(5,25 €)", "-5.25"),
        ("R$ 5,25", "5.25"),
        ("\uffe5500", "500"),
        ("USD 1,234.50", "1234.50"),
        ("(5.25 CHF)", "-5.25"),
        ("-EUR5", "-5"),
        ("$-", "0"),
        (" $ -   ", "0"),
        ("- €", "0"),
        ("USD \u2013", "0"),
    ],
)
def test_an_amount_is_read_as_accountants_write_it(read, cell, number):
    assert read(rates(cell))[0][2] == number


@pytest.mark.parametrize(
    "cell",
    [
        *("(-5)", "-5-", "(5", "5)", "(5)-", "5,-", "$5€", "$5%", "$$5", "5 CR", "5k", "$", "-"),
        *("()", "5 MIO", "5 USD €", "5 USDT", "%-", "--", "$--", "USD"),
    ],
)
def test_anything_else_around_a_number_is_refused(read, cell):
    with pytest.raises(TableError, match="line 2, column rate: rate takes"):
        read(rates(cell), percent="number")


@pytest.mark.parametrize(
    ("percent", "numbers"),
    [
        ("fraction", ["0.125", "-0.03", "0", "1.23456789012345678901234567891"]),
        ("number", ["12.5", "-3", "0", "123.456789012345678901234567891"]),
    ],
)
def test_a_percentage_means_what_the_option_says(read, percent, numbers):
    content = rates("12,5 %", "(3%)", "0", "123,456789012345678901234567891%")
    assert [row[2] for row in read(content, percent=percent)] == numbers


def test_an_amount_shows_the_decimal_sign_of_its_file(read):
    assert read(f"{HEADER}a;(3.000);1,5 €;2026-01-01") == [("a", -3000, "1.5", "2026-01-01")]


@pytest.mark.parametrize(
    "cells",
    [("5%", "7"), ("7", "5%"), ("0,5", "5%"), (*["7"] * 1_000, "5%"), (*["5%"] * 1_000, "7")],
    ids=["after", "before", "fraction", "earlier batch", "later batch"],
)
@pytest.mark.parametrize("percent", ["fraction", "number"])
def test_a_column_that_mixes_percentages_with_bare_numbers_is_refused(read, cells, percent):
    with pytest.raises(TableError, match=r"column rate: .* '(7|0,5)' has no percent sign"):
        read(rates(*cells), percent=percent)


@pytest.mark.parametrize("cell", ["$250", "250 €", "(USD 250)", "$1,000.00"])
def test_a_currency_is_refused_for_an_integer(read, cell):
    with pytest.raises(TableError, match=r"line 2, column cents: .* or its cents"):
        read(f"{HEADER}a;{cell};1;2026-01-01")


def test_zero_is_the_same_in_dollars_and_in_cents(read):
    assert read(f"{HEADER}a;$-;1;2026-01-01")[0][1] == 0


@pytest.mark.parametrize(
    "key",
    [
        "Total amount",
        "TOTAL:",
        "Totals (2)",
        "Sub-total",
        "Q1 Total",
        "Sum of cents",
        "Gesamtbetrag",
    ],
)
def test_a_last_row_with_the_label_of_a_total_is_refused(read, key):
    for content in (f"{CLEAN}{key},5,1,2026-01-01", f"cents;rate;due_on;key\n5;1;2026-01-01;{key}"):
        with pytest.raises(TableError, match="pass --last-row totals"):
            read(content)
        assert read(content, last_row="data")[-1][0] == key


@pytest.mark.parametrize("key", ["Summer", "Totality", "sum@example.com", "total-42", "Dim Sum"])
def test_a_last_row_that_only_resembles_one_is_data(read, key):
    assert read(f"{CLEAN}{key},5,1,2026-01-01")[-1][0] == key


def test_an_argument_that_two_columns_would_fill_is_named(read):
    content, columns = "key;Amount;cents;rate;due_on\na;5;7;1;2026-01-01", {"cents": "Amount"}
    with pytest.raises(TableError, match="cents would be filled twice, by --column from 'Amount'"):
        read(content, columns=columns)

    assert read(content, columns=columns, ignored=("cents",))[0][1] == 5


def test_text_that_looks_like_an_amount_stays_text(read):
    assert read(f"{HEADER[:-1]};note\n(5);1;1;2026-01-01;$5-")[0][::4] == ("(5)", "$5-")


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (rates("5%"), "'5%' is 0.05 or 5: pass --percent fraction or --percent number"),
        (rates("$5", "7", "5 €"), "line 4, column rate: '5 €' is not in $"),
        (rates(*["$5"] * 1_000, "US$5"), "line 1002, column rate: 'US$5' is not in $"),
        (rates("USD 5", "EUR 5"), "line 3, column rate: 'EUR 5' is not in USD"),
        (rates("(1.234)"), "pass --decimal-sign"),
        (f"{HEADER}a;$12.00;1;2026-01-01", "whole numbers may count $ or its cents"),
        (f"{HEADER}{'ü' * 513};1;1;2026-01-01", "line 2, column key: the key has 1,026 bytes"),
    ],
    ids=lambda value: value[-30:],
)
def test_an_ambiguous_amount_or_a_long_key_is_refused(read, content, message):
    with pytest.raises(TableError, match=re.escape(message)):
        read(content)


def test_the_longest_key_is_accepted(read):
    assert read(f"{HEADER}{'ü' * 512};1;1;2026-01-01")[0][0] == "ü" * 512


def test_a_number_that_is_a_key_is_no_amount(read):
    assert read("key\n1 000\n", "Invoice.close") == [(1000,)]
    with pytest.raises(TableError, match="is not a key of Invoice"):
        read("key\n(5)\n", "Invoice.close")


def test_one_run_lists_every_unreadable_column(read):
    rows = ["a;x;1;2026-01-01;", *["b;y;1;2026-01-01;"] * 1_000, "c;1;5%;02/03/2026;"]
    header = f"{HEADER[:-1]};Branch"
    with pytest.raises(TableError) as raised:
        read("\n".join([header, *rows]))
    assert re.findall(r"line \d+(?:, column \w+)?", str(raised.value)) == [
        *("line 2, column cents", "line 1003, column rate", "line 1003, column due_on", "line 1")
    ]
    with pytest.raises(TableError, match=r"(?s)3 problems.*column cents.*it has 2 cells"):
        read("\n".join([header, *rows, "d;1"]))


def test_one_run_lists_every_missing_and_unknown_column(read):
    with pytest.raises(TableError) as raised:
        read("key,Amount,Interest,due_on\n")
    for remedy in "--column cents=", "--column rate=", "--ignore 'Amount'", "--ignore 'Interest'":
        assert remedy in str(raised.value)


@pytest.mark.parametrize(
    ("header", "columns"),
    [
        ("Key,Amount (¢),Rate,Due on", {"cents": "amount"}),
        ("key,Fee $,Fee %,due_on", {"cents": "Fee $", "rate": "Fee %"}),
        ("key,rate,cents,due_on", {"cents": "rate", "rate": "cents"}),
    ],
)
def test_an_argument_takes_a_column_of_another_name(read, header, columns):
    content = f"March\n{header}\nann,3,0.5,2026-01-01\n"
    assert read(content, columns=columns) == [("ann", 3, "0.5", "2026-01-01")]


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ({"Amount": "cents"}, "with the argument first"),
        ({"note": "Memo"}, "there is no column 'Memo' for note"),
        ({"note": "rate"}, "needs a column rate"),
        ({"note": "rate", "rate": "rate"}, "one column to two arguments"),
    ],
)
def test_a_wrong_column_option_is_refused(read, columns, message):
    with pytest.raises(OperatorError, match=message):
        read(CLEAN, columns=columns)


def test_a_model_stays_as_it_was_sent_since_the_import_validates_it(read):
    row = 'key,fee\nann,"{""cents"": 100, ""pin"": ""7"", ""tag"": ""fffe""}"\n'
    assert read(row, "Payee.charge") == [("ann", {"cents": 100, "pin": "7", "tag": "//4="})]
