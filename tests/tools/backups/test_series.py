"""A series of backups: which are kept, who takes them, and restores from a folder and from S3."""

import gc
import json
import os
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from attrs import evolve
from counters import first
from processes.replica import DEADLINE_S, RunningReplica, replica
from services.s3 import mock_bucket

from leftfold import BlockingClient
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.replica import out_of_memory
from leftfold.runtime.replica.identity import member_identity, open_identity
from leftfold.shm import Snapshot
from leftfold.tools.backups import schedule, stores
from leftfold.tools.backups.histories import Lineage, lineage_of
from leftfold.tools.backups.series import Retention, StoredBackup, backups_among, choose
from leftfold.tools.cli import call
from leftfold.tools.commands import backup as backup_module
from leftfold.tools.commands.backup import add_backup
from leftfold.tools.history.comparing import digest_worker
from leftfold.tools.history.comparing.digest_worker import digest_log
from leftfold.tools.history.log_reader import open_history
from leftfold.tools.history.moment import parse_moment
from leftfold.tools.metrics.prometheus import Collector
from leftfold.tools.replicas import health
from leftfold.tools.replicas.backup_record import backup_lines, backup_status
from leftfold.tools.replicas.health import Health
from leftfold.tools.replicas.status_file import Sample

CLUSTER = "ab" * 16
MONDAY = datetime(2024, 1, 1, tzinfo=UTC)
HOUR = timedelta(hours=1)


def at_hour(hour: int, cluster: str = CLUSTER) -> StoredBackup:
    return StoredBackup(MONDAY + hour * HOUR, MONDAY + (hour - 1) * HOUR, hour + 1, cluster, 1)


def of_replica(directory: Path, hour: int) -> StoredBackup:
    log = open_history(directory)
    return evolve(at_hour(hour, log.identity.cluster_id.hex()), history=lineage_of(log).history)


@pytest.mark.campaign
def test_retention_keeps_hourly_daily_and_weekly_backups() -> None:
    retention, kept, last = Retention.parse("24h,7d,4w"), [], 5 * 168 - 1
    for hour in range(last + 1):
        kept.append(at_hour(hour))
        for backup in retention.expired(kept):
            kept.remove(backup)

    ages = [*range(24), *range(24, 168, 24), 168, 336, 504]
    assert kept == [at_hour(last - age) for age in reversed(ages)]
    assert Retention.parse("all").expired(kept) == []
    assert retention.expired([at_hour(0), at_hour(50_000)]) == []


def test_a_maximum_age_spares_only_the_newest_backup_and_the_last_good_one() -> None:
    retention, series = Retention.parse("all", "5h"), [at_hour(hour) for hour in range(8)]
    assert retention.too_old(series, MONDAY + 7 * HOUR) == series[:3]
    assert retention.too_old(series, MONDAY + 90_000 * HOUR) == series[:7]
    assert retention.too_old(series, MONDAY - 90_000 * HOUR) == []

    series[1] = evolve(series[1], taken=MONDAY + 90_000 * HOUR)
    assert retention.too_old(series, MONDAY + 7 * HOUR) == series[:3]
    series[5:] = [evolve(backup, verified=False, encrypted=True) for backup in series[5:]]
    assert retention.too_old(series, MONDAY + 99 * HOUR) == series[:4] + series[5:7]
    assert backups_among(backup.name for backup in series) == series


def test_backups_expire_in_time_even_while_none_can_be_taken(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(schedule, "health_of", lambda _: Health(True, False, False, "cut off"))
    monkeypatch.setattr(schedule, "lineage_of", lambda _: Lineage(3))
    data, store = tmp_path / "data", stores.Folder(tmp_path / "backups")
    cluster = open_identity(data, "a:b").cluster_id.hex()
    series = [at_hour(hour, cluster) for hour in range(3)]
    for backup in (*series, at_hour(0)):
        store.put(Path(__file__), backup.name)
    hourly = schedule.Schedule(data, store, 3_600, int, str, Retention.parse("all", "3h"))

    now, removed = MONDAY + 2 * HOUR, {}
    while now < MONDAY + 6 * HOUR:
        pause_s = hourly.poll(now.timestamp())
        removed = {backup: now for backup in series if backup.name not in store.sizes()} | removed
        status = backup_status(data, now.timestamp())
        assert status["too_old"] == (now > series[2].taken + 3 * HOUR)
        now += timedelta(seconds=max(pause_s, 60))

    assert store.sizes().keys() == {series[2].name, at_hour(0).name}
    assert [2.8 * HOUR < at - old.taken <= 3 * HOUR for old, at in removed.items()] == [True] * 2
    assert "OVERDUE, it stays until" in "".join(backup_lines(status))


def test_what_a_killed_writer_has_left_expires_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(schedule, "health_of", lambda _: Health(True, False, False, "cut off"))
    data, folder = tmp_path / "data", tmp_path / "backups"
    open_identity(data, "a:b")
    for name, age in ((".gone.7.writing", 4), (".busy.7.writing", 0), ("unrelated", 4)):
        (folder / name).mkdir(parents=True)
        (folder / name / at_hour(0).name).touch()
        os.utime(folder / name, (0, (MONDAY - age * HOUR).timestamp()))
    retention = Retention.parse("all", "3h")

    schedule.Schedule(data, stores.Folder(folder), 60, int, str, retention).poll(MONDAY.timestamp())

    assert sorted(os.listdir(folder)) == [".busy.7.writing", "unrelated"]


def test_a_restore_takes_the_backup_that_holds_the_moment_or_the_one_before() -> None:
    series = [at_hour(1), at_hour(5), at_hour(6)]

    for moment, index in [(None, 2), (6, 1), (MONDAY + 4.5 * HOUR, 1), (MONDAY + 3 * HOUR, 0)]:
        assert choose(series, moment) == series[index]
    with pytest.raises(OperatorError, match="No backup reaches back"):
        choose(series, MONDAY - HOUR)
    with pytest.raises(OperatorError, match="--cluster"):
        choose([*series, at_hour(7, "cd" * 16)], None)


@pytest.mark.parametrize("error", [9_000 * HOUR, -9_000 * HOUR])
@pytest.mark.parametrize("wrong", range(3))
def test_backups_are_ordered_by_log_index_despite_a_wrong_clock(
    wrong: int, error: timedelta
) -> None:
    series = [at_hour(hour) for hour in range(3)]
    series[wrong] = evolve(series[wrong], taken=series[wrong].taken + error)

    assert backups_among(sorted(backup.name for backup in series)) == series
    assert choose(series, None) == choose(series, MONDAY + 5 * HOUR) == series[2]
    assert Retention.parse("2h").expired(series) == series[:1]


def test_a_time_may_be_given_as_the_tools_print_it(monkeypatch: pytest.MonkeyPatch) -> None:
    summer = datetime(2024, 10, 27, 0, 30, tzinfo=UTC)
    try:
        with monkeypatch.context() as patches:
            patches.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
            time.tzset()
            assert parse_moment("2024-10-27 00:30:00 UTC") == summer
            assert parse_moment("2024-10-27 02:30:00 CEST") == summer
            assert parse_moment("2024-10-27 02:30:00 CET") == summer + HOUR
            with pytest.raises(OperatorError, match="nor a time"):
                parse_moment("2024-10-27 02:30:00 KST")
    finally:
        time.tzset()


def test_a_time_of_day_means_its_most_recent_occurrence() -> None:
    now = datetime.now(UTC).replace(microsecond=0)

    assert parse_moment(f"{now - HOUR:%T}Z") == now - HOUR
    assert parse_moment(f"{now + HOUR:%T}Z") == now - 23 * HOUR
    assert parse_moment("9:05").timetuple()[3:5] == (9, 5)


@pytest.mark.campaign
def test_one_follower_takes_the_backup_and_the_leader_only_if_none_can(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    serving, broken, warnings, now = {1, 2, 3}, set(), [], MONDAY
    monkeypatch.setattr(
        schedule,
        "health_of",
        lambda path: Health(True, int(path.name) in serving, path.name == "1", "cut off"),
    )

    def member(id: int) -> schedule.Schedule:
        def take() -> int:
            if id in broken:
                raise OperatorError("No room.")
            (tmp_path / StoredBackup(now, now, 1, CLUSTER, id).name).touch()
            return 1

        identity = member_identity("a:b", id, bytes.fromhex(CLUSTER), {id: "a:1"}, limits={})
        open_identity(tmp_path / str(id), "a:b", identity)
        return schedule.Schedule(
            tmp_path / str(id), stores.Folder(tmp_path), 3600, take, warnings.append
        )

    members, states = [member(id) for id in (1, 3, 2)], []
    for change in (broken.clear, lambda: serving.remove(2), lambda: broken.add(3), broken.clear):
        change()
        for _ in range(60):
            for replica_schedule in members:
                replica_schedule.poll(now.timestamp())
            now += HOUR / 60
        status = backup_status(tmp_path / "3", now.timestamp())
        states.append((bool(status["failures"]), status["age_s"] < 3_600, status["overdue"]))

    assert [backup.replica for backup in backups_among(os.listdir(tmp_path))] == [2, 3, 1, 3]
    assert [failing for failing, _, _ in states] == [False, False, True, False]
    assert all(is_fresh and not overdue for _, is_fresh, overdue in states)
    assert backup_status(tmp_path / "3", (now + 2 * HOUR).timestamp())["overdue"]
    assert any("No room." in line for line in warnings)
    assert any("cut off" in line for line in warnings)


@pytest.mark.parametrize(
    ("trouble", "leads", "is_taken"),
    [("disk_full", False, False), ("disk_stalled", False, False), ("disk_full", True, True)],
)
def test_a_replica_whose_log_stands_still_leaves_the_backup_to_the_others(
    trouble: str, leads: bool, is_taken: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    counters = {"leader": 1, "role": health.LEADER if leads else 0, trouble: 1}
    sample = Sample(0, {"consensus": Snapshot(counters, {}, {})})
    record = {"state": "ready", "pids": {"supervisor": 1}}
    monkeypatch.setattr(health, "read_status", lambda _: record)
    monkeypatch.setattr(health, "is_leftfold", lambda _: True)
    monkeypatch.setattr(health, "take_sample", lambda _: sample)
    open_identity(tmp_path, "a:b")
    taken, warnings = [], []

    def take() -> int:
        taken.append(1)
        return 1

    hourly = schedule.Schedule(tmp_path, stores.Folder(tmp_path), 3600, take, warnings.append)
    for minute in range(30):
        hourly.poll(MONDAY.timestamp() + 60 * minute)

    assert bool(taken) == is_taken
    assert any("disk" in line for line in warnings) != is_taken


def test_an_unverified_backup_counts_as_a_failure_and_is_not_taken_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(schedule, "health_of", lambda _: Health(True, True, False, ""))
    open_identity(tmp_path, "a:b")
    warnings = []

    def take() -> int:
        raise schedule.UnverifiedBackup("Its replay differs.")

    hourly = schedule.Schedule(tmp_path, stores.Folder(tmp_path), 3600, take, warnings.append)
    for minute in range(120):
        hourly.poll(MONDAY.timestamp() + 60 * minute)

    assert warnings == ["Its replay differs."] * 2
    assert backup_status(tmp_path, (MONDAY + 2 * HOUR).timestamp())["failures"] == 2


def test_every_says_when_the_next_backup_is_due(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def announcement(minute: int, *, serving: bool = True, leader: bool = True) -> str:
        monkeypatch.setattr(schedule, "health_of", lambda _: Health(True, serving, leader, ""))
        monkeypatch.setattr(time, "time", lambda: MONDAY.timestamp() + 60 * minute)
        assert call(["backup", str(tmp_path / "data"), str(tmp_path), "--every", "1h"]) == 0
        return capsys.readouterr().out

    def due_at(minute: int) -> str:
        due = MONDAY + timedelta(minutes=minute)
        return f"The next backup is due at {due:%FT%T}.000Z.\n"

    identity = member_identity("a:b", 2, bytes.fromhex(CLUSTER), {2: "a:1"}, limits={})
    open_identity(tmp_path / "data", "a:b", identity)
    monkeypatch.setattr(schedule.Schedule, "run", lambda _: None)

    assert announcement(1) == due_at(14)
    assert announcement(1, leader=False) == due_at(2)
    assert announcement(20) == "The next backup is due now.\n"
    assert "not serving" in announcement(20, serving=False)
    (tmp_path / at_hour(0).name).touch()
    assert announcement(20) == due_at(74)


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("backup data b --keep 0h", "which backups to keep"),
        ("backup data b --keep 5m", "which backups to keep"),
        ("backup data b --every 1", "not a valid backup interval"),
        ("backup data b --every 1h", "not the directory of a replica"),
        ("backup data b.tar --keep 1", "cannot hold a series"),
        ("backup data ftp://b", "cannot hold a series"),
        ("backup data s3://id:a/secret@b", "without keys"),
        ("backup data ftp://ann:secret@b", "'ftp://...@b' cannot"),
        ("backup data b --max-age 2x", "not a valid maximum age"),
        ("backup data b.tar.age", "give --encrypt-to"),
        ("run counters:first --forget-after soon", "not a valid period"),
        ("restore b.tar", "Name the new replica's directory"),
        ("run counters:first --backup b --backup-every often", "not a valid backup interval"),
    ],
)
def test_wrong_options_write_nothing(
    arguments: str,
    expected: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)

    assert call(arguments.split()) == 1
    assert expected in capsys.readouterr().err
    assert os.listdir() == []


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningReplica]:
    with replica(tmp_path_factory.mktemp("series") / "data", "counters:first") as started:
        yield started


@pytest.fixture
def folder(tmp_path: Path) -> str:
    return str(tmp_path / "backups")


@pytest.fixture
def bucket(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    with mock_bucket(tmp_path, monkeypatch) as url:
        yield url


@pytest.mark.long
@pytest.mark.parametrize("kind", ["folder", pytest.param("bucket", marks=pytest.mark.long)])
def test_a_series_expires_is_listed_and_restores_to_a_time(
    kind: str,
    running: RunningReplica,
    tmp_path: Path,
    request: pytest.FixtureRequest,
    capsys: pytest.CaptureFixture[str],
) -> None:
    def leftfold(*arguments: object) -> Any:
        assert call([*map(str, arguments), "--json"]) == 0
        return json.loads(capsys.readouterr().out)

    location = request.getfixturevalue(kind)
    store, foreign = stores.open_store(location), {"notes.txt", at_hour(1).name}
    for name in foreign:
        store.put(Path(__file__), name)
    created, times = [], []
    with BlockingClient("127.0.0.1", running.port, deadline_s=DEADLINE_S) as client:
        for _ in range(3):
            client.ask("a", first.messages[1](1))
            times.append(datetime.now(UTC))
            created.append(leftfold("backup", running.directory, location, "--keep", "2"))

    assert store.sizes().keys() == foreign | {created[1]["name"], created[2]["name"]}
    _, _, newest = leftfold("restore", location)["backups"]
    assert newest["name"] == created[2]["name"]
    restored = leftfold(
        "restore",
        location,
        tmp_path / "then",
        "--to",
        f"{times[0]:%T.%f}Z",
        "--cluster",
        newest["cluster"][:8],
    )
    assert 1 < restored["index"] <= created[0]["last"] < created[1]["last"]
    index = restored["index"]  # The entry after it marks the restore.
    assert digest_log(tmp_path / "then", index) == digest_log(running.directory, index)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("fault", ["cannot be replayed", "reads back differently", "catch up"])
def test_a_backup_that_fails_its_check_displaces_none(
    fault: str,
    running: RunningReplica,
    folder: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    store = stores.open_store(folder)
    old = of_replica(running.directory, 999 if fault == "catch up" else 0).name
    store.put(Path(__file__), old)
    assert backups_among([old])
    if fault == "cannot be replayed":
        (tmp_path / "msgspec.py").write_text("raise ImportError")
        monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    elif fault == "reads back differently":
        monkeypatch.setattr(stores.shutil, "copyfile", lambda _, to: to.write_bytes(b"other"))

    with pytest.raises(OperatorError, match=fault):
        add_backup(running.directory, store, Retention.parse("1"))

    assert os.listdir(folder) == [old]


@pytest.mark.campaign
def test_unverified_backups_expire_too_but_displace_no_verified_one(
    running: RunningReplica, folder: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def stuck(directory: Path) -> None:
        raise digest_worker.ReplayStuck("It has not returned.")

    store = stores.open_store(folder)
    good = of_replica(running.directory, 0)
    store.put(Path(__file__), good.name)
    monkeypatch.setattr(backup_module, "digest_log", stuck)

    for _ in range(3):
        with pytest.raises(schedule.UnverifiedBackup, match="has not returned") as failure:
            add_backup(running.directory, store, Retention.parse("1", "1d"))

    kept, newest = backups_among(store.sizes())
    assert kept == good
    assert not newest.verified and newest.name in str(failure.value)


@pytest.mark.long
def test_a_backup_is_stored_even_if_there_is_no_memory_to_verify_it(
    running: RunningReplica, folder: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    killed_if_expendable = """
from pathlib import Path
from leftfold.tools.history.comparing.digest_worker import main
score = Path("/proc/self/oom_score_adj")
score.write_text("999")
main()
if score.read_text() == "1000\\n":
    import os
    os.kill(os.getpid(), 9)
"""
    command = [sys.executable, "-c", killed_if_expendable]
    monkeypatch.setattr(digest_worker, "command_for", lambda _: command)
    monkeypatch.setattr(out_of_memory, "_KILLS_AT_START", -1)
    store = stores.open_store(folder)

    with pytest.raises(schedule.UnverifiedBackup, match="lack of memory") as failure:
        add_backup(running.directory, store, Retention.parse("1"))

    (stored,) = backups_among(store.sizes())
    assert not stored.verified and "libraries" not in str(failure.value)


@pytest.mark.long
def test_status_and_metrics_show_failures_and_then_the_last_good_backup(
    running: RunningReplica, folder: str, capsys: pytest.CaptureFixture[str]
) -> None:
    def observe() -> tuple[str, dict[str, float]]:
        call(["status", str(running.directory)])
        metrics = Collector(running.directory).collect()
        values = {
            family.name: family.samples[0].value for family in metrics if "backup" in family.name
        }
        return capsys.readouterr().out, values

    running.wait_for("ready")
    Path(folder).write_text("no folder")
    assert call(["backup", str(running.directory), folder, "--every", "1h"]) == 1
    text, metrics = observe()
    assert "backups: none yet" in text and "backups FAIL (attempts: 1): Cannot use" in text
    assert metrics["leftfold_backup_failures"] == 1

    Path(folder).unlink()
    last_hour_s = (time.time() // 3_600 - 0.5) * 3_600
    schedule.Schedule(running.directory, stores.open_store(folder), 3_600, lambda: 7, print).poll(
        last_hour_s
    )
    text, metrics = observe()
    assert "min ago, up to entry 7" in text and "FAIL" not in text
    assert metrics["leftfold_backup_failures"] == 0
    assert 1_800 <= metrics["leftfold_backup_age_seconds"] < 7_200


@pytest.mark.campaign
def test_s3_gets_no_checksum_that_only_amazon_knows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("AWS_REQUEST_CHECKSUM_CALCULATION", raising=False)
    assert stores._s3_config({}).request_checksum_calculation == "when_required"
    profile = {"request_checksum_calculation": "when_supported"}
    assert stores._s3_config(profile).request_checksum_calculation is None
    monkeypatch.setenv("AWS_REQUEST_CHECKSUM_CALCULATION", "when_supported")
    assert stores._s3_config({}).request_checksum_calculation is None


@pytest.mark.long
def test_no_file_of_the_replica_stays_open_between_backups(
    running: RunningReplica, folder: str
) -> None:
    """An open file would pin a removed segment's disk space for an hour."""
    gc.collect()
    gc.disable()
    try:
        before = set(os.listdir("/proc/self/fd"))
        add_backup(running.directory, stores.open_store(folder), Retention())
        assert len(os.listdir("/proc/self/fd")) <= len(before)
    finally:
        gc.enable()
