"""Which of the tests that are marked `sampled` a run includes.

.ci/run sets LEFTFOLD_SAMPLE to the commit's hash, and each such test then has one chance in forty. The
draw depends only on that seed and the test's name, so all workers agree on it, and a commit always
gets the same sample. Without a seed, these tests are left to `make long`.

With `sampled(but_first=True)`, the first case of a parametrized test always runs.
"""

import os
import random

import pytest

SEED = os.environ.get("LEFTFOLD_SAMPLE")
SHARE = 0.025

_first_cases: dict[str, str] = {}


def is_drawn(seed: str, test: str) -> bool:
    return random.Random(f"{seed} {test}").random() < SHARE


def is_left_out(item: pytest.Item) -> bool:
    """Call this once for each test, in the order of collection."""
    if not _is_marked(item):
        return False
    return SEED is None or not is_drawn(SEED, item.nodeid)


def _is_marked(item: pytest.Item) -> bool:
    mark = item.get_closest_marker("sampled")
    if mark is None or not mark.kwargs.get("but_first"):
        return mark is not None
    function = item.nodeid.partition("[")[0]
    return _first_cases.setdefault(function, item.nodeid) != item.nodeid
