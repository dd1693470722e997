"""A client's session: how it is opened, renewed and resumed. No I/O.

Both clients use it. They pass in requests and frames, and get back the bytes to send (`outgoing()`)
and the outcome of each request (`settle`). They own the sockets, the clock, the backoff and the
choice of a replica.

A *session* is the identity under which the cluster numbers a client's commands, so that each runs
only once. The OPEN request creates it. OPEN is repeated on each connection until it is answered,
and commands go out only after that. If the cluster has forgotten the session, a new one takes its
place, but a command that may have run is never sent in the new session, where it could run a second
time.

session_states.py has the states and their transitions, and pipeline.py the requests in flight.
session_renewal.py and session_resume.py explain the steps that this file performs. A *probe* is a
request that only asks whether the session still exists. A *fence* uses up the request numbers that
an earlier process may have had in flight.

A session takes one of three routes, which are the last sections of this file:

- Opening: it sends OPEN, and serves once that is answered.
- Renewing: after a long silence, a probe goes ahead of the next command. If the session has
  expired, the commands that cannot have run are *carried* into a session with a new id, and the
  others fail.
- Resuming: a probe finds the earlier process's session, and OPEN tells its last request number. The
  session then fetches the replies that the cluster has kept, sends the fence, and serves.

`opened` means that the session has begun to serve, and stays true during a renewal.
`is_unconfirmed` means that commands wait for a probe or for OPEN. An *interrupt* is an exception
from a signal handler, which can come between any two lines.

These fields come from pipeline.py. `_backlog` has the commands that have no number yet, and
`_commands` the numbered ones that have no outcome. `_unsent` has the numbers to send next, and
`_out` the frames. `refusal` is set while the cluster refuses for now, and then nothing is sent. To
*settle* a request is to give its caller the reply or an error.
"""

import secrets
from copy import copy

from ...actors.protocol.slot_layout import SessionKind, SlotType, Status
from ..protocol import client_frames as frames
from .errors import DiskFull, OutOfOrder, SessionExpired, failure_of
from .pipeline import NO_MESSAGE, own_request
from .refusals import DISK_FULL, why
from .request import Request
from .session_renewal import IN_DOUBT, LogReplaced, split_at_doubt
from .session_resume import PROBE, Resumption
from .session_states import (
    AWAITS_OPEN,
    AWAITS_PROBE,
    STARTING,
    TRANSITIONS,
    UNCONFIRMED,
    State,
    Trigger,
)
from .throttled_pipeline import ThrottledPipeline

FORGOTTEN = "the cluster has forgotten this session"


class Session(ThrottledPipeline):
    """A client's session, which takes a new id whenever the cluster has forgotten the old one."""

    state: State
    """The session's state. session.c stores it, and only `_advance` changes it."""

    def __init__(
        self,
        id: bytes | None = None,
        cluster_id: bytes = frames.ANY_CLUSTER,
        resumption: Resumption | None = None,
        *,
        caller: bytes = b"",
    ) -> None:
        super().__init__(secrets.token_bytes(16) if id is None else id, cluster_id, caller)
        self.kind = SessionKind.ORDINARY
        self.is_id_given = id is not None
        self.resumption = resumption
        """Set if an earlier process opened the session."""
        self.open_refusal: frames.Refused | None = None
        """The last refusal, while the session is not open yet."""
        self.open_failure: Exception | None = None
        """Why the first OPEN has failed, until a later one succeeds. Queries work meanwhile."""
        self.confirmations = 0
        """How often a probe or a later OPEN has shown that the session exists."""
        self.gaps = 0
        """How often the replacement of an expired session has failed commands for which somebody
        still waited."""
        self._retired_id = self.id
        """The id of the previous session, which is closed at the next renewal."""
        self._carried: list[Request] | None = None
        """The commands for the new session, while they are being numbered."""
        self._enter(None, State.NEW if resumption is None else State.FINDING)

    @property
    def first_id(self) -> bytes:
        """The id that subscriptions use. They keep it when an expired session is replaced."""
        return self.subscriptions.session

    def draw_id(self) -> None:
        """Take a new id for all frames, before any has been sent on the connection."""
        self.id = self.subscriptions.session = self._retired_id = secrets.token_bytes(16)

    # The state

    def _expects(self, trigger: Trigger) -> bool:
        return trigger in TRANSITIONS[self.state]

    def _advance(self, trigger: Trigger) -> None:
        """Make the transition, if there is one. It is atomic, since any thread may call `doubt`."""
        while True:
            state = self.state
            next_state = TRANSITIONS[state].get(trigger)
            if next_state is None:
                return
            if self._enter(state, next_state):
                return
            # Another thread has changed the state meanwhile, so look the transition up again.

    def _enter(self, expected: State | None, state: State) -> bool:
        """Change to `state`, if the current state is still `expected`. Return whether it was."""
        opened = state not in STARTING
        is_unconfirmed = state in UNCONFIRMED
        return self._swap_state(expected, state, opened, is_unconfirmed)

    @property
    def is_renewing(self) -> bool:
        """Whether a probe or OPEN awaits its answer, or a pause after its refusal."""
        return self.state in (State.PROBING, State.OPENING) or (self.is_unconfirmed and self.held)

    def expire(self, error: Exception) -> None:
        """End the session. It fails all pending requests, and accepts no further ones."""
        self.dead = error
        self._advance(Trigger.ENDED)
        self._fail_all(error)

    # The connection

    def connected(self, welcome: frames.Welcome) -> None:
        """Open or continue the session, now that the replica has answered HELLO. Raises
        WrongCluster."""
        super().connected(welcome)
        self._send_probe_or_open()
        self._continue_resuming()  # An interrupt may have come between two steps of the resumption.

    def disconnected(self) -> None:
        """Prepare for a new connection, after the old one was lost or an interrupt has left another
        method half done."""
        self._advance(Trigger.UNANSWERED)
        if self._carried is not None:  # An interrupt has cut `_begin_with` short.
            self._begin_with(self._carried)
        super().disconnected()

    def outgoing(self) -> bytes:
        """Take the bytes to send now."""
        if self._backlog or self._query_backlog:
            self.admit()
        if self.refusal is not None or not self.connected_now:
            return b""
        # An unconfirmed session sends its probe or OPEN only once a command is waiting.
        if self.is_unconfirmed and (self._backlog or self._unsent) and self._expects(Trigger.ASKED):
            self._advance(Trigger.ASKED)
            self._send_probe_or_open()
        # Requests wait for a subscription that starts from now, or it could miss their events.
        # While resuming, the session sends only its own requests.
        if (self.opened and not self.subscriptions.starting) or self.state is State.RESUMING:
            self._frame_requests()
        data = b"".join(self._out)
        self._out.clear()
        return data

    def _take_reply(self, reply: frames.Reply) -> None:
        if reply.request == 0:  # Commands are numbered from 1, so this answers OPEN.
            self._take_opened(reply)
        elif reply.request == PROBE:
            self._take_probed(reply)
        elif reply.status == Status.SESSION_EXPIRED and reply.request in self._commands:
            self._take_expired(reply)
        elif self._is_lost(reply) and reply.request in self._commands:
            self.expire(OutOfOrder("the cluster has lost earlier requests of this session"))
        else:
            super()._take_reply(reply)
            self._continue_resuming()

    def _take_refused(self, frame: frames.Refused) -> None:
        kind = frame.refused_type
        if kind in (SlotType.COMMAND, SlotType.OPEN) and frame.session != self.id:
            return  # The refusal is for the session from before a renewal.
        if kind == SlotType.OPEN or (kind == SlotType.COMMAND and frame.request == PROBE):
            self._take_refused_open(frame)
        else:
            super()._take_refused(frame)
        if self.refusal is frame and not self.opened:
            self.open_refusal = frame

    # Opening

    def _send_probe_or_open(self) -> None:
        """Send the frame whose answer the state awaits, if any."""
        if self.state in AWAITS_PROBE:
            self._out.append(frames.command(NO_MESSAGE, self.id, PROBE, 1, b"", b""))
        elif self.state in AWAITS_OPEN:
            self._out.append(frames.open_session(self.id, self.caller, self.kind))

    def _take_opened(self, reply: frames.Reply) -> None:
        """Take the reply to OPEN, which may belong to any of the three routes. Raises
        LogReplaced."""
        if not self._expects(Trigger.OPENED):
            return
        if reply.status != Status.OK:
            self._take_failed_open(reply)
            return
        # A reply from an earlier position than a previous reply's cannot come from the same log.
        if reply.index < self._answered_index:
            raise LogReplaced
        self._answered_index, self._answered_ordinal = reply.index, reply.ordinal
        if self.opened:  # Renewing
            self.open_failure = None
            self.confirmations += 1
            self._advance(Trigger.OPENED)
        elif self.resumption is None:  # Opening
            self.last_request = self.answered = reply.last_request
            self._start_serving(Trigger.OPENED)
        else:  # Resuming
            self._fetch_replies(self.resumption, reply.last_request)

    def _start_serving(self, trigger: Trigger) -> None:
        self._advance(trigger)
        self.open_refusal = None
        self.subscriptions.start()

    def _take_failed_open(self, reply: frames.Reply) -> None:
        error = failure_of(reply)
        if self.opened:
            self._fail_unconfirmed(error)
        elif reply.status == Status.TOO_MANY_SESSIONS and self._expects(Trigger.NO_ROOM):
            # Do not end the session: a service that connects on first use must outlast a full table
            # of sessions.
            self.open_failure = error
            self._fail_unconfirmed(error)
        else:
            self.expire(error)

    def _take_refused_open(self, frame: frames.Refused) -> None:
        """Handle the refusal of OPEN or of a probe. Usually it is sent again after a pause."""
        awaiting_states = AWAITS_PROBE if frame.request == PROBE else AWAITS_OPEN
        if self.state not in awaiting_states:
            return
        if frame.reason == DISK_FULL and self._expects(Trigger.NO_ROOM):
            # Do not repeat it. That would hold up the queries, which a replica with a full disk
            # still serves.
            self.replies += 1
            self._fail_unconfirmed(DiskFull(why(frame)))
            if self._unsent:
                self.refusal = frame
        else:
            self._advance(Trigger.UNANSWERED)
            self._send_probe_or_open()
            self.refusal = frame

    def _fail_unconfirmed(self, error: Exception) -> None:
        """Fail the commands that cannot have run, because the cluster has no room for OPEN or the
        probe.

        The next command tries again. Queries and subscriptions need no session, and go on.
        """
        # During a probe the old session may still exist, so its numbered commands may have run.
        numbered = [] if self.state is State.PROBING else [*self._commands.values()]
        for request in [*numbered, *self._backlog]:
            request.settle(None, copy(error))
        # Take a new id only if a caller may know a failed command by its number. Each id takes up a
        # route in the gateway, and a full disk refuses the CLOSE that would free it.
        if numbered:
            self._replace_session([])
        if self.opened:
            self._advance(Trigger.NO_ROOM)
        else:
            self._start_serving(Trigger.NO_ROOM)

    # Renewing

    def doubt(self) -> None:
        """Have commands wait until a probe has found the session. Any thread may call this."""
        self._advance(Trigger.DOUBTED)

    def start_over(self, *, close: bool) -> None:
        """Leave the session, and take an id that no copy of this process has. Call it before
        `connected`. The next command opens the new session."""
        assert self.is_settled and not self.connected_now
        if close and self.state is not State.UNOPENED:
            self._out.append(frames.close_session(self.id))
        self._begin_with([])
        self.draw_id()

    def _take_probed(self, reply: frames.Reply) -> None:
        """Take the reply to a probe. Its request number is never the next one, so a session that
        exists answers OUT_OF_ORDER."""
        if reply.status == Status.SESSION_EXPIRED:
            self._take_expired(reply)
        elif self.opened:
            self.confirmations += 1
            self._advance(Trigger.FOUND)
        elif self.state is State.FINDING and reply.status == Status.OUT_OF_ORDER:
            self._advance(Trigger.FOUND)
            self._send_probe_or_open()
        elif self.state is State.FINDING:
            self.expire(SessionExpired(FORGOTTEN))

    def _take_expired(self, reply: frames.Reply) -> None:
        """Replace the session, unless it is being resumed. Raises LogReplaced."""
        if not self.opened:
            self.expire(SessionExpired(FORGOTTEN))
            return
        if reply.index < self._answered_index:
            raise LogReplaced
        commands = [self._commands[number] for number in sorted(self._commands)]
        carried, failed = split_at_doubt(commands, reply.request)
        # Count a gap unless all callers have already been told that their outcomes are unknown. A
        # caller that sends further commands after that accepts the gap.
        # A command is `pinned` once its caller was told so. If an empty command has taken over its
        # number, `_replaced` has the caller's original.
        originals = (self._replaced.get(command.number, command) for command in failed)
        if any(not original.pinned for original in originals):
            self.gaps += 1
            failed += self._backlog
        # Go backwards, so that after an interrupt no later request is left to overtake an earlier
        # one.
        for request in reversed(failed):
            request.settle(None, SessionExpired(IN_DOUBT))
            self._commands.pop(request.number, None)
        self._replace_session(carried)

    def _replace_session(self, carried: list[Request]) -> None:
        """Leave the session for a new one, in which the `carried` commands are numbered again."""
        # The gateway keeps a route for each id until that is closed. An old id is closed only at
        # the following renewal, since queries may still be waiting for their answers under it.
        # The first id stays open, because subscriptions go on using it.
        if self._retired_id != self.first_id:
            self._out.append(frames.close_session(self._retired_id))
        self._retired_id = self.id
        self._begin_with(carried)

    def _begin_with(self, carried: list[Request]) -> None:
        """Begin a session with these commands. After an interrupt, `disconnected` repeats this."""
        self.doubt()  # Until this has finished, no other command may get a number.
        self._carried = carried
        self.id = secrets.token_bytes(16)
        self._advance(Trigger.REPLACED)
        self._renumber(carried)
        self._carried = None

    # Resuming

    def _fetch_replies(self, resumption: Resumption, last: int) -> None:
        """Resend the earlier process's last window of request numbers, to get the replies that the
        cluster has kept."""
        self._renumber([])  # An interrupted attempt may have left its requests.
        resumption.opened(last)
        self.last_request, self.answered = last, max(0, last - self.window)
        self._send_own_requests(range(self.answered + 1, last + 1))
        self._advance(Trigger.OPENED)
        self._continue_resuming()

    def _continue_resuming(self) -> None:
        """Send the fence once the fetch is answered, and open the session once the fence is
        answered."""
        if self.resumption is None or self.state is not State.RESUMING or self._commands:
            return
        # No request is unanswered. If a number beyond the earlier process's last one was among
        # them, they were the fence, and otherwise they were the fetch.
        if self.resumption.fenced > self.resumption.last:
            self._start_serving(Trigger.FENCED)
            return
        first_fenced = self.last_request + 1
        self._send_own_requests(range(first_fenced, first_fenced + self.window))
        self.last_request += self.window

    def _send_own_requests(self, numbers: range) -> None:
        """Queue the requests of the fetch or of the fence. Their replies go to the resumption."""
        assert self.resumption is not None
        requests: dict[int, Request] = {}
        for number in numbers:
            body, version = self.resumption.content(number, self.window)
            requests[number] = own_request(number, self._take_own_reply, body, version)
        self._commands.update(requests)  # All at once, so that no interrupt leaves half a fence.
        self._unsent.extend(requests)

    def _take_own_reply(
        self, reply: frames.Reply | frames.Answer | None, error: Exception | None
    ) -> None:
        if isinstance(reply, frames.Reply) and self.resumption is not None:
            self.resumption.take(reply)
