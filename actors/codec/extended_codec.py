"""Gives C a second try at the messages that hold models, `Any` or datetimes.

The loops that run commands in C *decline* a message that is large, that has a datetime outside of
UTC, or that is itself a pydantic model: they leave it to Python. For models, `Any` and datetimes,
the checks in Python would then cost many times as much as the encoding. So the encoders and
decoders of such messages first call the codec in C again, through methods that support these cases.

C takes only the declared classes and ordinary numbers, so what it reads or writes needs no further
check. Python gets whatever C still declines, and names what is wrong with it.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any

from .. import _native
from ..protocol.entry_rules import RUNNING_ENTRY
from .datetimes import Form, read_local, with_offset, with_offset_as_decoded
from .declared_types import may_hold_datetimes
from .message_codec import codec_for, model_codec
from .records import CLASSES_MAX, holds_any, holds_models, is_model

FormOf = Callable[[type], Form | None]
"""A function that chooses how to encode the local datetimes in a value of a class (datetimes.py).
If it returns None, they are written as UTC."""


@lru_cache(CLASSES_MAX)
def extended_codec(cls: Any) -> _native.MessageCodec | None:
    """Return the C codec of a message class that holds models, `Any` or datetimes. Return None for
    any other class, or if C cannot handle the class."""
    if not isinstance(cls, type) or "__message_id__" not in vars(cls):
        return None
    try:
        if not (holds_models(cls) or holds_any(cls) or may_hold_datetimes(cls)):
            return None
        return model_codec(cls) if is_model(cls) else codec_for(cls)
    except NameError:  # A field's type is not defined yet.
        return None


def encoded_in_c(message: object, form_of: FormOf, *, converts: bool = False) -> bytes | None:
    """Encode a message, or return None if C declines it. With `converts`, the bytes are those of
    its decoded copy, in which an integer has become the declared float or Decimal."""
    cls = type(message)
    if (codec := extended_codec(cls)) is None:
        return None
    form = form_of(cls)
    if converts and form is with_offset:
        form = with_offset_as_decoded
    return codec.encode_with(message, form, converts)


def is_read_by_c(cls: type, body: bytes) -> bool:
    """Tell whether C decodes a body, which then has neither unknown fields nor extreme numbers."""
    codec = extended_codec(cls)
    return codec is not None and codec.decode_with(body, read_local) is not None


def encoding_in_c(
    cls: type, form_of: FormOf, otherwise: Callable[[object], bytes]
) -> Callable[[object], bytes]:
    """Return an encoder for the messages of one class that tries C, and then `otherwise`."""
    if (codec := extended_codec(cls)) is None:
        return otherwise
    encode_with = codec.encode_with
    return lambda message: encode_with(message, form_of(cls), False) or otherwise(message)


def decoding_in_c(cls: type, otherwise: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
    """Return a decoder for the messages of one class that tries C, and then `otherwise`."""
    if (codec := extended_codec(cls)) is None:
        return otherwise
    decode_with = codec.decode_with

    def decode(body: bytes) -> Any:
        message = decode_with(body, read_local if RUNNING_ENTRY.keeps_zones else None)
        return otherwise(body) if message is None else message

    return decode
