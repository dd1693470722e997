"""The body of a REJECTED reply: the reason, and for a subclass of `Rejected` its *details*.

    reason in UTF-8 │ 0xFF │ msgpack: [the names of the class and of its bases, its fields by name]

No UTF-8 text holds that byte. Gateways and web servers cut the details off for clients that have
not asked for them, so clients of older releases get the reason alone. replies/rejections.py
converts between details and exceptions.
"""

from typing import NamedTuple

import msgspec

DETAILS_FOLLOW = b"\xff"


class Details(NamedTuple):
    """The subclass of `Rejected` that was raised, and the values of its fields."""

    names: list[str]
    """The names of the class and of its bases, the class first."""
    fields: dict[str, msgspec.Raw]


_decode = msgspec.msgpack.Decoder(Details).decode


def reason_in(body: bytes) -> str:
    """Return the text in the body of any reply whose status is not OK."""
    return without_details(body).decode(errors="replace")


def without_details(body: bytes) -> bytes:
    """Cut the details off the body of a REJECTED reply, as older releases expect."""
    return body.partition(DETAILS_FOLLOW)[0]


def details_in(body: bytes) -> Details | None:
    """Return the details in the body of a REJECTED reply, or None for a plain `Rejected`."""
    try:
        details = _decode(body.partition(DETAILS_FOLLOW)[2])
    except msgspec.DecodeError:
        return None
    return details if details.names else None
