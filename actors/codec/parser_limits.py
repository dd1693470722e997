"""Names the limits that Python and msgspec put on a message, whose own errors give no number.

`too_deep` is for a sender, and must not reach a command's reply, since it depends on the process.
The other texts may appear in replies, and so must be the same on every replica.
"""

import sys

from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.failure import TEXT_MAX, describe_error
from ..protocol.plain_text import str_of

INTEGER_DIGITS_MAX = 4_300
"""The most digits of an integer in JSON. This is msgspec's limit, which cannot be changed."""
RECURSION_LIMIT = "calls and messages must have well under 1,000 levels, unless the app raises the recursion limit"


def too_deep() -> str:
    """Return what a RecursionError means when a message is encoded or decoded."""
    return f"nested too deeply: a message must have well under {sys.getrecursionlimit():,} levels"


def with_digit_limit(error: str) -> str:
    """Return the text of an error from reading JSON, with the limit if an integer has exceeded
    it."""
    if "Integer value out of range" not in error:
        return error
    return f"{error} (an integer has at most {INTEGER_DIGITS_MAX:,} digits in JSON)"


def describe_with_limit(error: BaseException) -> str:
    """Describe an error as `describe_error` does, and add the number of a limit that has caused the
    error or cut its text. Use this only for requests and handlers, since it asks the rules of the
    running entry."""
    text = describe_error(error)
    if not RUNNING_ENTRY.rules.limits_named:
        return text
    if isinstance(error, RecursionError):
        return f"{text}: {RECURSION_LIMIT}"
    if len(str_of(error)) > TEXT_MAX:
        return f"{text} (cut at {TEXT_MAX} characters)"
    return with_digit_limit(text)
