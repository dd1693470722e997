"""Computes how many calls a handler may nest. The number is recorded with the build (one version of
the app), so it is the same on every replica, in a replay, in a test and in each tool.
stack_allowance.c enforces it."""

from .._native import STACK_CALLS_MIN
from ..protocol.rules import Rules
from .python_versions import RUNNING

REPLICA_FRAMES_ON_3_11 = 13
REPLICA_FRAMES = 11
"""The frames below a handler before cluster version 7: on Python 3.11, and on later ones."""


def calls_max(recursion_limit: int, writer_python: int | None, rules: Rules) -> int:
    """Return the depth of calls that a handler is allowed.

    That is the recursion limit with which the build first ran. Before cluster version 7, the
    replica's own frames counted toward the limit. A replay of such an entry subtracts the frames
    that a live replica had below most handlers, which depends on the minor version of the Python
    that wrote the entry.
    """
    limit = max(recursion_limit, STACK_CALLS_MIN)
    if rules.stack_allowance_fixed:
        return limit
    python = writer_python or RUNNING
    replica_frames = REPLICA_FRAMES_ON_3_11 if python == 11 else REPLICA_FRAMES
    return limit - replica_frames
