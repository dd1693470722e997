"""With O_DIRECT the journal's files have the same bytes as without; a file system may refuse it."""

import errno
import fcntl
import json
import os
import random

import pytest
from journal_rings import Rings
from journal_samples import OWNER, entries, heads

from leftfold.runtime.journal.direct_io import BUFFER_BYTES, BlockBuffer, huge_pages
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.records import BLOCK_BYTES
from leftfold.tools.cli import call


def refuse(monkeypatch, what):
    """As a file system without the flag, or one with larger blocks."""
    plain = fcntl.fcntl

    def invalid(*_):
        raise OSError(errno.EINVAL, "Invalid argument")

    def without_flag(file, command, flags=0):
        return invalid() if flags & os.O_DIRECT else plain(file, command, flags)

    monkeypatch.setattr(
        *((fcntl, "fcntl", without_flag) if what == "flag" else (os, "preadv", invalid))
    )


@pytest.fixture
def allows(tmp_path):
    """Whether the file system of the tests has the flag."""
    try:
        os.close(os.open(tmp_path / "tried", os.O_CREAT | os.O_RDWR | os.O_DIRECT))
    except OSError:
        return False
    return True


def written(directory, is_direct):
    """The segments after batches by C and by Python, marks, and starts."""
    chance, last = random.Random(1), 0
    for end in ("close", "abandon", "close"):
        journal = Journal.open(directory, OWNER, segment_bytes=2 * BUFFER_BYTES)
        journal.write(entries(last + 1, last + 50, body_bytes=50_000))
        journal.sync()
        last += 50
        rings = Rings(journal)
        rings.recovered()
        for _ in range(40):
            to_boundary = (-journal.current.offset - 96) % BLOCK_BYTES
            last += 1
            size = chance.choice([0, 100, to_boundary, to_boundary + BLOCK_BYTES, 5_000])
            assert rings.persist.write(entries(last, last, body_bytes=size))
            rings.process.work()
            rings.take(rings.persisted)
            for _ in range(chance.randrange(3)):
                journal.prepare()
            assert heads(journal.read(last, last, 0)) == [(last, 1)]
        assert bool(fcntl.fcntl(journal.current.file, fcntl.F_GETFL) & os.O_DIRECT) == is_direct
        getattr(journal, end)()
        rings.end()
    return [path.read_bytes() for path in sorted(directory.glob("*.log"))]


@pytest.mark.parametrize("what", ["flag", "blocks"])
def test_both_ways_write_the_same_bytes(tmp_path, monkeypatch, allows, what):
    monkeypatch.setattr(os, "urandom", bytes)
    direct = written(tmp_path / "direct", allows)
    refuse(monkeypatch, what)
    assert len(direct) > 1
    assert direct == written(tmp_path / "cached", False)


def test_records_of_any_size_go_out_in_whole_blocks():
    chance, buffer = random.Random(2), BlockBuffer(huge_pages(2 * BLOCK_BYTES))
    file, records = bytearray(), b""
    for _ in range(500):
        parts = [chance.randbytes(1024 * chance.randrange(1, 12)) for _ in range(2)]
        for blocks, offset in buffer.blocks(parts, len(records)):
            assert len(blocks) % BLOCK_BYTES == offset % BLOCK_BYTES == 0
            file[offset:] = blocks
        buffer.advance(len(records), sum(map(len, parts)))
        records = records + b"".join(parts)
        assert file == records + bytes(-len(records) % BLOCK_BYTES)
        whole = len(records) - len(records) % BLOCK_BYTES
        file, records = file[whole:], records[whole:]


def test_doctor_says_which_way_is_in_use(tmp_path, monkeypatch, capsys, allows):
    def said():
        assert call(["doctor", str(tmp_path), "--json"]) == 0
        findings = json.loads(capsys.readouterr().out)["findings"]
        return next(one["found"] for one in findings if one["name"] == "journal")

    assert (said() == "written with O_DIRECT") == allows
    refuse(monkeypatch, "flag")
    assert said().startswith("written through the page cache")
