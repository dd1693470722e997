"""How many calls a handler may nest. The number belongs to the build, so it is the same on every
replica, in a replay, in a test and in each tool. stack_allowance.c enforces it.
"""

from .._native import STACK_CALLS_MIN
from ..protocol.rules import Rules
from .python_versions import RUNNING


def calls_max(recursion_limit: int, writer_python: int | None, rules: Rules) -> int:
    """The recursion limit with which the build first ran. Entries of older cluster versions get
    what a live replica left of it for most commands."""
    limit = max(recursion_limit, STACK_CALLS_MIN)
    if rules.stack_allowance_fixed:
        return limit
    return limit - (13 if (writer_python or RUNNING) == 11 else 11)
