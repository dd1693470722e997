"""What a session does with its requests while the leader is overloaded. No I/O.

It sends no more than the throttle allows (throttle.py), in order, and gives up on a request
when its deadline is near:

- A request that still waits here fails with Overloaded. If it has a number already, a *filler*
  takes its place: an empty command, which keeps the session's numbers free of gaps.
- A request that waits at the leader is first *recalled*: the client asks the leader to refuse it,
  along with the commands after it. Only that refusal shows that the request is in no log.
- A command that was sent on an earlier connection may have run, so it never fails this way.

Once requests begin to fail this way, an asyncio call that is too far back in line fails at once. If
it waited out its deadline, its caller's retries would prolong the overload by several deadlines.

A request gets its *number* when it is first due to be sent. Until then it waits in `_backlog` or
`_query_backlog`, and afterwards it is in `_commands` or `_queries`. `pace` does the work, in this
order:

1. It sets `limit`, the number of requests that may be in flight.
2. `_fail_late_commands` and `_fail_late_queries` fail the unsent requests that are late.
3. `_shed` fails the calls that are too far back in line.
4. `_recall_commands` and `_recall_queries` ask the leader to return the requests that are late or
   in excess. `_take_refused` queues a returned request again, so that step 2 can fail it.

The throttle supplies three durations:

    recall_s   a request with less time than this left is withdrawn from the leader's queue
    send_s     `recall_s` plus the expected wait: the least time that an unsent request needs
    round_s    how long it takes until `limit` requests are answered

A request is *late* if its deadline is no later than a *cutoff*, which is the present time plus one
of the first two durations. A request's `reason` is set once the cluster has refused it, and `room`
is how many more commands may be sent before one is answered.
"""

from bisect import insort
from itertools import islice
from math import inf
from weakref import WeakSet

from ...actors.protocol.slot_layout import SlotType
from ..protocol import client_frames as frames
from .errors import overloaded
from .pipeline import Pipeline, filler
from .refusals import OVERLOADED, why
from .request import Request
from .throttle import PACE_S, UNLIMITED, Throttle

EXCESS_FACTOR = 4
"""Requests in flight beyond this many times the limit are *recalled*: withdrawn from the leader's
queue. The leader keeps a session's order, so a burst of commands would otherwise hold up the
session's queries, and the reverse."""
FRESH_SHARE = 0.75
"""A request that may be late is given up only in favor of much fresher ones: it must have less than
this share of the time that the newest request has left. So calls that share one deadline go on
until the last moment."""
SHED_EVERY_S = 0.04
"""How often the backlog is searched for calls that would miss their deadlines."""
SHED_FOR_S = 1.0
"""Calls fail early until none has failed for this long."""


class ThrottledPipeline(Pipeline):
    """A pipeline that sets its `limit`, and minds its requests' deadlines."""

    def __init__(self, id: bytes, cluster_id: bytes, caller: bytes) -> None:
        super().__init__(id, cluster_id, caller)
        self.throttle = Throttle()
        self.missed_deadline_s = -inf
        """The latest deadline of a command that was given up. No other command that is due by then
        is sent, so the commands of one `ask_many` never overtake a failed one."""
        self.open_batches = WeakSet[object]()
        """The calls of `ask_many` that await outcomes. While there is one, no command fails early,
        since a later command of the same call might still run."""
        self._may_recall = False
        """Whether the current replica has reported a queue, from which requests can be
        withdrawn."""
        self._next_pace_s = self._next_shed_s = 0.0
        self._failed_s = -inf
        """When a request last failed because of the overload."""
        self._filler_replies = 0
        """How many replies were to fillers, the empty commands. They do not count toward the
        rate."""

    def take_queued(self, notice: frames.Queued, now_s: float) -> None:
        """Take the leader's notice that requests are waiting.

        While the throttle is active, the client must call `pace` before `outgoing`, and at least
        once per PACE_S.
        """
        self._may_recall = True
        self.throttle.take(notice, now_s, self.replies - self._filler_replies)

    def disconnected(self) -> None:
        """Prepare for a new connection, whose replica has reported no queue yet."""
        self._may_recall = False
        if not self.throttle.is_active:  # An interrupt may have cut the last `pace` short.
            self.limit = UNLIMITED
        super().disconnected()

    def forget_query(self, number: int) -> None:
        """Drop a query for which the caller no longer waits, and recall it so that the leader need
        not run it."""
        if self._may_recall and self.throttle.is_active and number in self._queries:
            self._out.append(frames.recall(SlotType.QUERY, self.id, number, number))
        super().forget_query(number)

    def pace(self, now_s: float) -> None:
        """Adjust the limit, and recall or fail the requests that would be late."""
        if now_s < self._next_pace_s:
            return
        self._next_pace_s = now_s + PACE_S / 2
        throttle = self.throttle
        throttle.update(now_s, self.replies - self._filler_replies)
        # If both commands and queries are waiting, each kind gets half of the limit. Long polls
        # come on top, since they stay in flight however fast the leader is.
        kinds = 2 if self._backlog and self._query_backlog else 1
        self.limit = max(1, throttle.limit // kinds) + len(self.long_polls)
        if not throttle.is_active:
            return
        self._fail_late_commands(now_s)
        self._fail_late_queries(now_s)
        # Shed at intervals, and only while requests have recently failed.
        if self._next_shed_s <= now_s < self._failed_s + SHED_FOR_S:
            self._next_shed_s = now_s + SHED_EVERY_S
            self._shed(self._query_backlog, now_s)
            if not self.open_batches:
                self._shed(self._backlog, now_s)
        if self._may_recall:
            self._recall_commands(now_s + throttle.recall_s)
            self._recall_queries(now_s + throttle.recall_s)

    # Giving up

    def _cutoff_s(
        self, now_s: float, numbered: dict[int, Request], backlog: list[Request]
    ) -> float:
        """Return the cutoff: unsent requests whose deadline is no later than this are given up."""
        # The margin is `send_s`, but shrinks toward `recall_s` if even the newest request has
        # little time left (FRESH_SHARE).
        newest = backlog[-1:] or islice(reversed(numbered.values()), 1)  # One request, or none.
        fresh_s = 0
        for request in newest:
            fresh_s = FRESH_SHARE * (request.deadline_s - now_s)
        margin_s = max(self.throttle.recall_s, min(self.throttle.send_s, fresh_s))
        return now_s + margin_s

    def _late_in(self, backlog: list[Request], room: int, cutoff_s: float) -> list[Request]:
        """Return the late requests among the next to be sent, or none if the window has room for
        all."""
        late: list[Request] = []
        if len(backlog) <= room:
            return late
        for seen_count, request in enumerate(backlog):
            # Stop once the requests that are in time are enough to fill the window.
            in_time_count = seen_count - len(late)
            if in_time_count > min(self.limit, self.window):
                break
            if request.deadline_s <= cutoff_s and not request.number:
                late.append(request)
        return late

    def _fail_late_commands(self, now_s: float) -> None:
        """Fail the late commands that are held back, and all unsent ones that are due no later."""
        cutoff_s = self._cutoff_s(now_s, self._commands, self._backlog)
        cutoff_s = max(cutoff_s, self.missed_deadline_s)
        late_numbered = self._late_numbered(cutoff_s)
        # If a numbered command is held back, so is the backlog behind it, whatever room there is.
        room = 0 if late_numbered else self.room
        late = late_numbered + self._late_in(self._backlog, room, cutoff_s)
        if not late:
            return
        missed_s = max(self.missed_deadline_s, *(request.deadline_s for request in late))
        self.missed_deadline_s, self._failed_s = missed_s, now_s
        # The missed deadline now also holds back commands that were about to be sent.
        for request in self._late_numbered(missed_s):
            # Replace the command first, so that no interrupt lets a failed command be sent.
            self._commands[request.number] = filler(request.number)
            request.settle(None, overloaded(is_query=False))
        # Go through the whole backlog, since any part of it may find room before the next `pace`.
        for request in self._backlog.copy():
            if request.deadline_s <= missed_s and not (request.number or request.settled):
                request.settle(None, overloaded(is_query=False))

    def _late_numbered(self, cutoff_s: float) -> list[Request]:
        """Return the late commands that are held back, in order.

        The commands of one `ask_many` share a deadline, and none of them may fail while a later one
        may still run.
        """
        late: list[Request] = []
        # The deadlines of the commands that may still run. The loop goes from the newest command
        # back, so each such command protects the earlier ones with the same deadline.
        unsure_deadlines_s = set[float]()
        for command in reversed(self._commands.values()):
            if command.deadline_s > cutoff_s or command.deadline_s in unsure_deadlines_s:
                continue
            if command.in_flight or not _may_fail(command):
                unsure_deadlines_s.add(command.deadline_s)
            elif self._is_held_back(command):
                late.append(command)
        return late[::-1]

    def _is_held_back(self, command: Request) -> bool:
        """Return whether the command is held back, rather than about to be sent for the first
        time."""
        is_missed = command.deadline_s <= self.missed_deadline_s
        # `_returned` has the numbers of refused commands, which wait to be sent again.
        return is_missed or self.room <= 0 or bool(command.reason or self._returned)

    def _fail_late_queries(self, now_s: float) -> None:
        """Fail the late queries that were refused, and the late ones at the front of the
        backlog."""
        cutoff_s = self._cutoff_s(now_s, self._queries, self._query_backlog)
        late: list[Request] = []
        for number in self._unsent_queries:
            query = self._queries.get(number)
            # A query with a `reason` was refused, and waits to be sent again.
            if query and query.reason and query.deadline_s <= cutoff_s:
                late.append(query)
        for query in late + self._late_in(self._query_backlog, self.query_room, cutoff_s):
            query.settle(None, overloaded(is_query=True))
            self._queries.pop(query.number, None)
            self._failed_s = now_s

    def _shed(self, backlog: list[Request], now_s: float) -> None:
        """Fail the requests whose turn would come too late. The first `limit` requests, which are
        sent next, always stay."""
        # Only the asyncio client gives its requests a `loop`. Skip a blocking client, whose threads
        # may change the backlog at any time.
        if not any(request.loop for request in backlog[-1:]):
            return
        throttle = self.throttle
        # `answered_s` predicts when the next request in line would be answered, and advances with
        # each request that stays. The prediction is trusted only up to `horizon_s`.
        horizon_s = now_s + throttle.horizon_s(now_s)
        answered_s = now_s + throttle.round_s + throttle.send_s
        reply_interval_s = 1 / throttle.replies_per_s
        waiting = [request for request in backlog if not (request.settled or request.number)]
        for request in waiting[self.limit :]:
            if request.deadline_s < min(answered_s, horizon_s):
                request.settle(None, overloaded(is_query=request.is_query))
                self._failed_s = now_s
            else:
                answered_s += reply_interval_s
        backlog[:] = [request for request in backlog if not request.settled]

    # Recalling

    def _recall_commands(self, cutoff_s: float) -> None:
        """Recall the first command that is late or in excess. The leader also returns all after
        it."""
        sent = (
            request
            for request in self._commands.values()
            if request.in_flight and not request.filler
        )
        for ahead_count, command in enumerate(sent):
            is_late = command.deadline_s <= cutoff_s and _may_fail(command)
            if is_late or ahead_count > EXCESS_FACTOR * self.limit:
                self._out.append(frames.recall(SlotType.COMMAND, self.id, command.number))
                return

    def _recall_queries(self, cutoff_s: float) -> None:
        """Recall the queries that are late, and those in excess. Each group is recalled as one
        range of numbers."""
        unsent = set(self._unsent_queries)
        sent = [query for query in self._queries.values() if query.number not in unsent]
        late = [query for query in sent if query.deadline_s <= cutoff_s]
        excess = sent[EXCESS_FACTOR * self.limit :]
        for queries in (late, excess):
            if queries:
                first, last = queries[0].number, queries[-1].number
                self._out.append(frames.recall(SlotType.QUERY, self.id, first, last))

    def _take_refused(self, frame: frames.Refused) -> None:
        """Take a refusal. Unlike the others, the refusal of a recalled request is no reason to
        pause."""
        is_command = frame.refused_type == SlotType.COMMAND
        pending = self._commands if is_command else self._queries
        request = pending.get(frame.request)
        if frame.reason != OVERLOADED or request is None:
            super()._take_refused(frame)
            return
        # Run `pace` at once: if the request is late, it must fail before it is sent again.
        self._next_pace_s = 0.0
        if not is_command:
            request.reason = why(frame)
            insort(self._unsent_queries, request.number)
        elif request.in_flight:
            self._queue_for_resend(request, why(frame))

    def _take_reply(self, reply: frames.Reply) -> None:
        if (command := self._commands.get(reply.request)) is not None:
            if command.filler:
                self._filler_replies += 1
            if self._returned or command.deadline_s <= self.missed_deadline_s:
                self._next_pace_s = 0.0  # Late commands must fail before they are sent again.
        super()._take_reply(reply)


def _may_fail(command: Request) -> bool:
    """Return whether a command may fail as never run: no earlier copy of it can be in a log
    (not `exposed`), its caller still waits (not `pinned`), and it is not the session's own
    (not `raw`)."""
    return not (command.exposed or command.pinned or command.raw)
