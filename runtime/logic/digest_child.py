"""Computes a digest of the whole state in a child process, while logic continues (forked_child.py).

The child has no open files. It writes the digest into a piece of shared memory that only the child
writes, and the logic process reads the digest when the child has exited. If the fork or the child
fails, or an earlier child is still working, this replica has no digest of that entry.

If the replicas' states have differed, the child also writes a *table* with a digest for each group
of actors, by which the replicas find the actor at fault (actors/snapshot/comparison.py).
"""

import gc
import mmap
from array import array
from hashlib import blake2b

import msgspec
from attrs import define, field

from ...actors.machine.machine import Machine
from ...actors.snapshot.comparison import Group, Table, table
from ..protocol.digests import STATE_DIGEST_BYTES
from .forked_child import EXIT_DONE, ForkedChild

MEMORY_BYTES = 256 * 1024
"""Enough for a table and the keys of its actors."""
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(tuple[bytes, list[tuple[int, int, bytes]], bool]).decode


@define(eq=False)
class DigestChild:
    """Starts one child at a time, and returns its digest."""

    process: ForkedChild
    index: int = field(default=0, init=False)
    group: Group | None = field(default=None, init=False)
    """The group of actors for which the last child wrote a table, if any."""
    table: Table | None = field(default=None, init=False)
    """The table that the last child wrote, for the entry `index`."""
    _answer: mmap.mmap = field(factory=lambda: mmap.mmap(-1, MEMORY_BYTES), init=False)
    """The memory that is shared with the child.

    Bytes 0 to 7 hold the digest. If there is a table, bytes 8 to 15 hold its length, and its
    msgpack follows.
    """

    @property
    def pid(self) -> int:
        """The process id of the child, or 0 while there is none."""
        return self.process.pid

    def begin(self, machine: Machine, group: Group | None = None) -> None:
        """Fork a child for the state as it is now, unless another child is still working.

        If `group` is given, the child also writes the table for that group.
        """
        if self.pid:
            return

        def digest() -> int:
            if group is None:
                result = machine.comparable_digest()
            else:
                parts = table(machine.app, machine.state, group)
                values = parts.values.tobytes()
                result = blake2b(values).digest()
                written = _encode((values, parts.actors, parts.has_all))
                self._answer[8 : 16 + len(written)] = len(written).to_bytes(8, "little") + written
            self._answer[:STATE_DIGEST_BYTES] = result[:STATE_DIGEST_BYTES]
            return EXIT_DONE

        # Freeze, because a collection would write to the pages shared with the child, which would
        # then be copied.
        gc.freeze()
        try:
            self.process.begin(digest)
        except OSError:
            return
        self.index, self.group, self.table = machine.state.index, group, None

    def ended(self) -> tuple[int, int] | None:
        """Return (entry, digest) after the child has exited, or zeros if it failed. Return None
        while it works, or if there is no child."""
        status = self.process.ended()
        if status != EXIT_DONE:
            return None if status is None else (0, 0)
        if self.group is not None:
            length = int.from_bytes(self._answer[8:16], "little")
            values, actors, has_all = _decode(self._answer[16 : 16 + length])
            self.table = Table(array("I", values), actors, has_all)
        return self.index, int.from_bytes(self._answer[:STATE_DIGEST_BYTES], "little")
