"""One connection of a load generator: pre-encoded commands of equal size, and the send offset.

Two subclasses read the replies: frames_load.py in leftfold's protocol, resp_load.py in Redis's.
"""

import socket

from attrs import define, field

STALLED_S = 30.0


def connect_socket(host: str, port: int) -> socket.socket:
    """Connect with Nagle's algorithm disabled."""
    link = socket.create_connection((host, port), STALLED_S)
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return link


@define(eq=False)
class LoadConnection:
    """One connection of a load, and how many of its commands may be unanswered."""

    link: socket.socket
    index: int
    """The number of this connection within its load."""
    window: int
    """The most commands that may be unanswered."""
    count: int = field(default=0, init=False)
    commands: memoryview = field(default=memoryview(b""), init=False)
    frame_bytes: int = field(default=0, init=False)
    sent_bytes: int = field(default=0, init=False)

    def send_upto(self, number: int) -> bool:
        """Send the unsent commands up to this one; return whether the socket accepted them all."""
        upto = number * self.frame_bytes
        if upto <= self.sent_bytes:
            return True
        try:
            self.sent_bytes += self.link.send(self.commands[self.sent_bytes : upto])
        except BlockingIOError:
            return False
        return self.sent_bytes == upto
