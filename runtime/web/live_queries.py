"""Live queries: rerun when an actor that they read has changed. No I/O.

Identical queries of one caller run once, and pages get an answer only when it differs from the
last. The cluster reports what each run has read, and which actors have changed since an index
(actors/system_messages/web_requests.py), so an idle query costs nothing. If a cluster reports neither,
every query depends on everything.

All answers arrive on one connection, in the order of their indexes. So a query that is answered after
a report of changes has seen them, and one that was answered before is compared with them. Only a large
answer can be overtaken by reports, and it is compared with those when it arrives.
"""

from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from attrs import define, field

from ...actors.message import message_version
from ...actors.protocol.slot_layout import Status
from ...actors.schema.routes import encode_body
from ...actors.system_messages.system_requests import NO_KEY, SYSTEM
from ...actors.system_messages.web_requests import Changes, Outcome, TrackQuery
from ..protocol import client_frames as frames
from ..serving.token_bucket import Bucket
from .browser_protocol import TOO_MANY_REQUESTS
from .cluster_calls import RETRY_S, system_reply
from .quotas import BYTES_PER_REQUEST

INTERVAL_S = 0.05
"""The minimum time between two runs of one query."""
BYTES_PER_S_MAX = 4 << 20
"""A query with a large answer is rerun less often, so that its answers stay below this rate."""
KEPT_BYTES_MAX = 1 << 30
"""The last answers of all queries. Beyond this, a large one is replaced by an error."""
NO_ROOM = b"the web server holds too many large live answers: try again later"
NO_ROOM_RETRY_S = 30.0
REPORTS_KEPT = 64
CLOCK_S = 1.0
"""How often a query that reads the time is rerun."""
IN_FLIGHT_MAX = 128
RUNS_PER_S_MAX = 10_000
WRAPPER_BYTES = 80
"""What TrackQuery adds to a query, at most."""

Watcher = tuple[Any, int]
"""A browser's connection, and its number for the query."""
Dependency = tuple[str, int]
"""("actor", its hash); ("type", id) for any actor of a type; ("near", id) for a query that read
single actors of that type; ANYTHING; or TIME."""
ANYTHING, TIME = ("anything", 0), ("time", 0)


class Request(NamedTuple):
    """What identifies a query."""

    message_id: int
    version: int
    key: bytes
    body: bytes
    caller: str


@define(eq=False)
class LiveQuery:
    """One query, and who wants its answers."""

    number: int
    request: Request
    watchers: dict[Watcher, None] = field(factory=dict[Watcher, None])
    outcome: Outcome | None = None
    index: int = -1
    """The log index of the last answer."""
    reads: tuple[Dependency, ...] = ()
    due_s: float = 0.0

    @property
    def answer_bytes(self) -> int:
        """The size of the last answer."""
        return 0 if self.outcome is None else len(self.outcome.body)


@define(eq=False)
class LiveQueries:
    """All live queries. `send` takes frames for the cluster, and `deliver` an answer and its index."""

    session: bytes
    send: Callable[[bytes], Any]
    deliver: Callable[[Watcher, Outcome, int], Any]
    count_max: int
    index: int = 0
    """Changes are known up to here."""
    charge: Callable[[Watcher, int], float] = lambda watcher, size: 0.0
    """Counts a large answer against a caller's rate, and returns the seconds until it is paid for."""
    _reports: deque[tuple[int, list[Dependency]]] = field(
        factory=lambda: deque(maxlen=REPORTS_KEPT), init=False
    )
    """The last reports of changes, without a gap: the index that each follows, and what it touched."""
    _is_tracking: bool = field(default=True, init=False)
    _by_request: dict[Request, LiveQuery] = field(factory=dict[Request, LiveQuery], init=False)
    _watched: dict[Watcher, LiveQuery] = field(factory=dict[Watcher, LiveQuery], init=False)
    _readers: dict[Dependency, set[LiveQuery]] = field(
        factory=dict[Dependency, set[LiveQuery]], init=False
    )
    _stale: dict[LiveQuery, None] = field(factory=dict[LiveQuery, None], init=False)
    """The queries to rerun, longest waiting first."""
    _in_flight: dict[int, tuple[LiveQuery, bool]] = field(
        factory=dict[int, tuple[LiveQuery, bool]], init=False
    )
    """By number, with whether the run is tracked."""
    _runs: Bucket = field(factory=lambda: Bucket(RUNS_PER_S_MAX / 10, RUNS_PER_S_MAX), init=False)
    _kept_bytes: int = field(default=0, init=False)
    _last_number: int = field(default=0, init=False)
    _ticked_s: float = field(default=0.0, init=False)

    def __len__(self) -> int:
        return len(self._by_request)

    @property
    def has_stale(self) -> bool:
        """Whether a query is waiting to be rerun."""
        return bool(self._stale)

    def watch(self, watcher: Watcher, request: Request) -> bool:
        """Start sending a page the answers; False if there are too many queries."""
        query = self._by_request.get(request)
        if query is None:
            if len(self) >= self.count_max:
                return False
            self._last_number += 1
            query = self._by_request[request] = LiveQuery(self._last_number, request)
            self._stale[query] = None
        query.watchers[watcher] = None
        self._watched[watcher] = query
        if query.outcome is not None:
            self.deliver(watcher, query.outcome, self.valid_until(watcher))
        return True

    def unwatch(self, watcher: Watcher) -> None:
        """Stop sending a page the answers."""
        query = self._watched.pop(watcher)
        del query.watchers[watcher]
        if not query.watchers:
            del self._by_request[query.request]
            self._stale.pop(query, None)
            self._set_reads(query, ())
            self._kept_bytes -= query.answer_bytes

    def valid_until(self, watcher: Watcher) -> int:
        """The index up to which the page's last answer is known to be valid."""
        query = self._watched[watcher]
        is_stale = query in self._stale or query.number in self._in_flight
        return query.index if is_stale else max(query.index, self.index)

    def changed(self, index: int, changes: Changes | None) -> None:
        """Apply the changes between `self.index` and `index`; None if they are unknown."""
        if index == self.index:
            return
        after, self.index = self.index, index
        if changes is None:
            self._reports.clear()
            self._invalidate(self._by_request.values(), index)
            return
        touched = [ANYTHING, *(("type", id) for id in changes.actor_types)]
        if changes.actors is None:
            touched += (("near", id) for id in changes.actor_types)
        else:
            touched += (("actor", actor) for actor in changes.actors)
        self._reports.append((after, touched))
        for dependency in touched:
            self._invalidate(self._readers.get(dependency, ()), index)

    def _invalidate(self, queries: Iterable[LiveQuery], index: float) -> None:
        for query in queries:
            if query.index < index and query.number not in self._in_flight:
                self._stale[query] = None

    def restart(self) -> None:
        """Rerun all, on a new connection or with a new build."""
        self._is_tracking = True
        self._in_flight.clear()
        self._stale = dict.fromkeys(self._by_request.values())
        for query in self._stale:
            self._last_number += 1
            query.number = self._last_number

    def run_due(self, now_s: float) -> None:
        """Run the stale queries that may run now."""
        if now_s - self._ticked_s >= CLOCK_S:
            self._ticked_s = now_s
            self._invalidate(self._readers.get(TIME, ()), float("inf"))
        due: list[LiveQuery] = []
        for query in self._stale:
            if query.due_s > now_s:
                continue
            if len(self._in_flight) + len(due) >= IN_FLIGHT_MAX or not self._runs.take(now_s):
                break
            due.append(query)
        for query in due:
            del self._stale[query]
            query.due_s = now_s + INTERVAL_S
            self._in_flight[query.number] = query, self._is_tracking
        if due:
            self.send(b"".join(map(self._frame, due)))

    def _frame(self, query: LiveQuery) -> bytes:
        id, version, key, body, caller = query.request
        if self._is_tracking:
            id, version, key, caller = SYSTEM, message_version(TrackQuery), NO_KEY, ""
            body = encode_body(TrackQuery(*query.request, with_details=True))
        return frames.query(id, self.session, query.number, key, body, version, caller.encode())

    def take(self, frame: frames.Frame, now_s: float) -> None:
        """Handle an answer or a refusal."""
        assert isinstance(frame, frames.Answer | frames.Refused)
        query, is_tracked = self._in_flight.pop(frame.request, (None, False))
        if query is None or not query.watchers:
            return
        if isinstance(frame, frames.Refused):
            self._stale[query], query.due_s = None, now_s + RETRY_S
            return
        outcome = Outcome(frame.status, frame.message_id, frame.version, frame.body)
        reads = [ANYTHING] if is_tracked else [ANYTHING, TIME]
        if is_tracked and frame.status in (Status.UNKNOWN_MESSAGE, Status.FORBIDDEN):
            self._is_tracking = False
            self._stale[query], query.due_s = None, now_s
            return
        if is_tracked and (tracked := system_reply(TrackQuery, frame)) is not None:
            outcome = tracked.outcome
            reads = [("actor", actor) for actor in tracked.actors]
            reads += (("near", id) for id in tracked.actor_types)
            reads += (("type", id) for id in tracked.whole_types)
            reads += [TIME] * tracked.reads_time
        self._set_reads(query, tuple(dict.fromkeys(reads)))
        query.index = frame.index
        if self._is_outdated(query):
            self._stale[query] = None
        if (size := len(frame.body)) >= BYTES_PER_REQUEST:
            debt_s = self.charge(next(iter(query.watchers)), size)
            query.due_s = now_s + max(size / BYTES_PER_S_MAX, debt_s)
            if self._kept_bytes - query.answer_bytes + size > KEPT_BYTES_MAX:
                outcome, self._stale[query] = Outcome(TOO_MANY_REQUESTS, 0, 0, NO_ROOM), None
                query.due_s += NO_ROOM_RETRY_S
        if outcome != query.outcome:
            self._kept_bytes += len(outcome.body) - query.answer_bytes
            query.outcome = outcome
            for watcher in [*query.watchers]:
                self.deliver(watcher, outcome, frame.index)

    def _is_outdated(self, query: LiveQuery) -> bool:
        """Whether a report that has overtaken the query's answer may concern it."""
        if query.index >= self.index:
            return False
        reads = {*query.reads}
        for after, touched in reversed(self._reports):
            if not reads.isdisjoint(touched):
                return True
            if after <= query.index:
                return False
        return True

    def repeat_answers(self) -> None:
        """Send every page its last answers again."""
        for watcher, query in [*self._watched.items()]:
            if query.outcome is not None:
                self.deliver(watcher, query.outcome, query.index)

    def _set_reads(self, query: LiveQuery, reads: tuple[Dependency, ...]) -> None:
        if reads == query.reads:
            return
        for dependency in query.reads:
            self._readers[dependency].remove(query)
            if not self._readers[dependency]:
                del self._readers[dependency]
        query.reads = reads
        for dependency in reads:
            self._readers.setdefault(dependency, set()).add(query)
