"""Which Python's results an entry gets, and whether the running one has been tested.

From cluster version 7 on, `sum` is that of Python 3.14, and a set is sorted however it is read. Older
entries keep the results of the Python that wrote them. Versions are minor numbers: 12 is 3.12.
"""

import sys

from .. import _native
from .._native import PYTHON_MINOR
from ..protocol.rules import Rules

RUNNING = sys.version_info.minor
READS_SET_TABLES = 13
"""The first Python version in which `list(a_set)` bypasses the set's iterator."""


def sum_of(version: int) -> int:
    """The call mode in which `sum` gives the results of this version."""
    if version < 12:
        return _native.SUM_3_11
    return _native.SUM_3_12 if version < 14 else _native.SUM_3_14


def call_mode(rules: Rules, writer: int | None) -> int:
    """The bits of a call mode that hide the differences between Pythons. An unknown writer is
    taken to be the running Python, as it was by the releases that wrote such entries."""
    if rules.pythons_agree:
        wanted, sets = _native.SUM_3_14, 0
    else:
        writer = writer or RUNNING
        wanted, sets = sum_of(writer), _native.TABLE_ORDER if writer >= READS_SET_TABLES else 0
    is_built_in = wanted == sum_of(RUNNING) and RUNNING <= PYTHON_MINOR
    return sets | (0 if is_built_in else wanted)


def untested() -> str:
    """A warning if this Python is newer than the one that leftfold was tested on; otherwise empty."""
    if RUNNING <= PYTHON_MINOR:
        return ""
    return (
        f"Python 3.{RUNNING} is newer than the one that this release of leftfold was tested on "
        f"(3.{PYTHON_MINOR}), and may compute different results: use that one, or upgrade leftfold."
    )
