"""Decides which Python version's behavior a log entry gets, and whether the running Python has been
tested.

Python versions differ in the rounding of `sum`, and in how some functions read a set. A replay must
give an entry's original results on any Python. From cluster version 7 on, `sum` is that of Python
3.14, and a set is sorted however it is read. Older entries keep the results of the Python that
wrote them. Versions are minor numbers: 12 is 3.12.
"""

import sys

from .. import _native
from .._native import PYTHON_MINOR
from ..protocol.rules import Rules

RUNNING = sys.version_info.minor
READS_SET_TABLES = 13
"""The first Python version in which `list(a_set)` bypasses the set's iterator."""


def sum_of(version: int) -> int:
    """Return the flag of the call mode (handler_calls.py) with which `sum` behaves as in this
    version."""
    if version < 12:
        return _native.SUM_3_11
    return _native.SUM_3_12 if version < 14 else _native.SUM_3_14


def call_mode(rules: Rules, writer: int | None) -> int:
    """Return the flags of the call mode that hide the differences between Pythons. `writer` is the
    version that wrote the entry. If that is unknown, the running Python stands in, as it did in the
    releases that wrote such entries."""
    if rules.pythons_agree:
        wanted, sets = _native.SUM_3_14, 0
    else:
        writer = writer or RUNNING
        wanted, sets = sum_of(writer), _native.TABLE_ORDER if writer >= READS_SET_TABLES else 0
    # The built-in `sum` needs no diversion if this Python is known to give the wanted results.
    is_built_in = wanted == sum_of(RUNNING) and RUNNING <= PYTHON_MINOR
    return sets | (0 if is_built_in else wanted)


def untested() -> str:
    """Return a warning if this Python is newer than the one that leftfold was tested on, or else
    ""."""
    if RUNNING <= PYTHON_MINOR:
        return ""
    return (
        f"Python 3.{RUNNING} is newer than the one that this release of leftfold was tested on "
        f"(3.{PYTHON_MINOR}), and may compute different results: use that one, or upgrade leftfold."
    )
