"""Tells an author why `except Rejected` has not caught a duplicate in a unique index.

The index is checked when the whole command ends, so that two actors can swap their values. The reason
of the rejection cannot say so: it is replicated, and meant for the app's users.
"""

import dis
from functools import lru_cache
from itertools import pairwise
from types import CodeType

from ..checks.notices.app_warnings import Place, running_handler, warn

LATE_REJECTION = "W215"


def explain_late_rejection() -> None:
    """Warn if the handler tries to catch this rejection. Call this before rejecting the running
    command for a duplicate."""
    code = getattr(running_handler(), "__code__", None)
    if code is not None and (line := _line_catching_rejections(code)):
        warn(
            LATE_REJECTION,
            "A unique index has rejected the whole command. It is checked when the command ends, "
            "so this `except` cannot catch that",
            "To go on after a duplicate, look for the value with `find` first",
            at=Place(code.co_filename, line),
        )


@lru_cache(256)
def _line_catching_rejections(code: CodeType) -> int | None:
    for step, following in pairwise(dis.get_instructions(code)):
        if step.argval == "Rejected" and following.opname == "CHECK_EXC_MATCH":
            return step.positions and step.positions.lineno
    return None
