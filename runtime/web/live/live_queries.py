"""Reruns the live queries of all pages, and decides when a page gets its answers. No I/O.

A *page* is one browser's connection. A *live query* is one whose answer the page is sent again
whenever that answer changes. To learn of changes, the web server *polls* the cluster, and passes
each *report* of what has changed to `LiveQueries.changed`.

Guarantees: the answers that a page holds after each delivery are all valid at one log index, which
never goes back. A page gets only the answers that differ from its last ones. live_results.py knows
which results are outdated, so an idle query costs nothing.

A *watch* is one page's interest in a query. A *run* is one request to the cluster, which may answer
many watches. It is *tracked* if the cluster also reports what the query has read. A run yields one
`Result`, which says at which indexes the answer is valid, and for each caller an `Outcome`: the
answer, or a refusal if the query's guard does not admit that caller.

A page advances in *rounds*. Its outdated queries go to the cluster in one write, so the cluster
nearly always answers them at one index. They are delivered once the page's other queries are known
to be valid there too. If one of the others has changed meanwhile, the next round repeats the whole
round with that query added. So each failed round makes the next one larger, and steady changes
cannot starve a page. The exception is a round whose answers overflow the gateway's queue. They are
fetched a few at a time, and agree only if the first ones do not change meanwhile.

Pages that start a round together share the runs of equal queries, even if their callers differ.
A page that joins its caller's existing query shares that result, but only after a poll for changes
that began later. Otherwise a caller who has just lost access could still get the answer.

A query whose last run has changed nothing is rerun outside of any round (rechecks.py). That ends
as soon as its page needs an index at which all of its answers agree.

A result is *current* until a change that it depends on outdates it. It is *suspected* while it
awaits a recheck. `_advance` keeps each page in one of four states:

    running   its round is at the cluster (`running_count`)
    stale     a pending watch has no current result, so the page needs a round (`_stale`)
    held      its pending watches are all current but undelivered, so it waits for the next
              poll (`_held`)
    idle      nothing is pending

A watch is *pending* from the time that it needs a new answer until that answer is delivered.

`LiveQueries` has three parts. "Pages" adds and removes watches, and delivers answers. "Changes"
makes watches pending when their results are outdated. "Rounds" sends runs, and takes their answers.
"""

import math
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from attrs import define, field

from ....actors.message import message_version
from ....actors.protocol.slot_layout import COMMAND, Status
from ....actors.schema.routes import encode_body
from ....actors.system_messages.system_requests import NO_KEY, SYSTEM
from ....actors.system_messages.web_requests import Changes, Outcome, Tracked, TrackQuery
from ...protocol import client_frames as frames
from ...serving.token_bucket import Bucket
from ..access.quotas import BYTES_PER_REQUEST
from ..cluster.cluster_calls import RETRY_S, system_reply
from ..messages.replies import lacks_verdict
from ..wire.browser_protocol import TOO_MANY_REQUESTS
from .live_costs import LiveCosts
from .live_results import Reads, Result, Results
from .rechecks import Rechecks

INTERVAL_S = 0.05
"""A page's query runs at most once in each interval of this length, and again if a recheck differs."""
BYTES_PER_S_MAX = 4 << 20
"""A query with a large answer is rerun less often, so that its answers stay below this rate."""
KEPT_BYTES_MAX = 1 << 30
"""The size limit for the last answers of all queries together. Beyond it, a large answer is
replaced by an error."""
NO_ROOM = b"the web server holds too many large live answers: try again later"
NO_ROOM_RETRY_S = 30.0
CLOCK_S = 1.0
"""How often a query that reads the time is rerun."""
IN_FLIGHT_MAX = 128
"""No further page starts a round while this many runs are unanswered."""
BATCH_S_MAX = 0.05
"""Commands wait while the leader runs a batch. So further pages add about this much work at most to the
round of its first page, which cannot be split."""
RUNS_PER_S_MAX = 10_000
CALLERS_MAX = 1_024
"""The most callers that share one run. All of their guards have to fit into the time budget of one
query."""
WRAPPER_BYTES = 123
"""What TrackQuery adds to a query, at most."""
CALLER_OVERHEAD_BYTES = 3
"""What MessagePack adds to a caller's name."""


class Request(NamedTuple):
    """What identifies a query."""

    message_id: int
    version: int
    key: bytes
    body: bytes
    caller: str

    # `request[:-1]` leaves out the caller, and so identifies the queries that may share a run.

    @property
    def frame_bytes(self) -> int:
        """The size of the frame that tracks it, at most."""
        own_bytes = len(self.key) + len(self.body) + len(self.caller.encode())
        return COMMAND.size + WRAPPER_BYTES + own_bytes


@define(eq=False)
class LiveQuery:
    """One caller's query, which any number of pages watch."""

    request: Request
    watches_count: int = 0
    newest: Watch | None = None
    """The watch that was answered last. A new watch may share its result."""
    is_personal: bool = False
    """Whether the query's last run could not be shared with other callers."""


@define(eq=False)
class Watch:
    """A live query of one page."""

    page: Page
    number: int
    query: LiveQuery
    result: Result | None = None
    outcome: Outcome | None = None
    """What the result means for this caller."""
    delivered: Outcome | None = None
    """The outcome that the page was last sent."""
    due_s: float = 0.0
    """The earliest time at which the watch may run again."""
    is_stopped: bool = False

    @property
    def is_current(self) -> bool:
        """Whether the watch has a result that is not outdated."""
        return self.result is not None and self.result.last_index is None

    @property
    def can_share(self) -> bool:
        """Whether the watch's result also answers a new request. A result that reads the time does
        not, since no poll reports that time has passed."""
        return self.result is not None and self.is_current and self.result.expires_s is None


@define(eq=False)
class Page:
    """The live queries of one connection."""

    connection: Any
    watches: dict[int, Watch] = field(factory=dict[int, Watch])
    """The page's watches, by the numbers that the page gave them."""
    pending: dict[Watch, None] = field(factory=dict[Watch, None])
    """The watches of the page's next round, which are not current or not yet delivered."""
    joining: set[Watch] = field(factory=set[Watch])
    """The new watches that wait for a poll. They are not pending yet, so they hold up no round."""
    running_count: int = 0
    """How many watches of the page's round are unanswered."""
    has_news: bool = False
    """Whether a watch has got a result since the last delivery."""
    index: int = 0
    """The log index at which the page was last told that its answers are valid."""
    was_refused: bool = False
    """Whether the cluster has refused a run of its last round."""

    def suspected_results(self) -> list[Result]:
        """Return the results of this page that await a recheck."""
        results = (watch.result for watch in self.watches.values())
        return [result for result in results if result is not None and result.is_suspected]

    def start_round(self) -> list[Watch]:
        """Return the watches to run. After a refusal, the current ones are left out: their answers
        may have filled the gateway's queue, and would do so again."""
        watches = [*self.pending]
        if self.was_refused:
            watches = [watch for watch in watches if not watch.is_current]
        self.was_refused = False
        self.running_count = len(watches)
        return watches


@define(eq=False)
class Run:
    """One request to the cluster, for equal queries."""

    request: Request
    is_tracked: bool
    room_bytes: int
    """The room that the run's frame has left for further callers."""
    watches: dict[LiveQuery, list[Watch]] = field(factory=dict[LiveQuery, list[Watch]])
    """The watches that the run answers, by each caller's query."""
    frame: bytes = b""
    """A tracked run's frame, which is kept for rechecks."""


@define(eq=False)
class Runs:
    """Collects the runs of the rounds that start together."""

    is_tracked: bool
    frame_bytes_max: int
    costs: LiveCosts
    cost_s: float = field(default=0.0, init=False)
    """The estimated time that the leader needs for all these runs."""
    all: list[Run] = field(factory=list[Run], init=False)
    _by_query: dict[LiveQuery, Run] = field(factory=dict[LiveQuery, Run], init=False)
    _shared: dict[tuple[int, int, bytes, bytes], Run] = field(factory=dict, init=False)
    """The runs that further callers may join, by their request without its caller."""

    def covers(self, page: Page) -> bool:
        """Whether a page's round would only share the runs that are here."""
        queries = (watch.query for watch in page.pending)
        return all(
            query in self._by_query
            or (not query.is_personal and query.request[:-1] in self._shared)
            for query in queries
        )

    def add(self, watch: Watch) -> None:
        """Have a watch answered, by an earlier run if possible."""
        query = watch.query
        if query not in self._by_query:
            self._by_query[query] = self._run_for(query)
        self._by_query[query].watches.setdefault(query, []).append(watch)

    def _run_for(self, query: LiveQuery) -> Run:
        """Return a run for a query: that of another caller's equal query if it has room for one
        more caller, or else a new one."""
        request = query.request
        if query.is_personal or not self.is_tracked:
            return self._new_run(request)
        run = self._shared.get(request[:-1])
        caller_bytes = len(request.caller.encode()) + CALLER_OVERHEAD_BYTES
        if run is None or len(run.watches) >= CALLERS_MAX or caller_bytes > run.room_bytes:
            run = self._shared[request[:-1]] = self._new_run(request)
        else:
            run.room_bytes -= caller_bytes
        return run

    def _new_run(self, request: Request) -> Run:
        room_bytes = self.frame_bytes_max - request.frame_bytes
        self.all.append(Run(request, self.is_tracked, room_bytes))
        self.cost_s += self.costs.of(request.message_id)
        return self.all[-1]


@define(eq=False)
class LiveQueries:
    """All live queries."""

    session: bytes
    send: Callable[[bytes], Any]
    """Takes frames for the cluster."""
    deliver: Callable[[Any, dict[int, Outcome], int], bool]
    """Takes a connection, its changed answers by number, and their index. If it returns False, they
    are kept for `offer_again`."""
    count_max: int
    charge: Callable[[Any, int], float] = lambda connection, size: 0.0
    """Counts a large answer against a caller's rate, and returns the seconds until it is paid for."""
    convert: Callable[[Outcome], Outcome] = lambda outcome: outcome
    """Makes a run's outcome into what pages may see, once for all of them."""
    frame_bytes_max: int = 1024
    """The smallest possible limit, until the cluster has reported its own."""
    stamp_of: Callable[[int], int] = lambda message_id: 0
    """Returns the stamp for a query's message id: a number from the web server's access policy,
    which is passed on to the cluster as it is (`Policy.stamps`)."""
    results: Results = field(factory=Results, init=False)
    _queries: dict[Request, LiveQuery] = field(factory=dict[Request, LiveQuery], init=False)
    _pages: dict[Any, Page] = field(factory=dict[Any, Page], init=False)
    _users: dict[Result, dict[Watch, None]] = field(factory=dict, init=False)
    """The watches that have each result."""
    _stale: dict[Page, float] = field(factory=dict[Page, float], init=False)
    """The pages that need a round, longest waiting first, with the time at which it is due."""
    _held: dict[Page, None] = field(factory=dict[Page, None], init=False)
    """The pages whose delivery waits for the next report of changes."""
    _joining: dict[Watch, None] = field(factory=dict[Watch, None], init=False)
    """The new watches that may share a result after the next poll."""
    _in_flight: dict[int, Run] = field(factory=dict[int, Run], init=False)
    """The unanswered runs, by their request numbers."""
    _costs: LiveCosts = field(factory=LiveCosts, init=False)
    _rate: Bucket = field(factory=lambda: Bucket(RUNS_PER_S_MAX / 10, RUNS_PER_S_MAX), init=False)
    _is_tracking: bool = field(default=True, init=False)
    """Whether the cluster tracks runs. If it refuses to, plain queries are sent, and repeated by
    the clock."""
    _kept_bytes: int = field(default=0, init=False)
    """The size of all results that watches have, for KEPT_BYTES_MAX."""
    _last_number: int = field(default=0, init=False)
    """The last request number that was used."""
    _ticked_s: float = field(default=0.0, init=False)
    """When the results were last checked for expiry."""
    _disagreeing: dict[Result, None] = field(factory=dict[Result, None], init=False)
    """The suspected results of pages that have asked for an index at which all their answers are
    valid (`confirm`). Rechecks run at different indexes and may never agree on one, so `run_due`
    outdates these results, and their pages get a round."""
    _rechecks_go_first: bool = field(default=False, init=False)
    _rechecks: Rechecks = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._rechecks = Rechecks(self.session, self.results, self._costs)

    def __len__(self) -> int:
        return len(self._queries)

    @property
    def has_stale(self) -> bool:
        """Whether a page is waiting for a round, or a result for a recheck."""
        return bool(self._stale or self.results.awaiting_recheck or self._disagreeing)

    @property
    def needs_report(self) -> bool:
        """Whether answers are waiting for the next report of changes."""
        return bool(self._held)

    def outdated_pages(self, now_s: float) -> Iterator[tuple[Any, int]]:
        """The connections that wait for the cluster, each with the index of its answers."""
        for page in self._pages.values():
            is_due = page.pending and self._stale.get(page, now_s) <= now_s
            if page.joining or is_due or page.suspected_results():
                yield page.connection, page.index

    # Pages

    def watch(self, connection: Any, number: int, request: Request) -> bool:
        """Start sending a page the answers. Returns False if there are too many queries."""
        if request not in self._queries:
            if len(self) >= self.count_max:
                return False
            self._queries[request] = LiveQuery(request)
        query = self._queries[request]
        query.watches_count += 1
        page = self._pages.setdefault(connection, Page(connection))
        watch = page.watches[number] = Watch(page, number, query)
        if query.newest is None:
            page.pending[watch] = None
            self._advance(page)
        else:
            page.joining.add(watch)
            self._joining[watch] = None
        return True

    def take_joining(self) -> list[Watch]:
        """Call this before a poll for changes, and pass the watches to `share_results` after it."""
        watches = [*self._joining]
        self._joining.clear()
        return watches

    def share_results(self, watches: list[Watch]) -> None:
        """Give each watch its query's result if that is still current, or else let it run."""
        for watch in watches:
            if watch.is_stopped:
                continue
            watch.page.joining.remove(watch)
            watch.page.pending[watch] = None
            newest = watch.query.newest
            watch.due_s = 0.0 if newest is None else newest.due_s
            if newest is not None and newest.can_share:
                assert newest.result is not None and newest.outcome is not None
                self._set_result(watch, newest.result, newest.outcome)
            self._advance(watch.page)

    def unwatch(self, connection: Any, number: int) -> None:
        """Stop sending a page the answers."""
        page = self._pages[connection]
        watch = page.watches.pop(number)
        watch.is_stopped = True
        page.pending.pop(watch, None)
        page.joining.discard(watch)
        self._joining.pop(watch, None)
        self._drop_result(watch)
        query = watch.query
        query.watches_count -= 1
        if query.newest is watch:
            query.newest = None
        if not query.watches_count:
            del self._queries[query.request]
        if not page.watches:
            del self._pages[connection]
        self._advance(page)

    def confirm(self, connection: Any) -> int:
        """Return the newest index at which a page's delivered answers are valid, or -1 while it
        lacks one. No later delivery is older."""
        page = self._pages[connection]
        if page.joining or any(watch.delivered is None for watch in page.pending):
            return -1
        if page.has_news:  # The page's results are no longer those that it was sent.
            return page.index
        index = self._common_index(page)
        if index is None:
            self._disagreeing.update(dict.fromkeys(page.suspected_results()))
        else:
            page.index = index
        return page.index

    def offer_again(self) -> None:
        """Repeat the deliveries that were not accepted."""
        for page in self._pages.values():
            self._advance(page)

    def _common_index(self, page: Page) -> int | None:
        """Return the newest index at which all results of a page are valid, if there is one."""
        results = [watch.result for watch in page.watches.values() if watch.result is not None]
        if not results:
            return None
        # Each result is valid over a range of indexes. Intersect the ranges, and never go back
        # behind the page's last index.
        first = max(page.index, *(result.index for result in results))
        last = min(map(self.results.valid_through, results))
        return last if first <= last else None

    def _advance(self, page: Page) -> None:
        """Deliver a page's answers if they agree, and decide what it waits for next."""
        if page.running_count:
            return
        if page.has_news:
            self._try_delivery(page)
        if page.pending and (suspected := page.suspected_results()):
            # A delivery needs all results to be valid at one index, so the suspected ones join the
            # next round. `_outdate` calls this method again, which then finds none.
            self._outdate(suspected)
            return
        self._held.pop(page, None)
        if not all(watch.is_current for watch in page.pending):
            self._stale[page] = max(watch.due_s for watch in page.pending)
            return
        self._stale.pop(page, None)
        if page.pending:
            self._held[page] = None

    def _try_delivery(self, page: Page) -> None:
        """Send a page its changed answers, provided that all of its results are valid at one
        index."""
        index = self._common_index(page)
        if index is None:
            return
        changed = {
            watch.number: watch.outcome
            for watch in page.pending
            if watch.outcome is not None and watch.outcome != watch.delivered
        }
        if changed and not self.deliver(page.connection, changed, index):
            return
        for watch in page.pending:
            watch.delivered = watch.outcome
        page.pending = {watch: None for watch in page.pending if not watch.is_current}
        page.has_news = False
        page.index = index

    def _set_result(self, watch: Watch, result: Result, outcome: Outcome) -> None:
        self._drop_result(watch)
        if result not in self._users:
            self._users[result] = {}
            self._kept_bytes += result.size_bytes
            self.results.add(result)
        self._users[result][watch] = None
        watch.result = result
        watch.outcome = outcome
        watch.page.has_news = True

    def _drop_result(self, watch: Watch) -> None:
        result = watch.result
        if result is None:
            return
        watch.result = None
        del self._users[result][watch]
        if not self._users[result]:
            del self._users[result]
            self._kept_bytes -= result.size_bytes
            self.results.outdate(result)
            self._rechecks.forget(result)

    # Changes

    def changed(self, index: int, changes: Changes | None) -> None:
        """Apply the changes between `results.index` and `index`; None if they are unknown."""
        self._rerun(self.results.changed(index, changes), self._held)

    def restart(self) -> None:
        """Rerun all, on a new connection or with a new build."""
        self._is_tracking = True
        self._in_flight.clear()
        self._rechecks.in_flight.clear()
        for page in self._pages.values():
            page.running_count = 0
        self._rerun(self.results.outdate_all(), self._pages.values())

    def _outdate(self, results: Iterable[Result]) -> None:
        """Give the pages of these results a round, with all of their suspected results in it."""
        outdated = [result for result in results if result in self._users]  # Others are dropped.
        for result in outdated:
            self.results.outdate(result)
        for result in outdated:  # The list grows during the loop.
            for watch in self._users[result]:
                for suspected in watch.page.suspected_results():
                    self.results.outdate(suspected)
                    outdated.append(suspected)
        self._rerun(outdated)

    def _rerun(self, outdated: list[Result], other_pages: Iterable[Page] = ()) -> None:
        """Put the watches of these outdated results into their pages' next rounds, and advance
        those pages and `other_pages`."""
        pages = dict.fromkeys(other_pages)
        for result in outdated:
            for watch in self._users[result]:
                watch.page.pending[watch] = None
                pages[watch.page] = None
        for page in pages:
            self._advance(page)

    # Rounds

    def run_due(self, now_s: float) -> None:
        """Start the rounds that are due."""
        if now_s - self._ticked_s >= CLOCK_S:
            self._ticked_s = now_s
            self._rerun(self.results.expire(now_s))
        if self._disagreeing:
            self._outdate(self._disagreeing)
            self._disagreeing.clear()
        rechecks = self._rechecks.in_flight
        in_flight_count = len(self._in_flight) + len(rechecks)
        room = min(IN_FLIGHT_MAX - in_flight_count, self._rate.available(now_s))
        if room < IN_FLIGHT_MAX // 2:
            return  # Wait for more room, since pages that start one by one would share no runs.
        running_ids = [run.request.message_id for run in self._in_flight.values()]
        running_ids += [recheck.message_id for recheck in rechecks.values()]
        if sum(self._costs.of_each(running_ids)) > BATCH_S_MAX / 2:
            return  # The leader still has enough to do from earlier batches.
        # Each call sends one batch, of either rounds or rechecks. They take turns in going first,
        # so that neither starves the other.
        self._rechecks_go_first = not self._rechecks_go_first
        if self._rechecks_go_first and self._send_rechecks(room, now_s):
            return
        runs = self._start_rounds(room, now_s)
        if runs:
            self._begin_batch(len(runs), now_s)
            self.send(b"".join(map(self._start, runs)))
        else:
            self._send_rechecks(room, now_s)

    def _begin_batch(self, count: int, now_s: float) -> None:
        self._rate.borrow(count, now_s)
        self._last_number += 1  # The gap in the numbers tells LiveCosts that a batch begins.

    def _send_rechecks(self, room: int, now_s: float) -> bool:
        """Send a batch of the rechecks that are due, and return whether there were any."""
        due = self._rechecks.take_due(room, BATCH_S_MAX, now_s)
        if due:
            self._begin_batch(len(due), now_s)
            self.send(self._rechecks.start(due, self._last_number + 1, _interval_after(now_s)))
            self._last_number += len(due)
        return bool(due)

    def _start_rounds(self, room: float, now_s: float) -> list[Run]:
        """Fill a batch with the pages that have waited longest, and return its runs.

        The first page is taken whatever it costs, since a round cannot be split. Further pages are
        taken until they have added BATCH_S_MAX, and after that only if they need no new run.
        """
        runs = Runs(self._is_tracking, self.frame_bytes_max, self._costs)
        started: list[Page] = []
        cost_s_max = math.inf
        for page, due_s in self._stale.items():
            if len(runs.all) >= room:
                break
            if due_s <= now_s and (runs.cost_s < cost_s_max or runs.covers(page)):
                for watch in page.start_round():
                    runs.add(watch)
                if not started:
                    cost_s_max = runs.cost_s + BATCH_S_MAX
                started.append(page)
        for page in started:
            del self._stale[page]
        return runs.all

    def _start(self, run: Run) -> bytes:
        """Number a run, and return its frame."""
        self._last_number += 1
        number = self._last_number
        self._in_flight[number] = run
        stamp = self.stamp_of(run.request.message_id)
        if not run.is_tracked:
            id, version, key, body, caller = run.request
            return frames.query(
                id, self.session, number, key, body, version, caller.encode(), stamp
            )
        # The first caller is in `run.request`.
        _, *other_callers = (query.request.caller for query in run.watches)
        track = TrackQuery(
            *run.request,
            with_details=True,
            with_ranges=True,
            other_callers=(*other_callers,),
            stamp=stamp,
        )
        version = message_version(TrackQuery)
        run.frame = frames.query(SYSTEM, self.session, number, NO_KEY, encode_body(track), version)
        return run.frame

    def take_unchanged(
        self, received: list[tuple[int, bytes]], now_s: float
    ) -> list[tuple[int, bytes]]:
        """Handle the unchanged answers among the cluster's frames, and return the other frames."""
        return self._rechecks.confirm(received, now_s)

    def take(self, frame: frames.Frame, now_s: float) -> None:
        """Handle an answer or a refusal that `take_unchanged` has left. A watch that remains
        unanswered joins the next round."""
        assert isinstance(frame, (frames.Answer, frames.Refused))
        if recheck := self._rechecks.in_flight.pop(frame.request, None):
            if isinstance(frame, frames.Answer):
                self._costs.answered([recheck.message_id], frame.request, frame.request, now_s)
            # The recheck has not confirmed its result, or `take_unchanged` would have taken it.
            if recheck.result.is_suspected:
                self._outdate([recheck.result])
            return
        run = self._in_flight.pop(frame.request, None)
        if run is None:  # It was sent before a restart.
            return
        watches = [watch for of_caller in run.watches.values() for watch in of_caller]
        if isinstance(frame, frames.Refused):
            for watch in watches:
                watch.due_s = now_s + RETRY_S
                watch.page.was_refused = True
        # The cluster does not offer tracking. The watches stay pending, and run as plain queries.
        elif run.is_tracked and frame.status in (Status.UNKNOWN_MESSAGE, Status.FORBIDDEN):
            self._is_tracking = False
        else:
            self._costs.answered([run.request.message_id], frame.request, frame.request, now_s)
            self._take_answer(run, frame, now_s)
        for watch in watches:
            watch.page.running_count -= 1
            self._advance(watch.page)

    def _take_answer(self, run: Run, answer: frames.Answer, now_s: float) -> None:
        """Make a result from a run's answer, give it to the run's watches, and decide when each may
        run again."""
        tracked = system_reply(TrackQuery, answer) if run.is_tracked else None
        # A tracked answer wraps the query's own outcome. Any other answer is that outcome itself.
        direct = Outcome(answer.status, answer.message_id, answer.version, answer.body)
        shared = self.convert(direct if tracked is None else tracked.outcome)
        outcomes = _outcomes(run, shared, tracked)
        size_bytes = len(shared.body)
        result = Result(answer.index, Reads.of(tracked), size_bytes)
        reads_time = tracked is not None and tracked.reads_time
        # A guard that could not decide yet refuses a caller for the time being. No change of the
        # state reports when it can decide, so such a result has to expire by time.
        awaits_verdict = any(map(lacks_verdict, outcomes.values()))
        if not run.is_tracked or reads_time or awaits_verdict:
            result.expires_s = now_s
        if not self._has_room(run, size_bytes):
            result = Result(answer.index, Reads(), len(NO_ROOM), now_s + NO_ROOM_RETRY_S)
            outcomes = dict.fromkeys(outcomes, Outcome(TOO_MANY_REQUESTS, 0, 0, NO_ROOM))
        for query in run.watches:
            query.is_personal = tracked is None or not tracked.is_shared
        # Rechecks are for small, tracked answers that do not expire, and that told no page anything
        # new.
        is_small = len(answer.body) < BYTES_PER_REQUEST
        is_lasting = tracked is not None and result.expires_s is None
        may_recheck = is_small and is_lasting and _has_no_news(run, outcomes)
        for query, outcome in outcomes.items():
            watches = run.watches[query]
            due_s = self._next_run_s(watches[0].page, len(outcome.body), now_s)
            for watch in watches:
                if not watch.is_stopped:
                    self._set_result(watch, result, outcome)
                    watch.due_s = due_s
                    query.newest = watch
        if may_recheck and result in self._users:
            due_s = _interval_after(now_s)
            self._rechecks.allow(result, run.request.message_id, run.frame, answer.body, due_s)

    def _has_room(self, run: Run, size_bytes: int) -> bool:
        """Return whether an answer of this size can be kept, once the results that it replaces are
        freed."""
        if size_bytes < BYTES_PER_REQUEST:
            return True
        replaced = {watch.result for watches in run.watches.values() for watch in watches}
        freed_bytes = sum(result.size_bytes for result in replaced if result is not None)
        return self._kept_bytes - freed_bytes + size_bytes <= KEPT_BYTES_MAX

    def _next_run_s(self, page: Page, size_bytes: int, now_s: float) -> float:
        """Charge for an answer, and return when its query may run again. That is the start of an
        interval, so that pages which watch the same query become due together."""
        paid_s = now_s
        if size_bytes >= BYTES_PER_REQUEST:
            paid_s += self.charge(page.connection, size_bytes)
        interval_s = INTERVAL_S
        while size_bytes > interval_s * BYTES_PER_S_MAX:
            interval_s *= 2
        return _interval_after(paid_s, interval_s)


def _interval_after(time_s: float, interval_s: float = INTERVAL_S) -> float:
    """Return the start of the next interval."""
    return (math.floor(time_s / interval_s) + 1) * interval_s


def _has_no_news(run: Run, outcomes: dict[LiveQuery, Outcome]) -> bool:
    """Return whether every page of a run has been sent its outcome before."""
    return all(
        query in outcomes and watch.delivered == outcomes[query]
        for query, watches in run.watches.items()
        for watch in watches
    )


def _outcomes(run: Run, shared: Outcome, tracked: Tracked | None) -> dict[LiveQuery, Outcome]:
    """Return the outcome for each caller of a run whom the answer is for."""
    if tracked is None:
        if len(run.watches) > 1:
            return {}  # The run has failed as a whole, perhaps because of one caller.
        return dict.fromkeys(run.watches, shared)
    refusals = dict(tracked.refusals)
    outcomes: dict[LiveQuery, Outcome] = {}
    admitted: list[LiveQuery] = []
    for query in run.watches:
        if query.request.caller in refusals:
            outcomes[query] = refusals[query.request.caller]
        else:
            admitted.append(query)
    # An answer that cannot be shared is the first admitted caller's. The others run again.
    answered = admitted if tracked.is_shared else admitted[:1]
    return outcomes | dict.fromkeys(answered, shared)
