"""`leftfold backup` and `leftfold restore` recreate the same state in a new cluster, or fail with a
one-line error and leave nothing behind.
"""

import contextlib
import io
import json
import os
import subprocess
import sys
import tarfile
import zlib
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec
import pytest
import stalling
from faults.disks import mounted
from paths import APPS
from processes.replica import replica, shm_leftovers, wait_until
from processes.wire_clients import CheckingClient
from samples.journal_samples import discard_before
from samples.written_log import LAST, LEDGER, WrittenLog, restored_to, written_deposits

from leftfold.actors.ledger import Deposit, app
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.protocol.snapshot_file import contents, read_header
from leftfold.runtime.replica.identity import load_identity, open_identity
from leftfold.tools.backups.manifest import BLOCK_BYTES, NAME
from leftfold.tools.backups.series import backups_among
from leftfold.tools.backups.stores import Folder
from leftfold.tools.cli import call
from leftfold.tools.commands import backup as backup_module
from leftfold.tools.commands import restore as restore_module
from leftfold.tools.history.comparing import digest_worker
from leftfold.tools.history.fold import fold
from leftfold.tools.history.log_reader import open_history
from leftfold.tools.history.moment import time_ns_of
from leftfold.tools.replicas.temporary_directory import sibling_directory, sibling_file


@pytest.fixture
def log(tmp_path: Path) -> Iterator[WrittenLog]:
    """Deposits up to entry LAST, two snapshots, and a log that begins after the first of them."""
    log = written_deposits(tmp_path / "data")
    log.snapshot(20)
    log.snapshot(30)
    assert discard_before(log.journal, 21) > 0
    yield log
    log.close()


def call_quietly(*arguments: object) -> None:
    with contextlib.redirect_stdout(io.StringIO()):
        assert call([str(argument) for argument in arguments]) == 0


def files(directory: Path) -> dict[str, bytes]:
    return {
        str(path.relative_to(directory)): path.read_bytes()
        for path in directory.rglob("*")
        if path.is_file()
    }


@pytest.fixture
def copy(log: WrittenLog, tmp_path: Path) -> Path:
    """A backup of the log, as a directory."""
    call_quietly("backup", log.directory, tmp_path / "copy")
    return tmp_path / "copy"


@pytest.fixture
def archive(log: WrittenLog, tmp_path: Path) -> Path:
    """A backup of the log, as a tar."""
    call_quietly("backup", log.directory, tmp_path / "copy.tar")
    return tmp_path / "copy.tar"


# What is written


def test_a_backup_holds_the_identity_the_newest_snapshot_and_the_log_after_it(
    log: WrittenLog, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = files(log.directory)

    assert call(["backup", str(log.directory), str(tmp_path / "copy"), "--json"]) == 0

    report = json.loads(capsys.readouterr().out)
    copied = files(tmp_path / "copy")
    assert (report["snapshot"], report["first"], report["last"]) == (30, 30, LAST)
    assert set(copied) < {*before, NAME}
    assert [name for name in copied if name.startswith("snap")] == [
        "snapshots/snapshot-00000000000000000030.lfs"
    ]
    for name, content in copied.items():
        if name != NAME:
            assert before[name].startswith(content), name
    assert files(log.directory) == before


def test_a_damaged_snapshot_is_skipped_with_a_warning(
    log: WrittenLog, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    newest = log.directory / "snapshots/snapshot-00000000000000000030.lfs"
    newest.write_bytes(newest.read_bytes()[:-1])

    assert call(["backup", str(log.directory), str(tmp_path / "copy"), "--json"]) == 0

    captured = capsys.readouterr()
    assert json.loads(captured.out)["snapshot"] == 20
    assert f"{newest} at offset" in captured.err and "It is left out" in captured.err


def test_a_log_without_a_snapshot_is_copied_whole(tmp_path: Path) -> None:
    log = WrittenLog(tmp_path / "data", app, LEDGER)
    log.append(EntryKind.TERM_START)
    log.close()

    call_quietly("backup", log.directory, tmp_path / "copy")
    call_quietly("restore", tmp_path / "copy", tmp_path / "again")

    assert restored_to(tmp_path / "again") == 1
    assert not (tmp_path / "again" / "snapshots").exists()


@pytest.mark.long
def test_from_includes_older_snapshots_and_entries(
    log: WrittenLog, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    call_quietly("backup", log.directory, tmp_path / "copy", "--from", "25")
    call_quietly("restore", tmp_path / "copy", tmp_path / "again", "--to", "25")

    assert len(list((tmp_path / "copy/snapshots").iterdir())) == 2
    assert restored_to(tmp_path / "again") == 25
    assert call(["backup", str(log.directory), str(tmp_path / "more"), "--from", "19"]) == 1
    assert "the retained log goes from 20 to 42" in capsys.readouterr().err
    assert not (tmp_path / "more").exists()


@pytest.mark.long
def test_from_and_to_accept_a_time(
    log: WrittenLog, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A time means the last entry written by then, whether it is in the log or only in a snapshot."""
    history = open_history(log.directory)
    times = {index: time_ns_of(history, index) / 1e9 for index in (20, 25, LAST)}
    timestamps = {index: datetime.fromtimestamp(at, UTC).isoformat() for index, at in times.items()}
    call_quietly("backup", log.directory, tmp_path / "copy", "--from", timestamps[25])
    for index in (20, 25, LAST):
        target = tmp_path / f"to-{index}"
        assert (
            call(["restore", str(tmp_path / "copy"), str(target), "--to", timestamps[index]]) == 0
        )
        assert f"entry {index}, of " in capsys.readouterr().out
        assert restored_to(target) == index


@pytest.mark.long
def test_a_complete_log_restores_to_its_first_entry(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    log = WrittenLog(tmp_path / "data", app, LEDGER)
    for _ in range(4):
        log.append(EntryKind.TIME)
    log.snapshot(3)
    log.close()

    call(["backup", str(log.directory), str(tmp_path / "copy"), "--from", "1", "--json"])

    report = json.loads(capsys.readouterr().out)
    assert (report["first"], report["last"], report["snapshot"]) == (1, 4, 3)
    call_quietly("restore", tmp_path / "copy", tmp_path / "again", "--to", 1)
    assert restored_to(tmp_path / "again") == 1


def test_retention_cannot_remove_files_during_a_backup(
    log: WrittenLog, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All files are removed after the log is opened, before the first byte is copied."""
    opened = open_history(log.directory)

    def removed(directory: Path, *_: object) -> Any:
        for path in (*directory.glob("journal/*"), *directory.glob("snapshots/*")):
            path.unlink()
        return opened

    monkeypatch.setattr(backup_module, "open_history", removed)
    call_quietly("backup", log.directory, tmp_path / "copy")

    assert open_history(tmp_path / "copy").last == LAST


@pytest.mark.long
def test_a_second_backup_to_a_folder_is_added_to_the_first(log: WrittenLog, tmp_path: Path) -> None:
    folder = tmp_path / "copy"
    call_quietly("backup", log.directory, folder, "--from", "25")
    first_files = files(folder)

    call_quietly("backup", log.directory, folder)

    first, second = backups_among(os.listdir(folder))
    assert set(os.listdir(folder)) == {first.name, second.name} and first.taken < second.taken
    with tarfile.open(folder / first.name) as tar:
        assert {each.name: tar.extractfile(each).read() for each in tar} == first_files
    call_quietly("restore", folder, tmp_path / "early", "--to", "25")
    call_quietly("restore", folder, tmp_path / "late")
    assert (restored_to(tmp_path / "early"), restored_to(tmp_path / "late")) == (25, LAST)


def test_a_damaged_first_backup_is_left_as_it_is(log: WrittenLog, copy: Path, capsys) -> None:
    (copy / "identity.json").write_text("{}")
    before = files(copy)

    assert call(["backup", str(log.directory), str(copy)]) == 1
    assert "identity.json" in capsys.readouterr().err and files(copy) == before


@pytest.mark.parametrize("target", ["copy", "copy.tar"])
def test_a_non_empty_target_is_refused(
    log: WrittenLog, tmp_path: Path, target: str, capsys: pytest.CaptureFixture[str]
) -> None:
    call_quietly("backup", log.directory, tmp_path / target)
    if target == "copy":  # It is no finished backup.
        (tmp_path / target / NAME).unlink()
    before = files(tmp_path)

    code = call(["backup", str(log.directory), str(tmp_path / target)])

    assert code == 1
    assert "name a target that does not" in capsys.readouterr().err
    assert files(tmp_path) == before


def test_a_log_that_cannot_be_restored_is_not_backed_up(
    log: WrittenLog, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for path in log.directory.glob("snapshots/*"):
        path.unlink()

    code = call(["backup", str(log.directory), str(tmp_path / "copy")])

    assert code == 1
    assert "no snapshot covers the entries before that" in capsys.readouterr().err
    assert not (tmp_path / "copy").exists()


# What is restored


@pytest.mark.campaign
def test_the_restored_replica_has_the_state_and_a_new_cluster(
    log: WrittenLog, copy: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert call(["restore", str(copy), str(tmp_path / "again"), "--json"]) == 0

    report = json.loads(capsys.readouterr().out)
    old, new = load_identity(log.directory), load_identity(tmp_path / "again")
    assert new.cluster_id.hex() == report["cluster_id"] != old.cluster_id.hex()
    assert (new.hash_seed, new.limits, new.app) == (old.hash_seed, old.limits, old.app)
    original, restored = (
        fold(open_history(directory), app, LAST)
        for directory in (log.directory, tmp_path / "again")
    )
    assert original.state_digest() == restored.state_digest()
    assert original.digest == restored.digest


def test_restore_changes_only_the_header_of_the_snapshot(
    log: WrittenLog, copy: Path, tmp_path: Path
) -> None:
    call_quietly("restore", copy, tmp_path / "again")

    name = "snapshots/snapshot-00000000000000000030.lfs"
    before, after = log.directory / name, tmp_path / "again" / name
    assert b"".join(contents(before)) == b"".join(contents(after))
    old, new = read_header(before), read_header(after)
    assert new.cluster_id == load_identity(tmp_path / "again").cluster_id
    assert (new.index, new.term, new.time_ns, new.build) == (
        *(old.index, old.term, old.time_ns),
        old.build,
    )
    assert new.membership == b""


@pytest.mark.long
def test_a_replica_can_open_the_restored_journal(copy: Path, tmp_path: Path) -> None:
    call_quietly("restore", copy, tmp_path / "again", "--to", 35)

    identity = load_identity(tmp_path / "again")
    header = read_header(tmp_path / "again/snapshots/snapshot-00000000000000000030.lfs")
    journal = Journal.open(tmp_path / "again/journal", identity, covered=header)
    recovered = journal.recovered
    journal.close()
    assert (recovered.first, recovered.last, recovered.commit) == (31, 36, 36)
    assert (recovered.term, recovered.voted_for, recovered.last_term) == (1, 0, 1)


@pytest.mark.long
@pytest.mark.parametrize("to", [30, 31, LAST])
def test_a_backup_restores_to_any_index_that_it_covers(
    log: WrittenLog, archive: Path, tmp_path: Path, to: int
) -> None:
    call_quietly("restore", archive, tmp_path / "again", "--to", to)

    history = open_history(tmp_path / "again")
    assert history.last == to + 1
    old = fold(open_history(log.directory), app, to)
    assert fold(history, app, to).state_digest() == old.state_digest()


def test_members_of_the_old_cluster_are_left_out_and_change_no_state(tmp_path: Path) -> None:
    log = WrittenLog(tmp_path / "data", app, LEDGER)
    log.commands(log.open_session())
    log.append(EntryKind.CONFIGURATION, [b"who belongs to it, eh???"])
    log.commands(log.command("main", Deposit("alice", 1)))
    log.close()

    call_quietly("backup", log.directory, tmp_path / "copy")
    call_quietly("restore", tmp_path / "copy", tmp_path / "again")

    history = open_history(tmp_path / "again")
    kinds = [entry.kind for entry, _ in history.entries(1, 3)]
    assert kinds == [EntryKind.COMMANDS, EntryKind.SKIP, EntryKind.COMMANDS]
    old = fold(open_history(log.directory), app, 3)
    assert fold(history, app, 3).state_digest() == old.state_digest()


@pytest.mark.parametrize(
    ("to", "expected"),
    [
        ("29", "it holds 30 to 42"),
        ("43", "restore it with --to 42"),
        ("31.0", "restored to a whole entry"),
        ("x", "is neither a position in the log nor a time"),
        ("1969-12-31 14:00Z", "begins later than"),
    ],
)
def test_an_index_outside_the_backup_is_refused_with_the_range(
    copy: Path, tmp_path: Path, to: str, expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    code = call(["restore", str(copy), str(tmp_path / "again"), "--to", to])

    assert code == 1
    assert expected in capsys.readouterr().err
    assert not (tmp_path / "again").exists()


def test_a_non_empty_directory_is_not_touched(
    copy: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "again").mkdir()
    (tmp_path / "again" / "mine").write_text("precious")

    code = call(["restore", str(copy), str(tmp_path / "again")])

    assert code == 1
    assert "is not empty" in capsys.readouterr().err
    assert files(tmp_path / "again") == {"mine": b"precious"}


# Streams


def leftfold(*arguments: object, **options: Any) -> "subprocess.CompletedProcess[bytes]":
    return subprocess.run(
        [sys.executable, "-m", "leftfold.tools", *map(str, arguments)],
        capture_output="stdout" not in options,
        timeout=60,
        check=False,
        **options,
    )


@pytest.mark.long
def test_a_stream_is_a_tar_that_restore_reads_from_stdin(log: WrittenLog, tmp_path: Path) -> None:
    sent = leftfold("backup", log.directory, "-")
    taken = leftfold("restore", "-", tmp_path / "again", input=sent.stdout)

    assert sent.returncode == taken.returncode == 0, sent.stderr + taken.stderr
    with tarfile.open(fileobj=io.BytesIO(sent.stdout)) as archive:
        names = archive.getnames()
    assert names[0] == "identity.json" and names[-1] == NAME
    assert b"restores to any entry from 30 to 42" in sent.stderr
    assert restored_to(tmp_path / "again") == LAST
    assert sorted(path.name for path in tmp_path.iterdir()) == ["again", "data"]


@pytest.mark.long
def test_a_reader_that_hangs_up_is_an_error(log: WrittenLog) -> None:
    reading, writing = os.pipe()
    os.close(reading)

    process = leftfold("backup", log.directory, "-", stdout=writing, stderr=subprocess.PIPE)

    os.close(writing)
    assert process.returncode == 1
    assert b"the reader closed the pipe" in process.stderr
    assert len(process.stderr.splitlines()) == 1


@pytest.mark.long
def test_a_full_disk_on_stdout_is_an_error(log: WrittenLog) -> None:
    with Path("/dev/full").open("wb") as full:
        process = leftfold("backup", log.directory, "-", stdout=full, stderr=subprocess.PIPE)

    assert process.returncode == 1
    assert b"No space left on device" in process.stderr
    assert len(process.stderr.splitlines()) == 1


# Damage


def flips(content: bytes, count: int) -> Iterator[int]:
    """Positions in a file: every byte of a small one, `count` of a larger one."""
    yield from range(0, len(content), max(1, len(content) // count))


def refused(source: Path, target: Path, capsys: pytest.CaptureFixture[str]) -> str:
    assert call(["restore", str(source), str(target)]) == 1
    assert not target.exists()
    assert sorted(path.name for path in target.parent.glob(".*")) == []
    error = capsys.readouterr().err
    assert len(error.splitlines()) == 1
    return error


@pytest.mark.long
def test_every_flipped_bit_is_named_by_file_and_offset(
    copy: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name, content in files(copy).items():
        for at in flips(content, len(content) if name == NAME else 24):
            changed = bytearray(content)
            changed[at] ^= 1 << at % 8
            (copy / name).write_bytes(changed)

            error = refused(copy, tmp_path / "again", capsys)

            where = 0 if name == NAME else at // BLOCK_BYTES * BLOCK_BYTES
            assert f"{copy}/{name} at offset {where}" in error, (name, at, error)
        (copy / name).write_bytes(content)
    call_quietly("restore", copy, tmp_path / "again")


@pytest.mark.long
def test_every_truncation_is_named_by_file_and_offset(
    copy: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name, content in files(copy).items():
        for end in flips(content, 8):
            (copy / name).write_bytes(content[:end])

            error = refused(copy, tmp_path / "again", capsys)

            where = 0 if name == NAME else end
            assert f"{copy}/{name} at offset {where}" in error, (name, end, error)
        (copy / name).write_bytes(content + b"!")
        assert f"{copy}/{name} at offset" in refused(copy, tmp_path / "again", capsys)
        (copy / name).unlink()
        error = refused(copy, tmp_path / "again", capsys)
        assert "was not finished" in error if name == NAME else "the file is missing" in error
        (copy / name).write_bytes(content)


def test_files_of_another_backup_are_refused(
    copy: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    other = WrittenLog(tmp_path / "other", app, LEDGER)
    other.append(EntryKind.TERM_START)
    other.close()
    foreign = (other.directory / "identity.json").read_bytes()
    own = (copy / "identity.json").read_bytes()

    (copy / "identity.json").write_bytes(foreign[:-1].ljust(len(own) - 1)[: len(own) - 1] + b"\n")
    assert "identity.json at offset 0" in refused(copy, tmp_path / "again", capsys)

    # A hash seed has ten digits or fewer, so another identity may be longer or shorter.
    for other_length in (foreign + b" " * len(own), foreign[:100]):
        (copy / "identity.json").write_bytes(other_length)
        assert "identity.json at offset" in refused(copy, tmp_path / "again", capsys)


@pytest.mark.long
def test_a_damaged_tar_is_refused_wherever_the_damage_is(
    archive: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    content = archive.read_bytes()
    for at in flips(content, 60):
        changed = bytearray(content)
        changed[at] ^= 1 << at % 8
        archive.write_bytes(changed)
        code = call(["restore", str(archive), str(tmp_path / "again")])
        error = capsys.readouterr().err
        if code == 0:  # A byte of the padding, or of the time in a member's header.
            assert restored_to(tmp_path / "again") == LAST
            subprocess.run(["rm", "-r", str(tmp_path / "again")], check=True)
            continue
        assert code == 1 and len(error.splitlines()) == 1, (at, error)
        assert str(archive) in error, (at, error)
        assert not (tmp_path / "again").exists()
    for end in flips(content[:-10_240], 20):
        archive.write_bytes(content[:end])
        assert str(archive) in refused(archive, tmp_path / "again", capsys), end


@pytest.mark.parametrize(
    ("mode", "remedy"),
    [("w", "unpack it"), ("w:gz", "gzip -dc"), ("w:bz2", "bzip2 -dc"), ("w:xz", "xz -dc")],
)
def test_a_repacked_backup_is_not_called_damaged(log, tmp_path, capsys, mode, remedy):
    assert call(["backup", str(log.directory), str(tmp_path / "backup")]) == 0
    with tarfile.open(tmp_path / "repacked", mode) as archive:
        archive.add(tmp_path / "backup", "backup")
    capsys.readouterr()

    assert remedy in refused(tmp_path / "repacked", tmp_path / "again", capsys)


def test_the_command_that_restore_prints_can_be_pasted(log, tmp_path, capsys):
    assert call(["backup", str(log.directory), str(tmp_path / "backup")]) == 0
    assert call(["restore", str(tmp_path / "backup"), str(tmp_path / "my $data")]) == 0

    assert f"--dir '{tmp_path}/my $data'\n" in capsys.readouterr().out


def test_a_tar_with_anything_else_in_it_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("../outside", "/etc/passwd", "journal/../../x", "notes.txt"):
        with tarfile.open(tmp_path / "evil.tar", "w") as evil:
            info = tarfile.TarInfo(name)
            info.size = 4
            evil.addfile(info, io.BytesIO(b"evil"))
        error = refused(tmp_path / "evil.tar", tmp_path / "again", capsys)
        assert "does not belong in a backup" in error
    assert sorted(path.name for path in tmp_path.iterdir()) == ["evil.tar"]


@pytest.mark.parametrize("what", ["nothing", "file", "replica"])
def test_a_source_that_is_not_a_backup_is_named(
    log: WrittenLog, tmp_path: Path, what: str, capsys: pytest.CaptureFixture[str]
) -> None:
    source = {"nothing": tmp_path / "nowhere", "file": tmp_path / "x", "replica": log.directory}[
        what
    ]
    (tmp_path / "x").write_text("hello")

    error = refused(source, tmp_path / "again", capsys)

    assert str(source) in error


def test_a_backup_of_a_later_format_is_refused(
    copy: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    manifest = json.loads((copy / NAME).read_bytes()) | {"format": 2}
    del manifest["crc32"]
    crc = zlib.crc32(msgspec.json.encode(manifest) + b"\n")
    (copy / NAME).write_bytes(msgspec.json.encode(manifest | {"crc32": crc}) + b"\n")

    assert "too old to read" in refused(copy, tmp_path / "again", capsys)


@pytest.mark.campaign
def test_restore_cleans_up_after_killed_restores_but_not_running_ones(
    archive: Path, tmp_path: Path
) -> None:
    for left in ("restoring", "unpacked"):
        (tmp_path / f".again.1.{left}" / "journal").mkdir(parents=True)
        (tmp_path / f".other.1.{left}").mkdir()
    with sibling_directory(tmp_path / "again", "restoring") as in_use:
        assert leftfold("restore", archive, tmp_path / "again").returncode == 0

        assert in_use.is_dir()
    hidden = sorted(path.name for path in tmp_path.iterdir() if path.name.startswith("."))
    assert hidden == [".other.1.restoring", ".other.1.unpacked"]
    assert restored_to(tmp_path / "again") == LAST


@pytest.mark.campaign
def test_backup_cleans_up_after_killed_backups_but_not_running_ones(
    log: WrittenLog, tmp_path: Path
) -> None:
    for name in ("again.tar", "other.tar"):
        (tmp_path / f"{name}.1.tmp").write_bytes(b"half of it")
    (tmp_path / "again.tar.old.tmp").write_bytes(b"somebody else's")
    in_use, file = sibling_file(tmp_path / "again.tar")
    with file:
        assert leftfold("backup", log.directory, tmp_path / "again.tar").returncode == 0

        assert in_use.exists()
    left = sorted(path.name for path in tmp_path.glob("*.tmp"))
    assert left == sorted([in_use.name, "again.tar.old.tmp", "other.tar.1.tmp"])
    assert leftfold("restore", tmp_path / "again.tar", tmp_path / "r").returncode == 0


# Full disks


def test_a_full_disk_leaves_nothing_of_backup_or_restore(
    log: WrittenLog, copy: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    big = "x" * 60_000
    for _ in range(40):
        log.commands(log.command("main", Deposit(big[:900], 1)) * 40)
    with mounted(tmp_path / "small", "-t", "tmpfs", "-o", "size=256k", "tmpfs") as small:
        for arguments in (
            ["backup", str(log.directory), str(small / "copy")],
            ["backup", str(log.directory), str(small / "copy.tar")],
            ["restore", str(copy), str(small / "again")],
        ):
            code = call(arguments)

            error = capsys.readouterr().err
            assert code == 1, arguments
            assert "No space left on device" in error and len(error.splitlines()) == 1, error
            assert list(small.iterdir()) == []


# Running replicas


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    path = tmp_path / "replica"
    yield path
    assert shm_leftovers(path) == []
    assert shm_leftovers(tmp_path / "again") == []


def digest_of(directory: Path, index: int) -> str:
    process = leftfold("replay", directory, "--to", index, "--json", cwd=APPS)
    assert process.returncode == 0, process.stderr
    digest: str = json.loads(process.stdout)["state_digest"]
    return digest


@pytest.mark.long
def test_a_replica_is_backed_up_under_load_and_the_restored_one_serves(
    directory: Path, tmp_path: Path
) -> None:
    with replica(directory) as running:
        counting = CheckingClient(lambda: running.port, "key")
        wait_until(lambda: counting.answered > 200, "the client gets replies")
        before = counting.answered
        copied = leftfold("backup", directory, tmp_path / "copy", "--json")
        wait_until(lambda: counting.answered > before + 200, "the client gets more replies")
        counting.finish()
        running.stop()
    assert copied.returncode == 0, copied.stderr
    last = json.loads(copied.stdout)["last"]

    assert leftfold("restore", tmp_path / "copy", tmp_path / "again").returncode == 0
    expected = digest_of(directory, last)
    assert digest_of(tmp_path / "again", last) == expected

    with replica(tmp_path / "again") as running:
        counting = CheckingClient(lambda: running.port, "another key")
        wait_until(lambda: counting.answered > 50, "the restored replica answers")
        counting.finish()
        running.stop()
    assert digest_of(tmp_path / "again", last) == expected
    # The backup contains every command that was acknowledged before it began.
    process = leftfold(
        *("state", "Counter", "key", "--dir", tmp_path / "again", "--at", last),
        cwd=APPS,
    )
    assert json.loads(process.stdout)["state"]["commands"] >= before


def test_only_the_owner_can_read_data_directories_and_backups(
    log: WrittenLog, copy: Path, archive: Path, tmp_path: Path
) -> None:
    call_quietly("restore", archive, tmp_path / "restored")
    open_identity(tmp_path / "parent" / "new", LEDGER)
    Folder(tmp_path / "series").put(Path(__file__), "stored")
    created = ("restored", "parent/new", "series", "series/stored", "data/journal")

    for path in (copy, *copy.rglob("*"), archive, *(tmp_path / name for name in created)):
        assert path.stat().st_mode & 0o077 == 0, path
    with tarfile.open(archive) as members:
        assert {member.mode for member in members} == {0o600}


@pytest.mark.long
@pytest.mark.parametrize("how", ["loops", "loops in C"])
def test_a_restore_does_not_wait_for_a_stuck_command_after_a_library_has_changed(
    how: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    log = WrittenLog(tmp_path / "data", stalling.app, "stalling:app")
    log.append(EntryKind.TERM_START)
    index = log.commands(log.open_session(), log.command("a", stalling.Work(how)))
    log.close()
    assert call(["backup", str(log.directory), str(tmp_path / "stuck.tar")]) == 0
    monkeypatch.setenv("PYTHONPATH", str(APPS))
    monkeypatch.setattr(restore_module, "recorded_builds", lambda _: ["a build"])
    monkeypatch.setattr(restore_module.BuildLoader, "changes", lambda _: "A library has changed.")
    monkeypatch.setattr(digest_worker, "STUCK_S", 1)

    assert call(["restore", str(tmp_path / "stuck.tar"), str(tmp_path / "restored")]) == 0

    assert f"start the replica with --skip {index}.1" in capsys.readouterr().err
    assert restored_to(tmp_path / "restored") == index
