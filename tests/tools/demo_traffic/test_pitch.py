"""PITCH: each type of message, files as exchanges and people save them, and bad lines named."""

import gzip
from pathlib import Path

import pytest

from leftfold.tools.demo_traffic.order_files import OrderFile
from leftfold.tools.demo_traffic.order_flow import Action, Counts, FlowError, read_pitch
from leftfold.tools.demo_traffic.pitch import parse_pitch
from leftfold.tools.input_files.text_file import TableError

ADD = "S28800011AAK27GA0000DTS000100SH    0000619200Y"
CANCEL = "S28800012XAK27GA0000DT000040"
REST = "S28800013XAK27GA0000DT000060"
EXECUTE = "S28800013EAK27GA0000DT00003000001AQ00001"
HIDDEN = "S28800014P4K27GA00003PB000100DXD   0000499600000N4AQ00003"
ORDER_ID = int("AK27GA0000DT", 36)


def test_each_pitch_message_becomes_an_action() -> None:
    counts = Counts()
    lines = [ADD + "\r\n", CANCEL, EXECUTE, HIDDEN, "", REST.replace("060", "030")]
    actions = list(parse_pitch(lines, counts=counts))
    start_ns = 28_800_011_000_000

    assert actions == [
        Action(start_ns, "SH", ORDER_ID, "add", "sell", 619_200, 100),
        Action(start_ns + 10**6, "SH", ORDER_ID, "reduce", "sell", 0, 40),
        Action(start_ns + 2 * 10**6, "SH", int("1AQ00001", 36), "market", "buy", 0, 30),
        Action(start_ns + 3 * 10**6, "SH", ORDER_ID, "cancel", "sell", 0, 30),
    ]
    assert counts == Counts(adds=1, cancels=2, cancels_full=1, executions=1, hidden=1, late=1)


DAY = """\
S25200000HZVZZT   T0XX
S25200001HSH      T0XX
S25200002RZVZZT   B
S28800000IZVZZT   O00000200000000001000000000200000002000000000200000
S28800001JZVZZT   O00000200000000000100
S28800010AAK27GA0000DTS000100SH    0000619200Y
S28800011dAK27GA0000DUB000300ZVZZT   0000020000Y    1
S28800012dAK27GA0000DVB000200SH      0000500000Y
S28800013EAK27GA0000DT00004000001AQ00001
S28800014XAK27GA0000DU000100
S28800015P4K27GA00003PB000100DXD   0000499600000N4AQ00003
S28800016r4K27GA00003QS000100ZVZZT   0000020000000N4AQ00004
S28800017B00001AQ00001
S28800018sSH
"""
"""One message or more of each of the 12 types."""


def test_a_day_with_all_types_of_messages(tmp_path: Path) -> None:
    path = tmp_path / "day.txt"
    path.write_text(DAY)
    file = OrderFile(path)

    assert [(a.action, a.symbol, a.side, a.price, a.quantity) for a in file.actions()] == [
        ("add", "SH", "sell", 619_200, 100),
        ("add", "ZVZZT", "buy", 20_000, 300),
        ("add", "SH", "buy", 500_000, 200),
        ("market", "SH", "buy", 0, 40),
        ("reduce", "ZVZZT", "buy", 0, 100),
        ("cancel", "SH", "sell", 0, 60),
        ("cancel", "SH", "buy", 0, 200),
    ]
    assert [note.split(" about ")[0] for note in file.notes] == [
        "2 trades with hidden orders and 6 messages"
    ]


@pytest.mark.parametrize(
    "content",
    [
        pytest.param(gzip.compress(DAY.encode()), id="gzip"),
        pytest.param(DAY.replace("\n", "\r\n").encode(), id="CRLF line endings"),
        pytest.param(f"\n{DAY}\n\n".encode(), id="empty lines"),
        pytest.param("".join(f"{line[1:]}\n" for line in DAY.split("\n")).encode(), id="without S"),
    ],
)
def test_a_pitch_file_is_read_however_it_was_saved(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "day.csv"
    path.write_bytes(content)

    assert list(OrderFile(path).actions()) == list(parse_pitch(DAY.splitlines()))


def test_an_order_id_may_be_reused_once_its_order_is_gone() -> None:
    lines = [ADD, CANCEL, REST, ADD]

    assert [a.action for a in parse_pitch(lines)] == ["add", "reduce", "cancel", "add"]


@pytest.mark.parametrize(
    ("lines", "text"),
    [
        (["X"], "flow, line 1, column 1: a line must begin with S"),
        ([ADD, "S2880x"], "flow, line 2, column 2: a time in milliseconds has 8 digits"),
        ([ADD.replace("A", "Q", 1)], "flow, line 1, column 10: unknown message type 'Q'"),
        (["S28800011"], "flow, line 1, column 10: unknown message type ''"),
        ([ADD, ADD], "flow, line 2, column 11: order id AK27GA0000DT is already in the book"),
        ([CANCEL], "flow, line 1, column 11: unknown order id AK27GA0000DT"),
        ([ADD.replace("DTS", "DTT")], "flow, line 1, column 23: the side is B or S, not 'T'"),
        ([ADD.replace("000100", "0001x0")], "flow, line 1, column 24: a number of shares has"),
        ([ADD.replace("000100", "000000")], "flow, line 1, column 24: shares and price must be"),
        ([ADD.replace("SH", "  ")], "flow, line 1, column 30: a symbol is missing"),
        ([ADD[:40]], "flow, line 1, column 36: a price has 10 digits, not '00006'"),
        ([ADD, CANCEL.replace("040", "101")], "flow, line 2, column 23: 101 shares of an order"),
        ([ADD, CANCEL.replace("040", "000")], "flow, line 2, column 23: 0 shares of an order"),
        ([ADD, EXECUTE[:30]], "flow, line 2, column 29: an execution id has 12 digits, not '00'"),
    ],
)
def test_a_bad_pitch_line_is_named(lines: list[str], text: str) -> None:
    with pytest.raises(FlowError) as caught:
        list(parse_pitch(lines, "flow"))

    assert str(caught.value).startswith(text)


def test_a_non_text_byte_is_refused_with_its_line(tmp_path: Path) -> None:
    path = tmp_path / "flow"
    path.write_bytes(ADD.encode().replace(b"SH", b"S\xff"))
    with pytest.raises(TableError, match="line 1: this is not text"):
        list(read_pitch(path))
