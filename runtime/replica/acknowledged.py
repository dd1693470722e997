"""The file `acknowledged`, which names the last entry whose replies may have left this replica.

*Logic* is the process that applies committed log entries to the actors. A *digest* is a running
checksum of all replies and events so far. The file has one 64-bit *word*, with that entry's index
and the digest there. A replay after a restart compares its own digest with it.

Each log entry records the digest of an earlier one. So the digest of the newest entries is not in
the log until another entry follows, and an idle leader adds that one only after a delay. This file
covers the time until then. Logic stores one word in it before an entry's replies leave, and the
next replay checks that word (runtime/logic/replay_digests.py). The file is mapped, so the word
survives `kill -9` at once. It survives a power failure once the supervisor has synced it, about a
second after the last command. A stale word is still correct, and a missing file only means that
less is checked.

An entry is applied only once it is durable. So the word also reveals if the log of a replica
without peers has lost its end (runtime/journal/journal.py).
"""

import contextlib
import os
import threading
from pathlib import Path

from attrs import define, field, frozen

from ...shm import Counters, Schema, ShmError
from .durable_files import sync_directory
from .topology import LOGIC

NAME = "acknowledged"
WORD = "outputs"
IDLE_S = 1.0
_LOW = 0xFFFFFFFF


@frozen
class Acknowledged:
    """The word in the file. Its upper half is the low 32 bits of the entry's index, and its lower
    half is the digest. entry_io.c writes it too."""

    word: int = 0

    @staticmethod
    def pack(index: int, digest: int) -> int:
        """Return the word for this entry."""
        return (index & _LOW) << 32 | digest

    @classmethod
    def read(cls, directory: Path) -> Acknowledged:
        """Return the stored word; empty if the file is missing or damaged."""
        try:
            return cls(Counters.read(directory / NAME)[LOGIC].counters[WORD])
        except OSError, ShmError, KeyError:
            return cls()

    def digest_of(self, index: int) -> int:
        """Return the digest, if the word is for this entry; otherwise 0."""
        return self.word & _LOW if self.word >> 32 == index & _LOW else 0

    def contradicts(self, index: int, digest: int) -> bool:
        """Return whether the word is for this entry, but has a different digest."""
        return self.digest_of(index) not in (0, digest)

    def index_up_to(self, last: int) -> int:
        """Return the full index of the word's entry in a log that ends at `last`, or 0 if that log
        does not have the entry."""
        if not self.word or self.reaches(last + 1):
            return 0
        distance = (last - (self.word >> 32)) & _LOW
        return last - distance

    def reaches(self, index: int) -> bool:
        """Return whether the word is for this entry or a later one."""
        # The word has only 32 bits of the index, so subtract modulo 2**32. A result in the upper
        # half of that range stands for a negative one.
        entries_ahead = ((self.word >> 32) - index) & _LOW
        return self.word != 0 and entries_ahead <= _LOW // 2


def create(directory: Path) -> None:
    """Create the file, unless it holds a word. Raises OSError."""
    if not Acknowledged.read(directory).word:
        Counters.create(directory / NAME, {LOGIC: Schema(counters=(WORD,))})


def store(directory: Path, acknowledged: Acknowledged) -> None:
    """Write the file of a directory that no replica has used yet. Raises OSError."""
    create(directory)
    Counters.attach(directory / NAME, LOGIC).counters[WORD].word[0] = acknowledged.word
    with (directory / NAME).open("rb") as file:
        os.fsync(file.fileno())


def attach(directory: Path) -> memoryview:
    """Map the word for writing."""
    return Counters.attach(directory / NAME, LOGIC, protected=True).counters[WORD].word


@define(eq=False)
class IdleSync:
    """Syncs the file once the word has stopped changing. It does so in a thread, since the disk may
    hang."""

    directory: Path
    _seen: int = field(default=0, init=False)
    """The word at the last reading."""
    _synced: int = field(default=0, init=False)
    """The word at the last sync, or 0 before the first."""
    _next_s: float = field(default=0.0, init=False)
    _thread: threading.Thread | None = field(default=None, init=False)

    def poll(self, now_s: float) -> None:
        """Call this several times a second."""
        if now_s < self._next_s or (self._thread is not None and self._thread.is_alive()):
            return
        self._next_s = now_s + IDLE_S / 2
        word = Acknowledged.read(self.directory).word
        is_idle = word == self._seen
        self._seen = word
        if is_idle and word != self._synced:
            is_first_sync = not self._synced
            self._thread = threading.Thread(target=self._sync, args=(is_first_sync,), daemon=True)
            self._synced = self._seen
            self._thread.start()

    def _sync(self, sync_name: bool) -> None:
        """Sync the file. With `sync_name`, also sync its directory, since the file may be new."""
        with contextlib.suppress(OSError):  # Ignore errors: the journal reports a failing disk.
            with (self.directory / NAME).open("rb") as file:
                os.fdatasync(file.fileno())
            if sync_name:
                sync_directory(self.directory)
