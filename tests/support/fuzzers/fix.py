"""FIX: how bytes are split changes no message, and a session survives any fields.

An input is used twice: as a stream, and as the type and the fields of a well-framed message.
"""

from contextlib import nullcontext
from functools import partial

from leftfold import Folded
from leftfold.actors import fx
from leftfold.actors.fix.values import SOH
from leftfold.runtime.fix.testing import VENUE, FixMember
from leftfold.runtime.fix.wire import Parser, frame

MEMBER = "BANK"
ORDER = "55=EUR/USD|54=1|60=20231114-22:13:20.123|38=1000000|"
MESSAGES = {
    "D": f"11=a|{ORDER}40=2|44=1.0850|59=1|453=1|448=x|447=D|452=3|",
    "G": f"11=b|41=a|{ORDER}40=2|44=1.09|",
    "F": f"11=c|41=b|{ORDER}",
    "V": "262=m|263=1|264=0|267=2|269=0|269=1|146=1|55=EUR/USD|",
    "R": "131=q|146=1|55=EUR/USD|38=1000000|64=20231116|",
    "0": "",
    "1": "112=t|",
    "2": "7=1|16=0|",
    "3": "45=1|354=3|355=a|b|",
    "4": "36=9|123=Y|",
    "5": "58=bye|",
    "A": "98=0|108=30|141=Y|",
}
MOVE_THE_NUMBERS = ("4", "5", "A")
RESEND_REQUEST = f"{SOH}35=2{SOH}".encode()


def seeds():
    for kind, fields in MESSAGES.items():
        body = fields.replace("|", SOH)
        yield f"{kind}{SOH}{body}".encode()
        yield frame(kind, 2, MEMBER, VENUE, 0, body)


def checker():
    return nullcontext(partial(check, FixMember(Folded(fx.app, strict=False), MEMBER)))


def parsed(pieces):
    parser = Parser()
    messages = [message for piece in pieces for message in parser.feed(piece)]
    return [(message.fields, str(message.fault)) for message in messages if message]


def check(member, data):
    step = 1 + len(data) % 31
    assert parsed([data]) == parsed(data[at : at + step] for at in range(0, len(data), step))

    if not member.is_logged_on:
        member.log_on(reset=True)
    kind, _, body = data.decode("latin-1").partition(SOH)
    connection = member._connection
    message = frame(kind, member._next_out, MEMBER, VENUE, connection.fold.time_ns, body)
    member._next_out += 1
    written = connection.exchange(message)
    assert not connection.failures, connection.failures
    assert all(each and not each.fault for each in Parser().feed(written)), written
    if kind in MOVE_THE_NUMBERS or RESEND_REQUEST in written:
        member.disconnect()
