"""Runs a live query for a web server, and reports what its answer depends on.

Guarantees: the guard is checked for every caller. The body runs once, as the first caller who is
admitted, and its answer is marked as shared only if it has not read who is calling. None of this is
replicated state.
"""

from functools import cache
from typing import Any

from attrs import define

from ...app import App
from ...context import Context
from ...indexes.tracked_lookups import ReadRange
from ...machine_state.state import State
from ...protocol.rejection import without_details
from ...protocol.slot_layout import Status
from ...system_messages.system_requests import SYSTEM
from ...system_messages.web_requests import IndexRange, Outcome, Tracked, TrackQuery, actor_hash
from ..execution import Answer, Executor
from ..recording.change_log import OBSERVED_MAX
from .access_verdicts import named_callers, verdict

READS_MAX = 2_048
"""A query that reads more actors and ranges depends on their whole types, since the web server keeps
each of them in memory."""


Refusals = dict[str, Outcome]


@define
class ContextReads:
    """What the running live query has asked of its context."""

    time_ns: bool = False
    caller: bool = False


@define(eq=False)
class TrackedQueries:
    """An instance lives for one request."""

    app: App
    state: State
    executor: Executor

    def track(self, request: TrackQuery) -> Tracked:
        """Answer a query for all of its callers."""
        executor, reads = self.executor, self.executor.live_reads
        original = type(executor.context)
        executor.context.__class__, has_read = _noting_reads(original)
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
        callers = [request.caller, *request.other_callers]
        named = self._named_at_once(request, callers, has_read) if request.other_callers else ()
        refusals: Refusals = {}
        for caller in callers:
            if caller not in named and (refusal := self._refusal(request, caller)):
                refusals[caller] = self._outcome(request, refusal)
        has_read.caller = False  # A guard may read it, and then runs for each caller.
        for caller in callers:
            if caller not in refusals:
                return self._outcome(request, self._run_body(request, caller)), refusals
        return refusals[request.caller], refusals

    def _note_own_actor(self, request: TrackQuery) -> None:
        route, actors = self.app.queries.get(request.message_id), self.executor.live_reads.actors
        if route is not None and route.actor.is_keyless:
            # It has no state, but every function touches it.
            actors.discard((route.actor.id, request.key))
        elif route is not None:
            actors.add((route.actor.id, request.key))

    def _report(self, outcome: Outcome, refusals: Refusals, has_read: ContextReads) -> Tracked:
        reads = self.executor.live_reads
        types = {read[0] for read in (*reads.actors, *reads.ranges)}
        whole_types = self._whole_types(types)
        actors = [
            actor_hash(id, key)
            for id, key in reads.actors
            if key is not None and id not in whole_types
        ]
        ranges = [self._follow(read) for read in reads.ranges if read[0] not in whole_types]
        return Tracked(
            outcome,
            actors,
            [*types - whole_types],
            [*whole_types],
            has_read.time_ns,
            tuple(ranges),
            tuple(refusals.items()),
            not has_read.caller,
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
        id = request.message_id
        if id == SYSTEM:
            actors = self.executor.live_reads.actors
            answer = verdict(self.app, self.executor, request.body, caller, actors)
            return None if answer[0] == Status.OK else answer
        if not self._is_guarded(id):
            return None
        query = id, request.version, request.key, request.body, caller
        in_c = self.executor.command_loop.admit_enclosed(*query)
        if in_c is True:
            return None
        return in_c or self.executor.check_query_access(id, request.key, caller)

    def _run_body(self, request: TrackQuery, caller: str) -> Answer:
        id = request.message_id
        if id == SYSTEM:
            return Status.OK, 0, b""
        query = id, request.version, request.key, request.body, caller
        in_c = self.executor.command_loop.answer_admitted(*query)
        return in_c or self.executor.run_query(*query, is_admitted=True)

    def _outcome(self, request: TrackQuery, answer: Answer) -> Outcome:
        status, id, body = answer
        if not request.with_details and status == Status.REJECTED:
            body = without_details(body)
        return Outcome(int(status), id, self.app.versions.get(id, 0), body)

    def _whole_types(self, types: set[int]) -> set[int]:
        """Return the types of which any actor may affect the answer."""
        reads = self.executor.live_reads
        if len(reads.actors) >= OBSERVED_MAX - 1:  # The set was full, perhaps with a keyless actor.
            return {*self.app.actor_types}
        if len(reads.actors) + len(reads.ranges) > READS_MAX:
            return types
        return {id for id, key in reads.actors if key is None}

    def _follow(self, read: ReadRange) -> IndexRange:
        """Have the changes of a range's index recorded from now on."""
        assert self.executor.indexes is not None
        actor_type, name, start, end = read
        index = self.executor.indexes[actor_type][name]
        return self.executor.change_log.follow(actor_type, name, index), start, end


@cache
def _noting_reads(cls: type[Context]) -> tuple[Any, ContextReads]:
    """Make a subclass that notes reads of the time and the caller, so that commands need not. The
    notes are kept apart, since each write to a class empties the interpreter's caches for it."""
    has_read = ContextReads()

    def noting(name: str) -> property:
        descriptor = getattr(cls, name)

        def read(context: Context) -> object:
            setattr(has_read, name, True)
            return descriptor.__get__(context)

        return property(read)

    members = {"__slots__": (), "time_ns": noting("time_ns"), "caller": noting("caller")}
    return type(cls.__name__, (cls,), members), has_read
