"""A usable snapshot always remains after file damage, a crash or a power failure."""

import errno
import os
import shutil
from pathlib import Path
from random import Random, SystemRandom

import pytest
from attrs import define, evolve, field
from samples.journal_samples import OWNER
from samples.snapshot_samples import pieces_of, put, sample

from leftfold.runtime.errors import ForeignSnapshot, NewerFormat, OperatorError, SnapshotFailed
from leftfold.runtime.journal.segments import Disk
from leftfold.runtime.journal.snapshot_store import SnapshotStore, list_snapshots, snapshot_name
from leftfold.runtime.protocol.snapshot_file import contents


def written(store, index, content=None):
    """Write and sync a snapshot under its temporary name, with the store's disk."""
    path = store.temporary_path(index)
    file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o644)
    try:
        store.disk.write(file, [sample(index) if content is None else content], 0)
        store.disk.sync(file)
    finally:
        os.close(file)


def admitted(store, *indexes):
    for index in indexes:
        written(store, index)
        store.admit(index)
    return store


def names(directory):
    return sorted(os.listdir(directory))


def flip(path, at):
    with path.open("r+b") as file:
        file.seek(at)
        (byte,) = file.read(1)
        file.seek(at)
        file.write(bytes([byte ^ 16]))


def test_an_empty_store_keeps_all_of_the_log(tmp_path):
    for _ in range(2):
        store = SnapshotStore.open(tmp_path / "new" / "snapshots", OWNER)
        assert (store.newest, store.keep_from, store.file_bytes) == (None, 0, 0)
        assert store.warnings == []


def test_the_newest_snapshot_is_used_and_the_log_is_kept_from_the_previous_one(tmp_path):
    store = admitted(SnapshotStore.open(tmp_path, OWNER), 10)
    assert (store.newest.index, store.keep_from) == (10, 0), "a single snapshot releases no entries"
    admitted(store, 20)
    assert (store.newest.index, store.keep_from) == (20, 11)
    admitted(store, 30)

    for opened in (store, SnapshotStore.open(tmp_path, OWNER)):
        assert (opened.newest.index, opened.keep_from) == (30, 21)
        assert names(tmp_path) == [snapshot_name(20), snapshot_name(30)]
        assert opened.file_bytes == sum(path.stat().st_size for path in tmp_path.iterdir())
        assert list(contents(opened.path_of(30))) == pieces_of(30)
        assert opened.kept[-1].content_bytes == sum(map(len, pieces_of(30)))


def test_a_second_snapshot_of_the_same_entry_replaces_the_first(tmp_path):
    store = admitted(SnapshotStore.open(tmp_path, OWNER), 10, 20, 20)

    assert [snapshot.index for snapshot in store.kept] == [10, 20]
    assert store.keep_from == 11


@pytest.mark.parametrize("at", [0, 9, 100, 4095, 4200, 5000, -1])
def test_a_damaged_newest_snapshot_is_renamed_and_the_previous_one_is_used(tmp_path, at):
    admitted(SnapshotStore.open(tmp_path, OWNER), 10, 20)
    path = tmp_path / snapshot_name(20)
    flip(path, at % path.stat().st_size)

    store = SnapshotStore.open(tmp_path, OWNER)

    assert (store.newest.index, store.keep_from) == (10, 0)
    assert names(tmp_path) == [snapshot_name(10), snapshot_name(20) + ".damaged"]
    (warning,) = store.warnings
    assert f"{path} at offset " in warning
    assert warning.endswith(f"{path.name}.damaged; the snapshot of entry 10 is used.")
    assert SnapshotStore.open(tmp_path, OWNER).warnings == [], "it is reported once"


def test_truncated_misnamed_and_older_damaged_snapshots_are_renamed(tmp_path):
    admitted(SnapshotStore.open(tmp_path, OWNER), 10, 30)
    flip(tmp_path / snapshot_name(10), 4300)
    put(tmp_path, 40).rename(tmp_path / snapshot_name(50))
    os.truncate(put(tmp_path, 60), 4200)

    store = SnapshotStore.open(tmp_path, OWNER)

    assert [snapshot.index for snapshot in store.kept] == [30]
    assert len(store.warnings) == 3
    assert "it is the snapshot of entry 40" in store.warnings[1]
    assert "used" not in store.warnings[2], "an older one does not affect which is used"


def test_without_a_valid_snapshot_the_whole_log_is_needed(tmp_path):
    admitted(SnapshotStore.open(tmp_path, OWNER), 10)
    flip(tmp_path / snapshot_name(10), 4200)

    store = SnapshotStore.open(tmp_path, OWNER)

    assert store.newest is None
    assert store.warnings[0].endswith("; the log from its beginning is used.")


def test_damaged_snapshots_are_deleted_once_there_are_two_newer_ones(tmp_path):
    admitted(SnapshotStore.open(tmp_path, OWNER), 10, 20)
    flip(tmp_path / snapshot_name(20), 4200)
    store = admitted(SnapshotStore.open(tmp_path, OWNER), 30)
    assert snapshot_name(20) + ".damaged" in names(tmp_path)

    admitted(store, 40)

    assert names(tmp_path) == [snapshot_name(30), snapshot_name(40)]


def test_temporary_files_of_a_killed_process_are_deleted_at_startup(tmp_path):
    admitted(SnapshotStore.open(tmp_path, OWNER), 10)
    (tmp_path / (snapshot_name(20) + ".tmp")).write_bytes(sample(20)[:5000])

    assert SnapshotStore.open(tmp_path, OWNER).newest.index == 10
    assert names(tmp_path) == [snapshot_name(10)]


@pytest.mark.parametrize("change", [{"replica_id": 2}, {"cluster_id": bytes(16)}])
def test_a_foreign_snapshot_is_refused_and_not_touched(tmp_path, change):
    admitted(SnapshotStore.open(tmp_path, OWNER), 10)
    path = put(tmp_path, 20, **change)

    with pytest.raises(ForeignSnapshot, match=f"{path.name} .offset 16. belongs to replica"):
        SnapshotStore.open(tmp_path, OWNER)
    assert names(tmp_path) == [snapshot_name(10), snapshot_name(20)]


def test_a_snapshot_in_a_newer_format_is_refused_and_not_touched(tmp_path, monkeypatch):
    admitted(SnapshotStore.open(tmp_path, OWNER), 10)
    with monkeypatch.context() as later:
        later.setattr("leftfold.runtime.protocol.snapshot_file.VERSION", 2)
        put(tmp_path, 20)

    with pytest.raises(NewerFormat, match=f"{snapshot_name(20)} has snapshot format 2"):
        SnapshotStore.open(tmp_path, OWNER)
    assert names(tmp_path) == [snapshot_name(10), snapshot_name(20)]


def test_an_unusable_snapshot_directory_is_reported(tmp_path):
    (tmp_path / "snapshots").write_bytes(b"")

    with pytest.raises(OperatorError, match="Cannot use the snapshots in"):
        SnapshotStore.open(tmp_path / "snapshots", OWNER)


def test_a_snapshot_that_does_not_read_back_correctly_is_not_used(tmp_path):
    store = admitted(SnapshotStore.open(tmp_path, OWNER), 10)
    whole = sample(20)
    for content in (whole[:-1], whole[:4300] + b"?" + whole[4301:], sample(21), b""):
        written(store, 20, content)
        with pytest.raises(SnapshotFailed, match="damaged at offset"):
            store.admit(20)
        store.discard(20)
    written(store, 20, sample(20, replica_id=4))
    with pytest.raises(SnapshotFailed, match="belongs to replica 4"):
        store.admit(20)
    store.discard(20)

    assert names(tmp_path) == [snapshot_name(10)]
    assert store.newest.index == 10


@pytest.mark.parametrize("call", ["rename_file", "sync_all"])
def test_a_disk_error_fails_only_the_snapshot_being_written(tmp_path, call):
    def refuse(*arguments):
        raise OSError(errno.ENOSPC, "No space left on device")

    store = admitted(SnapshotStore.open(tmp_path, OWNER), 10)
    written(store, 20)
    store.disk = evolve(store.disk, **{call: refuse})
    with pytest.raises(SnapshotFailed, match="No space left on device"):
        store.admit(20)
    assert store.newest.index == 10
    store.disk = Disk()

    admitted(store, 30)
    assert [snapshot.index for snapshot in store.kept] == [10, 30]


# Power failures


class PowerFailure(BaseException):
    """The power has failed."""


@define
class Power:
    """A directory's disk that fails before a chosen call, and then loses what was not synced.

    An arbitrary prefix of the writes since each file's last sync survives. So does an arbitrary
    prefix of the name changes since the directory's last sync.
    """

    directory: Path
    rng: Random
    calls_left: int = 1 << 30
    calls: list[str] = field(factory=list)
    unsynced: dict[int, tuple[int, int]] = field(factory=dict)
    """Maps an inode to a duplicate descriptor and the file's durable length."""
    undo: list = field(factory=list)
    """Callbacks that undo each name change since the last sync, oldest first."""

    def disk(self) -> Disk:
        return Disk(
            self.write, self.sync, self.sync_all, unlink=self.unlink, rename_file=self.rename
        )

    def step(self, name):
        if self.calls_left <= 0:
            raise PowerFailure
        self.calls_left -= 1
        self.calls.append(name)

    def write(self, file, parts, offset):
        self.step("write")
        inode = os.fstat(file).st_ino
        if inode not in self.unsynced:
            self.unsynced[inode] = (os.dup(file), 0)
        return os.pwritev(file, parts, offset)

    def sync(self, file):
        self.step("sync")
        pending = self.unsynced.pop(os.fstat(file).st_ino, None)
        if pending is not None:
            os.close(pending[0])

    def sync_all(self, directory):
        self.step("sync_all")
        self.undo.clear()

    def unlink(self, path):
        self.step("unlink")
        graveyard = self.directory.parent / f"unlinked-{len(self.calls)}"
        os.rename(path, graveyard)
        self.undo.append(lambda: os.rename(graveyard, path))

    def rename(self, old, new):
        self.step("rename")
        backup = self.directory.parent / f"replaced-{len(self.calls)}"
        if os.path.exists(new):
            os.link(new, backup)

        def revert():
            os.rename(new, old)
            if backup.exists():
                os.rename(backup, new)

        os.rename(old, new)
        self.undo.append(revert)

    def lose(self):
        for descriptor, durable in self.unsynced.values():
            size = os.fstat(descriptor).st_size
            os.ftruncate(descriptor, self.rng.randint(durable, size))
            os.close(descriptor)
        self.unsynced.clear()
        kept = self.rng.randint(0, len(self.undo))
        for revert in reversed(self.undo[kept:]):
            revert()
        self.undo.clear()
        self.calls_left = 1 << 30


def run_until_failure(power, through):
    """Open the store and take snapshots 10, 20, … Return those that were reported as complete."""
    completed = []
    try:
        store = SnapshotStore.open(power.directory, OWNER, disk=power.disk())
        for index in range((store.newest.index if store.newest else 0) + 10, through + 1, 10):
            written(store, index)
            store.admit(index)
            completed.append((index, store.keep_from))
    except PowerFailure:
        power.lose()
    return completed


@pytest.mark.parametrize("starts", [1, 3])
def test_a_crash_at_any_step_leaves_a_usable_snapshot(tmp_path, starts):
    """The power fails before each system call of four snapshots, one call per run. The last
    snapshot reported as complete survives, and so does the one before it."""
    seed = SystemRandom().randrange(1 << 32)
    print("seed", seed)
    directory = tmp_path / "snapshots"
    whole = Power(directory, Random(seed))
    assert [index for index, _ in run_until_failure(whole, 40)] == [10, 20, 30, 40]
    assert {"write", "sync", "rename", "sync_all", "unlink"} <= set(whole.calls)
    for cut in range(len(whole.calls)):
        shutil.rmtree(tmp_path)
        tmp_path.mkdir()
        power = Power(directory, Random(seed + cut))
        completed = []
        for attempt in range(starts):
            power.calls_left = cut if attempt == 0 else power.rng.randrange(12)
            completed += run_until_failure(power, 40)
            if completed:
                newest, keep_from = completed[-1]
                indexes = {index for index, _ in list_snapshots(directory)}
                # Starts that failed before they could report may have replaced it with two others.
                is_replaced = sum(index > newest for index in indexes) >= 2
                assert newest in indexes or is_replaced, f"after {cut} calls"
                # A newer one counts too, if its last call was to delete the old one.
                usable = [index for index in indexes if index >= keep_from - 1]
                assert not keep_from or len(usable) >= 2, f"after {cut} calls"
        store = SnapshotStore.open(directory, OWNER)
        assert store.warnings == [], "a crash damages no renamed snapshot"
        assert (store.newest.index if store.newest else 0) >= max(
            (index for index, _ in completed), default=0
        )
        for snapshot in store.kept:
            assert list(contents(snapshot.path)) == pieces_of(snapshot.index)
        assert not list(directory.glob("*.tmp"))


def test_a_start_decompresses_nothing(tmp_path, monkeypatch):
    admitted(SnapshotStore.open(tmp_path, OWNER), 10, 20)
    monkeypatch.setattr("leftfold.runtime.protocol.snapshot_file.ZstdDecompressor", None)

    assert [snapshot.index for snapshot in SnapshotStore.open(tmp_path, OWNER).kept] == [10, 20]
