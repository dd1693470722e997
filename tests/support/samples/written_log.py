"""Writes a replica's data directory for a test: identity and journal, as the real processes
would."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Self

import msgspec
from attrs import define, evolve, field
from processes.fork_server import HASH_SEED

from leftfold.actors import App, ledger
from leftfold.actors.message import message_version
from leftfold.actors.protocol.slot_layout import COMMAND, SKIP_BODY, EntryKind, SlotType, padded
from leftfold.actors.system_messages.system_requests import NO_KEY, SYSTEM
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.snapshot_store import snapshot_name
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.snapshot_file import CONTENT_BYTES_MAX, Encoder, SnapshotHeader
from leftfold.runtime.replica.identity import Identity, load_identity, new_identity, open_identity
from leftfold.tools.history.fold import environment_of, fold
from leftfold.tools.history.log_reader import open_history

SESSION = bytes(range(16))
START_NS = 1_700_000_000_000_000_000
LEDGER = "leftfold.actors.ledger:app"
LAST = 42


@define
class WrittenLog:
    """A log that grows by whole entries, each of which is synced; log time advances by a second per
    entry."""

    directory: Path
    app: App
    app_name: str
    segment_bytes: int = 1024 * 1024
    requests: int = field(default=0, init=False)
    identity: Identity = field(init=False)
    journal: Journal = field(init=False)

    def __attrs_post_init__(self) -> None:
        fresh = evolve(new_identity(self.app_name), hash_seed=HASH_SEED)
        self.identity = open_identity(self.directory, self.app_name, fresh)
        self.journal = Journal.open(
            self.directory / "journal", self.identity, segment_bytes=self.segment_bytes
        )

    @classmethod
    def create(
        cls, directory: Path, app: App, app_name: str, *, segment_bytes: int = 1024 * 1024
    ) -> Self:
        """A new log with the entry that starts a term, and one that opens its session."""
        log = cls(directory, app, app_name, segment_bytes)
        log.append(EntryKind.TERM_START)
        log.commands(log.open_session())
        return log

    def open_session(self) -> bytes:
        """The slot that opens the one session of this log."""
        return COMMAND.pack(COMMAND.size, SlotType.OPEN, 0, SESSION, 0, 0, 0, 0)

    def command(self, key: str, message: object) -> bytes:
        """The slot of the session's next command."""
        message_id, body = self.app.encode(message)
        return self._slot(message, message_id, self.app.encode_key(type(message), key), body)

    def system_request(self, request: object) -> bytes:
        """The slot of a request to leftfold itself, as the session's next command."""
        return self._slot(request, SYSTEM, NO_KEY, msgspec.msgpack.encode(request))

    def _slot(self, message: object, message_id: int, encoded: bytes, body: bytes) -> bytes:
        self.requests += 1
        length = COMMAND.size + len(encoded) + len(body)
        version = message_version(type(message))
        head = COMMAND.pack(
            length, SlotType.COMMAND, message_id, SESSION, self.requests, 1, len(encoded), version
        )
        return padded(head + encoded + body)

    def append(
        self, kind: EntryKind, run: Sequence[bytes] = (), term: int = 1, note: int = 0
    ) -> int:
        """Write and sync one entry; returns its index."""
        index = self.journal.log_index.last + 1
        body = b"".join(run)
        head = slots.pack_entry_header(
            index, term, START_NS + index * 1_000_000_000, kind, len(body), note=note
        )
        self.journal.write(padded(head + body))
        self.journal.sync()
        return index

    def commands(self, *run: bytes) -> int:
        """Write an entry with these commands; returns its index."""
        return self.append(EntryKind.COMMANDS, run)

    def skip(self, index: int, ordinal: int) -> int:
        """Write an operator's decision to skip a command."""
        return self.append(EntryKind.SKIP, [SKIP_BODY.pack(index, ordinal, 0)])

    def snapshot(self, index: int) -> Path:
        """Apply the log up to this index, and write the snapshot as a replica's journal does;
        returns its path."""
        history = open_history(self.directory)
        machine = fold(history, self.app, index)
        ((entry, _),) = history.entries(index, index)
        header = SnapshotHeader(
            self.identity.cluster_id, self.identity.replica_id, index, entry.term, entry.time_ns
        )
        path = self.directory / "snapshots" / snapshot_name(index)
        path.parent.mkdir(exist_ok=True)
        encoder = Encoder(header)
        content = b"".join(machine.snapshot())
        pieces = [
            encoder.chunk(content[at : at + CONTENT_BYTES_MAX])
            for at in range(0, len(content), CONTENT_BYTES_MAX)
        ]
        path.write_bytes(b"".join([encoder.header(), *pieces, encoder.end()]))
        return path

    def close(self) -> None:
        """Close the journal as a stopping replica does."""
        self.journal.close()


def written_deposits(directory: Path) -> WrittenLog:
    """Write entries of two deposits each, from index 3 to LAST, in segments of eight kilobytes."""
    log = WrittenLog.create(directory, ledger.app, LEDGER, segment_bytes=8192)
    while log.journal.log_index.last < LAST:
        log.commands(*(log.command("main", ledger.Deposit(name, 1)) for name in ("alice", "bob")))
    return log


def environment_for(directory: object) -> dict[str, str]:
    """The environment in which a command that replays this directory need not re-execute itself."""
    try:
        return environment_of(load_identity(Path(str(directory))))
    except OperatorError:
        return dict(os.environ)


def restored_to(directory: Path) -> int:
    """The last entry that a restored directory has from its backup. The mark of the restore follows."""
    return open_history(directory).last - 1
