"""Replies to admin requests, queued until `send` has room so that consensus never blocks.

The *gateway* is the process that owns the replica's sockets. A *slot* is one message in a ring, the
shared-memory queue between two processes. `send` is the ring to the gateway. admin_requests.py
executes the requests.

Like a query, a request (CONTROL) has a number within its session and bypasses the log. Its body is
JSON. The reply is an ANSWER slot holding either JSON or, with a rejected status, the reason.
"""

import json
from collections import deque
from typing import Any

from attrs import define, field

from ....actors.protocol.failure import encoded_text
from ....actors.protocol.slot_layout import REPLY, SlotType, Status, reply_slot
from ....raft import Raft
from ....shm import Producer
from ...protocol import slots
from ..compaction.snapshot_schedule import SnapshotSchedule

ANSWERS_WAITING_MAX = 64
STATUS_TEXT_MAX = 400


@define(eq=False)
class AdminReplies:
    """The answers that have not been sent yet."""

    send: Producer
    waiting: deque[bytes] = field(factory=deque[bytes], init=False)

    @property
    def room(self) -> bool:
        """Whether more requests may be taken."""
        return len(self.waiting) < ANSWERS_WAITING_MAX

    def answer(self, control: slots.Control, index: int, fields: dict[str, Any]) -> None:
        """Queue an answer with `fields` as JSON. `index` is the log index that the reply
        carries."""
        text = json.dumps(fields, ensure_ascii=False)
        self._put(control, index, Status.OK, text.encode(errors="backslashreplace"))

    def refuse(self, control: slots.Control, index: int, reason: str) -> None:
        """Refuse, with the reason. It may quote the request, so it is cut to fit."""
        text = encoded_text(reason, self.send.slot_bytes_max - REPLY.size)
        self._put(control, index, Status.REJECTED, text)

    def flush(self) -> int:
        """Send the answers that there is room for. Returns how many."""
        sent = 0
        while self.waiting and self.send.write(self.waiting[0]):
            self.waiting.popleft()
            sent += 1
        return sent

    def _put(self, control: slots.Control, index: int, status: Status, body: bytes) -> None:
        slot = reply_slot(
            SlotType.ANSWER, 0, control.session, control.request, (index, 0), status, body
        )
        assert len(slot) <= self.send.slot_bytes_max, "an answer fits a slot of `send`"
        self.waiting.append(slot)


def status(raft: Raft, snapshots: SnapshotSchedule, refusing: str) -> dict[str, Any]:
    """Return the state of consensus, small enough for any ring."""
    log, running = raft.log, snapshots.running
    return {
        "role": raft.role.value,
        "term": raft.term,
        "log": {"first": log.first, "last": log.last, "commit": raft.commit},
        "applied": raft.applied_index,
        "snapshot": {
            "index": snapshots.taken,
            "file_bytes": snapshots.file_bytes,
            "running": None if running is None else running.index,
            "failure": snapshots.failure[:STATUS_TEXT_MAX],
        },
        "refusing": refusing[:STATUS_TEXT_MAX],
    }
