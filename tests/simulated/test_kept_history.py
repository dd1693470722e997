"""The log is kept by size and age, whatever the number of releases, restarts and crashes."""

import errno
import os
import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest
from simulated_cluster import SECOND, Cluster

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.journal import kept_history
from leftfold.runtime.journal.history_files import history_directory
from leftfold.runtime.journal.records import BLOCK_BYTES, RECORD_HEADER_BYTES
from leftfold.tools.backups.series import Retention
from leftfold.tools.backups.stores import Folder
from leftfold.tools.cli import call
from leftfold.tools.commands.backup import add_backup
from leftfold.tools.history.fold import check_index, fold
from leftfold.tools.history.history_status import history_status
from leftfold.tools.history.log_reader import BEGINNING, open_history
from leftfold.tools.history.moment import index_at

FIRST = """
from leftfold import Actor, App, command, migration

class Parcel(Actor[int]):
    tracking: str = ""

    @command
    def label(self, tracking: str) -> None:
        self.tracking = tracking

# migration
app = App(actors=[Parcel], strict_releases=True)
"""
MIGRATION = """
@migration
def erase_{0}() -> None:
    Parcel.at(1).tracking = "erased {0}"
"""
KIB, DAY_S = 1024, 86_400
ALONE = {"size": 1, "peer_address": ""}
SEGMENT_BYTES = 512 * KIB
FILLER = "x" * 15 * KIB


def release(number):
    return FIRST.replace("# migration", MIGRATION.format(number))


def label(cluster, tracking):
    """Returns the entry of the command."""
    cluster.ask(1, cluster.build.Parcel.label(tracking))
    history = open_history(cluster.leader().directory)
    entries = history.entries(history.last - 3, history.last)
    return max(entry.index for entry, body in entries if tracking.encode() in bytes(body))


def write(cluster, size_bytes):
    async def send():
        async with cluster.client() as client:
            for _ in range(size_bytes // len(FILLER)):
                await client.ask(2, cluster.build.Parcel.label(FILLER))

    cluster.complete(send())


def compact(cluster):
    """Fill a segment, and let the journal remove it."""
    write(cluster, SEGMENT_BYTES + 30 * KIB)
    for _ in range(2):
        write(cluster, 15 * KIB)
        cluster.converge(*cluster.running)
        for replica in cluster.running:
            cluster.snapshot(replica)
    cluster.run(1.5)


def tracking_at(replica, index):
    history = open_history(replica.directory, index)
    check_index(history, index)
    machine = fold(history, replica.build.app, index, load=replica.machine.load)
    actors = (actor for table in machine.state.actors.values() for actor in table.values())
    values = {getattr(actor, "tracking", FILLER) for actor in actors}
    (tracking,) = values - {FILLER}
    return tracking


def first_index(replica):
    return history_status(replica.directory)["first_index"]


def log_bytes(replica):
    """All of the log and the history, without the space that is only allocated."""
    written = sum(extent.end for extent in open_history(replica.directory).extents.values())
    kept = history_directory(replica.directory).glob("*")
    return written + sum(path.stat().st_size for path in kept)


@pytest.mark.long
def test_the_first_command_outlives_twenty_releases_and_restarts():
    with Cluster(FIRST, **ALONE) as cluster:
        replica, entries = cluster[1], {}
        for number in range(20):
            entries[f"T{number}"] = label(cluster, f"T{number}")
            cluster.upgrade(release(number))
            cluster.restart(replica)
        cluster.run(2)
        assert open_history(replica.directory).earliest > entries["T18"]
        assert {tracking_at(replica, index): index for index in entries.values()} == entries
        assert first_index(replica) == 1
        snapshots = list(history_directory(replica.directory).glob("*.lfs"))
        assert len(snapshots) == kept_history.CLOSE_SNAPSHOTS_MAX


@pytest.mark.long
def test_a_tool_opens_only_as_much_as_it_needs():
    with Cluster(FIRST, **ALONE) as cluster:
        replica = cluster[1]
        compact(cluster)
        index = label(cluster, "T1")
        moment = datetime.fromtimestamp(replica.wall_ns() / SECOND + 0.5, UTC)
        cluster.run(1)
        compact(cluster)
        for reach in (index, moment):
            history = open_history(replica.directory, reach)
            assert 0 < history.earliest < index <= index_at(history, moment)
            assert history.kept_from == 1
            assert open_history(replica.directory, history.reach).first == history.first
        assert open_history(replica.directory).first > index


@pytest.mark.long
def test_a_restore_lists_what_it_forgets_from_the_history_or_its_copy(tmp_path, capsys):
    backup, later = str(tmp_path / "backup.tar"), str(tmp_path / "later.tar")
    with Cluster(FIRST, **ALONE) as cluster:
        directory = str(cluster[1].directory)
        label(cluster, "kept")
        assert call(["backup", directory, backup]) == 0
        index = label(cluster, "forgotten")
        compact(cluster)
        assert open_history(cluster[1].directory).first > index
        assert call(["backup", directory, later, "--from", "earliest"]) == 0

        for log in (directory, later):
            capsys.readouterr()
            assert call(["restore", backup, "--later", log]) == 0
            summary = capsys.readouterr().out
            assert "commands" in summary and "INCOMPLETE" not in summary


@pytest.mark.long
def test_a_backup_of_a_series_reaches_the_last_one_through_the_history(tmp_path):
    series = Folder(tmp_path), Retention.parse("all", None)
    with Cluster(FIRST, **ALONE) as cluster:
        label(cluster, "first")
        earlier = add_backup(cluster[1].directory, *series)
        compact(cluster)
        assert open_history(cluster[1].directory).first > earlier["last"]
        assert add_backup(cluster[1].directory, *series)["first"] <= earlier["last"]


@pytest.mark.long
@pytest.mark.parametrize("history_bytes", [None, 3 * SEGMENT_BYTES + 256 * KIB])
def test_under_load_it_stays_within_its_size(history_bytes):
    settings = {"snapshot_log_bytes": SEGMENT_BYTES, "history_bytes": history_bytes}
    allowance_bytes = history_bytes or 2 * SEGMENT_BYTES
    with Cluster(FIRST, **settings, **ALONE) as cluster:
        replica, reached_further = cluster[1], False
        for _ in range(24):
            write(cluster, 200 * KIB)
            cluster.run(1.2)
            kept_bytes = replica.counter("history_bytes", "journal")
            assert not kept_bytes or log_bytes(replica) <= allowance_bytes
            reached_further |= first_index(replica) < open_history(replica.directory).earliest
        assert reached_further or history_bytes is None
        assert first_index(replica) > 1
        history = open_history(replica.directory, BEGINNING)
        assert fold(history, replica.build.app, first_index(replica) + 1).state.actors
        with pytest.raises(OperatorError, match=r"restore a backup .* --keep-history"):
            check_index(history, first_index(replica) - 1)


@pytest.mark.long
def test_snapshots_go_before_any_entry_does():
    with Cluster(FIRST, history_bytes=200 * KIB, **ALONE) as cluster:
        replica, index = cluster[1], label(cluster, "T1")
        write(cluster, 15 * KIB)
        cluster.upgrade(release(1))
        for _ in range(20):
            cluster.restart(replica)
        cluster.run(2)
        assert 150 * KIB < log_bytes(replica) <= 200 * KIB
        assert tracking_at(replica, index) == "T1"


@pytest.mark.long
def test_an_age_keeps_more_than_the_size_but_not_for_ever():
    with Cluster(FIRST, history_s=DAY_S, snapshot_log_bytes=200 * KIB, **ALONE) as cluster:
        replica, old = cluster[1], label(cluster, "old")
        compact(cluster)
        compact(cluster)
        cluster.skipped_ns += (DAY_S - 60) * SECOND
        cluster.restart(replica)
        recent = label(cluster, "recent")
        compact(cluster)
        assert tracking_at(replica, old) == "old"
        cluster.skipped_ns += 120 * SECOND
        cluster.restart(replica)
        cluster.snapshot(replica)
        cluster.run(2)
        assert first_index(replica) > old and tracking_at(replica, recent) == "recent"


@pytest.mark.long
def test_an_operator_can_end_it_or_delete_it():
    with Cluster(FIRST, **ALONE) as cluster:
        replica = cluster[1]
        compact(cluster)
        shutil.rmtree(history_directory(replica.directory))
        index = label(cluster, "T1")
        compact(cluster)
        compact(cluster)
        assert first_index(replica) > 1 and tracking_at(replica, index) == "T1"
        cluster.restart(replica, history_bytes=0)
        compact(cluster)
        assert not any(history_directory(replica.directory).iterdir())
        assert not replica.said("Cannot")


@pytest.mark.long
@pytest.mark.parametrize("is_set_later", [False, True])
def test_it_outlives_releases_but_not_the_period_of_forgetting(is_set_later):
    period_s = 48

    def copies():
        files = (path for path in cluster[1].directory.rglob("*") if path.is_file())
        return [path for path in files if b"a secret" in path.read_bytes()]

    settings = {"forget_after_s": None if is_set_later else period_s, "keep_before_release_s": 0}
    with Cluster(FIRST, **settings, **ALONE) as cluster:
        cluster.run(0 if is_set_later else period_s)
        index = label(cluster, "a secret")
        label(cluster, "T1")
        deleted_s = cluster.now_s
        for number in range(3):
            cluster.upgrade(release(number), forget_after_s=period_s)
        cluster.run(2)
        assert tracking_at(cluster[1], index) == "a secret"
        while cluster.now_s + 1 < deleted_s + period_s:
            cluster.run(1)
            forgetting = cluster.control(cluster[1], "status")["forgetting"]
            assert not forgetting["overdue"]
            assert not copies() or forgetting["oldest_copy_s"] <= wall_s_at(cluster, deleted_s)
        assert copies() == []


@pytest.mark.long
def test_files_that_cannot_be_deleted_are_overdue_and_stop_no_replica(monkeypatch):
    period_s, unlink = 24, Path.unlink

    def refuse_segments(path, **options):
        if path.parent == directory and path.suffix == ".log" and path.exists():
            raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))
        unlink(path, **options)

    with Cluster(FIRST, forget_after_s=period_s, **ALONE) as cluster:
        replica, directory = cluster[1], history_directory(cluster[1].directory)
        label(cluster, "a secret")
        with monkeypatch.context() as patches:
            patches.setattr(Path, "unlink", refuse_segments)
            cluster.run(period_s + 1)
            for _ in range(period_s):
                cluster.run(0.5)
                assert cluster.control(replica, "status")["forgetting"]["overdue"]
            assert replica.said("Cannot update")
        cluster.run(3)
        assert not cluster.control(replica, "status")["forgetting"]["overdue"]
        assert not (directory / "00000001.log").exists()


@pytest.mark.long
@pytest.mark.parametrize("fault", ["passes", "lasts", "lasts, and it cannot be deleted"])
def test_an_unreadable_file_stops_the_trimming_only_for_a_while(fault):
    with Cluster(FIRST, history_bytes=1 << 30, **ALONE) as cluster:
        replica, index = cluster[1], label(cluster, "T1")
        compact(cluster)
        compact(cluster)
        path = history_directory(replica.directory) / "00000001.log"
        aside = path.rename(path.with_suffix(".aside"))
        if "cannot be deleted" in fault:
            path.mkdir()
        else:
            path.symlink_to(path)  # Root could read it without permission.
        cluster.restart(replica, history_bytes=1 << 30 if fault == "passes" else 1)
        cluster.run(3)
        assert replica.said("Cannot trim the history") and replica.said(str(path))
        assert path.with_name("00000002.log").exists()

        if fault == "passes":
            aside.replace(path)
        cluster.skipped_ns += kept_history.UNREADABLE_MINUTES_MAX * 60 * SECOND
        cluster.run(3)

        left = {each.name for each in path.parent.iterdir() if each != aside}
        if fault == "passes":
            assert tracking_at(replica, index) == "T1"
        else:
            assert left == ({path.name} if "cannot be deleted" in fault else set())


def wall_s_at(cluster, time_s):
    return cluster[1].wall_ns() / SECOND - (cluster.now_s - time_s)


@pytest.mark.long
def test_a_follower_that_installs_a_snapshot_begins_its_history_there():
    with Cluster(FIRST) as cluster:
        first = label(cluster, "T1")
        compact(cluster)
        follower = cluster.followers()[0]
        cluster.stop(follower)
        cluster.run(5)  # The leader keeps the log for a member that it has just heard from.
        compact(cluster)
        follower.start()
        cluster.converge()
        later = label(cluster, "T2")
        compact(cluster)
        assert follower.said("has been received") and first_index(follower) > first
        assert not (history_directory(follower.directory) / "00000001.log").exists()
        assert tracking_at(follower, later) == "T2"
        assert tracking_at(cluster.leader(), first) == "T1"


@pytest.mark.long
def test_a_power_cut_at_any_step_leaves_it_whole(monkeypatch):
    """Its own links and removals count as steps, beside the journal's system calls."""

    def as_step(call):
        def step(*arguments, **options):
            if replica.disk.calls_left is not None:
                replica.disk.calls.sync_directory(replica.directory)
            return call(*arguments, **options)

        return step

    with Cluster(FIRST, history_bytes=1 << 30, **ALONE) as cluster:
        replica, index = cluster[1], label(cluster, "T1")
        for name in ("link", "fsync"):
            monkeypatch.setattr(os, name, as_step(getattr(os, name)))
        for calls in range(100):
            write(cluster, SEGMENT_BYTES + 30 * KIB)
            cluster.snapshot(replica)
            write(cluster, 15 * KIB)
            cluster.run(3)
            replica.crash_in_disk_call(calls)
            request = cluster.spawn(cluster.request(replica, "snapshot"))
            cluster.run(1.5)
            request.cancel()
            if replica.is_up:
                replica.disk.calls_left = None
                break
            replica.start()
            cluster.wait_until_ready(replica)
            assert first_index(replica) == 1
        assert 10 < calls < 99
        assert tracking_at(replica, index) == "T1"
        history = open_history(replica.directory, BEGINNING)
        assert sum(1 for _ in history.entries(1, history.last)) == history.last


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("offset", [20, BLOCK_BYTES + RECORD_HEADER_BYTES + 1])
def test_damage_costs_only_the_history_before_it(offset, capsys):
    with Cluster(FIRST, **ALONE) as cluster:
        replica = cluster[1]
        compact(cluster)
        index = label(cluster, "T1")
        compact(cluster)
        with (history_directory(replica.directory) / "00000001.log").open("r+b") as file:
            byte = os.pread(file.fileno(), 1, offset)
            os.pwrite(file.fileno(), bytes([byte[0] ^ 1]), offset)
        cluster.restart(replica)
        cluster.run(2)
        assert 1 < open_history(replica.directory, BEGINNING).kept_from < index
        assert ("is left out" in capsys.readouterr().err) == (offset > BLOCK_BYTES)
        assert tracking_at(replica, index) == "T1"
        if offset > BLOCK_BYTES:
            log = ["log", str(replica.directory), "--raw"]
            first = open_history(replica.directory, BEGINNING).first
            assert call(log) == 1 and f"add --from {first}." in capsys.readouterr().err
            assert call([*log, "--from", str(first)]) == 0


@pytest.mark.long
def test_it_makes_room_before_commands_would_be_refused():
    with Cluster(FIRST, **ALONE) as cluster:
        replica = cluster[1]
        cluster.restart(replica, disk_bytes_max=6 * SEGMENT_BYTES)
        for _ in range(6):
            compact(cluster)
            files = (path for path in replica.directory.glob("*/**/*") if path.is_file())
            assert sum(path.stat().st_size for path in files) <= 6 * SEGMENT_BYTES
        assert replica.said("The history is shortened") and not replica.said("their limit")
        assert 1 < first_index(replica) < open_history(replica.directory).earliest
