"""Which of the tests that are marked `sampled` a run includes.

.ci/run sets LEFTFOLD_SAMPLE to the commit's hash, and each such test then has one chance in forty. The
draw depends only on that seed and the test's name, so all workers agree on it, and a commit always
gets the same sample. Without a seed, these tests are left to `make long`.

With `sampled(but_first=True)`, the first case of a parametrized test always runs.

On its second Python, CI also samples the tests that do not depend on the interpreter, since the
first has run them all.
"""

import os
import random

import pytest

SEED = os.environ.get("LEFTFOLD_SAMPLE")
IS_SECOND_PYTHON = "LEFTFOLD_SECOND_PYTHON" in os.environ
SHARE = 0.025

INTERPRETER_TESTS = (
    "tests/actors/codec/",
    "tests/actors/determinism/",
    "tests/actors/fields/",
    "tests/actors/machine/replay_only/",
    "tests/actors/machine/test_leaks.py",
    "tests/actors/checks/warnings/",
    "tests/actors/plain/",
    "tests/actors/schema/test_newer_syntax.py",
    "tests/actors/snapshot/",
    "tests/actors/test_determinism.py",
    "tests/actors/test_float_functions.py",
    "tests/actors/test_python_versions.py",
    "tests/actors/transaction/",
    "tests/runtime/client/",
)
"""The tests of code that patches CPython, reads its bytecode or layouts, or builds on asyncio."""
_first_cases: dict[str, str] = {}


def is_drawn(seed: str, test: str) -> bool:
    return random.Random(f"{seed} {test}").random() < SHARE


def is_left_out(item: pytest.Item) -> bool:
    """Call this once for each test, in the order of collection."""
    is_repeated = IS_SECOND_PYTHON and not item.nodeid.startswith(INTERPRETER_TESTS)
    if not _is_marked(item) and not is_repeated:
        return False
    return SEED is None or not is_drawn(SEED, item.nodeid)


def _is_marked(item: pytest.Item) -> bool:
    mark = item.get_closest_marker("sampled")
    if mark is None or not mark.kwargs.get("but_first"):
        return mark is not None
    function = item.nodeid.partition("[")[0]
    return _first_cases.setdefault(function, item.nodeid) != item.nodeid
