"""FIX messages as classes: what may be declared, and how each type is written and read."""

import time
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import IntEnum
from importlib.util import find_spec, module_from_spec
from typing import Literal

import pytest

from leftfold import App, DefinitionError, fix
from leftfold.actors import _native
from leftfold.actors.fix.handlers import handlers_of
from leftfold.actors.fix.messages import layout_of
from leftfold.actors.fix.values import Invalid, Reason
from leftfold.actors.protocol.rules import code_of_a_log
from leftfold.runtime.fix.wire import Parser, frame, read_message


class Role(IntEnum):
    FIRM = 1
    TRADER = 11


@fix.group
class Alias:
    name: str = fix.tag(523)


@fix.group
class Party:
    id: str = fix.tag(448)
    aliases: list[Alias] = fix.tag(802, default=[])
    role: Role | None = fix.tag(452, default=None)


@fix.message("U1", ignores=None)
class Everything:
    text: str = fix.tag(11)
    parties: list[Party] = fix.tag(453, default=[])
    count: int | None = fix.tag(1, default=None)
    flag: bool | None = fix.tag(2, default=None)
    price: Decimal | None = fix.tag(44, default=None)
    at: datetime | None = fix.tag(60, default=None)
    day: date | None = fix.tag(64, default=None)
    kind: Literal["1", "2"] | None = fix.tag(40, default=None)
    data: bytes = fix.tag(5002, length=5001, default=b"")
    desk: str = fix.tag(57, default="")


LAYOUT = layout_of(Everything)


def read(text):
    data = frame("U1", 1, "A", "B", 0, text.replace("|", "\x01"))
    (received,) = Parser(LAYOUT.data_tags()).feed(data)
    return read_message(LAYOUT, received.fields)


def test_every_type_is_written_in_the_order_of_the_class_and_read_back():
    message = Everything(
        text="Zürich",
        parties=[Party(id="b", aliases=[Alias(name="x"), Alias(name="y")], role=Role.TRADER)] * 2,
        count=-5,
        flag=False,
        price=Decimal("1.10"),
        at=datetime(2026, 1, 2, 4, 4, 5, 6000, timezone(timedelta(hours=1))),
        day=date(2026, 1, 2),
        kind="2",
        data=b"\x0110=000\x01\xff",
        desk="FX",
    )
    party = "448=b|802=2|523=x|523=y|452=11|"
    text = (
        f"57=FX|11=Zürich|453=2|{party}{party}1=-5|2=N|44=1.10|60=20260102-03:04:05.006|"
        "64=20260102|40=2|5001=9|5002=|10=000|ÿ|"
    )

    assert LAYOUT.write(message) == text.replace("|", "\x01")
    assert read(text) == message and str(read(text).price) == "1.10"


def test_undeclared_tags_are_skipped_within_groups_too():
    message = read("21=1|453=2|448=a|447=D|452=1|448=b|447=D|78=2|79=x|79=y|11=id|")

    assert message == Everything(text="id", parties=[Party(id="a", role=Role.FIRM), Party(id="b")])


def test_a_leap_second_and_nanoseconds_are_read():
    assert read("11=a|60=20161231-23:59:60|").at == datetime(2017, 1, 1, tzinfo=UTC)
    assert read("11=a|60=20260102-03:04:05.123456789|").at.microsecond == 123456


@pytest.mark.parametrize(
    ("text", "reason", "tag"),
    [
        ("1=5|", Reason.MISSING, 11),
        ("11=a|11=b|", Reason.REPEATED, 11),
        *(
            (f"44={text}|", Reason.FORMAT, 44)
            for text in ("1e3", "+1", "NaN", "1_0", " 1", "9" * 41)
        ),
        *((f"1={text}|", Reason.FORMAT, 1) for text in ("1.0", "²", "9" * 19)),
        ("2=y|", Reason.FORMAT, 2),
        ("60=20260230-00:00:00|", Reason.FORMAT, 60),
        ("60=20260101-24:00:00|", Reason.FORMAT, 60),
        ("64=2026W011|", Reason.FORMAT, 64),
        ("40=3|", Reason.OUT_OF_RANGE, 40),
        ("453=1|448=a|452=2|", Reason.OUT_OF_RANGE, 452),
        ("453=2|448=a|11=a|", Reason.GROUP_COUNT, 453),
        ("453=1|448=a|448=b|", Reason.GROUP_COUNT, 453),
        ("453=1|452=1|448=a|", Reason.GROUP_ORDER, 452),
    ],
)
def test_an_invalid_message_names_its_reason_and_tag(text, reason, tag):
    with pytest.raises(Invalid) as raised:
        read(text)

    assert (raised.value.reason, raised.value.tag) == (reason, tag)


@pytest.mark.parametrize(
    "fields",
    [
        {"text": "a\x0135=5"},
        {"text": ""},
        {"text": "€"},
        {"price": 1.1},
        {"price": Decimal("NaN")},
        {"price": Decimal("1E+999999")},
        {"count": True},
        {"at": datetime(2026, 1, 1)},
        {"kind": "3"},
        {"parties": [Alias(name="x")]},
    ],
)
def test_a_value_that_fix_cannot_carry_is_refused_by_name(fields):
    with pytest.raises(ValueError, match=f"Everything.{next(iter(fields))}: "):
        LAYOUT.write(Everything(**{"text": "a"} | fields))


def test_a_price_is_never_written_with_an_exponent():
    assert LAYOUT.write(Everything(text="a", price=Decimal("1E+6"))) == "11=a\x0144=1000000\x01"


@pytest.mark.parametrize(
    ("hint", "field", "advice"),
    [
        (float, fix.tag(44), "use Decimal"),
        (dict[str, str], fix.tag(44), "cannot carry this type"),
        (str, "", "has no tag"),
        (str, fix.tag(554), "is a password"),
        (int, fix.tag(34), "belongs to the session"),
        (str, fix.tag(0), "positive integer"),
        (bytes, fix.tag(96), "need `length=`"),
        (list[str], fix.tag(453), "@fix.group"),
        (list[Party], fix.tag(448), "tag 448 twice"),
    ],
)
def test_a_mistake_in_a_class_says_what_to_do(hint, field, advice):
    with pytest.raises(DefinitionError, match=advice):
        fix.message("D")(type("Order", (), {"__annotations__": {"x": hint}, "x": field}))


def test_administrative_messages_cannot_be_declared():
    with pytest.raises(DefinitionError, match="administrative"):
        fix.message("A")


def test_a_handler_is_checked_for_determinism():
    with pytest.raises(DefinitionError, match="differs on each replica"):

        class Member(fix.Session):
            @fix.on(Everything)
            def take(self, message: Everything) -> None:
                time.perf_counter()


def test_handlers_that_conflict_are_refused():
    class Base(fix.Session):
        @fix.on(Everything)
        def take(self, message: Everything) -> None: ...

    class Twice(Base):
        @fix.on(Everything)
        def again(self, message: Everything) -> None: ...

    class Unmarked(Base):
        def take(self, message: Everything) -> None: ...

    class Marked(Base):
        @fix.on(Everything)
        def take(self, message: Everything) -> None: ...

    assert [*handlers_of(Marked)] == ["U1"] and App(actors=[Marked])
    with pytest.raises(DefinitionError, match="second handler for MsgType U1"):
        handlers_of(Twice)
    with pytest.raises(DefinitionError, match=r"needs @fix\.on too"):
        handlers_of(Unmarked)


def test_a_class_reads_the_sessions_times_but_never_writes_them():
    @fix.message("U1")
    class Stamped:
        sent: datetime = fix.tag(52)
        at: datetime = fix.tag(60, microseconds=True)

    layout, text = layout_of(Stamped), "20260302-09:30:00.123456"

    assert layout.write(read_message(layout, [(52, text), (60, text)])) == f"60={text}\x01"


def test_a_class_that_lists_what_it_ignores_refuses_other_tags():
    @fix.message("D", ignores=[60])
    class Strict:
        parties: list[Party] = fix.tag(453)

    known = [(35, "D"), (50, "DESK"), (453, "1"), (448, "x"), (60, "now")]

    assert len(read_message(layout_of(Strict), known).parties) == 1
    with pytest.raises(Invalid, match="not defined for this message type: tag 15"):
        read_message(layout_of(Strict), [*known, (15, "USD")])


def test_only_a_stored_build_may_receive_a_class_that_does_not_say_what_it_ignores():
    @fix.message("D")
    class Order:
        quantity: int = fix.tag(38)

    class Member(fix.Session):
        @fix.on(Order)
        def order(self, message: Order) -> None: ...

    with pytest.raises(DefinitionError, match=r"Member\.order would run without the FIX tags"):
        App(actors=[Member])
    with code_of_a_log(15):
        App(actors=[Member])
    assert read_message(layout_of(Order), [(38, "5"), (99, "1.25")]).quantity == 5


def test_a_release_without_the_c_can_load_these_sources_from_a_log(monkeypatch):
    monkeypatch.delattr(_native, "write_fix_body")
    spec = find_spec("leftfold.actors.fix.messages")
    archived = module_from_spec(spec)
    spec.loader.exec_module(archived)

    @archived.message("B")
    class News:
        headline: str = archived.tag(148)

    assert archived.layout_of(News).write(News(headline="Open")) == "148=Open\x01"
