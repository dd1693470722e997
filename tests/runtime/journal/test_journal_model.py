"""The journal loses no acknowledged entry in random histories with power failures. A plain list
serves as the model.

`Power` sits between the journal and the operating system, and can fail before any call. Every write
since its file's last sync then loses a random set of 64-byte pieces, and a rename whose directory
was not synced is undone. After that, the journal must have every acknowledged entry, and either all
or none of the batch in flight.
"""

import os
import tempfile
from pathlib import Path
from random import Random
from unittest.mock import patch

import pytest
from attrs import define, field
from hypothesis import given, settings
from hypothesis import strategies as st
from samples.journal_samples import OWNER, entries, heads

from leftfold.runtime.journal.direct_io import BlockBuffer
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.segments import Disk
from leftfold.runtime.protocol import slots

SEGMENT_BYTES = 8 * 1024
PIECE_BYTES = 64
MEMORY = Path("/dev/shm")
"""These tests need no real disk, and an in-memory file system is ten times faster."""


class PowerFailure(BaseException):
    """The power has failed."""


@define
class Power:
    """Forwards system calls until it fails, and remembers the writes that are not durable."""

    rng: Random
    calls_left: int | None = None
    unsynced: list[tuple[int, int, bytes, bytes]] = field(factory=list)
    """(inode, offset, previous bytes, written bytes)."""
    named: set[str] = field(factory=set)
    """Names of segments that a sync of the directory made durable."""
    files: dict[int, int] = field(factory=dict)
    directory: Path = Path()

    def disk(self) -> Disk:
        return Disk(self.write, self.sync, self.sync_all, self.allocate)

    def step(self) -> None:
        if self.calls_left is not None:
            self.calls_left -= 1
            if self.calls_left < 0:
                raise PowerFailure

    def write(self, file, parts, offset):
        self.step()
        content = b"".join(parts)
        inode = os.fstat(file).st_ino
        if inode not in self.files:
            self.files[inode] = os.open(f"/proc/self/fd/{file}", os.O_RDWR)  # Without O_DIRECT.
        before = os.pread(self.files[inode], len(content), offset)
        self.unsynced.append((inode, offset, before.ljust(len(content), b"\0"), content))
        return os.pwritev(file, parts, offset)

    def sync(self, file):
        self.step()
        inode = os.fstat(file).st_ino
        self.unsynced = [lost for lost in self.unsynced if lost[0] != inode]

    def sync_all(self, directory):
        self.step()
        self.named = {path.name for path in self.directory.glob("*.log")}

    def allocate(self, file, offset, size):
        self.step()
        os.posix_fallocate(file, offset, size)

    def lose(self) -> None:
        """Undo the writes and renames that a power failure loses."""
        for inode, offset, before, content in reversed(self.unsynced):
            mode = self.rng.choice(["all", "none", "prefix", "pieces"])
            kept = bytearray(before)
            cut = self.rng.randrange(len(content) + 1)
            for at in range(-(offset % PIECE_BYTES), len(content), PIECE_BYTES):
                if mode == "all" or (mode == "pieces" and self.rng.random() < 0.5):
                    piece = slice(max(at, 0), at + PIECE_BYTES)
                    kept[piece] = content[piece]
            if mode == "prefix":
                kept[:cut] = content[:cut]
            os.pwrite(self.files[inode], kept, offset)
        self.unsynced.clear()
        for path in self.directory.glob("*.log"):
            if path.name not in self.named and self.rng.random() < 0.5:
                path.rename(self.directory / "spare.tmp")
        self.named = {path.name for path in self.directory.glob("*.log")}
        self.calls_left = None

    def close(self) -> None:
        for file in self.files.values():
            os.close(file)
        self.files.clear()


@define
class Model:
    """A plain list of (index, term), and the hard state."""

    log: list[tuple[int, int]] = field(factory=list)
    hard_state: tuple[int, int, int] = (0, 0, 0)

    def copy(self) -> "Model":
        return Model(list(self.log), self.hard_state)

    def batch(self, overwrite: int, count: int, body_bytes: int, commit: bool, explicit: bool):
        """Change the list, and return the run that makes the same change to a journal."""
        term, voted_for, committed = self.hard_state
        keep = max(committed, len(self.log) - overwrite)
        run = b""
        if keep < len(self.log):
            term += 1
            if explicit:
                run += slots.pack_truncate(keep + 1)
        term = max(term, 1)
        if explicit or count:
            del self.log[keep:]
        first = len(self.log) + 1
        self.log += [(index, term) for index in range(first, first + count)]
        run += entries(first, first + count - 1, term, body_bytes)
        if commit:
            committed = max(committed, len(self.log) - 2)
        self.hard_state = (term, voted_for + 1, committed)
        return run + slots.pack_hard_state(*self.hard_state)


def matches(journal: Journal, model: Model) -> bool:
    recovered = journal.recovered
    if (recovered.term, recovered.voted_for, recovered.commit) != model.hard_state:
        return False
    if (recovered.first, recovered.last) != (1, len(model.log)):
        return False
    boundaries = [
        pair for at, pair in enumerate(model.log) if at == 0 or model.log[at - 1][1] != pair[1]
    ]
    assert list(recovered.boundaries) == boundaries
    assert recovered.last_time_ns == (
        model.log[-1][0] * 1000 + model.log[-1][1] if model.log else 0
    )
    return heads(journal.read(1, recovered.last, 1 << 30)) == model.log


def test_the_comparison_notices_a_missing_entry(tmp_path):
    """The comparison itself fails for a journal that lacks an entry."""
    journal = Journal.open(tmp_path, OWNER, segment_bytes=SEGMENT_BYTES)
    model = Model()
    journal.write(model.batch(0, 3, 8, False, False))
    journal.sync()

    assert matches(journal, model)
    model.log.append((4, 1))
    assert not matches(journal, model)
    journal.close()


batches = st.tuples(
    st.just("batch"),
    st.sampled_from([0, 0, 0, 1, 3, 50]),
    st.integers(0, 12),
    st.sampled_from([0, 13, 400]),
    st.booleans(),
    st.booleans(),
)
others = st.sampled_from([("close",), ("kill",), ("idle",), ("read",)])
failures = st.tuples(st.just("failure"), st.integers(0, 12))


@pytest.mark.long
@settings(max_examples=250, deadline=None)
@given(
    st.lists(st.one_of(batches, batches, batches, others, failures), max_size=40),
    st.integers(),
    st.booleans(),
)
def test_the_journal_keeps_acknowledged_entries_through_power_failures(steps, seed, is_direct):
    """Every acknowledged batch survives, and the batch in flight is all or nothing."""
    with (
        tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as directory,
        # Write whole blocks, whether or not this file system supports O_DIRECT.
        patch("os.O_DIRECT", 0)
        if is_direct
        else patch.object(BlockBuffer, "adopt", lambda *_: False),
    ):
        power = Power(Random(seed), directory=Path(directory, "journal"))
        try:
            run_history(power, steps)
        finally:
            power.close()


def run_history(power: Power, steps) -> None:
    model, inflight = Model(), None

    def reopen() -> Journal:
        return Journal.open(power.directory, OWNER, segment_bytes=SEGMENT_BYTES, disk=power.disk())

    journal = reopen()
    for step in steps:
        try:
            match step:
                case ("batch", *arguments):
                    inflight = model.copy()
                    journal.write(inflight.batch(*arguments))
                    journal.sync()
                    model, inflight = inflight, None
                case ("close",):
                    journal.close()
                    journal = reopen()
                case ("kill",):
                    journal.abandon()
                    journal = reopen()
                case ("idle",):
                    while journal.prepare():
                        pass
                case ("read",):
                    first = power.rng.randrange(1, len(model.log) + 2)
                    run = journal.read(first, len(model.log), power.rng.choice([0, 500, 5000]))
                    assert heads(run) == model.log[first - 1 :][: len(heads(run))]
                    assert len(heads(run)) == 0 if first > len(model.log) else heads(run)
                case ("failure", calls):
                    power.calls_left = calls
                    continue
            if power.calls_left is None or step[0] in ("close", "kill"):
                assert matches(journal, model), step
        except PowerFailure:
            journal.abandon()
            power.lose()
            journal, model = restart(power, reopen, model, inflight)
            inflight = None
    power.calls_left = None
    journal.abandon()
    journal = reopen()
    assert matches(journal, model)
    journal.close()


def restart(power: Power, reopen, model: Model, inflight: Model | None):
    """Restart after a power failure. The power often fails again during startup."""
    while power.rng.random() < 0.5:
        power.calls_left = power.rng.randrange(8)
        try:
            reopen().abandon()
        except PowerFailure:
            power.lose()
        power.calls_left = None
        power.unsynced.clear()
    journal = reopen()
    if inflight is not None and matches(journal, inflight):
        return journal, inflight
    assert matches(journal, model), "a batch was lost or partly written"
    return journal, model
