"""An idle leader adds one entry if its last replies have no digest in the log, and otherwise none."""

from types import SimpleNamespace

import pytest

from leftfold.actors.protocol.slot_layout import EntryKind, SlotType
from leftfold.raft import Entry
from leftfold.raft.log import Log
from leftfold.runtime.consensus.idle_digest import IdleDigest
from leftfold.runtime.protocol import slots

DELAY_NS, DIGEST, OLDER = 10, 77, 66
COMMAND, CLOSE = (
    (EntryKind.COMMANDS, slots.HEADER.pack(slots.HEADER_BYTES, kind, 0))
    for kind in (SlotType.COMMAND, SlotType.CLOSE)
)
TIME, TERM_START = (EntryKind.TIME, b""), (EntryKind.TERM_START, b"")


def append(log, content, distance=0, digest=0):
    log.append([Entry(log.last + 1, 1, 0, *content, slots.outputs_note(distance, digest))])


def times_due(idle, start_ns, covered=0):
    times = range(start_ns, start_ns + 5 * DELAY_NS)
    return [now for now in times if idle.is_due(now, idle.raft.log.last, DIGEST, covered)]


def watching(log):
    return IdleDigest(SimpleNamespace(log=log), DELAY_NS)


def test_each_idle_period_gets_one_entry_once_logic_has_applied_everything():
    log = Log()
    idle = watching(log)
    for start_ns in 0, 100:
        append(log, COMMAND, 1, OLDER)
        assert times_due(idle, start_ns) == [start_ns + DELAY_NS]
        append(log, TIME, 1, DIGEST)
        assert times_due(idle, start_ns + 50) == []
    append(log, COMMAND, 1, OLDER)
    assert not any(idle.is_due(now, log.last - 1, OLDER, 0) for now in range(200, 300))
    assert times_due(idle, 300) == [299 + DELAY_NS]


@pytest.mark.parametrize(
    ("last", "covered", "is_needed"),
    [
        ((CLOSE, 1, OLDER), 0, False),
        ((CLOSE, 2, OLDER), 0, True),  # It was proposed before the command was applied.
        ((TIME, 1, OLDER), 0, True),  # A timer has emitted something.
        ((TERM_START,), 0, True),
        ((TERM_START,), 2, False),
    ],
)
def test_only_a_handlers_outputs_need_an_entry(last, covered, is_needed):
    log = Log()
    append(log, TERM_START)
    append(log, COMMAND)
    append(log, *last)
    assert bool(times_due(watching(log), 0, covered)) == is_needed


def test_entries_that_are_only_on_disk_are_presumed_to_need_one():
    assert times_due(watching(Log(1, 5, 1, [(1, 1)])), 0) == [DELAY_NS]
