"""FIX's C splits, checks, reads and writes any bytes exactly as its Python reference does.

An input is used as a stream, as the body of a well-framed message, and as values to write. The byte
0xFE stands for 10,000 others, so that short inputs reach the limit on a message's size.
"""

from contextlib import nullcontext, suppress
from decimal import Decimal, InvalidOperation

from fix_engines import comparison
from fix_engines.comparison import Everything, compare_call, compare_stream, compare_writing

from leftfold.actors.fix.values import SOH

FILLER, FILLERS_MAX = b"\xfe", 7
BODIES = [
    "35=U1|57=FX|52=20161231-23:59:60|11=Zürich|1=-5|2=N|44=-1.10|40=2|5001=3|5002=a|b|",
    "35=U1|11=a|60=20240229-03:04:05.123456789|61=99991231-23:59:59.9|64=20260102|",
    "35=U1|453=2|448=a|802=2|3=1|4=||5=x|3=2|4=ab|452=11|448=b|447=D|11=c|",
    "35=U2|11=a|453=1|448=a|452=1|93=2|89=||||",
    "35=U1|11=\xfe\xfe|58=\xfe|",
    "35=0|44=1E+6|44=.5|1=999999999999999999|-1=0|x=1|y|",
]


def seeds():
    for text in BODIES:
        body = text.replace("|", SOH).encode("latin-1")
        yield body
        yield framed(body) * 2
    yield b"8=FIX.4.4\x019=30001\x0135=D\x0134=2\x01\xfe"
    yield b"8=FIX.4.4\x019=5\x0135=D\xfe\xfe\xfe\x0110=000\x01"


def checker():
    return nullcontext(check)


def framed(body):
    start = b"8=FIX.4.4\x019=%d\x01%b" % (len(body), body)
    return b"%b10=%03d\x01" % (start, sum(start) % 256)


def check(data):
    stream = data.replace(FILLER, b"x" * 10_000, FILLERS_MAX)
    step = 1 + len(data) % 31 + len(stream) // 16
    frames = compare_stream([stream, framed(stream)])
    compare_stream(stream[at : at + step] for at in range(0, len(stream), step))
    for frame in frames[-2:]:
        comparison.compare_fields(frame.fields)

    text = data.decode("latin-1")
    for field in text.split(SOH)[-3:]:
        check_value(field.rpartition("=")[2])
    time_ns = int.from_bytes(data[:8], signed=True)
    first_sent_ns = int.from_bytes(data[-8:], signed=True) if len(data) & 1 else None
    header = text[:2], abs(time_ns) // 2, text[2:5], text[5:9]
    compare_call("frame", *header, time_ns, text, first_sent_ns, bool(len(data) & 2))


def check_value(text):
    comparison.compare_value(text)
    compare_writing(Everything(text=text.encode("latin-1").decode(errors="replace")))
    with suppress(InvalidOperation):
        compare_writing(Everything(text="a", price=Decimal(text)))
