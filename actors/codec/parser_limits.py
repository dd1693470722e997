"""Names the limits that Python and msgspec put on a message, whose own errors give no number.

These texts are for a sender, before its request is in the log. They must not reach a command's reply.
"""

import sys

INTEGER_DIGITS_MAX = 4_300
"""In JSON. This is msgspec's limit, which cannot be changed."""


def too_deep() -> str:
    """What a RecursionError means when a message is encoded or decoded."""
    return f"nested too deeply: a message must have well under {sys.getrecursionlimit():,} levels"


def with_digit_limit(error: str) -> str:
    """The text of an error from reading JSON, with the limit if an integer has exceeded it."""
    if "Integer value out of range" not in error:
        return error
    return f"{error} (an integer has at most {INTEGER_DIGITS_MAX:,} digits in JSON)"
