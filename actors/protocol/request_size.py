"""How large a request may be, in the same words for the machine and for every client."""

from ..limit_warnings import REQUEST_REMEDY
from ..limits import MESSAGE_BYTES_MAX
from .slot_layout import FRAME_BYTES_MAX, SMALL_FRAME_BYTES_MAX


def arguments_too_large(size: int, limit: int = MESSAGE_BYTES_MAX) -> str:
    """The machine replies with this text, so rewording it needs a rule."""
    return f"the arguments have {size} bytes, and {limit} are allowed: {REQUEST_REMEDY}"


def frame_too_large(length: int, body_bytes: int, frame_bytes_max: int) -> str:
    """Why a client does not send a frame. With large frames, it is the arguments that are limited."""
    if frame_bytes_max == FRAME_BYTES_MAX:
        return arguments_too_large(body_bytes)
    return f"the request has {length} bytes, and {frame_bytes_max} are allowed: {REQUEST_REMEDY}"


def batch_bytes(frame_bytes_max: int) -> int:
    """The size of leftfold's own batches. Larger ones would keep other requests waiting longer."""
    return min(frame_bytes_max, SMALL_FRAME_BYTES_MAX)
