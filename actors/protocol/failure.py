"""Why a command, timer or query failed: a stable code and a deterministic message.

The message contains no traceback and no memory addresses, since both differ between processes.
"""

import re
from enum import StrEnum
from types import WrapperDescriptorType
from typing import Any

from ..limits import NOTE_BYTES_MAX
from .entry_rules import RUNNING_ENTRY
from .plain_text import str_of

TEXT_MAX = 300
ADDRESS = re.compile(r"0x[0-9a-fA-F]+")


class Code(StrEnum):
    """The first word of a FAILED reply."""

    RAISED = "A101"  # the handler raised something other than Rejected
    REJECTED_LATE = "A102"  # Rejected after a send, an event or a timer
    REJECTED_INSIDE = "A103"  # Rejected by a timer's method or by the receiver of a send
    WRONG_REPLY = "A104"  # the reply is of a class that the command does not declare
    UNDECODABLE = "A105"  # one of the handler's events, timers or other messages has a wrong value
    REFUSED_CALL = "A110"  # the handler reached the clock, randomness, I/O or the like
    WRONG_VALUE = "A111"  # the handler left a value that does not fit the field's declared type
    ORPHANED = "A112"  # a post has returned to an actor that was deleted
    DROPPED = "A113"  # Rejected by the method of a timer, a result or a returned post
    # Codes that only quarantines use:
    LOST_STATE = "A106"  # the handler left a value that no snapshot can hold
    DIFFERENT = "A107"  # the actor's results diverged; all replicas now have the leader's state
    # the actor's results diverged; each replica keeps its own state of it
    DIFFERENT_STATES = "A108"
    # the actor was quarantined before the log had the rules of quarantines.py
    BEFORE_RULES = "A109"


class WrongReply(TypeError):
    """A handler returned a type that its command does not declare."""


class Undecodable(TypeError):
    """A message that was sent, emitted or put into a timer cannot be decoded again."""


class WrongValue(TypeError):
    """A handler left a value in the state that no snapshot can hold."""

    fields = frozenset[str]()
    """The names of the fields that lead to the value, if it was found after the handler had
    returned."""


class RefusedCall(BaseException):
    """A handler made a nondeterministic call. This is not an `Exception`, which a library might
    catch and retry forever.
    """

    line = ""
    """The call, with file and line. These may differ between replicas, so the message omits
    them.
    """


class ModuleChanged(RuntimeError):
    """A handler has left a change in the app's modules (module_watch/). It is raised after the handler
    has returned, so no handler can put its text, which names files, into a reply."""


def describe_error(error: BaseException) -> str:
    """Return the error's type and message, truncated, and without memory addresses."""
    if isinstance(error, RecursionError):
        # Its message depends on which call hit the limit, and so on the machine's own stack depth.
        return type(error).__name__
    text = str_of(error)
    if len(text) > TEXT_MAX:
        text = text[:TEXT_MAX] + "..."
    return f"{type(error).__name__}: {ADDRESS.sub('0x', text)}"


def reason_of(rejected: Any) -> object:
    """Return the reason of a `Rejected`. A subclass with its own `__init__` may not have set one.
    The result is then the exception itself, whose text serves as the reason, or the name of its
    class if that text must stay hidden."""
    reason = _given_reason(rejected)
    return rejected.__class__.__name__ if reason is rejected and _hides_text(rejected) else reason


def _given_reason(rejected: Any) -> object:
    """Return the exception's `reason`, or the exception itself if it has none."""
    try:
        return rejected.reason
    except Exception:  # noqa: BLE001 (it may be a property of the application)
        return rejected


def _hides_text(rejected: object) -> bool:
    """Return whether this exception's text must not reach the client. A class with its own
    `__init__` but no `__str__` gets Python's default text, which shows the constructor's arguments.
    Those may be private."""
    cls: Any = type(rejected)
    has_own_arguments = not isinstance(cls.__init__, WrapperDescriptorType)
    has_own_text = not isinstance(cls.__str__, WrapperDescriptorType)
    return has_own_arguments and not has_own_text and RUNNING_ENTRY.rules.error_arguments_hidden


def supply_reason(rejected: BaseException) -> None:
    """Give a `Rejected` whose `__init__` has set no reason, such as a dataclass, the text of its
    `__str__` as the reason, or else the name of its class."""
    if _given_reason(rejected) is rejected:
        text = "" if _hides_text(rejected) else str_of(rejected)
        vars(rejected)["reason"] = text or type(rejected).__name__


def encoded_text(text: object, bytes_max: int) -> bytes:
    """Encode a string for a reply: UTF-8, truncated to `bytes_max` at a character boundary. A
    truncated string ends with a note that names the limit, unless the note would take more than
    half of the room."""
    encoded = str_of(text).encode("utf-8", "backslashreplace")
    if len(encoded) <= bytes_max:
        return encoded
    note = b"... (cut at %d bytes)" % bytes_max
    if not RUNNING_ENTRY.rules.limits_named or bytes_max < 2 * len(note):
        note = b""
    return encoded[: bytes_max - len(note)].decode("utf-8", "ignore").encode() + note


def shortened(text: str) -> str:
    """Truncate an error message to the length that the state stores."""
    return encoded_text(text, NOTE_BYTES_MAX).decode()
