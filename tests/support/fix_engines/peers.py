"""Members that write and read raw messages. They share no code with the acceptor's parser."""

import errno
import itertools
import re
import socket
import time
import weakref
from datetime import UTC, datetime

from leftfold.runtime.fix.conversation import Admission, Conversation
from leftfold.runtime.fix.testing import FoldedConnection

MESSAGE = re.compile(rb"(8=FIX\.4\.4\x019=(\d+)\x01)(.*?\x01)10=(\d{3})\x01", re.DOTALL)
IDS = itertools.count(1)
RUNNING = weakref.WeakKeyDictionary()
PATIENCE_S = 60


def stamp(time_s: float) -> str:
    return datetime.fromtimestamp(time_s, UTC).strftime("%Y%m%d-%H:%M:%S.%f")[:-3]


def completed(text: str) -> bytes:
    """A message with "|" or SOH between its fields, plus the length and checksum that it lacks."""
    text = text.replace("|", "\x01")
    if "\x019=" not in text:
        begin, _, rest = text.partition("\x01")
        body = re.sub(r"(?<=\x01)10=\d+\x01$", "", rest)
        text = f"{begin}\x019={len(body)}\x01{rest}"
    data = text.encode("latin-1")
    return data if b"\x0110=" in data else data + b"10=%03d\x01" % (sum(data) % 256)


class Peer:
    """Subclasses have `write`, `close`, `time_s` and `_read`, which returns b"" at the end."""

    def __init__(self, name: str = "BANK", venue: str = "VENUE", number: int = 1) -> None:
        self.name, self.venue, self.number, self.unread = name, venue, number, b""

    def message(self, type: str, body: str = "", number: int | None = None) -> bytes:
        if number is None:
            number, self.number = self.number, self.number + 1
        header = f"34={number}|49={self.name}|52={stamp(self.time_s())}|56={self.venue}|"
        return completed(f"8=FIX.4.4|35={type}|{header}{body}")

    def send(self, type: str, body: str = "", number: int | None = None) -> None:
        self.write(self.message(type, body, number))

    def log_on(self, more: str = "", heartbeat_s: int = 0) -> dict[int, str] | None:
        self.send("A", f"98=0|108={heartbeat_s}|{more}")
        return self.receive()

    def raw(self) -> bytes | None:
        """The next message, whose length and checksum must be right; None at the end."""
        while not (found := MESSAGE.match(self.unread)):
            if not (data := self._read()):
                assert not self.unread
                return None
            self.unread += data
        self.unread = self.unread[found.end() :]
        assert int(found[2]) == len(found[3]) and int(found[4]) == sum(found[1] + found[3]) % 256
        return found[0]

    def fields(self) -> list[tuple[int, str]] | None:
        if (message := self.raw()) is None:
            return None
        pairs = (part.partition("=") for part in message.decode("latin-1").split("\x01")[:-1])
        return [(int(tag), value) for tag, _, value in pairs]

    def receive(self) -> dict[int, str] | None:
        fields = self.fields()
        return fields and dict(fields)

    def next(self, *tags: int) -> tuple[str | None, ...]:
        """These values of the next message."""
        message = self.receive()
        assert message is not None, "the connection was closed"
        return tuple(map(message.get, tags))

    def leave(self) -> None:
        """Close, and return once the acceptor knows it, so that the member can log on again."""
        self.close()


class FoldedPeer(Peer):
    """Log time passes while it waits for a message, and the acceptors of other peers keep running."""

    def __init__(self, fold, translator, admit=lambda name, *_: Admission(name), **options) -> None:
        super().__init__(venue=translator.comp_id, **options)
        self.fold, self.reports, self._written = fold, [], b""
        self.conversation = Conversation(
            translator, next(IDS), admit, lambda *report: self.reports.append(report)
        )
        self.connection = FoldedConnection(fold, self.conversation)
        self.running = RUNNING.setdefault(fold, weakref.WeakSet())
        self.running.add(self)

    def kill_acceptor(self) -> None:
        self.running.remove(self)

    def time_s(self) -> float:
        return self.fold.time_ns / 1e9

    def write(self, data: bytes) -> None:
        self._written += self.connection.exchange(data)

    def close(self) -> None:
        self.conversation.close("It closed the connection")
        self.write(b"")

    def is_quiet(self) -> bool:
        self.write(b"")
        return not self._written and not self.unread

    def _read(self) -> bytes:
        for _ in range(400):
            self.write(b"")
            if self._written or self.conversation.is_over:
                written, self._written = self._written, b""
                return written
            self.fold.advance(seconds=0.25)
            for peer in self.running:
                peer.write(b"")
        raise TimeoutError("the acceptor sends nothing")


class SocketPeer(Peer):
    def __init__(self, port: int, tls=None, **options) -> None:
        super().__init__(**options)
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")

    def __enter__(self):
        return self

    def __exit__(self, *raised) -> None:
        self.close()

    def time_s(self) -> float:
        return time.time()

    def write(self, data: bytes) -> None:
        self.socket.sendall(data)

    def close(self) -> None:
        self.socket.close()

    def leave(self) -> None:
        with self.socket:
            try:
                self.socket.shutdown(socket.SHUT_WR)
                while self._read():
                    pass
            except OSError as error:
                if error.errno not in (errno.ENOTCONN, errno.ECONNRESET, errno.EPIPE):
                    raise

    def _read(self) -> bytes:
        return self.socket.recv(1 << 16)
