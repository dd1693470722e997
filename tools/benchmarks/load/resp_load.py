"""Pre-encoded INCRs of one key, for Redis or for a replica that serves Redis clients.

A RespConnection has the methods of frames_load.FramesConnection, so open_loop.py drives either.
Each INCR is answered by one line; any other answer counts as a failure.
"""

from attrs import define, field

from ....runtime.errors import OperatorError
from ..rivals.redis_server import command
from .connection import LoadConnection, connect_socket
from .frames_load import BUFFER_BYTES, Replies

WINDOW = 1024
INCR = command((b"INCR", b"key:%012d" % 0))


@define(eq=False)
class RespConnection(LoadConnection):
    """One connection."""

    buffer: bytearray = field(factory=lambda: bytearray(BUFFER_BYTES), init=False)

    @classmethod
    def connect(cls, host: str, port: int, index: int) -> RespConnection:
        """Connect; the protocol has no handshake."""
        return cls(connect_socket(host, port), index, WINDOW)

    def load(self, count: int, window: int) -> None:
        """Encode this many commands."""
        self.count, self.window, self.frame_bytes = count, window, len(INCR)
        self.commands = memoryview(INCR * count)

    def receive(self, replies: Replies) -> None:
        """Count the replies that have arrived."""
        size = self.link.recv_into(self.buffer)
        if not size:
            raise OperatorError("The server closed the connection under load.")
        lines = self.buffer.count(b"\n", 0, size)
        replies.highest[self.index] += lines
        replies.tally.replies += lines
        replies.tally.failures += self.buffer.count(b"-", 0, size)

    def close(self) -> None:
        """Close the connection."""
        self.link.close()


def connect_resp(host: str, port: int, count: int) -> tuple[list[RespConnection], Replies]:
    """Open `count` connections; also return their reply counter."""
    connections = [RespConnection.connect(host, port, at) for at in range(count)]
    return connections, Replies(count)
