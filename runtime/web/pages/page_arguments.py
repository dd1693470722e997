"""Turns the body of a page's command or query into one that a Python caller could have sent.

Guarantees: if a class in the message has code of its own, the cluster gets only what the constructors
have built (actors/fields/arguments.py). A field that this build lacks then fails the request, since it
would be lost here. A body with a local time is built in the same way, so that the cluster decides whether
its handler gets UTC (actors/codec/datetimes.py).
Any other body passes unchanged, and the cluster checks its types.
"""

import re
from functools import lru_cache

import msgspec
from msgspec.inspect import DateTimeType

from ....actors.codec.extended_codec import is_read_by_c
from ....actors.codec.integers import decode_any, encode_sorted
from ....actors.codec.json_input import type_info
from ....actors.codec.records import CLASSES_MAX, holds_any
from ....actors.errors import Rejected
from ....actors.fields.arguments import built_from_msgpack, unknown_argument
from ....actors.fields.constraints import all_members
from ....actors.fields.constructors import needs_constructors
from ....actors.limits import OUTSIDE_BYTES_MAX, Limits
from ....actors.protocol.failure import WrongReply, describe_error, encoded_text
from ....actors.protocol.slot_layout import COMMAND, Status
from ....actors.replies.rejections import encode_rejection
from ....actors.schema.extreme_numbers import extreme_number, may_be_extreme
from ....actors.schema.routes import Route
from ....actors.system_messages.web_requests import Outcome
from ...client.default_marks import with_omissions_marked
from ..wire.browser_protocol import Frame

REASON_BYTES_MAX = Limits().reason_bytes_max
TOO_LARGE = "the request is too large"
UTC_OFFSET = re.compile(rb":\d\d(\.\d+)?[+-]\d\d")
"""Matches the UTC offset of a datetime. A page sends a datetime as text, and a replica's decoder
would keep its offset."""
Checked = tuple[Route, Frame | Outcome]
"""A result of `checked_frame`, with the route for which it holds."""


def needs_check(route: Route) -> bool:
    """Return whether `checked_frame` may have to visit each value of a request on this route."""
    cls = route.message
    return needs_constructors(cls) or holds_any(cls) or may_be_extreme(cls) or _holds_datetimes(cls)


def checked_frames(requests: list[tuple[Route, Frame]], bytes_max: int) -> dict[Frame, Checked]:
    """The result of `checked_frame` for each. It may run in a thread."""
    return {frame: (route, checked_frame(route, frame, bytes_max)) for route, frame in requests}


def checked_frame(route: Route, frame: Frame, bytes_max: int) -> Frame | Outcome:
    """Return the request to pass on, or the outcome with which it fails.

    A message that has to be constructed is encoded anew. Any other message passes unchanged, after
    a check for extreme numbers if its types allow them. `holds_any` means that it declares `Any`.
    """
    may_have_local_time = _holds_datetimes(route.message) and UTC_OFFSET.search(frame.body)
    if may_have_local_time or needs_constructors(route.message) or holds_any(route.message):
        try:
            return _constructed(route, frame, bytes_max)
        except Rejected as error:
            return rejected(error)
        except Exception as error:  # noqa: BLE001 (a constructor may raise anything)
            return _refused(describe_error(error))
    if may_be_extreme(route.message):
        try:
            message = route.decoder(frame.version)(frame.body)
        except Exception:  # noqa: BLE001 (the cluster refuses it, with the reason)
            return frame
        if reason := extreme_number(message):
            return _refused(reason)
    return frame


@lru_cache(CLASSES_MAX)
def _holds_datetimes(cls: type) -> bool:
    return any(isinstance(member.info, DateTimeType) for member in all_members(type_info(cls)))


def _constructed(route: Route, frame: Frame, bytes_max: int) -> Frame | Outcome:
    """Build the frame's message with its constructors, and return a frame with that message in the
    current version of its class. Raises whatever the decoder or a constructor raises."""
    versions, version, body = route.versions, frame.version, frame.body
    if reason := versions.refusal(version):
        return _refused(reason)
    is_current = version == versions.current
    data = decode_any(body if is_current else versions.lift_body(version, body))
    # An upcaster may leave former fields behind.
    message = built_from_msgpack(data, route.message, allows_unknown=not is_current)
    # The decoder in C accepts neither unknown fields nor extreme numbers. So a body that it can
    # read needs no search for them, here or below.
    may_have_unknown = is_current and not is_read_by_c(route.message, body)
    if may_have_unknown and (unknown := unknown_argument(data, route.message)):
        raise msgspec.ValidationError(
            f"{route.message.__qualname__} has no field {unknown.dotted_name} in the web server's "
            "build of the app"
        )
    body = encode_sorted(message)
    if not is_read_by_c(route.message, body) and (reason := extreme_number(message)):
        return _refused(reason)
    body = with_omissions_marked(message, body, data)
    if COMMAND.size + len(frame.key) + len(body) > bytes_max:  # Defaults have made it larger.
        return _refused(TOO_LARGE)
    return frame._replace(version=versions.current, body=body)


def rejected(error: Rejected) -> Outcome:
    """The outcome of a request that a constructor has rejected, as if its handler had."""
    try:
        body = encode_rejection(error, REASON_BYTES_MAX, OUTSIDE_BYTES_MAX, is_exact=True)
    except WrongReply as wrong:
        return Outcome(Status.FAILED, 0, 0, encoded_text(describe_error(wrong), REASON_BYTES_MAX))
    return Outcome(Status.REJECTED, 0, 0, body)


def _refused(reason: str) -> Outcome:
    """The outcome of a request that is not valid."""
    return Outcome(Status.BAD_REQUEST, 0, 0, encoded_text(reason, REASON_BYTES_MAX))
