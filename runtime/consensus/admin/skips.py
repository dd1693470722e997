"""Skips commands at an operator's request, without relying on the logic process, which may be stuck
in the very command.

*Logic* is the process that applies committed log entries to the actors. A command's *position* is
the index of its entry and its *ordinal*, or number, within that entry. A *SKIP entry* names the
position of an earlier command, which all replicas then leave out.

Logic must know of a skip before it is given the command. So logic is told all skips in the log
before the replay, and later skips as soon as they are appended. If logic was given the command
already, the replica restarts once the SKIP entry is committed, and replays without it. The replica
also restarts if a SKIP entry that logic knows of is overwritten.

`leftfold skip` asks the leader to append a SKIP entry. The leader refuses if the command may have
been answered. Otherwise it first stops its logic process with SIGSTOP, so that no reply can leave
while the entry is being committed.
"""

import os
import signal
from collections.abc import Callable
from typing import Any

from attrs import define, field

from ....actors.protocol.slot_layout import SKIP_BODY, EntryKind
from ....raft import Persist, Raft, Role
from ...errors import OperatorError
from ...protocol import slots
from ...replica.acknowledged import Acknowledged
from ...replica.running_command import PID, RunningCommand
from ..logic_feed import LogicFeed
from .admin_replies import AdminReplies

Position = tuple[int, int]
STALLED_NS = 1_000_000_000
STOPPED_NS = 50_000_000
"""Ample time for a process to stop after SIGSTOP."""


def skips_to_write(
    requested: tuple[Position, ...], recovered: slots.Recovered
) -> tuple[Position, ...]:
    """Return the `--skip` positions that can take effect.

    Raises OperatorError for a command whose result is already in the snapshot. A position that the
    log has discarded is ignored instead, since it may have been skipped by a SKIP entry that is
    discarded too.
    """
    snapshot = recovered.snapshot_index
    for index, ordinal in requested:
        if recovered.first <= index <= snapshot and (index, ordinal) not in recovered.skips:
            raise OperatorError(
                f"--skip {index}.{ordinal} comes too late: the snapshot of entry {snapshot} holds "
                "the result of that command. Start without this option, and undo the command with "
                "another one; or go back to the time before it with `leftfold backup` and "
                f"`leftfold restore --to {index - 1}`."
            )
    return tuple(position for position in requested if position[0] > snapshot)


@define(eq=False)
class Request:
    """An operator's request for which logic was stopped."""

    control: slots.Control
    position: Position
    term: int
    stopped_ns: int = 0
    """When the wait for logic to stop began; 0 until the request's first poll."""
    index: int = 0
    """The index of its SKIP entry, once proposed."""


@define(eq=False)
class Skips:
    """The skips that logic knows of, and the request in progress."""

    raft: Raft
    feed: LogicFeed
    """Gives logic its entries. `fed` is the last entry that logic was given, and `feedable` the
    last that is committed and durable."""
    admin_replies: AdminReplies
    report: Callable[[dict[str, Any]], None]
    running: RunningCommand | None
    """The logic process's status in shared memory, or None if there is no such process, as in
    tests."""
    acknowledged: Acknowledged
    """What this replica had acknowledged when it started."""
    known: dict[Position, int]
    """The skipped commands, each with an upper bound for the index of its SKIP entry."""
    are_told: bool = field(default=False, init=False)
    """Whether logic has been told the skips, and so may be given entries."""
    is_stalled: bool = field(default=False, init=False)
    """Whether logic has been in one command for STALLED_NS."""
    _seen: Position | None = field(default=None, init=False)
    """The command that logic has been running since `_seen_ns`, or None."""
    _seen_ns: int = field(default=0, init=False)
    _request: Request | None = field(default=None, init=False)
    _restart: tuple[int, str] | None = field(default=None, init=False)
    """The entry that must be committed and durable before the restart, and the reason."""

    def tell(self) -> None:
        """Tell logic the skips, before it is given any entry."""
        self.are_told = True
        if self.known:
            written = self.feed.ring.write(
                b"".join(slots.pack_skip(*position) for position in self.known)
            )
            assert written, "logic has not been given any entry yet"

    def persisting(self, persist: Persist) -> None:
        """Track skips through a change that Raft makes to the log."""
        truncate_from, snapshot_index = persist.truncate_from, self.feed.snapshots.taken
        # The truncation may remove the SKIP entry of a command that the snapshot does not cover.
        # Logic cannot forget a skip, so the replica then has to restart.
        if truncate_from is not None and any(
            truncate_from <= skip_index and command_index > snapshot_index
            for (command_index, _), skip_index in self.known.items()
        ):
            reason = "A skip may not have been committed: replaying the log again."
            self._restart = truncate_from, reason
        for entry in persist.entries:
            if entry.kind == EntryKind.SKIP:
                index, ordinal, _ = SKIP_BODY.unpack_from(entry.body)
                self._add((index, ordinal), entry.index)

    def _add(self, position: Position, skip_index: int) -> None:
        """Tell logic to skip a command, or schedule a restart if that is too late or the ring is
        full. `skip_index` is the index of the SKIP entry."""
        index, ordinal = position
        if position in self.known or index <= self.feed.snapshots.taken:
            return
        self.known[position] = skip_index
        is_too_late = index <= self.feed.fed
        if is_too_late or not self.feed.ring.write(slots.pack_skip(index, ordinal)):
            reason = f"Command {index}.{ordinal} is skipped: replaying without it."
            self._restart = skip_index, reason

    @property
    def is_restart_due(self) -> bool:
        """Whether logic's state may lack a committed skip. Then it is given nothing more."""
        return self._restart is not None and self.feed.feedable >= self._restart[0]

    def poll(self, now_ns: int, propose: Callable[[bytes], int | None]) -> None:
        """Take the next step. `propose` appends a SKIP entry if that is possible now."""
        position = self._running_position()
        if position is None or position != self._seen:
            self._seen, self._seen_ns = position, now_ns
        self.is_stalled = now_ns - self._seen_ns >= STALLED_NS
        if self._request is not None:
            # Finish the request first, so that its answer leaves before the restart.
            self._continue(self._request, now_ns, propose)
        elif self._restart is not None and self.is_restart_due:
            self.report({"restart": self._restart[1]})

    def _running_position(self) -> Position | None:
        running = self.running
        return running.running() if running is not None and running.applying() else None

    # An operator's request

    def take(self, control: slots.Control, request: dict[str, Any]) -> None:
        """Take an operator's request, which has one of two operations.

        `check` asks whether this replica has finished the command. `skip` asks the leader to skip
        it, and lists the replicas that have passed the check as `checked`.
        """
        index, ordinal, checked = (request.get(name) for name in ("index", "ordinal", "checked"))
        if not isinstance(index, int) or not isinstance(ordinal, int):
            reason = "Name a command by its index and ordinal."
        elif self.raft.applied_index >= index or self.acknowledged.reaches(index):
            reason = (
                f"Replica {self.raft.id} has finished entry {index}, so a client may have been "
                "answered: its commands cannot be skipped."
            )
        elif request.get("operation") != "skip":
            self.admin_replies.answer(control, self.feed.fed, {"id": self.raft.id})
            return
        else:
            reason = self._refusal((index, ordinal), checked)
            if not reason:
                self._signal(signal.SIGSTOP)
                self._request = Request(control, (index, ordinal), self.raft.term)
                return
        self.admin_replies.refuse(control, self.feed.fed, reason)

    def _refusal(self, position: Position, checked: Any) -> str:
        """Return why this replica cannot skip the command now, or "" if it can."""
        raft, running = self.raft, self._running_position()
        if raft.role is not Role.LEADER:
            return f"Replica {raft.id} is not the leader: try again."
        if self._request is not None or self._restart is not None:
            return "Another skip is in progress: try again in a moment."
        if running != position:
            what = "no command" if running is None else f"command {running[0]}.{running[1]}"
            return f"The leader is running {what}: only the command that it is stuck in can be skipped."
        # In its own term, only this leader can have answered the command. A command from an earlier
        # term may have been answered by any replica that has led, so each must have been checked.
        others = sorted(raft.membership.electors - {raft.id})
        unreachable = [id for id in others if not isinstance(checked, list) or id not in checked]
        if unreachable and raft.log.term_at(position[0]) != raft.term:
            return (
                f"The command is from an earlier term, and replica {unreachable[0]}, which cannot be "
                "reached, may have answered it: start that replica, and try again."
            )
        return ""

    def _continue(
        self, request: Request, now_ns: int, propose: Callable[[bytes], int | None]
    ) -> None:
        """Advance a request by one step: wait for logic to stop, propose the SKIP entry, and answer
        once it is committed."""
        raft, reason = self.raft, ""
        request.stopped_ns = request.stopped_ns or now_ns
        if raft.role is not Role.LEADER or raft.term != request.term:
            reason = "The leader has changed, and the command may or may not be skipped: try again."
        elif request.index:  # The SKIP entry was proposed: wait until it is committed.
            if self.feed.feedable < request.index:
                return
            self.admin_replies.answer(request.control, self.feed.fed, {"index": request.index})
        elif now_ns - request.stopped_ns < STOPPED_NS:
            return  # Logic may not have stopped yet.
        elif self._running_position() != request.position:
            reason = "The command has just finished, and was not skipped."
        else:
            request.index = propose(slots.pack_skip_body(*request.position)) or 0
            if request.index:
                return
            reason = "The leader cannot append to its log now: try again."
        if reason:
            self.admin_replies.refuse(request.control, self.feed.fed, reason)
        # The request ends here. If no SKIP entry was proposed, logic simply goes on. If the entry
        # is committed, `_add` has already scheduled the restart.
        if not request.index:
            self._signal(signal.SIGCONT)
        elif reason:  # Logic stays stopped: only the replay knows what has become of the entry.
            self._restart = 0, "The leader changed during a skip: replaying the log again."
        self._request = None

    def _signal(self, number: int) -> None:
        assert self.running is not None and self.running.words[PID]
        os.kill(self.running.words[PID], number)
