"""The journal writes the same bytes with and without O_DIRECT, which a file system may refuse."""

import errno
import fcntl
import json
import os
import random

import pytest
from harnesses.journal_rings import JournalRings
from samples.journal_samples import OWNER, entries, heads

from leftfold.runtime.journal.direct_io import BUFFER_BYTES, BlockBuffer, huge_pages
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.records import BLOCK_BYTES
from leftfold.tools.cli import call


def refuse(monkeypatch, cause):
    """Simulate a file system that lacks O_DIRECT, or one with larger blocks."""
    original = fcntl.fcntl

    def invalid(*_):
        raise OSError(errno.EINVAL, "Invalid argument")

    def without_flag(file, command, flags=0):
        return invalid() if flags & os.O_DIRECT else original(file, command, flags)

    monkeypatch.setattr(
        *((fcntl, "fcntl", without_flag) if cause == "flag" else (os, "preadv", invalid))
    )


@pytest.fixture
def supports_direct(tmp_path):
    """Whether the tests' file system supports O_DIRECT."""
    try:
        os.close(os.open(tmp_path / "tried", os.O_CREAT | os.O_RDWR | os.O_DIRECT))
    except OSError:
        return False
    return True


def written(directory, is_direct):
    """Return the segments' contents after batches from C and Python, marks, and restarts."""
    rng, last = random.Random(1), 0
    for end in ("close", "abandon", "close"):
        journal = Journal.open(directory, OWNER, segment_bytes=2 * BUFFER_BYTES)
        journal.write(entries(last + 1, last + 50, body_bytes=50_000))
        journal.sync()
        last += 50
        rings = JournalRings(journal)
        rings.recovered()
        for _ in range(40):
            to_boundary = (-journal.current.offset - 96) % BLOCK_BYTES
            last += 1
            size = rng.choice([0, 100, to_boundary, to_boundary + BLOCK_BYTES, 5_000])
            assert rings.persist.write(entries(last, last, body_bytes=size))
            rings.process.work()
            rings.take(rings.persisted)
            for _ in range(rng.randrange(3)):
                journal.prepare()
            assert heads(journal.read(last, last, 0)) == [(last, 1)]
        assert bool(fcntl.fcntl(journal.current.file, fcntl.F_GETFL) & os.O_DIRECT) == is_direct
        getattr(journal, end)()
        rings.end()
    return [path.read_bytes() for path in sorted(directory.glob("*.log"))]


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("cause", ["flag", "blocks"])
def test_direct_and_buffered_io_write_the_same_bytes(tmp_path, monkeypatch, supports_direct, cause):
    monkeypatch.setattr(os, "urandom", bytes)
    direct = written(tmp_path / "direct", supports_direct)
    refuse(monkeypatch, cause)
    assert len(direct) > 1
    assert direct == written(tmp_path / "cached", False)


def test_records_of_any_size_are_written_in_whole_blocks():
    rng, buffer = random.Random(2), BlockBuffer(huge_pages(2 * BLOCK_BYTES))
    file, records = bytearray(), b""
    for _ in range(500):
        parts = [rng.randbytes(1024 * rng.randrange(1, 12)) for _ in range(2)]
        for blocks, offset in buffer.blocks(parts, len(records)):
            assert len(blocks) % BLOCK_BYTES == offset % BLOCK_BYTES == 0
            file[offset:] = blocks
        buffer.advance(len(records), sum(map(len, parts)))
        records = records + b"".join(parts)
        assert file == records + bytes(-len(records) % BLOCK_BYTES)
        whole = len(records) - len(records) % BLOCK_BYTES
        file, records = file[whole:], records[whole:]


@pytest.mark.campaign
def test_doctor_reports_whether_direct_io_is_in_use(tmp_path, monkeypatch, capsys, supports_direct):
    def journal_finding():
        assert call(["doctor", str(tmp_path), "--json"]) == 0
        findings = json.loads(capsys.readouterr().out)["findings"]
        return next(finding["found"] for finding in findings if finding["name"] == "journal")

    assert (journal_finding() == "written with O_DIRECT") == supports_direct
    refuse(monkeypatch, "flag")
    assert journal_finding().startswith("written through the page cache")
