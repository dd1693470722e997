"""Restores the state of a `Folded`, the in-memory cluster of tests, after Ctrl-C or a failed check
of strict mode has cut an entry short.

A replica would restart from its disk. A test could replay its log instead (`replayed`), but it may
have changed its actors directly, which the log does not show. So a replay is avoided where
possible. If the entry had only one command, and that was rolled back, the rest of the entry is
undone in place (`EntryStart.resume`).
"""

from collections.abc import Sequence
from contextlib import redirect_stdout
from io import StringIO
from typing import Self

from attrs import astuple, define, frozen

from ..app import App
from ..machine_state.sessions import Session
from ..protocol.slot_layout import COMMAND, EntryKind
from ..snapshot.reader import LoadBuild
from ..system_messages.system_requests import SYSTEM
from .machine import Machine


@define
class LoggedEntry:
    """One entry of the recorded log, with its outputs."""

    time_ns: int
    kind: EntryKind
    body: bytes
    egress: bytes


@frozen
class EntryStart:
    """What an entry changes before its first handler runs."""

    index: int
    time_ns: int
    session: Session | None
    """The command's session, if the entry has one command for the app and nothing else."""

    @classmethod
    def of(cls, machine: Machine, kind: EntryKind, body: bytes) -> Self:
        """Note the state at an entry's start. Call this before the entry is applied."""
        state, session = machine.state, None
        if kind == EntryKind.COMMANDS and len(body) >= COMMAND.size:
            length, _, message_id, session_id, *_ = COMMAND.unpack_from(body)
            # The command is alone if what follows it is too short for another.
            if message_id != SYSTEM and len(body) - length < COMMAND.size:
                session = state.sessions.find(session_id)
        return cls(state.index, state.time_ns, session)

    def resume(self, machine: Machine, error: BaseException) -> Machine | None:
        """Undo the entry in the machine's state, if its command was rolled back for this error."""
        if self.session is None or machine.failures.interruption is not error:
            return None
        state = machine.state
        state.index, state.time_ns = self.index, self.time_ns
        # The command has discarded its session's last reply, so put back the earlier session.
        # Restoring only that one would change the order of the sessions, so all are restored.
        sessions = [self.session if each.id == self.session.id else each for each in state.sessions]
        eviction_order = list(state.sessions.eviction_order())
        for session in sessions:
            state.sessions.close(session.id)
        for session in sessions:
            state.sessions.restore(*astuple(session))
        state.sessions.restore_eviction_order(eviction_order)
        return machine


@frozen
class Checkpoint:
    """A snapshot from which to replay, since the log does not explain the state before it."""

    entries_count: int
    chunks: list[bytes]


def replayed(
    broken: Machine,
    app: App,
    load: LoadBuild | None,
    log: Sequence[LoggedEntry],
    checkpoint: Checkpoint | None,
) -> Machine | None:
    """Return a new machine that has applied the log again, or None if an entry had other outputs
    this time."""
    limits, seed = broken.limits, broken.seed
    if checkpoint is None:
        machine = Machine(app, limits, seed, load=load)
    else:
        machine = Machine.restore(app, limits, seed, checkpoint.chunks, load=load)
        log = log[checkpoint.entries_count :]
    with redirect_stdout(StringIO()):  # Handlers may print.
        for entry in log:
            index = machine.state.index + 1
            if machine.apply_entry(index, entry.time_ns, entry.kind, entry.body) != entry.egress:
                return None
    return machine
