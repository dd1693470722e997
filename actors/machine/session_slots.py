"""Opens and closes clients' sessions, as the OPEN and CLOSE slots of an entry ask.

A *slot* is one request in an entry of the log. A *session* numbers a client's requests and keeps
their replies, so that each request runs once.

`SessionSlots` refers to the state, and not to the machine, to avoid a reference cycle. A machine
that is replaced must be freed at once. In a cycle it would wait for a garbage collection, which
never visits frozen objects.
"""

import sys
from functools import partial

from ..limits import LARGE_REPLIES_BYTES_MAX
from ..machine_state.state import State
from ..protocol.guest_sessions import alias_of
from ..protocol.slot_layout import LAST_REQUEST, SlotType, Status, reply_slot
from .answers import SKIPPED_TEXT
from .cursor import Cursor
from .program import Program
from .withdrawn_methods import WITHDRAWN, is_withdrawn

NO_SESSION = bytes(16)
REFUSALS = {
    Status.OUT_OF_ORDER: b"an earlier request of this session has not been applied",
    Status.SESSION_EXPIRED: b"there is no such session",
    Status.BAD_REQUEST: b"the request does not decode",
    Status.WINDOW_EXCEEDED: b"too many unanswered requests; confirm answers first",
    Status.TOO_MANY_SESSIONS: b"too many sessions",
    Status.ANSWER_FORGOTTEN: b"the client said that it has this answer",
    Status.SKIPPED: SKIPPED_TEXT,
    Status.UNKNOWN_MESSAGE: WITHDRAWN,
}
"""The bodies of the replies that the machine gives without running a handler."""


class SessionSlots:
    """The sessions as command_loop.c uses them. It checks each command against `table` and the
    limits, and calls `take` for each slot that is not a command."""

    def __init__(self, program: Program, state: State, cursor: Cursor) -> None:
        self.table = state.sessions.table
        self.window = program.limits.session_window
        self.replies_bytes_max = program.limits.session_replies_bytes_max
        is_bounded = program.rules.messages_enlarged
        self.large_replies_bytes_max = LARGE_REPLIES_BYTES_MAX if is_bounded else sys.maxsize
        self.checks_callers = program.rules.session_callers_checked
        self.checks_stamps = program.rules.withdrawn_methods_refused
        self.exposed = program.app.web_ids
        self.is_withdrawn = partial(is_withdrawn, program.app, state)
        self.refusals = REFUSALS
        self._state = state
        self._slots = cursor.slots
        self._rules = program.rules

    def take(
        self, type_: int, id: bytes, ordinal: int, caller: bytes, tag: int, request: int
    ) -> None:
        """Open or close a session, and answer. A slot of any other type is ignored.

        `id` is the session's. In an OPEN, the slot's `tag` is the kind of session, and its
        `request` is what `Sessions.open_as` takes as `since`.
        """
        state = self._state
        body, status = b"", Status.OK
        if type_ == SlotType.OPEN and id != NO_SESSION:
            last_request = self._open(id, caller, tag, request)
            if last_request is None:
                status = Status.TOO_MANY_SESSIONS
            elif last_request < 0:
                status = Status.SESSION_EXPIRED  # The session does not exist for this caller.
            else:
                body = LAST_REQUEST.pack(last_request)
        elif type_ == SlotType.CLOSE:
            state.sessions.close(id)
        elif type_ == SlotType.OPEN:
            status = Status.BAD_REQUEST
        else:
            return
        if status != Status.OK:
            body = self.refusals[status]
        position = (state.index, ordinal)
        self._slots.append(reply_slot(SlotType.REPLY, 0, id, 0, position, status, body))

    def _open(self, id: bytes, caller: bytes, kind: int, since: int) -> int | None:
        """Open or resume a session. Returns the number of its last request, None if there are too
        many sessions, or a negative number if this caller may not have the session."""
        sessions, clock_ns = self._state.sessions, self._state.clock_ns
        if not self._rules.callers_known:
            return sessions.open(id, clock_ns)
        if not _is_text(caller):
            return -1
        if self._rules.guest_sessions_aliased and not caller and self._is_open_as_alias(id):
            return -1
        if not self._rules.sessions_evicted:
            return sessions.open(id, clock_ns, caller)
        return sessions.open_as(kind, id, clock_ns, caller, since=since, index=self._state.index)

    def _is_open_as_alias(self, id: bytes) -> bool:
        """Return whether a guest has this session under its *alias*, an id that is derived from the
        one that the guest chose (protocol/guest_sessions.py)."""
        return id not in self.table and alias_of(id) in self.table


def _is_text(caller: bytes) -> bool:
    try:
        caller.decode()
    except UnicodeDecodeError:
        return False
    return True
