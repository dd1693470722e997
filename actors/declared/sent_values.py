"""Refuses a message whose receiver would mistake one of its values for another.

Only an enum's value and a record's fields travel, and the receiver gives them the declared
class:

    def paint(self, color: Color, size: Size): ...
    shirt.paint(Size.SMALL, Color.BLUE)  # Swapped. If they are 1 and 2, both decode.

The arguments would arrive as two other members, without an error. So the sender decodes its own
message, and compares the result with what it was given. That is slow, but rarely needed. The
encoder in C accepts only the declared classes, so clients and handlers check only the messages
that it has declined.

A class's *shape* describes its declared types to C (shapes.py). `shape.deviations(message)` is a
quick search that returns a bit set. OTHER_VALUE says that a value may have another class than the
declared one, OTHER_ATTRIBUTE that a record has more than its fields, and LOCAL_TIME that a datetime
is not in UTC.
"""

from collections.abc import Callable
from enum import Enum
from functools import lru_cache
from numbers import Number

from msgspec import inspect

from ..codec.extended_codec import encoded_in_c, encoding_in_c
from ..codec.field_types import has_only_scalars
from ..codec.integers import (
    Encode,
    decoder,
    encode,
    encode_zoneless,
    output_form,
    request_form,
    sender_encoder,
)
from ..codec.json_input import type_info
from ..codec.records import CLASSES_MAX
from ..codec.subclasses import refuse_subclasses
from ..fields.constraints import all_members
from ..fields.models import may_lose_attributes, refuse_lost_attributes
from ..protocol.plain_text import shown
from .conversion import changes, mistake_of
from .definitions import LOCAL_TIME, OTHER_ATTRIBUTE, OTHER_VALUE
from .shapes import message_shape

_shape_of = lru_cache(CLASSES_MAX)(message_shape)
_decoder_of: Callable[[type], Callable[[bytes], object]] = lru_cache(CLASSES_MAX)(decoder)


@lru_cache(CLASSES_MAX)
def may_be_mistaken(cls: type) -> bool:
    """Return whether a message of this class declares an enum or a record."""
    if has_only_scalars(cls):
        return False
    _, *inner = all_members(type_info(cls))
    return any(isinstance(each.info, inspect.EnumType | inspect.DataclassType) for each in inner)


def encode_request(message: object) -> bytes:
    """Encode a client's command or query. Raises TypeError if an argument would arrive as something
    else."""
    return request_encoder(type(message))(message)


@lru_cache(CLASSES_MAX)
def request_encoder(cls: type) -> Encode:
    """Return a function that does what `encode_request` does, for the messages of one class."""
    if may_lose_attributes(cls):
        return _encode_without_losses
    if "__record_types__" in vars(cls) or may_be_mistaken(cls):
        encode_any = unless_exact(cls, sender_encoder(cls), _encode_checked_request)
        return encoding_in_c(cls, request_form, encode_any)
    return sender_encoder(cls)


def _encode_without_losses(message: object) -> bytes:
    refuse_lost_attributes(message)
    return _encode_checked_request(message)


def _encode_checked_request(message: object) -> bytes:
    refuse_subclasses(message)
    body = sender_encoder(type(message))(message)
    refuse_mistaken(message, body)
    return body


def unless_exact(cls: type, encode_unchecked: Encode, encode_checked: Encode) -> Encode:
    """Make an encoder that uses `encode_checked` only for a message that holds other classes than
    the declared ones. Most messages do not. Most have no local datetime either, and skip the search
    for one."""
    if not (shape := _shape_of(cls)):
        return encode_checked
    deviations_of = shape.deviations

    def encode_message(message: object) -> bytes:
        deviations = deviations_of(message)
        if deviations & OTHER_VALUE:
            return encode_checked(message)
        may_be_local = deviations & (LOCAL_TIME | OTHER_ATTRIBUTE)
        return encode_unchecked(message) if may_be_local else encode_zoneless(message)

    return encode_message


def refuse_mistaken(message: object, body: bytes, error: type[TypeError] = TypeError) -> None:
    """Raise if decoding the message's `body` would turn a value into an unrelated one."""
    cls = type(message)
    if not may_be_mistaken(cls):
        return
    if (shape := _shape_of(cls)) and not shape.deviations(message) & OTHER_VALUE:
        return
    try:
        decoded: object = _decoder_of(cls)(body)
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (its receiver refuses it, and says why)
        return
    for sent, received in changes(message, decoded):
        if problem := mistake_of(sent, received) or _loss_of_member(sent, received):
            raise error(f"in {cls.__qualname__}, {problem}")


def refuse_unreadable(box: object) -> None:
    """Raise TypeError if a reply whose class has no shape would not arrive, or would be mistaken.
    `box` is the message that wraps the reply."""
    if encoded_in_c(box, output_form):
        return
    try:
        decoded: object = _decoder_of(type(box))(encode(box, output_form))
    except ValueError as error:
        raise TypeError(str(error)) from None
    for sent, received in changes(box, decoded):
        if problem := mistake_of(sent, received):
            raise TypeError(problem)


def _loss_of_member(sent: object, received: object) -> str | None:
    """Describe an enum member that would arrive as a number, or return None. That happens when a
    member and a quantity are swapped."""
    if isinstance(sent, Enum) and not isinstance(sent, Number) and isinstance(received, Number):
        member = f"{type(sent).__name__}.{sent.name}"
        return f"{member} would arrive as the number {shown(received)}: pass its `value`"
    return None
