"""The requests of a session: their numbers, their replies, and what must be resent. No I/O.

This is the client's half of running each command exactly once (invariant I9 in ARCHITECTURE.md):

- Requests are numbered 1, 2, 3 … without gaps.
- Unanswered requests are sent again on the next connection, to whichever replica, in order and with
  their numbers.
- No more requests are in flight than the cluster keeps replies for, by number or by expected size.

That limit on the requests in flight is the *window*.

A request must be sent again if the cluster refuses it, or answers WINDOW_EXCEEDED or OUT_OF_ORDER.
Once every request in flight has an answer, the requests to be resent go out in order: at once, or,
if the cluster refused them (`refusal`), after `retry()` or on another connection.

A request that was refused each time because of a full disk is in no log. It fails with DiskFull.
Since numbers may have no gaps, its number then goes to the next command. If higher numbers are
already in use, the number goes to a *filler* instead: an empty command that no actor accepts.

A request that was refused because memory was full fails in the same way, with MemoryFull. But here
a filler also replaces a request that may be in a log, since resending that request would hold up
later ones, which may free memory. This is safe: if the request has already run, the cluster answers
the filler with the request's reply (`_replace`).

A request waits in the backlog until the window has room. session.c numbers and frames requests, and
takes the replies that arrive in order; this file handles everything else.

session.py opens, renews and resumes the session, and so decides when requests may be sent.
throttled_pipeline.py handles overload, and subscriptions.py handles events.

A command passes through these stages, which are named after the fields that hold it:

1. `_backlog`, without a number. `admit` numbers it, and it then stays in `_commands` until it has
   an outcome.
2. `_unsent`, until `_frame_requests` puts it into the output.
3. In flight, until the replica answers. A reply *settles* it, which gives the caller its outcome.
4. `_returned`, if it has to be sent again. `_send_returned` takes it back to 2. So does a lost
   connection, from 3 or 4.

Two flags of a request forbid giving its number to another command: it is `exposed` if it may be in
a log, and `pinned` if its caller knows the number. A `raw` request is the session's own. An
*interrupt* is an exception from a signal handler, which can come between any two lines.

Before a request is sent, the session may have to ask the replica whether its key has the right
type, or which id its message has. Both questions are called *key checks* (key_checks.py). A
request's `key_type` is not empty while it needs one.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from copy import copy
from itertools import islice
from typing import Any

from ...actors._native import SessionCore
from ...actors.checks.notices.limit_warnings import KEY_REMEDY
from ...actors.codec.message_sizes import frame_too_large
from ...actors.protocol.slot_layout import COMMAND, REPLY, SlotType, Status
from ..protocol import client_frames as frames
from ..protocol.client_frames import KEY_BYTES_MAX, Position
from .errors import (
    BadRequest,
    ClientClosed,
    DiskFull,
    MemoryFull,
    WrongCluster,
    failure_of,
)
from .key_checks import NAMED, KeyChecks, ids_in, unknown_name
from .positions import position_class
from .refusals import (
    ANSWERS_UNREAD,
    DISK_FULL,
    MEMORY_FULL,
    NO_LEADER,
    NOT_LEADER,
    REFUSAL_REASONS,
    why,
)
from .request import Request, Settle
from .subscriptions import LOOKUPS, Named, Subscription, Subscriptions

NO_MESSAGE = 0
"""The message id of a filler command. No actor accepts it, so it only uses up a request number."""


class Pipeline(SessionCore):
    """The base class of `Session`. These fields are inherited from session.c:

    id, caller       the session, and for whom it is opened (UTF-8; handlers see it)
    opened           whether the session's state allows queries
    is_unconfirmed   whether commands must wait even so, since the session may have expired
    dead             the error that ended the session, or None
    limit            narrows the window for commands, and that for queries, during an overload
    last_request     the highest number assigned
    answered         all requests up to this one are answered
    replies          the count of answers of any kind, which shows whether the cluster makes progress
    woken            requests that `take` has completed while an asyncio task awaits them
    _backlog         commands that wait for room in the window, and so have no number yet
    _commands        the numbered commands without an outcome, by number
    _unsent          the numbers of the commands to send next
    _returned        the numbers of refused commands, which must be sent again
    _early           the numbers of commands that were answered before an earlier one

    Queries have their own `_query_backlog`, `_queries` and `_unsent_queries`. request.py explains
    the flags of a request, such as `exposed` and `pinned`.
    """

    def __init__(self, id: bytes, cluster_id: bytes, caller: bytes) -> None:
        self.id = id
        self.caller = caller
        self.dead = None
        self.cluster_id = cluster_id
        """The cluster's id, which the first WELCOME frame tells. From then on, other clusters are
        refused."""
        self._position_class = position_class(cluster_id)
        self.refusal: frames.Refused | None = None
        """The cluster's temporary refusal, if any. Nothing is sent until `retry()` or a
        reconnect."""
        self.ids: dict[str, int] = {}
        """The message id that the cluster has assigned to each name. A cluster never changes an
        id."""
        self.on_new_ids: Callable[[], None] = lambda: None
        self._is_memory_full = False
        """Whether memory, rather than the disk, was the last thing to be full."""
        self._replaced: dict[int, Request] = {}
        """The commands that were replaced with a filler because memory was full, by number."""
        self._postponed = deque[int]()
        """The numbers of the queries that the replica refused because it had no room for their
        large answers. They are sent again one at a time."""
        self._resent_query = 0
        """The number of the postponed query that was sent again last."""
        self.long_polls = set[Request]()
        """The queries that the replica may hold until it has something to return. Their answers are
        not due at any particular time."""
        self._keys = KeyChecks()
        self._out: list[bytes] = []
        """The frames to send next."""
        self.subscriptions = Subscriptions(self.id, self._out)

    # Asking

    @property
    def room(self) -> int:
        """How many more commands may be sent before one is answered."""
        is_open = self.opened and not self.is_unconfirmed
        used = self.last_request - self.answered
        return min(self.window, self.limit) - used if is_open else 0

    @property
    def query_room(self) -> int:
        """How many more queries may be sent before one is answered."""
        return min(self.window, self.limit) - len(self._queries) if self.opened else 0

    @property
    def unanswered(self) -> int:
        """The number of commands and queries that were given a number, and have no outcome yet."""
        return len(self._commands) + len(self._queries)

    @property
    def is_waiting(self) -> bool:
        """Whether an answer from the cluster is due."""
        queries = len(self._queries)
        if self.long_polls:
            queries -= len(self._long_poll_numbers())
        pending = self._commands or queries or self._backlog or self.subscriptions.starting
        return self.dead is None and (not self.opened or bool(pending))

    @property
    def is_settled(self) -> bool:
        """Whether the session is open, and every command of a caller has an outcome."""
        commands = list(self._commands.values())  # A copy, since any thread may ask.
        return self.opened and self.dead is None and all(each.filler for each in commands)

    @property
    def held(self) -> bool:
        """Whether the cluster refused, so that nothing is sent for now."""
        return self.refusal is not None

    def command(
        self,
        message_id: int,
        key: bytes,
        body: bytes,
        settle: Settle,
        version: int = 0,
        key_type: str = "",
    ) -> int:
        """Number a command and queue it. Requires `room`."""
        return self._queue(Request(message_id, key, body, settle, version, key_type))

    def query(
        self,
        message_id: int,
        key: bytes,
        body: bytes,
        settle: Settle,
        version: int = 0,
        key_type: str = "",
    ) -> int:
        """Number a query and queue it. Requires `query_room`."""
        return self._queue(Request(message_id, key, body, settle, version, key_type, is_query=True))

    def _queue(self, request: Request) -> int:
        if error := self._unsendable(request):
            raise error
        self.submit(request)
        assert request.number, "more in flight than the cluster keeps replies for"
        return request.number

    def defer(self, request: Request) -> None:
        """Add a request to the backlog. Unlike `submit`, any thread may call this at any time."""
        backlog = self._query_backlog if request.is_query else self._backlog
        backlog.append(request)

    def retract(self, request: Request) -> None:
        """Take a request out of the backlog, if it is still there. Any thread may call this."""
        backlog = self._query_backlog if request.is_query else self._backlog
        with suppress(ValueError):
            backlog.remove(request)

    def admit(self) -> None:
        """Number as many requests of the backlog as the window allows, and fail any that can never
        be sent."""
        # `_admit` is in C. It stops at a request that can never be sent, and returns that request,
        # which is then called with its error to settle it.
        while (request := self._admit()) is not None:
            request(None, self._unsendable(request))

    def waiting(self) -> list[Request]:
        """All requests without an outcome."""
        numbered = [*self._commands.values(), *self._queries.values()]
        return [*self._replaced.values(), *numbered, *self._backlog, *self._query_backlog]

    def waiting_for(self, number: int, settle: Settle) -> Request | None:
        """Return the command with this number, if `settle` is its callback and it has no outcome
        yet."""
        request = self._replaced.get(number) or self._commands.get(number)
        return request if request is not None and request.settle is settle else None

    def pin(self, number: int, settle: Settle) -> str:
        """Keep a command's number from being reused, because the caller has been told that number.

        Returns the reason for which the cluster last refused the command, or "".
        """
        request = self.waiting_for(number, settle)
        if request is None:
            return ""
        request.pinned = True
        return request.reason

    def forget_query(self, number: int) -> None:
        """Drop a query for which the caller no longer waits."""
        self._queries.pop(number, None)

    def repeat_long_polls(self) -> None:
        """Send the long polls again, after the replica has lost the lead.

        The replica will refuse them, and its refusal directs the client to the new leader.
        """
        self._unsent_queries.extend(self._long_poll_numbers().difference(self._unsent_queries))

    def _long_poll_numbers(self) -> set[int]:
        """Return the numbers of the long polls that are in flight."""
        return {poll.number for poll in self.long_polls if poll.number in self._queries}

    def subscribe(
        self,
        actor_type: int,
        key: bytes,
        after: Position | None,
        wake: Callable[[], Any],
        *,
        all_private: bool = False,
        named: Named | None = None,
    ) -> Subscription:
        """Start a stream of events."""
        self._check_alive()
        return self.subscriptions.subscribe(
            actor_type, key, after, wake, caller=self.caller, all_private=all_private, named=named
        )

    # Connecting

    def connected(self, welcome: frames.Welcome) -> None:
        """Take the replica's answer to HELLO. Raises WrongCluster."""
        assert not self.connected_now
        if self.cluster_id not in (frames.ANY_CLUSTER, welcome.cluster_id):
            raise WrongCluster("it belongs to another cluster")
        self.cluster_id = self.subscriptions.cluster_id = welcome.cluster_id
        self._position_class = position_class(welcome.cluster_id)
        self.connected_now = True
        self.window = welcome.window
        # Never lower the limit: a replica that is still replaying its log accepts larger frames
        # than it announces.
        self.frame_bytes_max = max(self.frame_bytes_max, welcome.frame_bytes_max)
        self._key_bytes_max = min(KEY_BYTES_MAX, welcome.frame_bytes_max // 4)
        if self.opened:
            self.subscriptions.start()

    def disconnected(self) -> None:
        """Prepare to resend every unanswered request, because the connection is lost.

        This also repairs any inconsistency that an interrupt, such as KeyboardInterrupt, may have
        left in the middle of another method.
        """
        self.connected_now = False
        self.last_request = max(self.last_request, *self._commands, 0)
        self.refusal = None
        self._out.clear()
        self._keys = KeyChecks()
        self._postponed.clear()
        self._resent_query = 0
        self._returned.clear()
        self._early.intersection_update([n for n in self._early if n > self.answered])
        self._in_flight = 0
        for waiting in (self._commands, self._queries):
            for request in waiting.values():
                # A request that was sent and not answered may have reached a log.
                request.exposed = request.exposed or request.in_flight
                request.in_flight = False
        self._unsent[:] = sorted(self._commands)
        self._unsent_queries[:] = sorted(self._queries)
        self.subscriptions.stop()

    def _frame_requests(self) -> None:
        """Add the requests that may be sent now to the output."""
        # Resend the next postponed query, once the previous one has its outcome.
        while self._postponed and self._resent_query not in self._queries:
            self._resent_query = self._postponed.popleft()
            self._unsent_queries.append(self._resent_query)
        keys = self._keys
        # Nothing is sent during a key check. Commands also wait while the session may have expired,
        # and while refused ones have yet to be sent again, since a new one would be out of order.
        if self._unsent and not (self._returned or keys.waiting or self.is_unconfirmed):
            self._frame_unsent(self._commands, self._unsent, is_query=False)
        if self._unsent_queries and not keys.waiting:
            self._frame_unsent(self._queries, self._unsent_queries, is_query=True)

    def _frame_unsent(
        self, numbered: dict[int, Request], unsent: list[int], *, is_query: bool
    ) -> None:
        """Frame as many unsent requests of one kind as may go now. If one of them needs a check of
        its key first, ask for that."""
        count = len(unsent) if len(numbered) <= self.limit else self._within_limit(numbered, unsent)
        held_back = len(unsent) - count
        # `_frame` is in C, and removes from `unsent` what it has framed. So if more than
        # `held_back` are left, it has stopped early, perhaps at a request that needs a key check.
        self._out.append(self._frame(is_query, self._keys.accepted, count))
        if len(unsent) > held_back and numbered[unsent[0]].key_type:
            self._check_key(numbered[unsent[0]])

    def _within_limit(self, numbered: dict[int, Request], unsent: list[int]) -> int:
        """Return how many of `unsent` may be sent now. Fillers cost next to nothing, and do not
        count."""
        numbers = (request.number for request in numbered.values() if not request.filler)
        unsent.sort()
        first_beyond_limit = next(islice(numbers, self.limit, None), frames.LAST_REQUEST_MAX)
        return bisect_left(unsent, first_beyond_limit)

    def _check_key(self, request: Request) -> None:
        self._last_query += 1
        self._out.append(self._keys.ask(request, self.id, self._last_query))

    def retry(self) -> None:
        """Resend the requests that the cluster has refused, now that the backoff is over."""
        self.refusal = None
        self._send_returned()

    # Receiving

    def take(self, data: bytearray, at: int) -> int:
        """Take events and in-order replies straight from the received bytes, from the offset `at`
        on, and return the offset at which that stopped. Other frames go to `receive`."""
        events: list[frames.EventFrame] = []
        at = self._take(data, at, events, frames.EventFrame, self._position_class)
        if events:
            self.subscriptions.take_events(events)
        return at

    def receive(self, frame: frames.Frame) -> None:
        """Handle one frame from the gateway."""
        match frame:
            case frames.Reply():
                if frame.session == self.id:
                    self.replies += 1
                    self._take_reply(frame)
            case frames.EventFrame():
                self.subscriptions.take_events([frame])
            # An Answer is for a caller's query, for the check of a key, or for a subscription's
            # lookup of ids.
            case frames.Answer():
                self.replies += 1
                request = self._queries.pop(frame.request, None)
                if request is not None:
                    _settle(request, frame)
                elif request := self._keys.waiting.pop(frame.request, None):
                    self._take_key_check(request, frame)
                else:
                    self.subscriptions.take_ids(frame)
            case frames.Subscribed():
                self.replies += 1
                self.subscriptions.take_subscribed(frame)
            case frames.Refused():
                self._take_refused(frame)
            case frames.Progress():
                self.subscriptions.take_progress(frame.position)
            case frames.Lost():
                self.subscriptions.take_lost(frame)
            case _:
                pass

    def _take_key_check(self, request: Request, answer: frames.Answer) -> None:
        is_named = request.key_type.startswith(NAMED)
        error = self._take_id(request, answer) if is_named else self._keys.take(request, answer)
        if error is not None:
            self._fail_unsent(request, error)

    def _fail_unsent(self, request: Request, error: Exception) -> None:
        """Fail a numbered request that will not be sent. A filler takes over a command's number."""
        number = request.number
        if self._queries.get(number) is request:
            request.settle(None, error)
            self._queries.pop(number, None)
        elif self._commands.get(number) is request:
            request.settle(None, error)
            self._commands[number] = filler(number, exposed=request.exposed or request.pinned)

    def _take_id(self, request: Request, answer: frames.Answer) -> Exception | None:
        """Take the cluster's id for a message's name, and give it to all requests that wait for it.
        Returns an error if the cluster does not know the name."""
        prefixed_name = request.key_type
        name = prefixed_name.removeprefix(NAMED)
        self.ids.update(ids_in(answer).assigned)
        if name not in self.ids:
            return unknown_name(name)
        self.on_new_ids()
        for pending in (request, *self.waiting()):
            if pending.key_type == prefixed_name:
                pending.message_id, pending.key_type = self.ids[name], ""
        return None

    def _take_reply(self, reply: frames.Reply) -> None:
        request = self._commands.get(reply.request)
        if request is None:
            return  # The request was already answered on an earlier connection.
        if reply.status in (Status.WINDOW_EXCEEDED, Status.OUT_OF_ORDER):
            if request.in_flight:
                self._queue_for_resend(request, "")
            return
        self._end_flight(request)
        self._note_reply(REPLY.size + len(reply.body))  # C estimates the size of later replies.
        # These steps are ordered so that, after an interrupt between any two, the request is still
        # pending and is sent again.
        self._answered(reply)
        _settle(request, reply)
        del self._commands[reply.request]
        self._send_returned()

    def _is_lost(self, reply: frames.Reply) -> bool:
        """Return whether this reply shows that the cluster has lost earlier requests of the
        session.

        The oldest unanswered request can only be out of order if the cluster lacks a request that
        it has answered. But a replica that is behind may still be answering what was sent to it
        long ago, so a reply counts only if it comes from a later position in the log than all
        earlier replies.
        """
        return (
            reply.status == Status.OUT_OF_ORDER
            and reply.request == self.answered + 1
            and (reply.index, reply.ordinal) > (self._answered_index, self._answered_ordinal)
        )

    def _answered(self, reply: frames.Reply) -> None:
        """Record a command's reply, and advance `answered` as far as the replies have no gap."""
        self._answered_index, self._answered_ordinal = max(
            (self._answered_index, self._answered_ordinal), (reply.index, reply.ordinal)
        )
        if reply.request > self.answered:
            self._early.add(reply.request)
        while self.answered + 1 in self._early:
            self.answered += 1
            self._early.discard(self.answered)

    # Starting anew, and ending

    def _renumber(self, commands: list[Request]) -> None:
        """Make these the only commands, numbered from 1 and never sent."""
        self._commands.clear()
        for number, request in enumerate(commands, 1):
            request.number, request.exposed, request.in_flight = number, False, False
            self._commands[number] = request
        self._unsent[:] = sorted(self._commands)
        self.last_request, self.answered, self._in_flight = len(commands), 0, 0
        self._early.clear()
        self._returned.clear()

    def _fail_all(self, error: Exception) -> None:
        """Fail every request and subscription, because the session has ended."""
        waiting = [*self._commands.values(), *self._queries.values()]
        self._commands.clear()
        self._queries.clear()
        self._unsent.clear()
        self._unsent_queries.clear()
        for request in waiting:
            request.settle(None, _with_number(error, request))
        self.admit()  # This fails the backlog, since a dead session can send nothing.
        self.subscriptions.end(error)

    def _check_alive(self) -> None:
        if self.dead is not None:
            raise self.dead

    def _unsendable(self, request: Request) -> Exception | None:
        """Return the reason why the request can never be sent, or None.

        A request that is too large must fail here. The gateway would close the connection on
        receiving it, and again each time that it is resent.
        """
        if self.dead is not None:
            return self.dead
        key_bytes, allowed = len(request.key), self._key_bytes_max
        if key_bytes > allowed:
            return BadRequest(
                f"the key has {key_bytes} bytes, and {allowed} are allowed: {KEY_REMEDY}"
            )
        length = COMMAND.size + key_bytes + len(request.body) + len(self.caller)
        if length > self.frame_bytes_max:
            return BadRequest(frame_too_large(length, len(request.body), self.frame_bytes_max))
        return None

    # Refused requests

    def _end_flight(self, request: Request) -> None:
        if request.in_flight:
            request.in_flight = False
            self._in_flight -= 1
            self._in_flight_bytes -= len(request.key) + len(request.body)
        self._returned.discard(request.number)

    def _queue_for_resend(self, request: Request, reason: str) -> None:
        self._end_flight(request)
        request.reason = reason
        self._returned.add(request.number)
        self._send_returned()

    def _send_returned(self) -> None:
        """Queue the refused requests again once nothing is in flight, so that they overtake no
        earlier request."""
        if not self._returned or self._in_flight:
            return
        self._fail_refused()
        if not self.held:
            self._unsent[:] = sorted([*self._unsent, *self._returned])
            self._returned.clear()

    def _fail_refused(self) -> None:
        """Fail the requests that were refused each time because the disk or memory was full.

        A request that is in no log frees its number. Fillers take the freed numbers, except at the
        end of the sequence, where the numbers are simply used again.
        """
        failure = MemoryFull if self._is_memory_full else DiskFull
        for number in sorted(self._returned):
            request = self._commands[number]
            # `full` is the reason of the last refusal, if that was a full disk or full memory.
            if not request.full or request.raw:
                continue
            must_keep_number = request.exposed or request.pinned
            if not must_keep_number:
                self._commands[number] = filler(number)
                request.settle(None, failure(request.full))
            elif self._is_memory_full:
                self._replace(request)
        # Drop the fillers at the end, unless they may be in a log.
        while (last := self._commands.get(self.last_request)) is not None:
            if not last.filler or last.exposed or last.in_flight:
                break
            # This comes first, so that an interrupt leaves no gap in the numbers.
            self.last_request -= 1
            del self._commands[last.number]
            self._returned.discard(last.number)
        self._unsent[:] = [number for number in self._unsent if number in self._commands]

    def _replace(self, request: Request) -> None:
        """Send an empty command in place of a request that was refused because memory was full.

        Resending the request would hold up the session's later requests, which may free memory. If
        an earlier copy of the request has run, the cluster repeats its reply. Otherwise it answers
        UNKNOWN_MESSAGE, and the request fails with MemoryFull.
        """

        def settle(reply: frames.Reply | frames.Answer | None, error: Exception | None) -> None:
            if reply is None:
                request.settle(None, error)
            elif reply.status == Status.UNKNOWN_MESSAGE:
                request.settle(None, MemoryFull(request.full))
            else:
                _settle(request, reply)
            self._replaced.pop(request.number, None)

        self._replaced[request.number] = request
        self._commands[request.number] = own_request(request.number, settle)

    def _take_refused(self, frame: frames.Refused) -> None:
        """Handle a request that the replica has refused without running it.

        Most refusals are temporary: the request is queued again, and `refusal` is set, which pauses
        all sending. The early returns are for requests that nobody waits for, and for refusals that
        need no pause.
        """
        kind = frame.refused_type
        # The replica has no room for this query's answer. Such queries are repeated one at a time,
        # so postpone this one unless it already has its turn.
        if frame.reason == ANSWERS_UNREAD:
            if frame.request == self._resent_query:
                self._unsent_queries.append(frame.request)
            else:
                self._postponed.append(frame.request)
            return
        if kind == SlotType.COMMAND:
            request = self._commands.get(frame.request)
            if request is None or not request.in_flight:
                return
            # A leader that steps down also refuses what it has already put into the log.
            request.exposed = request.exposed or frame.reason == NOT_LEADER
            if frame.reason in (DISK_FULL, MEMORY_FULL):
                request.full, self._is_memory_full = why(frame), frame.reason == MEMORY_FULL
            # Full memory needs no pause, since `_fail_refused` fails or replaces the request before
            # it would be resent.
            if frame.reason == MEMORY_FULL:
                self.replies += 1
                self._queue_for_resend(request, why(frame))
                return
            self.refusal = frame
            self._queue_for_resend(request, NO_LEADER if frame.reason == NOT_LEADER else why(frame))
        # There are three kinds of queries: the check of a key, a subscription's lookup of ids, and
        # a caller's query.
        elif kind == SlotType.QUERY and (request := self._keys.waiting.pop(frame.request, None)):
            request.reason = why(frame)
            if frame.reason == DISK_FULL and request.key_type.startswith(NAMED):
                self._fail_unsent(request, DiskFull(frame.hint or REFUSAL_REASONS[DISK_FULL]))
                return
            # Skip the check of the key, and let the cluster refuse the request itself.
            if frame.reason == DISK_FULL:
                request.key_type = ""
                return
        elif kind == SlotType.QUERY and frame.request > LOOKUPS:  # Only lookups have such numbers.
            if not self.subscriptions.look_up_again(frame.request):
                return
        elif kind == SlotType.QUERY:
            query = self._queries.get(frame.request)
            if query is None:
                return
            if frame.reason == DISK_FULL:
                del self._queries[frame.request]
                query.settle(None, DiskFull(frame.hint or REFUSAL_REASONS[DISK_FULL]))
                return
            self._unsent_queries.append(frame.request)
        elif kind == SlotType.SUBSCRIBE:
            if not self.subscriptions.ask_again(frame.request):
                return
        else:
            return
        self.refusal = frame


def own_request(number: int, settle: Settle, body: bytes = b"", version: int = 0) -> Request:
    """Create a request that the session sends for its own purposes, and that no actor accepts."""
    request = Request(NO_MESSAGE, b"", body, settle, version)
    request.number, request.raw = number, True
    return request


def filler(number: int, *, exposed: bool = False) -> Request:
    """Create an empty command, which only uses up its number."""
    request = own_request(number, _ignore)
    request.filler, request.exposed = True, exposed
    return request


def _with_number(error: Exception, request: Request) -> Exception:
    """Return the error with which to fail a pending request. A ClientClosed gets the command's
    number."""
    if isinstance(error, ClientClosed) and not request.is_query:
        error = copy(error)
        error.request = request.number
    return error


def _ignore(reply: frames.Reply | frames.Answer | None, error: Exception | None) -> None:
    pass


def _settle(request: Request, reply: frames.Reply | frames.Answer) -> None:
    if request.raw or reply.status == Status.OK:
        request.settle(reply, None)
    else:
        request.settle(None, failure_of(reply))
