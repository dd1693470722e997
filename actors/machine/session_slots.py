"""Opens and closes clients' sessions, as the OPEN and CLOSE slots of an entry ask.

It refers to the state, not the machine: a machine that is replaced must be freed at once, and an
object that refers back to it would wait for a garbage collection, which never visits frozen
objects.
"""

from attrs import define

from .. import _native
from ..machine_state.state import State
from ..protocol.rules import Rules
from ..protocol.slot_layout import LAST_REQUEST, SlotType, Status, reply_slot
from .execution import SKIPPED_TEXT

NO_SESSION = bytes(16)
REFUSALS = {
    Status.OUT_OF_ORDER: b"an earlier request of this session has not been applied",
    Status.SESSION_EXPIRED: b"there is no such session",
    Status.BAD_REQUEST: b"the request does not decode",
    Status.WINDOW_EXCEEDED: b"too many unanswered requests; confirm answers first",
    Status.TOO_MANY_SESSIONS: b"too many sessions",
    Status.ANSWER_FORGOTTEN: b"the client said that it has this answer",
    Status.SKIPPED: SKIPPED_TEXT,
}
"""The bodies of the replies that no handler has a part in."""


@define(eq=False)
class SessionSlots:
    """What command_loop.c calls for each slot that is not a command."""

    state: State
    slots: _native.Slots
    refusals: dict[Status, bytes]
    rules: Rules

    def take(self, type_: int, id: bytes, ordinal: int, caller: bytes) -> None:
        """Open or close a session, and answer. A slot of any other type is ignored."""
        state = self.state
        body, status = b"", Status.OK
        if type_ == SlotType.OPEN and id != NO_SESSION:
            last = -1
            if not self.rules.callers_known:
                last = state.sessions.open(id, state.clock_ns)
            elif _is_text(caller):
                last = state.sessions.open(id, state.clock_ns, caller)
            if last is None:
                status = Status.TOO_MANY_SESSIONS
            elif last < 0:
                status = Status.SESSION_EXPIRED  # For this caller there is no such session.
            else:
                body = LAST_REQUEST.pack(last)
        elif type_ == SlotType.CLOSE:
            state.sessions.close(id)
        elif type_ == SlotType.OPEN:
            status = Status.BAD_REQUEST
        else:
            return
        if status != Status.OK:
            body = self.refusals[status]
        position = (state.index, ordinal)
        self.slots.append(reply_slot(SlotType.REPLY, 0, id, 0, position, status, body))


def _is_text(caller: bytes) -> bool:
    try:
        caller.decode()
    except UnicodeDecodeError:
        return False
    return True
