"""Checks that FIX's C does what its Python does: the same values, the same bytes and the same errors.

Reading is compared with reference.py, and writing with `Layout.write` as it runs without C.
"""

from datetime import date, datetime
from decimal import Decimal
from enum import IntEnum
from typing import Literal
from unittest.mock import patch

from leftfold import fix
from leftfold.actors import _native
from leftfold.actors.fix import messages
from leftfold.actors.fix.messages import layout_of
from leftfold.actors.fix.records import BODY_BYTES_MAX
from leftfold.actors.fix.values import Invalid
from leftfold.runtime.fix import wire

from . import reference


class Role(IntEnum):
    FIRM = 1
    TRADER = 11


@fix.group
class Blob:
    data: bytes = fix.tag(4, length=3)
    note: str = fix.tag(5, default="")


@fix.group
class Party:
    id: str = fix.tag(448)
    blobs: list[Blob] = fix.tag(802, default=[])
    role: Role | None = fix.tag(452, default=None)


@fix.message("U1")
class Everything:
    text: str = fix.tag(11)
    parties: list[Party] = fix.tag(453, default=[])
    count: int | None = fix.tag(1, default=None)
    flag: bool | None = fix.tag(2, default=None)
    price: Decimal | None = fix.tag(44, default=None)
    at: datetime | None = fix.tag(60, default=None)
    precisely_at: datetime | None = fix.tag(61, default=None, microseconds=True)
    day: date | None = fix.tag(64, default=None)
    kind: Literal["1", "2"] | None = fix.tag(40, default=None)
    data: bytes = fix.tag(5002, length=5001, default=b"")
    desk: str = fix.tag(57, default="")
    sent: datetime | None = fix.tag(52, default=None)


@fix.message("U2", ignores=[11])
class Strict:
    parties: list[Party] = fix.tag(453)


LAYOUTS = layout_of(Everything), layout_of(Strict)
DATA_TAGS = wire.DATA_TAGS | LAYOUTS[0].data_tags()
KINDS = str, bytes, int, bool, Decimal, date, datetime


def outcome(function, *arguments):
    """What a call returns or raises, so that even 1.0 differs from 1.00."""
    try:
        return repr(function(*arguments))
    except Invalid as invalid:
        return invalid.reason, invalid.tag
    except ValueError:
        return ValueError


def compare_call(name, *arguments):
    expected = outcome(getattr(reference, name), *arguments)
    assert outcome(getattr(wire, name), *arguments) == expected, (name, arguments)


def compare_stream(reads):
    """Returns the frames of the stream."""
    ours, expected, frames = wire.Parser(DATA_TAGS), reference.Parser(DATA_TAGS), []
    for data in reads:
        fed = ours.feed(data)
        assert repr(fed) == repr([*expected.feed(data)])
        assert ours._unread.decode("latin-1") == expected._unread
        frames += filter(None, fed)
    return frames


def compare_value(text):
    for kind in KINDS:
        compare_call("read_value", kind, text)


def compare_fields(fields):
    """Check and read them as each class, and write what was read."""
    compare_call("check_order", fields)
    for layout in LAYOUTS:
        compare_call("read_message", layout, fields)
        try:
            message = wire.read_message(layout, fields)
        except Invalid:
            continue
        compare_writing(message)


def compare_writing(message):
    """C must write every message that can be sent, and no other."""
    layout = layout_of(type(message))
    with patch.object(messages, "_write_body", None):
        try:
            expected = layout.write(message)
        except ValueError:
            expected = None
    written = _native.write_fix_body(layout, message)
    assert written == expected or (written is None and len(expected) > BODY_BYTES_MAX), message
