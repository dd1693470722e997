"""Speeds up the check of an upgrade, by skipping the description of each entry for which both sides
produce the same bytes.

The *sides* are two processes that replay the same entries, one with the active build and one with
the new code. Describing a command and its outputs as JSON costs several times as much as running
it. So the sides exchange a digest after each entry, and describe the entry only if the digests
differ. They compare their final states in the same way.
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
        """Whether the other side has the same outcome for this step. This waits for the other side,
        and returns False if it has ended."""
        # While this fork keeps its copy of that socket open, it cannot notice that the other side
        # has ended.
        self._other.close()
        digest = blake2b(outcome, digest_size=DIGEST_BYTES).digest()
        try:
            self.own.sendall(digest)
            return self.own.recv(DIGEST_BYTES, socket.MSG_WAITALL) == digest
        except ConnectionError:
            return False
