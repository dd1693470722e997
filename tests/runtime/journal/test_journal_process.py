"""The journal process reports an entry as durable only after syncing it, and neither reads nor
snapshots delay that."""

import errno
import os

import pytest
from attrs import evolve
from harnesses.journal_rings import JournalRings
from processes.high_descriptors import high_descriptors
from processes.replica import wait_until
from samples.journal_samples import (
    OWNER,
    SMALL,
    FailingDisk,
    entries,
    entry,
    recovered_entries,
    write,
)
from samples.snapshot_samples import pieces_of, put, sample

from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.errors import (
    DISK_FULL,
    FSYNC_FAILED,
    OTHER_FAILURE,
    CorruptJournal,
    CorruptSnapshot,
    JournalFailed,
    OperatorError,
)
from leftfold.runtime.journal.disk_space import DiskLimits
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.records import BLOCK_BYTES
from leftfold.runtime.journal.snapshot_store import snapshot_name
from leftfold.runtime.metrics.definitions import schema
from leftfold.runtime.protocol import slots
from leftfold.shm import Counters
from leftfold.tools.replicas.status_file import read_counters, ring_used_bytes

MIB = 1024 * 1024


@pytest.fixture
def journal(tmp_path):
    return Journal.open(tmp_path / "journal", OWNER, segment_bytes=SMALL)


@pytest.fixture
def make_rings():
    """A factory for journal processes with in-memory rings. Their threads stop at teardown."""
    made = []

    def make(journal, **capacities):
        made.append(JournalRings(journal, **capacities))
        return made[-1]

    yield make
    for rings in made:
        rings.end()


@pytest.fixture
def rings(journal, make_rings):
    yield make_rings(journal)
    journal.abandon()


def test_the_process_first_reports_what_it_recovered(journal, make_rings):
    skip = entry(3, 2, slots.pack_skip_body(1, 1), kind=3)
    write(journal, slots.pack_hard_state(2, 3, 0) + entries(1, 1, 1) + entries(2, 2, 2) + skip)

    rings = make_rings(journal)

    assert rings.recovered() == journal.recovered
    assert journal.recovered.skips == ((1, 1),)
    assert rings.take(rings.persisted) == []
    journal.close()


def test_any_number_of_terms_is_reported_in_parts(journal, make_rings):
    terms = b"".join(entries(term, term, term) for term in range(1, 301))
    write(journal, slots.pack_hard_state(300, 3, 0) + terms)

    rings = make_rings(journal, read=4096)
    parts = []
    while rings.process.work():
        parts += rings.take(rings.read)

    assert len(parts) > 8 and parts[-1][1] == slots.RECOVERED_LAST
    whole = b"".join(slot[slots.HEADER_BYTES :] for _, _, slot in parts)
    assert slots.unpack_recovered(memoryview(whole)) == journal.recovered
    journal.close()


def test_a_journal_starts_with_any_number_of_membership_changes(tmp_path, make_rings):
    changes = tuple((index, b"members %d " % index * 8) for index in range(1, 5_001))
    run = b"".join(entry(index, 1, body, EntryKind.CONFIGURATION) for index, body in changes)
    journal = Journal.open(tmp_path / "journal", OWNER, segment_bytes=MIB)
    write(journal, slots.pack_hard_state(1, 1, 0) + run)
    journal.close()

    journal = Journal.open(tmp_path / "journal", OWNER, segment_bytes=MIB)
    rings = make_rings(journal, read=4096)
    parts = []
    while rings.process.work():
        parts += rings.take(rings.read)

    assert len(parts) > 100 and parts[-1][1] == slots.RECOVERED_LAST
    whole = b"".join(slot[slots.HEADER_BYTES :] for _, _, slot in parts)
    assert slots.unpack_recovered(memoryview(whole)).configurations == changes
    journal.close()


def test_a_batch_is_reported_as_durable_only_after_its_sync(journal, make_rings):
    """I4: at the moment of the sync, `persisted` has no slot that covers the batch."""
    rings = make_rings(journal)
    rings.recovered()
    seen_at_syncs = []
    sync = journal.current.disk.sync

    def watched(file):
        seen_at_syncs.append([*rings.take(rings.persisted)])
        sync(file)

    journal.current.disk = evolve(journal.current.disk, sync=watched)
    run = slots.pack_hard_state(1, 1, 0) + entries(1, 3)
    rings.persist.write(run)
    rings.work()

    assert seen_at_syncs == [[]]
    ((kind, _, slot),) = rings.take(rings.persisted)
    assert kind == slots.PERSISTED
    assert slots.unpack_persisted(memoryview(slot)) == (1, 3, len(run))
    journal.abandon()


def test_all_waiting_entries_are_written_with_one_write_and_one_sync(rings, journal):
    rings.recovered()
    recorder = FailingDisk("none", 0, 0)
    journal.current.disk = recorder.disk()
    for index in range(1, 9):
        rings.persist.write(entry(index))
    rings.process.work()

    assert recorder.calls == ["write", "sync"]
    ((_, _, slot),) = rings.take(rings.persisted)
    assert slots.unpack_persisted(memoryview(slot)) == (1, 8, 8 * len(entry(1)))


def test_a_read_request_between_entries_is_answered_and_not_written_to_the_log(rings, journal):
    rings.recovered()
    request = slots.pack_read(1, 4, 1 << 20, tag=slots.REPLAY)
    rings.persist.write(entries(1, 2) + request + entries(3, 5))
    rings.work()

    answer = rings.take(rings.read)
    assert [(kind, tag) for kind, tag, _ in answer] == [(slots.ENTRY, slots.REPLAY)] * 4
    assert [slots.unpack_entry(memoryview(slot)).index for _, _, slot in answer] == [1, 2, 3, 4]
    ((_, _, persisted),) = rings.take(rings.persisted)
    assert slots.unpack_persisted(memoryview(persisted))[2] == len(entries(1, 5)) + len(request)
    assert recovered_entries(journal) == entries(1, 5)


def test_a_full_read_ring_never_delays_a_batch(rings):
    """I12: the answer to a read waits for room, part by part, while batches are written."""
    rings.recovered()
    for first in range(1, 200, 20):
        rings.persist.write(entries(first, first + 19, body_bytes=200))
    rings.work()
    rings.take(rings.persisted)
    rings.persist.write(slots.pack_read(1, 200, 1 << 20))
    rings.work()
    full = rings.read.used()

    rings.persist.write(entries(201, 201))
    rings.work()
    ((_, _, slot),) = rings.take(rings.persisted)
    answer = []
    while piece := rings.take(rings.read):
        answer += [slots.unpack_entry(memoryview(entry_slot)).index for _, _, entry_slot in piece]
        rings.work()

    assert slots.unpack_persisted(memoryview(slot))[1] == 201
    assert rings.read.capacity // 2 < full <= rings.read.capacity
    assert answer == list(range(1, 201))


def test_a_full_ring_gets_the_newest_durable_index_once_it_has_room(journal, make_rings):
    rings = make_rings(journal, persisted=256)
    rings.recovered()
    for index in range(1, 31):
        rings.persist.write(entry(index))
        rings.work()
    durable = []
    while batch := rings.take(rings.persisted):
        durable += [slots.unpack_persisted(memoryview(slot))[1] for _, _, slot in batch]
        rings.work()

    assert durable == sorted(durable)
    assert durable[-1] == 30
    assert len(durable) < 30
    journal.close()


def test_requests_are_answered_in_order_and_survive_a_truncation(rings):
    rings.recovered()
    rings.persist.write(entries(1, 9, 1) + slots.pack_read(2, 9, 100) + slots.pack_read(1, 1, 100))
    rings.persist.write(slots.pack_truncate(6))
    rings.work()

    answer = []
    while piece := rings.take(rings.read):
        answer += [slots.unpack_entry(memoryview(entry_slot)).index for _, _, entry_slot in piece]
        rings.work()
    assert answer == [2, 3, 4, 5, 1]


@pytest.mark.parametrize(
    ("call", "number", "tag"),
    [("sync", errno.EIO, FSYNC_FAILED), ("write", errno.ENOSPC, DISK_FULL)],
)
def test_a_disk_error_is_reported_and_stops_the_process(rings, journal, call, number, tag):
    """Earlier durable entries are reported first; the batch in flight is never reported as durable."""
    rings.recovered()
    rings.persist.write(entries(1, 3))
    rings.process.work()
    rings.take(rings.persisted)
    journal.current.disk = FailingDisk(call, number, 1).disk()
    rings.persist.write(entries(4, 6))

    with pytest.raises(JournalFailed):
        rings.work()
    ((kind, actual_tag, slot),) = rings.take(rings.persisted)
    assert (kind, actual_tag) == (slots.FAILED, tag)
    assert slot[8:].decode().startswith(("Cannot sync", "The disk is full"))
    assert slot[8:].decode().endswith("start the replica again.")


def test_damage_found_by_a_request_is_reported_too(rings, journal):
    rings.recovered()
    rings.persist.write(entries(1, 3))
    rings.work()
    rings.take(rings.persisted)
    with journal.current.path.open("r+b") as file:
        os.pwrite(file.fileno(), b"\xff", BLOCK_BYTES + 200)
    rings.persist.write(slots.pack_read(1, 3, 1 << 20))

    with pytest.raises(CorruptJournal):
        rings.work()
    ((kind, tag, slot),) = rings.take(rings.persisted)
    assert (kind, tag) == (slots.FAILED, OTHER_FAILURE)
    assert b"00000001.log at offset" in slot


# Snapshots


def send(rings, index, content=None, *, end=True):
    """Send what logic and its child process send for a snapshot."""
    rings.snapshot.write(slots.pack_snapshot_begun(index, 4711))
    whole = sample(index) if content is None else content
    for start in (0, *range(BLOCK_BYTES, len(whole), 1000)):
        piece = whole[start : BLOCK_BYTES if start < BLOCK_BYTES else start + 1000]
        rings.packet(index, slots.PACKET_DATA, piece)
        rings.work()
    if end:
        rings.packet(index, slots.PACKET_END)


def state_of(rings, index):
    """Return the next SNAPSHOT_STATE, which must have this index."""
    (slot,) = rings.wait_for_slots(slots.SNAPSHOT_STATE, f"the outcome of snapshot {index}")
    state = slots.unpack_snapshot_state(memoryview(slot))
    assert state.index == index
    return state


def take_snapshot(rings, index):
    send(rings, index)
    state = state_of(rings, index)
    rings.snapshot.write(slots.pack_snapshot_ended(index, 0))
    rings.work()
    assert state.tag == slots.VERIFIED, state.reason
    return state


def names(rings):
    return sorted(os.listdir(rings.store.directory))


def test_a_snapshot_is_written_verified_and_reported_once(rings):
    rings.recovered()

    first, second = take_snapshot(rings, 10), take_snapshot(rings, 20)

    assert (first.keep_from, second.keep_from) == (0, 11)
    path = rings.store.directory / snapshot_name(20)
    assert path.read_bytes() == sample(20)
    assert second.file_bytes == len(sample(20))
    assert names(rings) == [snapshot_name(10), snapshot_name(20)]
    assert rings.take(rings.persisted) == []


def test_a_snapshot_is_written_with_many_open_files(journal, make_rings):
    with high_descriptors():
        rings = make_rings(journal)
    rings.recovered()

    assert take_snapshot(rings, 10).file_bytes == len(sample(10))


def test_a_snapshot_is_synced_then_renamed_then_reported(journal, make_rings):
    recorder = FailingDisk("none", 0, 0)
    journal.disk = recorder.disk()
    rings = make_rings(journal)
    rings.recovered()
    recorder.calls.clear()

    take_snapshot(rings, 10)

    calls = [call for call in recorder.calls if call != "write"]
    assert calls[-3:] == ["sync", "rename_file", "sync_all"]
    assert recorder.calls.index("write") < recorder.calls.index("sync")


def test_a_batch_is_persisted_while_a_snapshot_is_written(rings, journal):
    rings.recovered()
    send(rings, 10, end=False)

    rings.persist.write(entries(1, 3))
    rings.work()

    ((kind, _, slot),) = rings.take(rings.persisted)
    assert (kind, slots.unpack_persisted(memoryview(slot))[1]) == (slots.PERSISTED, 3)
    rings.packet(10, slots.PACKET_END)
    assert state_of(rings, 10).tag == slots.VERIFIED


@pytest.mark.parametrize("status", [slots.ENDED_BY_SIGNAL, 3])
def test_the_snapshot_of_a_killed_child_is_dropped_and_the_next_one_succeeds(rings, status):
    """Packets that the killed child left in the socket are not mistaken for the next child's."""
    rings.recovered()
    whole = sample(10)
    send(rings, 10, whole[:5000], end=False)
    for _ in range(5):
        rings.packet(10, slots.PACKET_DATA, whole[5000:5500])
    rings.snapshot.write(slots.pack_snapshot_ended(10, status))
    failed = state_of(rings, 10)
    rings.packet(10, slots.PACKET_DATA, b"late")
    after = take_snapshot(rings, 11)

    assert (failed.tag, failed.keep_from) == (slots.NOT_TAKEN, 0)
    assert failed.reason == (
        "the writer process was killed by a signal before it had finished"
        if status == slots.ENDED_BY_SIGNAL
        else "the writer process exited with status 3 before it had finished"
    )
    assert after.tag == slots.VERIFIED
    assert names(rings) == [snapshot_name(11)]


def test_a_snapshot_of_the_same_entry_succeeds_after_a_killed_child(rings):
    rings.recovered()
    send(rings, 10, sample(10)[:5000], end=False)
    rings.snapshot.write(slots.pack_snapshot_ended(10, slots.ENDED_BY_SIGNAL))
    assert state_of(rings, 10).tag == slots.NOT_TAKEN
    rings.packet(10, slots.PACKET_DATA, b"the killed one's rest")

    assert take_snapshot(rings, 10).tag == slots.VERIFIED
    assert (rings.store.directory / snapshot_name(10)).read_bytes() == sample(10)


def states_of(rings, count):
    """Return the next `count` SNAPSHOT_STATE slots."""
    received = []
    while len(received) < count:
        received += rings.wait_for_slots(slots.SNAPSHOT_STATE, "the outcomes of the snapshots")
    return [slots.unpack_snapshot_state(memoryview(slot)) for slot in received]


def test_a_new_snapshot_child_replaces_an_unfinished_one(rings):
    rings.recovered()
    send(rings, 10, sample(10)[:5000], end=False)
    send(rings, 20)

    first, second = states_of(rings, 2)

    assert (first.index, first.tag, first.reason) == (
        10,
        slots.NOT_TAKEN,
        "another snapshot was started",
    )
    assert (second.index, second.tag) == (20, slots.VERIFIED)
    assert names(rings) == [snapshot_name(20)]


def test_a_snapshot_completes_when_the_childs_exit_is_reported_before_its_last_packets(rings):
    """The report comes through a ring, and the packets through a socket."""
    rings.recovered()
    rings.snapshot.write(slots.pack_snapshot_begun(10, 4711))
    whole = sample(10)
    rings.packet(10, slots.PACKET_DATA, whole[:BLOCK_BYTES])
    rings.packet(10, slots.PACKET_DATA, whole[BLOCK_BYTES:])
    rings.packet(10, slots.PACKET_END)
    rings.snapshot.write(slots.pack_snapshot_ended(10, 0))
    rings.snapshot.write(slots.pack_snapshot_begun(20, 4712))
    rings.packet(20, slots.PACKET_DATA, sample(20)[:BLOCK_BYTES])
    rings.packet(20, slots.PACKET_DATA, sample(20)[BLOCK_BYTES:])
    rings.packet(20, slots.PACKET_END)

    assert [state.tag for state in states_of(rings, 2)] == [slots.VERIFIED] * 2
    assert names(rings) == [snapshot_name(10), snapshot_name(20)]


def test_a_childs_encoding_error_is_forwarded(rings):
    rings.recovered()
    send(rings, 10, sample(10)[:5000], end=False)
    rings.packet(10, slots.PACKET_FAILED, "account ä has a socket".encode())
    failed = state_of(rings, 10)
    rings.snapshot.write(slots.pack_snapshot_ended(10, 1))
    rings.work()

    assert (failed.tag, failed.reason) == (slots.NOT_TAKEN, "account ä has a socket")
    assert names(rings) == []
    assert rings.take(rings.persisted) == [], "it is reported once"


def test_a_child_that_could_not_be_started_is_reported(rings):
    rings.recovered()
    rings.snapshot.write(slots.pack_snapshot_ended(10, 1))

    assert state_of(rings, 10).reason == "the writer process could not be started"


def test_a_snapshot_that_does_not_read_back_correctly_is_dropped(rings):
    rings.recovered()
    broken = bytearray(sample(10))
    broken[5000] ^= 1
    send(rings, 10, broken)

    failed = state_of(rings, 10)

    assert failed.tag == slots.NOT_TAKEN
    assert ".tmp was read back and is damaged at offset " in failed.reason
    assert names(rings) == []


@pytest.mark.parametrize(("call", "nth"), [("write", 1), ("write", 3), ("sync", 1)])
def test_a_full_disk_fails_the_snapshot_but_not_the_log(journal, make_rings, call, nth):
    """The child's remaining packets are read and dropped, or it would block forever."""
    rings = make_rings(journal)
    rings.recovered()
    rings.process.snapshot_writer.disk = FailingDisk(call, errno.ENOSPC, nth).disk()
    send(rings, 10)
    failed = state_of(rings, 10)
    for _ in range(300):
        rings.packet(10, slots.PACKET_DATA, bytes(60_000))
    rings.snapshot.write(slots.pack_snapshot_ended(10, 0))
    rings.persist.write(entries(1, 3))
    rings.work()
    rings.take(rings.persisted)

    assert failed.reason.startswith(f"cannot {call} {rings.store.directory}")
    assert names(rings) == []
    assert journal.log_index.last == 3
    rings.process.snapshot_writer.disk = journal.disk
    assert take_snapshot(rings, 20).tag == slots.VERIFIED


def test_a_restart_continues_from_the_snapshot(journal, make_rings):
    rings = make_rings(journal)
    rings.recovered()
    rings.persist.write(entries(1, 25))
    rings.work()
    take_snapshot(rings, 10)
    take_snapshot(rings, 20)
    journal.close()

    store = rings.store
    journal = Journal.open(journal.directory, OWNER, segment_bytes=SMALL, covered=store.newest)
    recovered = make_rings(journal).recovered()

    assert (recovered.snapshot_index, recovered.snapshot_term, recovered.snapshot_build) == (
        20,
        1,
        "a build",
    )
    assert recovered.snapshot_bytes == sum(map(len, pieces_of(20)))
    assert (recovered.first, recovered.last, recovered.commit) == (1, 25, 20)
    journal.close()


@pytest.mark.parametrize("capacity", [1 << 10, 1 << 13, 1 << 16])
def test_a_snapshot_is_restored_in_pieces_that_fit_the_ring(journal, make_rings, capacity):
    """The last piece is marked. A full ring delays no batch."""
    put(journal.directory.parent / "snapshots", 10)
    rings = make_rings(journal, restore=capacity)
    rings.recovered()
    rings.persist.write(slots.pack_restore(10))
    rings.work()
    rings.persist.write(entries(1, 1))
    rings.work()
    assert rings.take(rings.persisted)[0][0] == slots.PERSISTED

    chunks = []
    while piece := rings.take(rings.restore):
        chunks += piece
        rings.work()

    assert {kind for kind, _, _ in chunks} == {slots.SNAPSHOT_CHUNK}
    assert [tag for _, tag, _ in chunks] == [0] * (len(chunks) - 1) + [slots.LAST_CHUNK]
    assert b"".join(slot[8:] for _, _, slot in chunks) == b"".join(pieces_of(10))
    assert max(len(slot) for _, _, slot in chunks) <= capacity // 8
    journal.close()


def test_the_metrics_show_what_logic_has_yet_to_load(journal, make_rings, tmp_path):
    put(tmp_path / "snapshots", 10)
    Counters.create(tmp_path / "counters", schema())
    rings = make_rings(journal, counters=Counters.attach(tmp_path / "counters", "journal"))
    rings.persist.write(slots.pack_restore(10))

    def published():
        rings.work()
        return ring_used_bytes(read_counters(tmp_path), "restore")

    wait_until(published, "the ring's fill is published")

    assert published() == rings.restore.used()
    journal.close()


def test_damage_found_during_a_restore_stops_the_process(journal, make_rings):
    path = put(journal.directory.parent / "snapshots", 10)
    rings = make_rings(journal)
    rings.recovered()
    whole = bytearray(path.read_bytes())
    whole[-1] ^= 1
    path.write_bytes(whole)
    rings.persist.write(slots.pack_restore(10))

    with pytest.raises(CorruptSnapshot):
        rings.work()
    ((kind, tag, slot),) = rings.take(rings.persisted)
    assert (kind, tag) == (slots.FAILED, OTHER_FAILURE)
    assert f"{path} at offset ".encode() in slot
    journal.abandon()


def test_the_log_is_deleted_up_to_the_older_of_two_snapshots(rings, journal):
    rings.recovered()
    for first in range(1, 2000, 10):
        rings.persist.write(entries(first, first + 9, body_bytes=80))
        rings.work()
        rings.take(rings.persisted)
    rings.persist.write(slots.pack_discard(2000))
    take_snapshot(rings, 1000)
    after_one = journal.log_index.first
    take_snapshot(rings, 1500)
    after_two = journal.log_index.first
    take_snapshot(rings, 1900)

    def removed():
        rings.work()
        return len(list(journal.directory.glob("*.log"))) == journal.segments

    wait_until(removed, "the released segments are deleted")
    assert after_one == 1, "a single snapshot releases no entries"
    assert 900 < after_two <= 1001
    assert 1400 < journal.log_index.first <= 1501
    first, last = journal.log_index.first, journal.log_index.last
    journal.abandon()
    reopened = Journal.open(
        journal.directory, OWNER, segment_bytes=SMALL, covered=rings.store.kept[0].header
    )
    assert (reopened.log_index.first, reopened.log_index.last) == (first, last)
    reopened.close()


def test_log_entries_that_a_peer_needs_are_kept(rings, journal):
    rings.recovered()
    for first in range(1, 2000, 10):
        rings.persist.write(entries(first, first + 9, body_bytes=80))
        rings.work()
        rings.take(rings.persisted)
    take_snapshot(rings, 1000)
    take_snapshot(rings, 1500)
    assert journal.log_index.first == 1
    rings.persist.write(slots.pack_discard(500))
    rings.work()

    assert 400 < journal.log_index.first <= 500


# Disk space


def statvfs_of(free):
    """Fake a file system of 1000 MiB with `free[0]` MiB free."""

    def statvfs(path):
        real = os.statvfs(path)
        fields = list(real)
        fields[0:5] = [4096, MIB, 1000, free[0], free[0]]
        return os.statvfs_result(fields)

    return statvfs


def check_space(rings):
    """Force a disk space check, and return its reports."""
    rings.process._space_check_ns = 0
    rings.work()
    return [
        (tag, slot[8:].decode().rstrip("\0"))
        for kind, tag, slot in rings.take(rings.persisted)
        if kind == slots.DISK_SPACE
    ]


def test_low_disk_space_and_its_recovery_are_each_reported_once(rings, journal):
    """By default, 5% of the disk stays free. The next segment must also exist or fit."""
    rings.recovered()
    free = [900]
    rings.process.disk_space.statvfs = statvfs_of(free)
    reports = [check_space(rings)]
    for free[0] in (51, 49, 48, 55, 62, 63, 700):
        reports.append(check_space(rings))

    (low, message), (freed, empty) = [report for batch in reports for report in batch]
    assert [len(batch) for batch in reports] == [0, 0, 1, 0, 0, 0, 1, 0]
    assert (low, freed, empty) == (slots.DISK_LOW, slots.DISK_FREE, "")
    assert message.startswith("The disk is nearly full: 49 MiB are free in ")
    assert "50 MiB are required. Free some space there" in message


def test_a_disk_without_space_for_the_next_segment_counts_as_full(journal, make_rings):
    rings = make_rings(journal)
    rings.recovered()
    journal.spare.drop()
    journal.spare.size = 100 * MIB
    free = [149]
    rings.process.disk_space.statvfs = statvfs_of(free)

    assert check_space(rings)[0][0] == slots.DISK_LOW
    assert journal.spare.file < 0, "the remaining space is not preallocated"


def test_a_replica_at_its_disk_limit_reports_it_until_snapshots_free_space(journal, make_rings):
    rings = make_rings(journal, limits=DiskLimits(6 * SMALL, 0))
    rings.recovered()
    index, reports = 0, []
    while not reports:
        rings.persist.write(entries(index + 1, index + 10, body_bytes=80))
        index += 10
        reports = check_space(rings)
    used = rings.process._use().used_bytes
    rings.persist.write(slots.pack_discard(index))
    for at in (index - 1, index):
        send(rings, at)
        state_of(rings, at)
        rings.snapshot.write(slots.pack_snapshot_ended(at, 0))
    rings.process.disk_space.limits = DiskLimits(7 * SMALL, 0)

    assert reports[0][0] == slots.DISK_LOW
    assert "Journal and snapshots in " in reports[0][1]
    assert 4 * SMALL < used <= 7 * SMALL
    assert wait_until(lambda: check_space(rings), "there is room again")[0] == (slots.DISK_FREE, "")


def test_a_disk_limit_too_small_for_the_log_is_refused():
    with pytest.raises(OperatorError, match=f"allow at least {4 * SMALL} bytes"):
        DiskLimits(4 * SMALL - 1).check(SMALL)
    DiskLimits(4 * SMALL).check(SMALL)
