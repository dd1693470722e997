"""Why a command, timer or query failed: a stable code, and a text that is the same on every
replica.

The text never holds a traceback, and memory addresses in it are removed, because both differ
between processes.
"""

import re
from enum import StrEnum

from ..limits import NOTE_BYTES_MAX

TEXT_MAX = 300
ADDRESS = re.compile(r"0x[0-9a-fA-F]+")


class Code(StrEnum):
    """The first word of a FAILED reply."""

    RAISED = "A101"  # the handler raised something other than Rejected
    REJECTED_LATE = "A102"  # Rejected after a send, an event or a timer
    REJECTED_INSIDE = "A103"  # Rejected by a timer's method or by the receiver of a send
    WRONG_REPLY = "A104"  # the reply is of a class that the command does not promise
    UNDECODABLE = "A105"  # a message it sent, or put into a timer, holds a wrong value
    REFUSED_CALL = "A110"  # the handler reached the clock, randomness, I/O or the like
    WRONG_VALUE = "A111"  # it left a value in the state that does not fit the declared type
    ORPHANED = "A112"  # a post has returned to an actor that was deleted
    # Codes of quarantines alone:
    LOST_STATE = "A106"  # the handler left a value that no snapshot can hold
    DIFFERENT = "A107"  # it came to different results on the replicas; all have the leader's state
    DIFFERENT_STATES = "A108"  # the same, and each replica has its own state of the actor
    BEFORE_RULES = "A109"  # it was quarantined before the log had the rules of quarantines.py


class WrongReply(TypeError):
    """A handler returned something that its command does not promise."""


class Undecodable(TypeError):
    """A message that was sent, or put into a timer, cannot be decoded again."""


class WrongValue(TypeError):
    """A handler left a value in the state that no snapshot can hold."""


class RefusedCall(BaseException):
    """A handler reached something that differs between replicas. It is no `Exception`, which a
    library might catch to try again, for ever."""

    line = ""
    """The call, with file and line. They may differ between replicas, so the text lacks them."""


def describe_error(error: BaseException) -> str:
    """The error's type and text, shortened, without addresses."""
    if isinstance(error, RecursionError):
        # What it says depends on which call met the limit, and so on how deep the machine itself
        # stands.
        return type(error).__name__
    try:
        text = str(error)
    except Exception:  # noqa: BLE001
        # Its __str__ is the application's and may fail as well.
        text = "(no text)"
    if len(text) > TEXT_MAX:
        text = text[:TEXT_MAX] + "..."
    return f"{type(error).__name__}: {ADDRESS.sub('0x', text)}"


def encoded_text(text: object, bytes_max: int) -> bytes:
    """A text for a reply: UTF-8, cut to so many bytes between two characters."""
    found = str(text).encode("utf-8", "backslashreplace")
    return found[:bytes_max].decode("utf-8", "ignore").encode()


def shortened(text: str) -> str:
    """As much of a text as the state keeps of an error."""
    return encoded_text(text, NOTE_BYTES_MAX).decode()
