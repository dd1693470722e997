"""The check of a new snapshot leaves the cores to the log, unless the log is idle."""

from itertools import count

from leftfold.runtime.journal.snapshot_writer import PAUSE_NS_MAX, PAUSE_SHARE, CheckPacer

CHUNK_NS = 1_000_000


def pauses_s(last_index, chunks):
    pauses, spent_ns = [], [0]
    pacer = CheckPacer(last_index, lambda: spent_ns[0], pauses.append)
    for _ in range(chunks):
        spent_ns[0] += CHUNK_NS
        pacer.pause()
    return pauses


def test_it_pauses_after_each_chunk_while_the_log_grows():
    assert pauses_s(count(1).__next__, 200) == [PAUSE_SHARE * CHUNK_NS / 1e9] * 200


def test_it_soon_stops_pausing_when_the_log_is_idle():
    assert len(pauses_s(lambda: 7, 200)) == PAUSE_NS_MAX // CHUNK_NS
