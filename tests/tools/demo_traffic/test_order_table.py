"""Order tables are read the same however they were saved; otherwise the error names the line and a
fix.
"""

import bz2
import gzip
import lzma
from compression import zstd
from pathlib import Path

import pytest
from paths import ROOT

from leftfold.tools.demo_traffic.order_files import OrderFile, read_csv
from leftfold.tools.demo_traffic.order_flow import Action, generate, write_csv
from leftfold.tools.demo_traffic.order_table import COLUMNS_TEXT, EXAMPLE, parse_csv
from leftfold.tools.input_files.text_file import TableError

HEADER = "time_ns,symbol,order_id,action,side,price,quantity"
SAVED = f"""\
{HEADER}
1,AAPL,1,add,buy,1500000,100
2,MSFT,2,add,sell,10,1
3,AAPL,1,reduce,buy,0,40
4,AAPL,3,market,sell,0,20
5,MSFT,2,cancel,sell,0,1
"""
ACTIONS = [
    Action(1, "AAPL", 1, "add", "buy", 1_500_000, 100),
    Action(2, "MSFT", 2, "add", "sell", 10, 1),
    Action(3, "AAPL", 1, "reduce", "buy", 0, 40),
    Action(4, "AAPL", 3, "market", "sell", 0, 20),
    Action(5, "MSFT", 2, "cancel", "sell", 0, 1),
]


def aligned(text: str, separator: str) -> str:
    """The table with fixed-width cells."""
    return "\n".join(
        separator.join(f"{cell:>10}" for cell in line.split(",")) for line in text.splitlines()
    )


@pytest.mark.parametrize(
    "content",
    [
        pytest.param(b"\xef\xbb\xbf" + SAVED.encode(), id="a byte-order mark"),
        pytest.param(SAVED.replace("\n", "\r\n").encode(), id="CRLF line endings"),
        pytest.param(SAVED.replace("\n", "\r").encode(), id="CR line endings"),
        pytest.param(SAVED.replace(",", ";").encode(), id="semicolons"),
        pytest.param(SAVED.replace(",", "\t").encode(), id="tabs"),
        pytest.param(SAVED.replace(",", " , ").encode(), id="spaces around the cells"),
        pytest.param(aligned(SAVED, " ").encode(), id="fixed-width columns"),
        pytest.param(aligned(SAVED, "|").encode(), id="bars"),
        pytest.param(SAVED.replace("AAPL", '"AAPL"').encode(), id="quotes"),
        pytest.param(SAVED.replace("AAPL", '="AAPL"').encode(), id="text marked for Excel"),
        pytest.param(SAVED.replace("add", "ADD").replace("buy", "Buy").encode(), id="capitals"),
        pytest.param(SAVED.replace("AAPL", "\uff21APL", 1).encode(), id="full-width letters"),
        pytest.param(SAVED.replace("AAPL", "AAPL ", 1).encode(), id="a space after one symbol"),
        pytest.param(SAVED.replace("AAPL", "AAPL\u00a0", 1).encode(), id="no-break space"),
        pytest.param(SAVED.replace(HEADER, HEADER.upper()).encode(), id="names in capitals"),
        pytest.param(
            SAVED.replace("order_id", "Order ID").replace("time_ns", "Time (ns)").encode(),
            id="names as words",
        ),
        pytest.param(f"Orders of Monday,,,,,,\n,,,,,,\n{SAVED}".encode(), id="a title"),
        pytest.param(f"# made by x, for y\n{SAVED}# end\n".encode(), id="comments"),
        pytest.param(f"sep=;\n{SAVED.replace(',', ';')}".encode(), id="a line for Excel"),
        pytest.param(f"{SAVED},,,,,,\n\n  \n".encode(), id="empty rows"),
        pytest.param(SAVED.replace("\n", ",\n").encode(), id="an empty column"),
        pytest.param(SAVED.replace("3,AAPL", f"{HEADER}\n3,AAPL").encode(), id="two files in one"),
        pytest.param(SAVED.replace("1500000", "1.500000E+06").encode(), id="all digits of 1E+06"),
        pytest.param(gzip.compress(SAVED.encode()), id="gzip"),
        pytest.param(bz2.compress(SAVED.encode()), id="bzip2"),
        pytest.param(lzma.compress(SAVED.encode()), id="xz"),
        pytest.param(zstd.compress(SAVED.encode()), id="zstd"),
    ],
)
def test_a_table_is_read_however_it_was_saved(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "ORDERS"
    path.write_bytes(content)

    assert list(OrderFile(path).actions()) == ACTIONS


MORNING_NS = (9 * 3600 + 30 * 60) * 10**9
DAY_NS = 19_753 * 86_400 * 10**9  # 31 January 2024


@pytest.mark.parametrize(
    ("lines", "time_ns"),
    [
        pytest.param(
            ["Time;Ticker;Order-ID;Type;Side;Price;Qty", "{};AAPL;7;New;Bid;1.150,33;1.200"],
            {"09:30:00": MORNING_NS, "31.01.2024 09:30:00,5": DAY_NS + MORNING_NS + 5 * 10**8},
            id="German formats",
        ),
        pytest.param(
            [
                "Timestamp,Symbol,ClOrdID,Event,Side,Limit Price,Shares",
                '{},AAPL,7,new,BUY,"$1,150.33","1,200"',
            ],
            {
                "9:30 AM": MORNING_NS,
                "1/31/2024 9:30:00 am": DAY_NS + MORNING_NS,
                "31-Jan-24 09:30": DAY_NS + MORNING_NS,
                "31 January 2024 09:30:00": DAY_NS + MORNING_NS,
                '"JAN 31, 2024 9:30 AM"': DAY_NS + MORNING_NS,
                "1/31/24 9:30 PM": DAY_NS + MORNING_NS + 12 * 3600 * 10**9,
                "2024-01-31T09:30:00.000000001Z": DAY_NS + MORNING_NS + 1,
                "2024-01-31 15:00:00+05:30": DAY_NS + MORNING_NS,
                "2024-01-31 04:30:00-0500": DAY_NS + MORNING_NS,
                "20240131-09:30:00.5": DAY_NS + MORNING_NS + 5 * 10**8,
                "1706693400": DAY_NS + MORNING_NS,
                "1706693400.5": DAY_NS + MORNING_NS + 5 * 10**8,
                "1706693400001": DAY_NS + MORNING_NS + 10**6,
                "1706693400000001": DAY_NS + MORNING_NS + 1000,
                "1706693400000000001": DAY_NS + MORNING_NS + 1,
            },
            id="US formats",
        ),
        pytest.param(
            [
                "TransactTime,Instrument,OrderID,OrdType,Side,Px,OrderQty",
                "{},AAPL,7,limit,1,1150.33,1200",
            ],
            {"20240131-09:30:00": DAY_NS + MORNING_NS},
            id="FIX names",
        ),
        pytest.param(
            [
                "time_s,symbol,id,event,direction,price_e4,size",
                "{},AAPL,7,submission,1,11503300,1200",
            ],
            {"34200": MORNING_NS, "34200.000000001": MORNING_NS + 1},
            id="units in the names",
        ),
        pytest.param(
            [
                "date_dmy,time_ms,symbol,id,event,side,price (cents),qty",
                "31/01/2024,{},AAPL,7,new,b,115033,1200",
            ],
            {"34200000": DAY_NS + MORNING_NS},
            id="a separate date column",
        ),
    ],
)
def test_exports_of_other_programs(lines: list[str], time_ns: dict[str, int]) -> None:
    header, row = lines
    for text, expected in time_ns.items():
        assert list(parse_csv([header, row.format(text)])) == [
            Action(expected, "AAPL", 7, "add", "buy", 11_503_300, 1200)
        ], text


@pytest.mark.parametrize(
    ("days", "time"),
    [("45365.3958333333", "2024-03-14 09:30:00"), ("0.3958347569", "09:30:00.123")],
)
def test_spreadsheet_serial_dates_need_the_column_name_time_excel(days: str, time: str) -> None:
    def read(name: str, cell: str) -> list[Action]:
        return list(parse_csv([HEADER.replace("time_ns", name), f"{cell},X,1,add,buy,1.50,1"]))

    with pytest.raises(TableError, match="time_excel"):
        read("time", days)
    assert read("time_excel", days) == read("time", time)


def test_a_new_order_can_be_a_market_order() -> None:
    lines = [
        "time,symbol,order_id,action,order type,side,price,quantity",
        "09:30:00,AAPL,A-1,new,Limit,buy,150.3,5",
        "09:30:01,AAPL,A-2,new,Market,sell,150.3,5",
        "09:30:02,AAPL,A-1,cancel,Limit,buy,,",
    ]
    actions = list(parse_csv(lines))

    assert [(a.action, a.price, a.quantity) for a in actions] == [
        ("add", 1_503_000, 5),
        ("market", 0, 5),
        ("cancel", 0, 0),
    ]
    assert actions[0].order_id == actions[2].order_id != actions[1].order_id
    with pytest.raises(TableError, match="line 2, column order type: limit or market, not 'Stop'"):
        list(parse_csv([lines[0], lines[1].replace("Limit", "Stop")]))


def test_a_cell_with_line_breaks_is_one_cell() -> None:
    lines = [f"{HEADER},note\n", '1,X,1,add,buy,1,1,"two\n', 'lines"\n', "2,X,2,add,buy,1,1,\n"]

    assert [action.order_id for action in parse_csv(lines)] == [1, 2]


def test_skipped_titles_and_unused_columns_are_noted(tmp_path: Path) -> None:
    path = tmp_path / "orders.csv"
    path.write_text(f"Orders of Monday\n{HEADER},venue,note\n1,X,1,add,buy,1,1,Main Street,\n")
    file = OrderFile(path)

    assert len(list(file.actions())) == 1
    assert file.notes == [
        "Skipped a title of 1 lines above the header.",
        "Unused columns: venue, note.",
    ]


def test_a_flow_goes_through_csv_unchanged(tmp_path: Path) -> None:
    actions = list(generate(3, 3_000))
    path = tmp_path / "flow.csv"
    path.write_text("".join(write_csv(actions)))

    assert list(read_csv(path)) == actions


def test_the_example_is_right_and_in_the_manual() -> None:
    assert (
        "".join(f"  {line}\n" for line in EXAMPLE) in (ROOT / "docs/reference/cli.md").read_text()
    )
    assert [action.action for action in parse_csv(EXAMPLE)] == ["add", "market", "reduce", "cancel"]


FOREIGN = "time,symbol,order_id,action,side,price,quantity"
FIRST = "09:30:00,X,1,add,buy,1.5,1"


@pytest.mark.parametrize(
    ("lines", "text"),
    [
        (["34200.1;7;8"], "line 1: there is no column time_ns, symbol, order_id, action, side, pr"),
        (["time_ns,symbol,side"], "line 1: there is no column order_id, action, price, quantity."),
        (
            ["My orders", "", "time;symbol;side;price;size"],
            "line 3: there is no column order_id, action.",
        ),
        (
            ["Uhrzeit;Symbol;Nummer;Action;Side;Price;Qty"],
            "line 1: there is no column time_ns, order_id: rename one of these: Uhrzeit, Nu",
        ),
        (
            ["time,symbol,id,clordid,action,side,price,size"],
            "line 1: 'id' and 'clordid' could both be order_id: rename the right one to order_id",
        ),
        ([HEADER, "1,X,1,ad,buy,1,1"], "line 2, column action: add, cancel, reduce or market, not"),
        ([HEADER, "1,X,1,D,buy,1,1"], "line 2, column action: add, cancel, reduce or market, not"),
        ([HEADER, "1,X,1,add,0,1,1"], "line 2, column side: buy or sell, not '0'"),
        ([HEADER, "1,,1,add,buy,1,1"], "line 2, column symbol: printable characters, not ''"),
        (
            [HEADER, "1,X,1,add,buy,1,1", "1,x,1,add,buy,1,1"],
            "line 3, column symbol: 'x' was spelled 'X' earlier: use one spelling",
        ),
        ([HEADER, "1,X,1,add,buy,0,1"], "line 2, column price: a price above 0, not '0'"),
        ([HEADER, "1,X,1,add,buy,,1"], "line 2, column price: a number, not nothing"),
        ([HEADER, "1,X,1,add,buy,1,0"], "line 2, column quantity: at least 1, not '0'"),
        ([HEADER, "1,X,1,add,buy,1,1.5"], "line 2, column quantity: a whole number, not '1.5'"),
        ([HEADER, "-1,X,1,add,buy,1,1"], "line 2, column time_ns: at least 0, not '-1'"),
        (
            [HEADER, "1,X,1,add,buy,1,1", "1,X,1,add,buy,1"],
            "line 3, column quantity: a number, not nothing",
        ),
        ([HEADER, '1,X,1,add,buy,1,"1'], "line 2: a quote is never closed"),
        (
            [HEADER, '1,"X,1,add,buy,1,1\n', '2,X",2,add,buy,1,1'],
            "line 2, column symbol: printable characters",
        ),
        ([HEADER, "1,X,1,add,buy,1,000,1"], "line 2: it has 8 cells, but the header has 7"),
        (
            [HEADER + ",", "1,X,1,add,buy,150,33,200"],
            "line 2: it has 8 cells, but the header has 7",
        ),
        (
            [HEADER, "2.88E+13,X,1,add,buy,1,1"],
            "line 2, column time_ns: a spreadsheet has rounded it to '2.88E+13': format the column",
        ),
        (
            [HEADER, "1,X,1.23E+17,add,buy,1,1"],
            "line 2, column order_id: a spreadsheet has rounded",
        ),
        ([HEADER, "#REF!,X,1,add,buy,1,1"], "line 2, column time_ns: a time such as 09:30:00.123"),
        (
            ["time_ns,symbol,order_id,action,side,price (\x1b[31m),quantity", "1,X,1,add,buy,,1"],
            "line 2, column 'price (\\x1b[31m)': a number, not nothing",
        ),
        ([FOREIGN, FIRST, "Total,,,,,1.5,1"], "line 3, column time: a time such as 09:30:00.123"),
        ([FOREIGN, FIRST, "09:30,X,2,add,buy,1.23456,1"], "line 3, column price: a price with at"),
        # Ambiguous values:
        (
            [HEADER, "1,X,1,add,buy,1500000.00,1"],
            "line 2, column price: '1500000.00' could mean 1500000.00, or 150.0000 if it is in ten-thousandths: name the",
        ),
        (
            [FOREIGN, "09:30:00,X,1,add,buy,150,1"],
            "line 2, column price: '150' could mean 150.00, or 0.0150 if it is in ten-thousandths: name the column",
        ),
        (
            [HEADER, *["1,X,1,add,buy,150,1"] * 2_000, "1,X,1,add,buy,150.5,1"],
            "line 2002, column price: '150.5' has decimals, but '150' and others before it are",
        ),
        (
            [FOREIGN.replace(",", ";"), "09:30:00;X;1;add;buy;1.234;1"],
            "line 2, column price: '1.234' is 1234 or 1.2340: write it in one of these ways",
        ),
        (
            [FOREIGN, "01/02/2024 09:30:00,X,1,add,buy,1.5,1"],
            "line 2, column time: '01/02/2024' could be day first or month first: name the co",
        ),
        (
            [FOREIGN, "31-Foo-24 09:30,X,1,add,buy,1.5,1"],
            "line 2, column time: '31-Foo-24' is not a valid date",
        ),
        (
            [FOREIGN, "31-Feb-24 09:30,X,1,add,buy,1.5,1"],
            "line 2, column time: '31-Feb-24' is not a valid date",
        ),
        (
            [FOREIGN, "34200000,X,1,add,buy,1.5,1"],
            "line 2, column time: '34200000' has an ambiguous unit: name the column time_s, time_",
        ),
        (
            [FOREIGN, "30:00.5,X,1,add,buy,1.5,1"],
            "line 2, column time: a spreadsheet has cut off the hours of '30:00.5': format",
        ),
        (
            [FOREIGN, "09:32,X,3,add,buy,1.5,1", "09:31,X,2,add,buy,1.5,1", FIRST],
            "line 2: the newest order comes first: sort the rows by time",
        ),
    ],
)
def test_an_error_names_the_line_and_the_column(lines: list[str], text: str) -> None:
    with pytest.raises(TableError) as caught:
        list(parse_csv(lines, "flow"))

    assert str(caught.value).startswith(f"flow, {text}")


def test_the_error_for_an_empty_file_lists_the_columns() -> None:
    with pytest.raises(TableError, match=r"^flow is empty\.\nA file of orders names these columns"):
        list(parse_csv(["\n", " \n"], "flow"))


def test_the_error_for_a_missing_column_lists_all_columns_and_an_example() -> None:
    with pytest.raises(TableError) as caught:
        list(parse_csv(["time,side,price,size"], "mine.csv"))

    message = str(caught.value)
    assert all(name in message and text in message for name, text in COLUMNS_TEXT)
    assert len(EXAMPLE) == 5
    assert message.endswith("\n  ".join(EXAMPLE))
