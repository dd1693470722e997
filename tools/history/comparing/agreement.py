"""Lets the two sides of an upgrade check pass over the entries that they answer with the same bytes.

Describing a command and its outputs as JSON costs several times as much as running it. So the sides
exchange a digest after each entry, and describe the entry only if the digests differ. They
compare their final states in the same way.
"""

import socket
from hashlib import blake2b

from attrs import frozen

DIGEST_BYTES = 16


@frozen
class Agreement:
    """One side's end of the exchange."""

    own: socket.socket
    _other: socket.socket

    @staticmethod
    def pair() -> tuple[Agreement, Agreement]:
        """Create both ends. Call this before the sides are forked, and close each `own`
        afterwards."""
        first, second = socket.socketpair()
        return Agreement(first, second), Agreement(second, first)

    def holds_for(self, outcome: bytes) -> bool:
        """Wait for the other side's outcome of the same step, and compare. False if it has ended."""
        self._other.close()  # This fork's copy would hide the end of the other side.
        digest = blake2b(outcome, digest_size=DIGEST_BYTES).digest()
        try:
            self.own.sendall(digest)
            return self.own.recv(DIGEST_BYTES, socket.MSG_WAITALL) == digest
        except ConnectionError:
            return False
