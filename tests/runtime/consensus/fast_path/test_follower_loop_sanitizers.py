"""No message makes the follower's fast path access invalid memory. It runs under the sanitizers,
with random slots from a seed."""

import random
from collections import Counter
from pathlib import Path

import pytest
from harnesses.sanitizers import SHM_SOURCES, compile_harness, run_harness
from paths import c_sources

pytestmark = pytest.mark.campaign

SOURCES = [*c_sources("follower_loop", "raft_messages"), *SHM_SOURCES]


@pytest.mark.long
def test_sanitizers_find_nothing_in_the_followers_fast_path(
    tmp_path: Path,
) -> None:
    program = compile_harness(tmp_path, "follower_loop_harness", SOURCES)
    first = random.randrange(2**32)
    print(f"first seed {first}")

    totals: Counter[str] = Counter()
    for seed in range(first, first + 4):  # A single seed may stall early.
        totals.update(run_harness(program, seed, 20_000))
    assert min(totals.values()) > 0, f"the harness does not reach everything: {totals}"
