"""Five counters that say what a restart would have to repeat, and what a snapshot costs.

Each counter is a *word*, a 64-bit integer in the shared counters file. *Logic*, the process that
applies committed log entries to the actors, writes them (runtime/logic/snapshots.py). *Consensus*,
the process that runs Raft, schedules snapshots by them. None of this is replicated.
"""

COST_WORDS = 5
APPLIED_NS, APPLIED_AT_FORK_NS, SNAPSHOT_CPU_NS, LOAD_NS, COPYING_NS = range(COST_WORDS)
"""The indexes of the words. APPLIED_NS is how long logic has taken for all entries so far, and
APPLIED_AT_FORK_NS how long for those that its last snapshot covers. SNAPSHOT_CPU_NS is the CPU time
for writing that snapshot, and LOAD_NS how long logic last took to load one. COPYING_NS is the time
that the last snapshot cost logic itself, for the fork and for copying pages."""


def no_costs() -> memoryview:
    """Return words that stay zero, since no logic process writes them."""
    return memoryview(bytearray(8 * COST_WORDS)).cast("Q")
