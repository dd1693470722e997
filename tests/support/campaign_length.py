"""How many random cases the long tests try: all by default, fewer with LEFTFOLD_CAMPAIGN=short.

.ci/run sets `short`, and so does `make long` by default. A short campaign still covers every kind of
fault.
"""

import os
import random

import pytest

SHORT = os.environ.get("LEFTFOLD_CAMPAIGN") == "short"
SHORT_SHARE = 0.1


def run_seed() -> str:
    """Return the seed that `make long` has drawn. In other runs it is empty, so that they try the
    same cases each time."""
    return os.environ.get("LEFTFOLD_SEED", "")


def rounds(whole: int) -> int:
    """The number of random cases to try, given the number that a full campaign tries."""
    return max(1, round(whole * SHORT_SHARE)) if SHORT else whole


def fresh_seeds(count: int) -> range:
    """Consecutive seeds that differ in each run, unless LEFTFOLD_SEED repeats one: see long_run.py."""
    first = random.randrange(
        10**6, 10**9
    )  # The seeds below are left to the tests that name theirs.
    print(f"Seeds {first} to {first + count - 1}")
    return range(first, first + count)


def as_option(seeds: range) -> str:
    """The form in which `--seeds` takes them."""
    return f"{seeds[0]}-{seeds[-1]}"


def seeds(few: int, whole: int) -> list:
    """Seeds for a randomized test: the first `few` run in the suite, the rest in a full
    campaign."""
    return [*range(few), *in_campaign(*(() if SHORT else range(few, whole)))]


def in_campaign(*cases: object) -> list:
    """Cases of a parametrized test that run in every campaign, and not in the suite."""
    return _marked(pytest.mark.campaign, cases)


def in_long(*cases: object) -> list:
    """Cases of a parametrized test that only `make long` runs."""
    return _marked(pytest.mark.long, cases)


def in_full(*cases: object) -> list:
    """Cases of a long test that each take minutes, and that only a full campaign runs."""
    return [] if SHORT else list(cases)


def _marked(mark: pytest.MarkDecorator, cases: tuple[object, ...]) -> list:
    arguments = (case if isinstance(case, tuple) else (case,) for case in cases)
    return [pytest.param(*values, marks=mark) for values in arguments]
