"""A replica never trusts damaged, swapped or foreign files: it starts from an older snapshot, or
refuses with a one-line error.

The error names the file and what is wrong with it; the exit code is 1, and no file is changed. If
the replica starts from the previous snapshot, it says so, and has lost nothing. Other tests damage
every byte of the formats (test_snapshot_file.py, test_journal.py, test_records.py); these check
what an operator sees. The last ones cover full disks.
"""

import contextlib
import hashlib
import os
import shutil
import struct
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import attrs
import msgspec
import pytest
from faults.disks import mounted
from processes.deployed_start import check_deployed_restart
from processes.replica import DEADLINE_S, RunningReplica, replica, shm_leftovers, wait_until
from processes.wire_clients import ADD, checking_clients, connected, port_of, total_of
from test_replica_snapshots import (
    COUNT,
    SMALL,
    check_totals,
    control,
    keep,
    make_progress,
    refusal,
    restored,
    snapshots_end,
    take_snapshot,
)

from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.journal.segments import SPARE_NAME
from leftfold.runtime.journal.snapshot_store import list_snapshots
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.snapshot_file import HEADER_BLOCK_BYTES
from leftfold.runtime.replica.config import KIB, MIB, TransportLimits


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """The replica's directory. The replica must leave nothing in shared memory after the test."""
    path = tmp_path / "replica"
    yield path
    assert shm_leftovers(path) == []


# A directory with log, snapshots and identity


@attrs.frozen
class KilledReplica:
    """The files of a killed replica: three segments or more, two snapshots, and entries after the
    last one."""

    directory: Path
    session: bytes
    requests: int
    value: int


@pytest.fixture(scope="module")
def killed(tmp_path_factory: pytest.TempPathFactory) -> KilledReplica:
    return run_and_kill(tmp_path_factory.mktemp("life") / "replica")


@pytest.fixture(scope="module")
def other_killed(tmp_path_factory: pytest.TempPathFactory) -> KilledReplica:
    return run_and_kill(tmp_path_factory.mktemp("other") / "replica")


def run_and_kill(directory: Path) -> KilledReplica:
    """Run a replica, send it commands, and kill it."""
    journal = directory / "journal"
    with replica(directory, limits=SMALL, snapshot_log_bytes=1 << 40) as running:
        with checking_clients(lambda: port_of(directory)) as clients:
            for name in ("00000003.log", "00000005.log"):
                wait_until((journal / name).exists, f"the log reaches {name}")
                take_snapshot(running)
            wait_until((journal / "00000008.log").exists, "the log grows")
            check_totals(running, clients)
        with connected(running) as client:
            values = [
                total_of(client.ask(number, ADD, amount=number))["value"] for number in (1, 2, 3)
            ]
        wait_until(
            lambda: not (journal / "00000001.log").exists(), "compaction up to the older snapshot"
        )
        running.kill("supervisor")
        running.process.wait()
    assert len(list_snapshots(directory / "snapshots")) == 2
    return KilledReplica(directory, client.session, len(values), values[-1])


def fingerprints(directory: Path) -> dict[str, str]:
    """Hashes of the identity, the log and the snapshots on disk."""
    hashes: dict[str, str] = {}
    for path in sorted(directory.rglob("*")):
        name = str(path.relative_to(directory))
        if path.is_file() and name.startswith(("journal/", "snapshots/", "identity")):
            hashes[name] = hashlib.sha256(path.read_bytes()).hexdigest()
    return hashes


def newest_of(directory: Path) -> Path:
    return list_snapshots(directory / "snapshots")[-1][1]


def older_of(directory: Path) -> Path:
    return list_snapshots(directory / "snapshots")[0][1]


def segments_of(directory: Path) -> list[Path]:
    return sorted((directory / "journal").glob("0*.log"))


def flip(path: Path, offset: int) -> None:
    content = bytearray(path.read_bytes())
    content[offset] ^= 0x10
    path.write_bytes(content)


def make_newer(path: Path, checked: slice) -> None:
    """Write the version number of a later format into a file, with a correct checksum."""
    content = bytearray(path.read_bytes())
    struct.pack_into("<I", content, 12, 1000)
    struct.pack_into("<I", content, 8, zlib.crc32(content[checked]))
    path.write_bytes(content)


# Damage that a replica refuses


def foreign_snapshot(directory: Path, other: Path) -> str:
    shutil.copy(newest_of(other), newest_of(directory))
    return f"{newest_of(directory).name}|belongs to"


def snapshot_of_a_newer_version(directory: Path, other: Path) -> str:
    make_newer(newest_of(directory), slice(12, HEADER_BLOCK_BYTES))
    return f"{newest_of(directory).name}|1000|too old"


def flipped_bit_in_the_log(directory: Path, other: Path) -> str:
    path = segments_of(directory)[1]
    flip(path, path.stat().st_size // 2)
    return f"{path.name}|offset"


def flipped_bit_in_the_header_of_a_segment(directory: Path, other: Path) -> str:
    path = segments_of(directory)[1]
    flip(path, 40)
    return f"{path.name}|offset 0"


def segments_swapped(directory: Path, other: Path) -> str:
    first, second = segments_of(directory)[1:3]
    original = first.read_bytes()
    first.write_bytes(second.read_bytes())
    second.write_bytes(original)
    return f"{first.name}|segment"


def foreign_segment(directory: Path, other: Path) -> str:
    theirs = {path.name for path in segments_of(other)}
    path = next(path for path in segments_of(directory)[1:-1] if path.name in theirs)
    shutil.copy(other / "journal" / path.name, path)
    return f"{path.name}|belongs to"


def segment_of_a_newer_version(directory: Path, other: Path) -> str:
    path = segments_of(directory)[1]
    make_newer(path, slice(12, 144))
    return f"{path.name}|1000"


def segment_cut_short(directory: Path, other: Path) -> str:
    path = segments_of(directory)[1]
    os.truncate(path, path.stat().st_size // 2)
    return path.name


def segment_missing(directory: Path, other: Path) -> str:
    path = segments_of(directory)[1]
    path.unlink()
    return path.name


def journal_gone(directory: Path, other: Path) -> str:
    shutil.rmtree(directory / "journal")
    (directory / "journal").mkdir()
    return "journal"


def identity_of_another(directory: Path, other: Path) -> str:
    shutil.copy(other / "identity.json", directory / "identity.json")
    return "belongs to"


REFUSED: list[Callable[[Path, Path], str]] = [
    foreign_snapshot,
    snapshot_of_a_newer_version,
    flipped_bit_in_the_log,
    flipped_bit_in_the_header_of_a_segment,
    segments_swapped,
    foreign_segment,
    segment_of_a_newer_version,
    segment_cut_short,
    segment_missing,
    journal_gone,
    identity_of_another,
]


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("damage", REFUSED, ids=lambda damage: damage.__name__)
def test_a_start_with_unusable_files_prints_one_line_and_changes_nothing(
    directory: Path,
    killed: KilledReplica,
    other_killed: KilledReplica,
    damage: Callable[[Path, Path], str],
) -> None:
    shutil.copytree(killed.directory, directory)
    fragments = damage(directory, other_killed.directory)
    before = fingerprints(directory)

    message = refusal(directory, limits=SMALL)

    print(message)
    for fragment in fragments.split("|"):
        assert fragment in message, message
    assert fingerprints(directory) == before
    assert "Traceback" not in message


def test_a_replica_with_two_damaged_snapshots_refuses_to_start(
    directory: Path, killed: KilledReplica
) -> None:
    """The log begins after them. Both files are renamed, and their content is unchanged."""
    shutil.copytree(killed.directory, directory)
    for path in (newest_of(directory), older_of(directory)):
        flip(path, path.stat().st_size // 2)
    before = fingerprints(directory)
    older = older_of(directory)

    message = refusal(directory, limits=SMALL)

    print(message)
    assert older.name in message or "snapshot" in message
    after = {
        name.removesuffix(".damaged"): digest for name, digest in fingerprints(directory).items()
    }
    assert after == before


# Damage that a replica recovers from


def newest_cut_short(directory: Path) -> None:
    os.truncate(newest_of(directory), newest_of(directory).stat().st_size // 2)


def newest_header_flipped(directory: Path) -> None:
    flip(newest_of(directory), 20)


def newest_empty(directory: Path) -> None:
    os.truncate(newest_of(directory), 0)


def older_under_the_newest_name(directory: Path) -> None:
    shutil.copy(older_of(directory), newest_of(directory))


def both_swapped(directory: Path) -> None:
    newest, older = newest_of(directory), older_of(directory)
    original = newest.read_bytes()
    newest.write_bytes(older.read_bytes())
    older.write_bytes(original)


RECOVERABLE: list[Callable[[Path], None]] = [
    newest_cut_short,
    newest_header_flipped,
    newest_empty,
    older_under_the_newest_name,
]


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("damage", RECOVERABLE, ids=lambda damage: damage.__name__)
def test_a_replica_reports_an_unusable_snapshot_and_uses_the_previous_one(
    directory: Path, killed: KilledReplica, damage: Callable[[Path], None]
) -> None:
    shutil.copytree(killed.directory, directory)
    damage(directory)
    newest, (older, _) = newest_of(directory), list_snapshots(directory / "snapshots")[0]
    check_deployed_restart(RunningReplica.configured(directory, "counting:app", limits=SMALL))
    with replica(directory, limits=SMALL) as running:
        (warning,) = running.events("warning")
        assert newest.name in warning["sentence"] and "offset" in warning["sentence"]
        assert f"entry {older}" in warning["sentence"]
        assert restored(running) == {older}
        with connected(running, killed.session) as client:
            assert isinstance(client.opened, frames.Reply)
            assert client.opened.last_request == killed.requests
            assert client.read()["value"] == killed.value
            total = total_of(client.ask(killed.requests + 1, ADD, amount=1))
            assert total == {"value": killed.value + 1, "commands": killed.requests + 1}
        assert newest.with_name(newest.name + ".damaged").exists()


def test_two_snapshots_with_swapped_names_are_both_reported_as_damaged(
    directory: Path, killed: KilledReplica
) -> None:
    shutil.copytree(killed.directory, directory)
    both_swapped(directory)
    message = refusal(directory, limits=SMALL)
    assert "snapshot" in message, message


@pytest.mark.campaign
@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_replica_stops_when_its_directory_is_gone(
    directory: Path, killed: KilledReplica, is_replaced: bool
) -> None:
    """It would acknowledge commands that no restart finds, and put its snapshot into an older copy."""
    shutil.copytree(killed.directory, directory)
    older = shutil.copytree(killed.directory, directory.with_name("older"))
    names = sorted(path.relative_to(older) for path in older.rglob("*"))
    with replica(directory, limits=SMALL) as running:
        directory.rename(directory.with_name("moved"))
        if is_replaced:
            older.rename(directory)

        assert running.process.wait(DEADLINE_S) == 1
        assert f"{directory} was removed, moved or replaced" in running.output()
    if is_replaced:
        assert sorted(path.relative_to(directory) for path in directory.rglob("*")) == names
    else:
        assert not directory.exists()
        directory.with_name("moved").rename(directory)
    with replica(directory, limits=SMALL) as running, connected(running, killed.session) as client:
        assert client.read()["value"] == killed.value


# Full disks

LARGER = attrs.evolve(
    TransportLimits(),
    frame_bytes_max=64 * KIB,
    entry_bytes_max=128 * KIB,
    persist_bytes=2 * MIB,
    segment_bytes=4 * MIB,
)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A replica's directory on its own 24 MiB file system."""
    with mounted(tmp_path / "disk", "-t", "tmpfs", "-o", "size=24m", "tmpfs") as mount_point:
        yield mount_point
    assert shm_leftovers(mount_point) == []


def fill(disk: Path, left_bytes: int = 0) -> Path:
    """Fill the disk except for this many bytes, as another program might."""
    filler = disk / "somebody-elses"
    with contextlib.suppress(OSError), filler.open("wb", buffering=0) as file:
        while True:
            file.write(bytes(64 * KIB))
    os.truncate(filler, max(0, filler.stat().st_size - left_bytes))
    return filler


def stored_count(running: RunningReplica, session: bytes) -> int:
    with connected(running, session) as client:
        client.send(frames.query(COUNT, session, 1, b"a", msgspec.msgpack.encode({})))
        answer = client.receive()
        assert isinstance(answer, frames.Answer) and answer.status == Status.OK, answer
        count: int = msgspec.msgpack.decode(answer.body)["texts"]
        return count


@pytest.mark.long
def test_a_snapshot_that_fills_the_disk_is_abandoned_and_the_log_continues(
    small_disk: Path,
) -> None:
    """The disk fills up when the file is partly written. Later snapshots succeed."""
    directory = small_disk
    config: dict[str, Any] = {"limits": LARGER, "disk_reserve_bytes": 0}
    with (
        replica(directory, "hoarding:app", **config) as running,
        connected(running) as client,
        connected(running) as operator,
    ):
        for request in range(1, 121):
            assert isinstance(keep(client, request, 40_000), frames.Reply)
        spare = directory / "journal" / SPARE_NAME
        # Otherwise its allocation may fail later, and the space that it frees would fit the
        # snapshot.
        wait_until(
            lambda: spare.exists() and spare.stat().st_blocks * 512 >= LARGER.segment_bytes,
            "the next segment is allocated",
        )
        filler = fill(small_disk, 1 * MIB)
        control(operator, slots.CONTROL_SNAPSHOT)
        (warning,) = snapshots_end(running, 1)
        assert "No space left on device" in warning["sentence"]
        assert "The log is kept" in warning["sentence"]
        assert list((directory / "snapshots").iterdir()) == []
        assert running.events("died") == []
        assert stored_count(running, client.session) == 120
        filler.unlink()

        def is_kept() -> bool:
            """Commands may be refused for a moment, until the log has its next segment."""
            return isinstance(keep(client, 121, 40_000), frames.Reply)

        wait_until(is_kept, "commands are accepted")
        logic = running.pid("logic")
        # A child that has exited stays in this list until logic reaps it.
        children = Path(f"/proc/{logic}/task/{logic}/children")
        wait_until(lambda: not children.read_text(), "the first child is gone")
        taken = take_snapshot(running)
        client.close()
        running.kill("supervisor")
        running.process.wait()
    with replica(directory, "hoarding:app", **config) as running:
        assert taken in restored(running)
        assert stored_count(running, client.session) == 121


@pytest.mark.long
def test_nothing_is_lost_when_the_disk_has_no_space_for_the_next_segment(small_disk: Path) -> None:
    """All space is taken at once, with no reserve. The replica either refuses commands or stops
    with an error. Both are safe."""
    limits = attrs.evolve(SMALL, segment_bytes=512 * KIB)
    config: dict[str, Any] = {
        "limits": limits,
        "disk_reserve_bytes": 0,
        "snapshot_log_bytes": 1 << 40,
    }
    with checking_clients(lambda: port_of(small_disk)) as clients:
        with replica(small_disk, **config) as running:
            make_progress(clients)
            filler = fill(small_disk)
            wait_until(
                lambda: (
                    "disk is nearly full" in running.output() or running.process.poll() is not None
                ),
                "the disk is full",
            )
            if running.process.poll() is None:
                running.kill("supervisor")
            elif running.process.wait() == 1:
                assert "The disk is full" in running.output()
                assert "Everything acknowledged is safe" in running.output()
                assert len(running.events("starting")) == 1
            running.process.wait()
        assert "Traceback" not in running.output()
        filler.unlink()
        with replica(small_disk, **config) as running:
            make_progress(clients)
            check_totals(running, clients)
            assert running.stop() == 0


def fill_completely(disk: Path) -> Path:
    filler = fill(disk)
    with filler.open("ab", buffering=0) as file, contextlib.suppress(OSError):
        while True:
            file.write(bytes(512))
    return filler


@pytest.mark.long
def test_a_replica_starts_again_on_a_full_disk(small_disk: Path, killed: KilledReplica) -> None:
    shutil.copytree(killed.directory, small_disk, dirs_exist_ok=True)
    with replica(small_disk, limits=SMALL) as running:
        assert running.stop() == 0
    fill_completely(small_disk)

    with replica(small_disk, limits=SMALL) as running, connected(running, killed.session) as client:
        assert client.read()["value"] == killed.value
        wait_until(lambda: "disk is nearly full" in running.output(), "a warning", running.output)


@pytest.mark.campaign
def test_a_start_that_needs_space_on_a_full_disk_prints_one_line_and_loses_nothing(
    small_disk: Path, killed: KilledReplica
) -> None:
    shutil.copytree(killed.directory, small_disk, dirs_exist_ok=True)
    (small_disk / "counters").unlink()
    filler = fill_completely(small_disk)

    message = refusal(small_disk, limits=SMALL)

    print(message)
    assert "No space left on device" in message
    filler.unlink()
    with replica(small_disk, limits=SMALL) as running, connected(running, killed.session) as client:
        assert client.read()["value"] == killed.value
