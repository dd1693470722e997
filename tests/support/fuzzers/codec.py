"""The message codec: whatever C reads or writes, msgspec reads or writes the same.

An input is a byte that chooses a class, and the body of a message or a list of them. The marks of
default values must change nothing that either of the two reads.
"""

from contextlib import nullcontext, suppress

import msgspec

from fuzzers.sample_app import MESSAGES, TRADE, Traded
from leftfold.actors._native import mark_defaults, marked_names
from leftfold.actors.codec.integers import decoder
from leftfold.actors.codec.message_codec import codec_for
from leftfold.actors.schema.routes import encode_body

SAMPLES = [Traded(*TRADE), *(message for _, message in MESSAGES)]
CLASSES = list(dict.fromkeys(map(type, SAMPLES)))
CODECS = [(codec_for(cls), decoder(cls)) for cls in CLASSES]
LIST_OF_TWO = b"\x92"
decode_entries = msgspec.msgpack.Decoder(dict[str, msgspec.Raw]).decode


def seeds():
    for message in SAMPLES:
        choice = bytes([CLASSES.index(type(message))])
        yield choice + encode_body(message)
        yield choice + LIST_OF_TWO + encode_body(message) * 2
        yield choice + with_all_marked(encode_body(message))


def with_all_marked(body):
    entries = decode_entries(body).items()
    defaults = tuple(msgspec.msgpack.encode(name) + bytes(value) for name, value in entries)
    return mark_defaults(body, defaults, -1)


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
    check_marks(body)


def check_marks(body):
    try:
        entries = decode_entries(body)
    except ValueError, RecursionError, msgspec.DecodeError:
        with suppress(ValueError):
            marked_names(body)
        with suppress(ValueError):
            mark_defaults(body, (body[1:],), 1)
        return
    marked = with_all_marked(body)
    assert decode_entries(marked) == entries
    assert marked_names(body) <= marked_names(marked) <= entries.keys()
