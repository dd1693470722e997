"""Runs a live query for a web server, and reports what its answer depends on.

A *live query* is one that a web server runs again for its pages whenever the answer may have
changed. Several callers may share one run.

Guarantees: the guard is checked for every caller. The body runs once, as the first caller who is
admitted, and its answer is marked as shared only if it has not read who is calling. None of this is
replicated state. live_queries.c does the same for one caller who is admitted.

The *guard* is the query's `allow=`, and the *body* is the query's own method. A request with the
message id SYSTEM has no method to run: it only asks whether its callers have access to an actor.
"""

from attrs import define

from ...app import App
from ...machine_state.state import State
from ...protocol.rejection import without_details
from ...protocol.slot_layout import Status
from ...system_messages.system_requests import SYSTEM
from ...system_messages.web_requests import Outcome, Tracked, TrackQuery, actor_hash
from ..answers import Answer
from ..execution import Executor
from ..recording.read_log import ContextReads, noting_reads
from ..withdrawn_methods import WITHDRAWN, is_withdrawn
from .access_verdicts import named_callers, verdict

Refusals = dict[str, Outcome]
"""The answer for each caller who is refused."""


@define(eq=False)
class TrackedQueries:
    """Runs one live query. An instance lives for one request."""

    app: App
    state: State
    executor: Executor

    def track(self, request: TrackQuery) -> Tracked:
        """Answer a query for all of its callers.

        While the query runs, the context has a subclass that notes in `has_read` whether the time
        or the caller was read. The executor records the actors and the ranges of indexes that are
        read.
        """
        executor, reads = self.executor, self.executor.live_reads
        executor.time_live_query(request.message_id, request.key, request.caller)
        original = type(executor.context)
        executor.context.__class__, has_read = noting_reads(original)
        has_read.time_ns = False
        executor.observe(reads.actors, executor.change_log.changed)
        executor.observe_ranges(request.with_ranges)
        try:
            outcome, refusals = self._run(request, has_read)
            self._note_own_actor(request)
            return self._report(outcome, refusals, has_read)
        finally:
            executor.observe_ranges(False)
            executor.observe(None, executor.change_log.changed)
            executor.context.__class__ = original
            reads.actors.clear()
            reads.ranges.clear()

    def _run(self, request: TrackQuery, has_read: ContextReads) -> tuple[Outcome, Refusals]:
        """Check the guard for each caller, and run the body once. Return the outcome, and the
        refusal of each caller who has no access. If all are refused, the outcome is the first
        caller's refusal."""
        callers = [request.caller, *request.other_callers]
        if is_withdrawn(self.app, self.state, request.message_id, request.stamp):
            outcome = self._outcome(request, (Status.UNKNOWN_MESSAGE, 0, WITHDRAWN))
            return outcome, dict.fromkeys(callers, outcome)
        # One run of the guard may admit many callers. Only the rest need a check of their own.
        named = self._named_at_once(request, callers, has_read) if request.other_callers else ()
        refusals: Refusals = {}
        for caller in callers:
            if caller not in named and (refusal := self._refusal(request, caller)):
                refusals[caller] = self._outcome(request, refusal)
        # A guard's read of the caller does not count, since guards run for each caller.
        has_read.caller = False
        for caller in callers:
            if caller not in refusals:
                return self._outcome(request, self._run_body(request, caller)), refusals
        return refusals[request.caller], refusals

    def _note_own_actor(self, request: TrackQuery) -> None:
        """Count the query's own actor among its reads, even if that actor is missing or has refused
        the caller."""
        route, actors = self.app.queries.get(request.message_id), self.executor.live_reads.actors
        if route is not None and route.actor.is_keyless:
            # The keyless actor has no state, but every function touches it.
            actors.discard((route.actor.id, request.key))
        elif route is not None:
            actors.add((route.actor.id, request.key))

    def _report(self, outcome: Outcome, refusals: Refusals, has_read: ContextReads) -> Tracked:
        """Add to an outcome what it depends on: single actors, ranges of indexes, and whole types.
        A *whole type* is one of which the query may have read any actor, so its actors and ranges
        need not be listed."""
        reads, log = self.executor.live_reads, self.executor.read_log
        whole_types = {*log.whole_types()}
        actors = [
            actor_hash(id, key)
            for id, key in reads.actors
            if key is not None and id not in whole_types
        ]
        # The first item of a range's read is its actor type.
        ranges = [log.follow(read) for read in reads.ranges if read[0] not in whole_types]
        return Tracked(
            outcome,
            actors,
            [*log.types() - whole_types],
            [*whole_types],
            reads_time=has_read.time_ns,
            ranges=tuple(ranges),
            refusals=tuple(refusals.items()),
            is_shared=not has_read.caller,
        )

    def _named_at_once(
        self, request: TrackQuery, callers: list[str], has_read: ContextReads
    ) -> set[str]:
        """Return the callers whom one run of the guard admits, unless it depends on who calls."""
        id = request.message_id
        if not self._is_guarded(id):
            return set()
        has_read.caller = False
        named = named_callers(self.executor, id, request.key, callers)
        return set() if has_read.caller else named

    def _is_guarded(self, id: int) -> bool:
        return id in self.app.queries and id in self.executor.guarded

    def _refusal(self, request: TrackQuery, caller: str) -> Answer | None:
        """Check the guard for one caller. Return the refusal, or None if the caller is admitted."""
        id = request.message_id
        if id == SYSTEM:
            actors = self.executor.live_reads.actors
            answer = verdict(self.app, self.executor, request.body, caller, actors)
            return None if answer[0] == Status.OK else answer
        if not self._is_guarded(id):
            return None
        query = id, request.version, request.key, request.body, caller
        # C cannot tell a guard's request for the time from a query's, so Python runs the guard
        # while the time is hidden from guards alone (access_verdicts.py).
        may_use_c = not self.executor.read_time.is_hidden_from_guards_only
        # The result is True for an admission, a refusal, or a false value if Python must decide.
        verdict_in_c = may_use_c and self.executor.command_loop.admit_enclosed(*query)
        if verdict_in_c is True:
            return None
        return verdict_in_c or self.executor.check_query_access(id, request.key, caller)

    def _run_body(self, request: TrackQuery, caller: str) -> Answer:
        id = request.message_id
        if id == SYSTEM:
            return Status.OK, 0, b""
        query = id, request.version, request.key, request.body, caller
        answer_in_c = self.executor.command_loop.answer_admitted(*query)
        return answer_in_c or self.executor.run_query(*query, is_admitted=True)

    def _outcome(self, request: TrackQuery, answer: Answer) -> Outcome:
        status, id, body = answer
        if not request.with_details and status == Status.REJECTED:
            body = without_details(body)
        return Outcome(int(status), id, self.app.versions.get(id, 0), body)
