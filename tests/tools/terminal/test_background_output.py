"""A replica never blocks on the reader of its output, and any text can be written."""

import os
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

from leftfold.tools.terminal.background_output import EVENTS_MAX, BackgroundOutput
from leftfold.tools.terminal.log_lines import WARNING, LogLines

PRINT = """
from leftfold.tools.terminal.streams import prepare_streams
prepare_streams()
import json, os, sys
opened = os.open(os.devnull, os.O_RDONLY)
print(json.dumps({"text": chr(0x1F600) + chr(0xE9) + chr(0xDCE9)}, ensure_ascii=False))
sys.stdout.flush()
sys.exit(opened < 3)
"""


@pytest.mark.parametrize(("length", "kept"), [(80, {10_000}), (1_000_000, {16, 17})])
def test_a_burst_is_kept_without_waiting_unless_it_is_huge(monkeypatch, length, kept) -> None:
    monkeypatch.setattr(f"{BackgroundOutput.__module__}.CLOSE_TIMEOUT_S", 60)
    shown: list[str] = []
    reads, fields = threading.Event(), {"text": "x" * length}
    output = BackgroundOutput(lambda event, *_: reads.wait() and shown.append(event))
    for _ in range(10_000):
        output.put("said", fields)
    reads.set()
    output.close()

    assert shown.count("said") in kept


@pytest.mark.campaign
def test_events_are_queued_while_the_reader_blocks_and_dropped_ones_are_counted() -> None:
    shown: list[Any] = []
    reads, stuck = threading.Event(), threading.Event()

    def show(event: str, fields: dict[str, Any], at_s: float) -> None:
        del at_s
        stuck.set()
        reads.wait()
        shown.append((event, fields))
        if event == "closed":
            raise BrokenPipeError

    output = BackgroundOutput(show)
    output.put("closed", {})
    stuck.wait()
    for number in range(EVENTS_MAX + 5):
        output.put("said", {"number": number})
    reads.set()
    while len(shown) <= EVENTS_MAX:
        pass
    output.put("last", {})
    output.close()

    assert len(shown) == EVENTS_MAX + 3
    assert shown[-2:] == [("lost", {"events": 5}), ("last", {})]


def test_a_full_disk_loses_a_line_and_leaves_nothing_in_a_buffer(tmp_path: Path) -> None:
    path = tmp_path / "log"
    with open("/dev/full", "w") as full, pytest.raises(OSError, match="No space"):
        LogLines.to(full).write("lost", WARNING, 0.0)
    with path.open("w") as file:
        LogLines.to(file).write("one\ntwo", WARNING, 0.0)
        assert path.read_text().splitlines() == [
            f"1970-01-01T00:00:00.000Z {word}" for word in ("one", "two")
        ]


def test_journald_is_told_the_level_of_each_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (tmp_path / "socket").open("w") as file:
        stat = os.fstat(file.fileno())
        monkeypatch.setenv("JOURNAL_STREAM", f"{stat.st_dev}:{stat.st_ino}")
        LogLines.to(file).write("one\ntwo", WARNING, 0.0)

    assert (tmp_path / "socket").read_text() == "<4>one\n<4>two\n"


@pytest.mark.parametrize("encoding", ["latin-1", "ascii", "utf-8"])
def test_any_text_is_written_in_any_encoding_and_json_stays_valid(encoding: str) -> None:
    environment = os.environ | {"PYTHONIOENCODING": encoding}
    process = subprocess.run(
        [sys.executable, "-c", PRINT], env=environment, capture_output=True, check=True
    )
    text = process.stdout.decode(encoding)
    assert "\\udce9" in text
    assert ("\\ud83d\\ude00" in text) == (encoding != "utf-8")


def test_files_do_not_reuse_the_descriptors_of_closed_streams() -> None:
    process = subprocess.run(
        ["sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh", sys.executable, "-c", PRINT], check=False
    )
    assert process.returncode == 0
