"""A minimal client for the Redis protocol (RESP2), which sends and returns raw bytes, and a real
Redis server to compare with."""

import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Self

import pytest

from leftfold.tools.replicas.local_cluster import free_ports

DEADLINE_S = 60.0


def encoded(*words: bytes) -> bytes:
    """The bytes of a request."""
    parts = [b"$%d\r\n%b\r\n" % (len(word), word) for word in words]
    return b"*%d\r\n%b" % (len(words), b"".join(parts))


def replies_in(data: bytes) -> list[bytes]:
    """The complete replies at the beginning of these bytes."""
    replies: list[bytes] = []
    offset = 0
    while (end := _end(data, offset)) is not None:
        replies.append(data[offset:end])
        offset = end
    return replies


def _end(data: bytes, offset: int) -> int | None:
    """The end of the reply that begins here; None if it is incomplete."""
    line = data.find(b"\r\n", offset)
    if line < 0:
        return None
    kind, number = data[offset : offset + 1], data[offset + 1 : line]
    end = line + 2
    if kind == b"$" and int(number) >= 0:
        end += int(number) + 2
        return end if end <= len(data) else None
    if kind in b"*%":  # Maps and `_` belong to RESP3, which HELLO 3 selects.
        for _ in range(int(number) * (2 if kind == b"%" else 1)):
            item_end = _end(data, end)
            if item_end is None:
                return None
            end = item_end
        return end
    assert kind in b"+-:$_", data[offset : offset + 40]
    return end


class RespClient:
    """One connection."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.settimeout(DEADLINE_S)
        self._data = b""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        self.socket.close()

    def send(self, data: bytes) -> None:
        """Send these bytes unchanged."""
        self.socket.sendall(data)

    def replies(self, count: int) -> list[bytes]:
        """Read the next `count` replies."""
        while len(complete := replies_in(self._data)) < count:
            more = self.socket.recv(1 << 20)
            if not more:
                raise ConnectionError(f"expected {count} replies, got {self._data!r}")
            self._data += more
        complete = complete[:count]
        self._data = self._data[sum(map(len, complete)) :]
        return complete

    def ask(self, *words: bytes) -> bytes:
        """Send one command; returns its reply."""
        self.send(encoded(*words))
        return self.replies(1)[0]

    def rest(self) -> bytes:
        """Read until the server closes the connection."""
        data, self._data = self._data, b""
        try:
            while more := self.socket.recv(1 << 20):
                data += more
        except ConnectionResetError:
            pass
        return data


def started_redis(directory: Path, *options: str) -> Iterator[int]:
    """Start a real Redis server and yield its port; the server is killed when the iterator ends."""
    server = shutil.which("redis-server")
    if server is None:
        pytest.skip("redis-server is not installed: apt install redis-server")
    for _ in range(20):
        [port] = free_ports("127.0.0.1", 1)
        process = subprocess.Popen(
            [
                server,
                "--port",
                str(port),
                "--bind",
                "127.0.0.1",
                "--save",
                "",
                "--dir",
                directory,
                *options,
            ],
            stdout=subprocess.DEVNULL,
        )
        if _answers(process, port):
            try:
                yield port
            finally:
                process.kill()
                process.wait()
            return
        process.wait()
    raise AssertionError("Redis did not start")


def _answers(process: subprocess.Popen[bytes], port: int) -> bool:
    """Whether the server accepts connections; False if it exited because another process took the
    port."""
    deadline = time.monotonic() + DEADLINE_S
    while process.poll() is None:
        assert time.monotonic() < deadline
        try:
            with RespClient(port) as client:
                return client.ask(b"PING") == b"+PONG\r\n"
        except OSError:
            time.sleep(0.01)
    return False
