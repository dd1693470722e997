"""The gateway's C code makes no invalid memory access: it runs under the sanitizers on seeded,
malformed frames.

So do the C fast paths of the journal, the peer links and logic.
"""

import random
from pathlib import Path

import pytest
from campaign_length import rounds
from harnesses.sanitizers import SHM_SOURCES, compile_harness, run_harness
from paths import c_sources

pytestmark = pytest.mark.campaign

SOURCES = c_sources(
    "wire",
    "connections",
    "authorization",
    "frame_connection",
    "delivery",
    "sockets",
    "session_routes",
    "event_subscribers",
    "answer_parts",
    "large_frames",
    "request_times",
    "read_ahead",
    "handshakes",
)


LOOP_SOURCES = [*SOURCES, *c_sources("event_loop", "forwarding", "raft_messages"), *SHM_SOURCES]
FAST_PATHS_SOURCES = [
    *c_sources(
        "wire",
        "batch_writer",
        "records",
        "crc32",
        "forwarding",
        "raft_messages",
        "entry_io",
        "request_costs",
    ),
    *SHM_SOURCES,
]


@pytest.mark.long
def test_sanitizers_find_nothing_in_the_code_for_client_connections(tmp_path: Path) -> None:
    program = compile_harness(tmp_path, "connections_harness", SOURCES)
    seed = random.randrange(2**32)
    print(f"seed {seed}")

    totals = run_harness(program, seed, 20_000)

    assert min(totals.values()) > 0, f"the harness missed some cases: {totals}"


def test_input_that_is_read_ahead_stays_in_order_and_within_its_limit(tmp_path: Path) -> None:
    program = compile_harness(tmp_path, "read_ahead_harness", SOURCES)

    totals = run_harness(program, random.randrange(2**32), 20_000)

    assert totals["taken"] > 0


@pytest.mark.long
def test_sanitizers_find_nothing_in_the_event_loop(
    tmp_path: Path,
) -> None:
    program = compile_harness(tmp_path, "event_loop_harness", LOOP_SOURCES)
    seed = random.randrange(2**32)
    print(f"seed {seed}")

    totals = run_harness(program, seed, 20_000)

    assert min(totals.values()) > 0, f"the harness missed some cases: {totals}"


@pytest.mark.long
def test_sanitizers_find_nothing_in_the_fast_paths_of_journal_links_and_logic(
    tmp_path: Path,
) -> None:
    program = compile_harness(tmp_path, "fast_paths_harness", FAST_PATHS_SOURCES)
    seed = random.randrange(2**32)
    print(f"seed {seed}")

    totals = run_harness(program, seed, 20_000)

    assert min(totals.values()) > 0, f"the harness missed some cases: {totals}"


@pytest.mark.long
def test_sanitizers_find_nothing_with_many_seeds(tmp_path: Path) -> None:
    program = compile_harness(tmp_path, "connections_harness", SOURCES)
    first = random.randrange(2**32)
    for seed in range(first, first + rounds(50)):
        run_harness(program, seed, 100_000)
