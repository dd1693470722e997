"""A snapshot's fork does not turn the growth of a large table into a pause."""

import resource
import threading

from leftfold import Table
from leftfold.runtime.logic.forked_child import ForkedChild

GROWING = 232_000
"""A table of this size has touched the 1,024 pages of its next index, and has begun to fill them."""
BATCH = 50


def faults_of_batch(table):
    before = resource.getrusage(resource.RUSAGE_THREAD).ru_minflt
    for key in range(len(table), len(table) + BATCH):
        table[key] = None
    return resource.getrusage(resource.RUSAGE_THREAD).ru_minflt - before


def test_the_page_faults_are_spread_over_many_insertions():
    table = Table(dict.fromkeys(range(GROWING)))
    child = ForkedChild("test")
    child.begin(threading.Event().wait)
    try:
        faults = [faults_of_batch(table) for _ in range(800)]
    finally:
        child.kill()
        child.ended()

    assert max(faults) < 8 * BATCH
    assert all(key in table for key in range(GROWING + 800 * BATCH))
