"""The message log's lines and files."""

import errno
import os
import time

import pytest
from fix_engines.peers import completed

from leftfold.runtime.fix import message_log
from leftfold.runtime.fix.message_log import MessageLog, Transcript

LOGON = completed("8=FIX.4.4|35=A|34=1|95=9|96=hunter|2x|553=ann|554=hunter2|925=hunter3|1554=k|")


def transcribed(*reads, member="BANK"):
    lines = []
    transcript = Transcript(lines.extend, "127.0.0.1:9")
    for data in reads:
        transcript.received(member, data)
    transcript.end(member)
    return [line.split(b" ", 4)[4] for line in lines]


@pytest.mark.parametrize("size", [1, 7, 1_000])
def test_each_message_is_a_line_however_it_is_read_and_however_wrong_it_is(size):
    order, garbled = completed("8=FIX.4.4|35=D|96=x|58=a\nb\\|"), b"junk8=FIX\x0110=1\x01"
    data = LOGON + order + garbled + b"8=FIX.4.4|35=A|554=hunter2|"

    logon, *others = transcribed(*(data[at : at + size] for at in range(0, len(data), size)))

    assert b"\x0196=***\x01553=ann\x01554=***\x01925=***\x011554=k\x0110=" in logon
    assert others == [
        order.replace(b"a\nb\\", b"a\\nb\\\\") + b"\n",
        garbled + b"\n",
        b"8=FIX.4.4|35=A|554=***\n",
    ]


@pytest.mark.parametrize("cut", range(1, 13))
def test_a_password_is_masked_wherever_an_endless_line_is_cut(cut):
    data = b"x" * message_log.LINE_BYTES + b"\x01554=QQQQQQQ\x0158=a"

    lines = transcribed(data[: message_log.LINE_BYTES + cut], data[message_log.LINE_BYTES + cut :])

    assert len(lines) == 2 and b"Q" not in b"".join(lines) and lines[1].endswith(b"58=a\n")


def test_a_stranger_cannot_fill_the_log():
    (line,) = transcribed(*[b"x" * 3_000] * 100, member="")

    assert len(line) == message_log.STRANGER_BYTES + 1


def contents(directory):
    return [path.read_bytes() for path in sorted(directory.glob("fix-*.log"))]


def write(log, *lines):
    log.add([*lines])
    log.write()


def test_files_rotate_and_expire(tmp_path, monkeypatch):
    monkeypatch.setattr(message_log, "FILE_BYTES", 4)
    log, other = MessageLog(tmp_path, 2), tmp_path / "notes.log"
    for line in (b"a\n", b"b\n", b"c\n"):
        write(log, line)
    assert contents(tmp_path) == [b"a\nb\n", b"c\n"]
    other.touch()
    for path in (min(tmp_path.glob("fix-*")), other):
        os.utime(path, (0, time.time() - 2.1 * 86_400))

    log.expire()

    assert contents(tmp_path) == [b"c\n"] and other.exists()
    next(tmp_path.glob("fix-*")).unlink()
    log.add([b"d\n"])
    log.start()
    log.stop()
    assert contents(tmp_path) == [b"d\n"]


def test_a_full_disk_is_reported_once_and_leaves_whole_lines(tmp_path, monkeypatch):
    log, real = MessageLog(tmp_path, 1), os.write

    def write_one_byte(file, data):
        if len(data) < 3:
            raise OSError(errno.ENOSPC, "No space left on device")
        return real(file, data[:1])

    write(log, b"before\n")
    with monkeypatch.context() as full:
        full.setattr(message_log.os, "write", write_one_byte)
        write(log, b"lost\n", b"too\n")
        write(log, b"and this\n")
    write(log, b"after\n")

    (level, warning), (_, notice) = log.take_news()
    assert level == "warning" and "No space left" in warning and notice.endswith("lost: 3.")
    assert contents(tmp_path) == [b"before\nafter\n"] and log.lost == 3


def test_a_disk_that_hangs_costs_bounded_memory(tmp_path, monkeypatch):
    monkeypatch.setattr(message_log, "WAITING_BYTES_MAX", 10)
    log = MessageLog(tmp_path, 1)

    for _ in range(10):
        log.add([b"12345\n"])

    assert log.lost == 8 and "too slow" in log.take_news()[0][1]
