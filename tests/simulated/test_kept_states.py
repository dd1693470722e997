"""Each replica keeps the state from before a release that changes stored values, but not for ever."""

import pytest
from simulated_cluster import SECOND, Cluster, build_of, disk

from leftfold.runtime.journal import kept_files
from leftfold.runtime.journal.disk_space import DiskLimits, DiskSpace, DiskUse
from leftfold.runtime.journal.kept_files import HISTORY_NAME, list_kept, remove_kept
from leftfold.tools.history.fold import fold
from leftfold.tools.history.log_reader import open_history

FIRST = """
from leftfold import Actor, App, Context, command, migration

class Parcel(Actor[int]):
    tracking: str = ""
    # fields

    @command
    def label(self, tracking: str) -> None:
        self.tracking = tracking

# migrations
app = App(actors=[Parcel])
"""
MIGRATION = """
@migration
def erase_{0}(context: Context) -> None:
    for parcel in Parcel.find():
        parcel.tracking = "erased {0}"
"""
DAY_S = 86_400
ALONE = {"size": 1, "peer_address": ""}


def release(number):
    return FIRST.replace("# migrations", "".join(map(MIGRATION.format, range(number))))


def label(cluster, tracking):
    cluster.ask(1, cluster.build.Parcel.label(tracking))


def kept_tracking(replica):
    """The parcel's value in each kept state."""
    values = []
    for kept in list_kept(replica.directory):
        history = open_history(kept.directory_in(replica.directory))
        machine = fold(history, replica.build.app, history.last, load=replica.machine.load)
        parcels = [each for table in machine.state.actors.values() for each in table.values()]
        values += [each.tracking for each in parcels if hasattr(each, "tracking")]
    return values


def folders(replica):
    """Those of kept states, complete or not."""
    return [path for path in (replica.directory / "kept").iterdir() if path.name != HISTORY_NAME]


def replace_snapshots(cluster):
    for _ in range(2):
        label(cluster, "later")
        cluster.converge()
        for replica in cluster:
            cluster.snapshot(replica)
    cluster.run(2)


@pytest.mark.long
def test_it_survives_the_fix_restarts_and_power_cuts_on_the_members_that_saw_the_release():
    with Cluster(FIRST) as cluster:
        label(cluster, "T1")
        cluster.upgrade(release(1))
        cluster.upgrade(release(1).replace("# fields", 'note: str = ""'))
        replace_snapshots(cluster)
        for replica in cluster:
            replica.cut_power()
            replica.start()
            cluster.wait_until_ready(replica)
        cluster.run(2)
        for replica in cluster:
            (kept,) = list_kept(replica.directory)
            assert open_history(replica.directory).earliest > kept.release.index
            assert kept_tracking(replica) == ["T1"]
            assert cluster.control(replica, "status")["kept"] == [kept.release.index]
        assert cluster.control(cluster.join(), "status")["kept"] == []


@pytest.mark.long
def test_later_releases_displace_none():
    with Cluster(FIRST, **ALONE) as cluster:
        for number in range(1, 7):
            label(cluster, f"T{number}")
            cluster.upgrade(release(number))
        cluster.run(2)
        assert kept_tracking(cluster[1]) == ["T1", "T2", "T3", "T4", "T5", "T6"]
        indexes = [kept.release.index for kept in list_kept(cluster[1].directory)]
        assert cluster.control(cluster[1], "status")["kept"] == indexes


@pytest.mark.campaign
def test_a_replay_keeps_it_if_the_replica_has_crashed_while_linking(monkeypatch):
    write_record = kept_files.write_record

    def crash(*_):
        monkeypatch.setattr(kept_files, "write_record", write_record)
        replica.crash_in_disk_call(0)
        replica.disk.calls.sync_directory(replica.directory)

    with Cluster(FIRST, **ALONE) as cluster:
        replica = cluster[1]
        label(cluster, "T1")
        monkeypatch.setattr(kept_files, "write_record", crash)
        cluster.stop()
        replica.start(build_of(release(1)))
        cluster.run_until(lambda: not replica.is_up)
        assert [path.suffix for path in folders(replica)] == [".new"]
        replica.start()
        cluster.run(3)
        assert kept_tracking(replica) == ["T1"]
        assert [path.suffix for path in folders(replica)] == [""]


@pytest.mark.campaign
def test_it_goes_after_a_week():
    with Cluster(FIRST, **ALONE) as cluster:
        label(cluster, "T1")
        cluster.upgrade(release(1))
        cluster.skipped_ns += (7 * DAY_S - 60) * SECOND
        cluster.run(3)
        assert kept_tracking(cluster[1]) == ["T1"]
        cluster.skipped_ns += 60 * SECOND
        cluster.run(3)
        assert not folders(cluster[1])


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("by_option", [False, True])
def test_an_operator_can_end_it(by_option):
    with Cluster(FIRST, **ALONE) as cluster:
        replica = cluster[1]
        label(cluster, "T1")
        cluster.upgrade(release(1))
        (kept,) = list_kept(replica.directory)
        if by_option:
            cluster.upgrade(release(2), keep_before_release_s=0)
        else:
            remove_kept(replica.directory, kept)
            cluster.restart(replica)
        cluster.run(2)
        assert list_kept(replica.directory) == cluster.control(replica, "status")["kept"] == []


@pytest.mark.campaign
def test_it_goes_with_a_warning_before_commands_would_be_refused():
    with Cluster(FIRST, **ALONE) as cluster:
        replica = cluster[1]
        label(cluster, "T1")
        cluster.upgrade(release(1))
        replace_snapshots(cluster)
        assert replica.counter("history_bytes", "journal") > 0
        room_bytes = replica.config.limits.segment_bytes
        cluster.restart(replica, disk_reserve_bytes=disk.BLOCKS * disk.BLOCK_BYTES - room_bytes)
        cluster.run(3)
        label(cluster, "T2")
        assert replica.said("The history is shortened: the journal will soon need its space")
        assert replica.counter("history_bytes", "journal") == 0
        assert replica.said("is deleted: the journal will soon need its space")
        assert not replica.said("nearly full") and not list_kept(replica.directory)


@pytest.mark.long
@pytest.mark.parametrize("is_set_later", [False, True])
def test_nothing_kept_outlives_the_period_of_forgetting(is_set_later):
    """The period runs from the deletion, which here comes before the release."""
    period_s = 24

    def copies():
        files = (path for path in cluster[1].directory.rglob("*") if path.is_file())
        return [path for path in files if b"a secret" in path.read_bytes()]

    forget_after_s = None if is_set_later else period_s
    with Cluster(FIRST, forget_after_s=forget_after_s, history_bytes=0, **ALONE) as cluster:
        cluster.run(0 if is_set_later else period_s)
        label(cluster, "a secret")
        label(cluster, "T1")
        deleted_s = cluster.now_s
        cluster.upgrade(release(1))
        if is_set_later:
            cluster.restart(cluster[1], forget_after_s=period_s)
        cluster.run(deleted_s + period_s / 2 - cluster.now_s)
        assert any("kept" in path.parts for path in copies())
        assert cluster.control(cluster[1], "status")["forgetting"]["kept_by"] == "kept state"
        while cluster.now_s + 1 < deleted_s + period_s:
            cluster.run(1)
            assert not cluster.control(cluster[1], "status")["forgetting"]["overdue"]
        assert copies() == [] and not folders(cluster[1])


def test_kept_files_count_toward_the_limit_but_never_refuse_commands(tmp_path):
    space = DiskSpace(tmp_path, DiskLimits(1_000, 0), lambda: DiskUse(500, 100))
    space.poll()
    assert space.missing_bytes(needed_bytes=100, kept_bytes=300) == 0
    assert space.missing_bytes(needed_bytes=100, kept_bytes=307) == 7 and not space.low
