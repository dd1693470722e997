"""Finds the last event in the files that logrotate has left next to an exported one: FILE.1,
FILE-20261225, FILE.2.gz.

A file that cannot be read to its end is reported, and never taken for empty or for complete.
"""

import re
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
from attrs import frozen

from ...actors.machine_state.streams import SinkEnd
from .compressed_files import decompressed
from .records import parse_position

LINE_BYTES_MAX = 4 << 20
LINE_START = b'{"position":"'
"""The bytes with which each line of an exporter begins."""
COMPRESSED = (".gz", ".bz2", ".lz4", ".xz", ".zst", ".zstd")
LZ4 = b"\x04\x22\x4d\x18"
LISTINGS_MAX = 10


class _Line(msgspec.Struct):
    position: str
    time_ns: int


def end_of(line: bytes) -> SinkEnd:
    """Return the end of a sink whose last line is this one. Raises ValueError."""
    parsed = msgspec.json.decode(line, type=_Line)
    return SinkEnd(parse_position(parsed.position), parsed.time_ns)


@frozen
class Rotation:
    """What the rotated files show."""

    end: SinkEnd | None = None
    modified_ns: int | None = None
    """When the newest rotated file was last written, or None if there are none."""
    oldest_ns: int | None = None
    """When the oldest rotated file was last written, or None if there are none."""
    unreadable: str = ""
    """A sentence that names a file which cannot be read and may hold a later event than `end`, or
    ""."""
    is_compressing: bool = False
    """Whether a rotated file exists both with and without the suffix of a compressed one."""


def read_rotation(path: Path) -> Rotation:
    """Read the rotated files of this one, which logrotate may be renaming. Raises OSError."""
    for _ in range(LISTINGS_MAX):
        with suppress(FileNotFoundError):
            files = _rotated_files(path)
            rotation = _read(files)
            if _rotated_files(path) == files:
                return rotation
    raise ConnectionError("its rotated files keep changing")


def _rotated_files(path: Path) -> dict[Path, int]:
    """Find the rotated files next to `path`, and map each to its inode."""
    stem, suffix = re.escape(path.stem), re.escape(path.suffix)
    compressions = "|".join(map(re.escape, COMPRESSED))
    appended = rf"{stem}{suffix}[-._]\d[-\d_T]*"
    # logrotate's option `extension` puts the number or the date before the suffix. A short number
    # after a dash, as in events-2.jsonl, does not count: that may be another export's file.
    inserted = rf"{stem}(\.\d+|[-._]\d{{4}}[-_]?\d\d[-\d_T]*){suffix}"
    pattern = re.compile(rf"({appended}|{inserted})({compressions})?")
    rotated = (other for other in path.parent.iterdir() if pattern.fullmatch(other.name))
    return {other: other.stat().st_ino for other in rotated}


def _read(files: dict[Path, int]) -> Rotation:
    """Find the last event in the rotated files. Of the compressed ones, only the newest with an
    event is read."""
    # A compressed file is still being written while its original exists.
    unfinished = {
        file for file in files if file.suffix in COMPRESSED and file.with_suffix("") in files
    }
    times_ns = {file: file.stat().st_mtime_ns for file in files if file not in unfinished}
    ends: list[SinkEnd] = []
    unreadable, has_compressed_event = "", False
    for file in sorted(times_ns, key=times_ns.__getitem__, reverse=True):
        if has_compressed_event and file.suffix in COMPRESSED:
            continue
        try:
            end = _last_event(file)
        except Exception as error:  # noqa: BLE001 - each decompressor has errors of its own
            # The files are read newest first, so this one matters only if no event was found yet.
            unreadable = "" if ends else f"{file.name} cannot be read ({error})"
            break
        if end is not None:
            ends.append(end)
            if file.suffix in COMPRESSED:
                has_compressed_event = True
    last = max(ends, key=lambda end: end.position, default=None)
    newest_ns = max(times_ns.values(), default=None)
    oldest_ns = min(times_ns.values(), default=None)
    return Rotation(last, newest_ns, oldest_ns, unreadable, bool(unfinished))


def _last_event(path: Path) -> SinkEnd | None:
    """Return the last event in a file. A copy may end within a line, which does not count."""
    last = b""
    for line in _lines(path):
        if line.endswith(b"\n") and not line.isspace():
            last = line
    return end_of(last) if last else None


def _lines(path: Path) -> Iterator[bytes]:
    """Yield the lines at the end of a file, at least the last two."""
    with path.open("rb") as file:
        start = file.read(len(LINE_START))
        if LINE_START.startswith(start):  # The file is not compressed, so skip to its end.
            file.seek(max(0, path.stat().st_size - 2 * LINE_BYTES_MAX))
            yield from file
            return
    if start.startswith(LZ4):
        yield from _lz4_lines(path)
        return
    with path.open("rb") as file:
        content = decompressed(file)
        if not LINE_START.startswith(first := content.read(len(LINE_START))):
            raise ValueError("its format is unknown")
        yield first + content.readline()
        yield from content


def _lz4_lines(path: Path) -> Iterator[bytes]:
    """Yield the lines of an lz4 file. Python has no module for that format, but the program `lz4`
    is installed if logrotate has used it."""
    with subprocess.Popen(["lz4", "-dcqq", path], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        yield from process.stdout
    if process.returncode:
        raise ValueError(f"lz4 has exited with status {process.returncode}")
