"""The C states its invariants, and the ordinary build does not pay for them.

That the builds for the sanitizers and the fuzzers check them is the first step of each of their runs.
"""

from paths import ROOT
from sanitized.invariants import checked_files, files_with_invariants


def test_the_rings_the_undo_log_the_indexes_and_the_timers_state_invariants():
    assert files_with_invariants(ROOT) >= {
        "shm/ring.c",
        "actors/transaction/undo_log.c",
        "actors/indexes/sorted_entries.c",
        "actors/machine_state/timer_queue.c",
        "actors/machine_state/timer_table.c",
    }


def test_the_ordinary_build_has_no_checks():
    assert checked_files(ROOT) == set()
