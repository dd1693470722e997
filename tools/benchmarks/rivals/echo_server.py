"""The floor for latency: a server that syncs each batch to disk, and then sends the same bytes back.

It has one process, no state and no protocol, so its latency is what the machine's scheduler, disk
and loopback cost any durable server. Like the journal, it overwrites a file that is already filled.
"""

import multiprocessing
import os
import select
import socket
from collections.abc import Generator
from contextlib import closing, contextmanager
from pathlib import Path

from attrs import define, field

from ....runtime.errors import OperatorError
from ..load.connection import connect_socket
from ..load.frames_load import BUFFER_BYTES, FramesConnection, Replies
from ..load.open_loop import OpenLoop

FILE_BYTES = 16 * 1024 * 1024


@define(eq=False)
class EchoConnection(FramesConnection):
    """A command counts as answered when its last byte has come back."""

    echoed_bytes: int = field(default=0, init=False)

    def receive(self, replies: Replies) -> None:
        size = self.link.recv_into(self.view)
        if not size:
            raise OperatorError("The echo server closed the connection under load.")
        self.echoed_bytes += size
        replies.highest[self.index] = self.echoed_bytes // self.frame_bytes

    def close(self) -> None:
        self.link.close()


@contextmanager
def echoed(load: OpenLoop, directory: Path) -> Generator[OpenLoop]:
    """The same bytes, windows and schedule as `load`, for a new server that writes to `directory`."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = multiprocessing.get_context("spawn").Process(
            target=_serve, args=(listener, len(load.connections), directory / "echo"), daemon=True
        )
        server.start()
        port: int = listener.getsockname()[1]
    try:
        connections: list[EchoConnection] = []
        for model in load.connections:
            connection = EchoConnection(
                connect_socket("127.0.0.1", port), model.index, model.window, b""
            )
            connection.count, connection.frame_bytes = model.count, model.frame_bytes
            connection.commands = model.commands
            connection.view = memoryview(bytearray(BUFFER_BYTES))
            connection.link.recv(1)  # The server is ready.
            connection.link.setblocking(False)
            connections.append(connection)
        with closing(OpenLoop(connections, Replies(len(connections)), load.schedule)) as echo:
            yield echo
    finally:
        server.kill()
        server.join()


def _serve(listener: socket.socket, connections: int, path: Path) -> None:
    path.write_bytes(bytes(FILE_BYTES))
    file = os.open(path, os.O_WRONLY)
    os.fsync(file)
    links: list[socket.socket] = []
    for _ in range(connections):
        link, _ = listener.accept()
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        link.sendall(b"\0")
        links.append(link)
    offset = 0
    while True:
        ready, _, _ = select.select(links, [], [])
        batch = [link.recv(BUFFER_BYTES) for link in ready]
        if not all(batch):
            return
        if offset + sum(map(len, batch)) > FILE_BYTES:
            offset = 0
        offset += os.pwritev(file, batch, offset)
        os.fdatasync(file)
        for link, data in zip(ready, batch, strict=True):
            link.sendall(data)
