"""The message codec: whatever C reads or writes, msgspec reads or writes the same.

An input is a byte that chooses a class, and the body of a message or a list of them.
"""

from contextlib import nullcontext

import msgspec

from fuzzers.sample_app import MESSAGES, TRADE, Traded
from leftfold.actors.codec.integers import decoder
from leftfold.actors.codec.message_codec import codec_for
from leftfold.actors.schema.routes import encode_body

SAMPLES = [Traded(*TRADE), *(message for _, message in MESSAGES)]
CLASSES = list(dict.fromkeys(map(type, SAMPLES)))
CODECS = [(codec_for(cls), decoder(cls)) for cls in CLASSES]
LIST_OF_TWO = b"\x92"


def seeds():
    for message in SAMPLES:
        choice = bytes([CLASSES.index(type(message))])
        yield choice + encode_body(message)
        yield choice + LIST_OF_TWO + encode_body(message) * 2


def checker():
    return nullcontext(check)


def check(data):
    codec, decode = CODECS[int.from_bytes(data[:1]) % len(CODECS)]
    body = data[1:]
    codec.decode_all(body)
    message = codec.decode(body)
    if message is not None:
        assert repr(message) == repr(decode(body))
        assert codec.encode(message) in (None, msgspec.msgpack.encode(message))
