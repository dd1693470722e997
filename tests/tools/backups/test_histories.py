"""A cluster that starts empty under the old id never displaces the backups of the real one."""

import json
import os
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from counters import first
from processes.replica import DEADLINE_S, replica

from leftfold import BlockingClient, Folded
from leftfold.actors.protocol import build_bodies
from leftfold.actors.protocol.build_record import (
    BuildRecord,
    HistoryId,
    dropping_values,
)
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.replica.identity import load_identity, open_identity
from leftfold.tools.backups import schedule
from leftfold.tools.backups.histories import Lineage
from leftfold.tools.backups.series import (
    NO_ID,
    Retention,
    StoredBackup,
    backups_among,
    by_history,
    split_own,
)
from leftfold.tools.backups.stores import Folder
from leftfold.tools.cli import call
from leftfold.tools.replicas.backup_record import backup_lines, backup_status
from leftfold.tools.replicas.health import Health

CLUSTER, THEN = "ab" * 16, datetime(2024, 1, 1, tzinfo=UTC)
UPGRADED, EMPTY = HistoryId("1" * 16, since=50), HistoryId("2" * 16, since=1)
OF_RELEASE_0_5 = (
    f"20240101T000000.000Z_from_20231231T230000.000Z_entry_40_cluster_{CLUSTER}_replica_2.tar"
)


def stored(last, history=None, cluster=CLUSTER):
    return StoredBackup(THEN, THEN, last, cluster, 1, history=history)


def test_the_id_is_no_part_of_the_build():
    plain = BuildRecord("name", 11, b"sources").encode()
    with_id = BuildRecord("name", 11, b"sources", history_id=b"12345678").encode()

    assert BuildRecord.read(with_id) == BuildRecord.read(plain)
    for body, history_id in (plain, b""), (with_id, b"12345678"):
        for entry in body, dropping_values(body):
            decoded = build_bodies.decode(EntryKind.UPGRADE, entry, b"")
            assert (decoded.history_id, decoded.text) == (history_id, plain)
            assert decoded.may_drop == (entry != body)


def test_after_a_rollback_the_id_is_no_difference_from_a_replica_of_an_older_release():
    fold = Folded(first, rules=10)
    for record in BuildRecord("", 11, history_id=b"12345678"), BuildRecord("", 10):
        fold.apply(EntryKind.UPGRADE, record.encode())
    machine = fold.machine
    digest = machine.comparable_digest()
    assert machine.rules == 10 and machine.state.history

    machine.state.history = None  # Release 0.5.0 ignores it in a snapshot.
    assert machine.comparable_digest() == digest


def test_backups_of_older_releases_belong_to_the_upgraded_history_and_not_to_the_empty_one():
    (old,) = backups_among([OF_RELEASE_0_5])
    real, empty = stored(60, UPGRADED), stored(900, EMPTY)
    assert old.name == OF_RELEASE_0_5
    assert backups_among([empty.name, real.name, old.name]) == [old, real, empty]

    assert split_own([old], None) == split_own([old], UPGRADED) == ([old], [])
    assert split_own([old, empty], EMPTY) == ([empty], [old])
    assert split_own([old, real], None) == ([], [old, real])
    assert by_history([old, empty]) == {(CLUSTER, NO_ID): [old], (CLUSTER, EMPTY.value): [empty]}
    assert by_history([old, real, empty])[CLUSTER, UPGRADED.value] == [old, real]
    for other, is_shared in ((real, True), (empty, False)):
        assert old.lineage.may_share_history(other.lineage) == is_shared
        assert other.lineage.may_share_history(old.lineage) == is_shared


def test_a_schedule_warns_at_once_and_lets_no_other_history_expire(tmp_path, monkeypatch):
    data, store, warnings = tmp_path / "data", Folder(tmp_path / "backups"), []
    cluster = open_identity(data, "a:b").cluster_id.hex()
    names = {stored(10, None, cluster).name, stored(20, None, cluster).name}
    for name in names:
        store.put(Path(__file__), name)
    hourly = schedule.Schedule(data, store, 3_600, int, warnings.append, Retention.parse("1", "1d"))
    now_s = (THEN + timedelta(days=9)).timestamp()

    monkeypatch.setattr(schedule, "health_of", lambda _: Health(True, False, False, "forming"))
    hourly.poll(now_s)
    assert not warnings
    monkeypatch.setattr(schedule, "health_of", lambda _: Health(True, True, True, ""))
    monkeypatch.setattr(schedule, "lineage_of", lambda _: Lineage(900, EMPTY))
    for seconds in (1, 2, 600):
        hourly.poll(now_s + seconds)

    assert store.sizes().keys() == names
    assert len(warnings) == 1 and "2 backups of another history" in warnings[0]
    text = "\n".join(backup_lines(backup_status(data, now_s)))
    assert "none yet" in text and "ANOTHER HISTORY" in text


@pytest.mark.long
def test_both_histories_are_kept_and_a_restore_asks_which(tmp_path, capsys):
    def serve_and_back_up(name, commands):
        with (
            replica(tmp_path / name, "counters:first") as running,
            BlockingClient("127.0.0.1", running.port, deadline_s=DEADLINE_S) as client,
        ):
            for _ in range(commands):
                client.ask("a", first.messages[1](1))
        assert call(["backup", str(tmp_path / name), series, "--keep", "1"]) == 0
        return capsys.readouterr().err

    series, restored = str(tmp_path / "series"), str(tmp_path / "restored")
    assert not serve_and_back_up("real", 2)
    open_identity(tmp_path / "empty", "counters:first", load_identity(tmp_path / "real"))
    assert "1 backup of another history" in serve_and_back_up("empty", 20)
    real, empty = backups_among(os.listdir(series))

    assert call(["restore", series, restored]) == 1
    question = capsys.readouterr().err
    assert all(text in question for text in ("--history", real.history.value, empty.history.value))
    assert call(["restore", series, "--json"]) == 0
    listed = [row["history"] for row in json.loads(capsys.readouterr().out)["backups"]]
    assert listed == [real.history.value, empty.history.value]

    choice = ["restore", series, restored, "--history", real.history.value[:8], "--json"]
    assert call([*choice, "--later", str(tmp_path / "empty")]) == 1
    assert "another history" in capsys.readouterr().err
    assert call(choice) == 0
    result = json.loads(capsys.readouterr().out)
    assert result["index"] == real.last and not result["forgotten"]["known"]
