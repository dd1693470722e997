"""What a restart would have to repeat, and what a snapshot costs. Logic writes these words in the
counters file (runtime/logic/snapshots.py), and consensus schedules snapshots by them. None of this
is replicated.
"""

COST_WORDS = 5
APPLIED_NS, APPLIED_AT_FORK_NS, SNAPSHOT_CPU_NS, LOAD_NS, COPYING_NS = range(COST_WORDS)
"""How long logic has taken for all entries so far, and for the entries that its last snapshot
covers; the CPU time for writing that snapshot; how long logic last took to load one; and the time
that the last snapshot cost logic itself, for the fork and for copying pages."""


def no_costs() -> memoryview:
    """Words that no logic process writes."""
    return memoryview(bytearray(8 * COST_WORDS)).cast("Q")
