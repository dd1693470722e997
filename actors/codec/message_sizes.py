"""Chooses the size limit of a message, and words the refusal of a request that is too large. The
state machine and every client use the same words."""

from ..checks.notices.limit_warnings import REQUEST_REMEDY
from ..limits import MESSAGE_BYTES_MAX, OUTSIDE_BYTES_MAX
from ..protocol.rules import Rules
from ..protocol.slot_layout import FRAME_BYTES_MAX, SMALL_FRAME_BYTES_MAX


def outside_bytes_max(rules: Rules) -> int:
    """Return the limit for an effect, its result, a post or an imported command."""
    return MESSAGE_BYTES_MAX if rules.messages_enlarged else OUTSIDE_BYTES_MAX


def arguments_too_large(size: int, limit: int = MESSAGE_BYTES_MAX) -> str:
    """Word the refusal of large arguments. The machine replies with this text, so rewording it
    needs a new cluster version (protocol/rules.py)."""
    return f"the arguments have {size} bytes, and {limit} are allowed: {REQUEST_REMEDY}"


def frame_too_large(length: int, body_bytes: int, frame_bytes_max: int) -> str:
    """Word a client's refusal to send a request that is too long for a frame. If the cluster allows
    large frames, the text names the limit on the arguments instead."""
    if frame_bytes_max == FRAME_BYTES_MAX:
        return arguments_too_large(body_bytes)
    return f"the request has {length} bytes, and {frame_bytes_max} are allowed: {REQUEST_REMEDY}"


def batch_bytes(frame_bytes_max: int) -> int:
    """Return the size of leftfold's own batches. Larger ones would keep other requests waiting
    longer."""
    return min(frame_bytes_max, SMALL_FRAME_BYTES_MAX)
