"""The message log: a line for each message as it was on the wire, whether or not it was valid.

    2026-03-02T09:30:00.123456Z in 127.0.0.1:50112 BANK 8=FIX.4.4...

Passwords are masked, and a backslash or a line break is escaped. A thread writes the files, so a slow
or full disk delays nobody: what cannot be written is counted and reported. Each acceptor begins a
file of its own for every UTC date and every FILE_BYTES, and deletes anyone's that have expired.
"""

import contextlib
import os
import re
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path

from attrs import define, field

from ..errors import OperatorError

FILE_BYTES = 64 << 20
WAITING_BYTES_MAX = 32 << 20
WRITE_S, EXPIRE_S, STOP_S = 0.1, 600.0, 2.0
"""The intervals at which lines are written and old files deleted, and how long `stop` waits for the
disk."""
LINE_BYTES = 64 << 10
"""Bytes without a trailer are logged once there are this many, or when the connection ends."""
STRANGER_BYTES = 4 << 10
"""The most bytes that are logged for a connection that is not admitted."""
NAME = re.compile(r"fix-\d{8}T\d{6}\.\d{6}-\d+\.log")

TRAILER = re.compile(rb"\x0110=[^\x01]{0,3}\x01")
"""Matches the CheckSum field, with which a message ends."""
PASSWORD = re.compile(rb"(?<![0-9])(554|925)=[^\x01]*")
"""Matches the fields Password and NewPassword."""
CUT_PASSWORD = re.compile(rb"(?<![0-9])(554|925)=[^\x01]*\Z")
"""Matches such a field at the end of the bytes, whose rest has yet to arrive."""
HAS_CREDENTIALS = re.compile(rb"\x0135=(A|BE)\x01")
"""Matches the MsgType of a Logon or a UserRequest."""
RAW_DATA = re.compile(rb"\x01(?:95=([0-9]{1,6})\x01)?96=")
"""Matches the RawData field, which holds a password or its equivalent in a Logon or a
UserRequest."""
MASK = b"***"


def masked(message: bytes) -> bytes:
    """Return a message, or any other bytes, with its passwords masked."""
    if (raw := RAW_DATA.search(message)) and HAS_CREDENTIALS.search(message):
        # RawData may contain the delimiter, so first skip its announced length (tag 95).
        end = message.find(b"\x01", raw.end() + int(raw[1] or 0))
        message = message[: raw.end()] + MASK + (message[end:] if end >= 0 else b"")
    return PASSWORD.sub(rb"\1=" + MASK, message)


@define(eq=False)
class Transcript:
    """Turns one connection's bytes into lines. It does not rely on the parser, which skips garbage."""

    add: Callable[[list[bytes]], None]
    address: str
    _unread: bytes = field(default=b"", init=False)
    """The received bytes that are not logged yet, because their message is incomplete."""
    _stranger_bytes: int = field(default=0, init=False)

    def received(self, member: str, data: bytes) -> None:
        """Log bytes that were received. `member` is empty until the connection is admitted."""
        if not member:
            data = data[: STRANGER_BYTES - self._stranger_bytes]
            self._stranger_bytes += len(data)
        data = self._unread + data
        messages: list[bytes] = []
        start = 0
        # The old bytes were searched before, except for a trailer that was cut off. A trailer has
        # at most 8 bytes.
        for trailer in TRAILER.finditer(data, max(0, len(self._unread) - 8)):
            messages.append(masked(data[start : trailer.end()]))
            start = trailer.end()
        self._unread = rest = data[start:]
        # Too many bytes have come without a trailer, so log them now. The line may end within a
        # password, whose remainder the next line must mask.
        if len(rest) >= LINE_BYTES:
            cut_password = CUT_PASSWORD.search(rest)
            if cut_password:  # Begin the next line with the password's tag again.
                self._unread = cut_password[1] + b"="
                messages.append(masked(rest))
            else:  # The last three bytes may be such a tag, so leave them for the next line.
                self._unread = rest[-3:]
                messages.append(masked(rest[:-3]))
        self._add("in", member, messages)

    def sent(self, member: str, messages: Sequence[bytes]) -> None:
        """Log whole messages that were sent. They never have a password, so nothing is masked."""
        self._add("out", member, messages)

    def end(self, member: str) -> None:
        """Log what is left of the input, because the connection is closed."""
        rest, self._unread = self._unread, b""
        self._add("in", member, [masked(rest)] if rest else [])

    def _add(self, direction: str, member: str, messages: Sequence[bytes]) -> None:
        if messages:
            now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}"
            start = f"{now} {direction} {self.address} {member or '-'} ".encode()
            self.add([start + _escaped(message) + b"\n" for message in messages])


def _escaped(message: bytes) -> bytes:
    return message.replace(b"\\", b"\\\\").replace(b"\n", b"\\n").replace(b"\r", b"\\r")


class MessageLog:
    """The files of one acceptor."""

    def __init__(self, directory: Path, days: float) -> None:
        """Open the log in `directory`, or raise OperatorError."""
        try:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise OperatorError(f"Cannot create {directory}: {error.strerror}.") from None
        self.directory, self._kept_s = directory, days * 86_400
        self.lost = 0
        """How many messages were not written."""
        self._lock, self._is_stopping = threading.Lock(), threading.Event()
        self._waiting: list[bytes] = []
        self._waiting_bytes = 0
        self._news: deque[tuple[str, str]] = deque(maxlen=16)
        self._lost_before: int | None = None
        """The value of `lost` when the present losses began, or None while no messages are being
        lost."""
        self._file: int | None = None
        self._file_bytes, self._file_date = 0, datetime.now(UTC).date()
        self._thread = threading.Thread(target=self._run, name="message log", daemon=True)

    def start(self) -> None:
        """Begin to write."""
        self._thread.start()

    def stop(self) -> None:
        """Write what is left, unless the disk hangs."""
        self._is_stopping.set()
        self._thread.join(STOP_S)

    def add(self, lines: list[bytes]) -> None:
        """Queue lines. It never waits for the disk."""
        with self._lock:
            if self._waiting_bytes > WAITING_BYTES_MAX:
                return self._lose(len(lines), "the disk is too slow")
            self._waiting += lines
            self._waiting_bytes += sum(map(len, lines))

    def take_news(self) -> list[tuple[str, str]]:
        """Return the level and the sentence of each report that the operator has yet to get."""
        return [self._news.popleft() for _ in range(len(self._news))]

    def _lose(self, count: int, why: str) -> None:
        if self._lost_before is None:
            self._lost_before = self.lost
            sentence = f"The message log in {self.directory} is losing messages: {why}."
            self._news.append(("warning", f"{sentence} Trading continues."))
        self.lost += count

    def _run(self) -> None:
        expired_s = float("-inf")
        while not self._is_stopping.is_set():
            if time.monotonic() - expired_s > EXPIRE_S:
                expired_s = time.monotonic()
                self.expire()
            self._is_stopping.wait(WRITE_S)
            self.write()
        self.write()
        self._close()

    def write(self) -> None:
        """Write the lines that wait. After a failure, the file ends with a whole line."""
        with self._lock:
            lines = self._waiting
            self._waiting = []
            self._waiting_bytes = 0
            lost_until_write = self.lost
        if not lines:
            return
        try:
            self._append(b"".join(lines))
        except OSError as error:
            with self._lock:
                return self._lose(len(lines), error.strerror or str(error))
        with self._lock:
            # The losses are over if nothing more was lost during this write.
            if self._lost_before is not None and self.lost == lost_until_write:
                count = self.lost - self._lost_before
                self._lost_before = None
                self._news.append(
                    ("notice", f"The message log works again. Messages lost: {count}.")
                )

    def _append(self, data: bytes) -> None:
        now = datetime.now(UTC)
        is_deleted = self._file is not None and not os.fstat(self._file).st_nlink
        if is_deleted or self._file_bytes >= FILE_BYTES or now.date() != self._file_date:
            self._close()
        if self._file is None:
            path = self.directory / f"fix-{now:%Y%m%dT%H%M%S.%f}-{os.getpid()}.log"
            self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
            self._file_bytes, self._file_date = 0, now.date()
        rest = memoryview(data)
        try:
            while rest:
                rest = rest[os.write(self._file, rest) :]
        except OSError:
            with contextlib.suppress(OSError):
                os.ftruncate(self._file, self._file_bytes)
            raise
        self._file_bytes += len(data)

    def _close(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            with contextlib.suppress(OSError):
                os.close(file)

    def expire(self) -> None:
        """Delete the files whose last line is too old."""
        with contextlib.suppress(OSError):
            for path in self.directory.iterdir():
                with contextlib.suppress(OSError):  # Another acceptor may have been faster.
                    is_old = time.time() - path.stat().st_mtime > self._kept_s
                    if is_old and NAME.fullmatch(path.name):
                        path.unlink()
