"""Following a journal while it is written."""

import os

import pytest

from leftfold.actors.protocol.slot_layout import EntryKind, padded
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.acknowledged import Acknowledged, store
from leftfold.runtime.replica.identity import new_identity, open_identity
from leftfold.tools.history.log_reader import open_history
from leftfold.tools.history.log_tail import LogReplaced, close_removed, read_on


@pytest.fixture
def journal(tmp_path):
    identity = open_identity(tmp_path, "a:app", new_identity("a:app"))
    journal = Journal.open(tmp_path / "journal", identity, segment_bytes=64 << 10)
    yield journal
    journal.close()


def write(journal, index, *, term=1, commit=0, body=b""):
    header = slots.pack_entry_header(index, term, index, EntryKind.TIME, len(body))
    journal.write(slots.pack_hard_state(term, 0, commit) + padded(header + body))
    journal.sync()


def fill(journal, first, last):
    for index in range(first, last + 1):
        write(journal, index, commit=index - 1, body=bytes(20_000))


def test_only_committed_or_acknowledged_entries_count(tmp_path, journal):
    history = open_history(tmp_path)
    write(journal, 1)
    write(journal, 2, commit=1, body=b"lost")
    read_on(history)
    assert (history.last, history.committed) == (2, 1)

    write(journal, 2, term=2, commit=1, body=b"kept")
    store(tmp_path, Acknowledged(Acknowledged.pack(2, 7)))
    read_on(history)
    assert history.committed == 2
    assert [bytes(body) for _, body in history.entries(2, 2)] == [b"kept"]


@pytest.mark.parametrize(
    ("index", "last", "found"),
    [(5, 9, 5), (9, 9, 9), (10, 9, 0), (2**32 - 1, 2**32 + 3, 2**32 - 1)],
)
def test_the_acknowledged_entry_is_found_by_its_low_bits(index, last, found):
    assert Acknowledged(Acknowledged.pack(index, 7)).index_up_to(last) == found


def test_it_crosses_segments_and_closes_the_removed_ones_that_were_read(tmp_path, journal):
    history = open_history(tmp_path)
    fill(journal, 1, 12)
    read_on(history)
    os.remove(history.segments[1].path)
    close_removed(history, 1)
    assert [entry.index for entry, _ in history.entries(1, 12)] == [*range(1, 13)]

    close_removed(history, 12)
    assert min(history.segments) == 2
    assert [entry.index for entry, _ in history.entries(1, 12)] == [*range(history.first, 13)]


def test_a_gap_is_refused(tmp_path, journal):
    history = open_history(tmp_path)
    fill(journal, 1, 12)
    for name in ("00000001.log", "00000002.log"):
        os.remove(tmp_path / "journal" / name)
    with pytest.raises(LogReplaced, match="trimmed"):
        read_on(history)
