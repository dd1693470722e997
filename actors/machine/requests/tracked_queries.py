"""Runs a live query for a web server, and reports what its answer depends on.

Guarantees: the guard is checked for every caller. The body runs once, as the first caller who is
admitted, and its answer is marked as shared only if it has not read who is calling. None of this is
replicated state.
"""

from collections.abc import Generator
from contextlib import contextmanager
from functools import cache
from typing import Any

from attrs import define, field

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


@define(eq=False)
class TrackedQueries:
    """An instance lives for one request."""

    app: App
    state: State
    executor: Executor
    _reads: set[tuple[int, bytes | None]] = field(factory=set[tuple[int, bytes | None]], init=False)
    """The type and the key of each actor that was looked for. The key None stands for all."""
    _ranges: list[ReadRange] = field(factory=list[ReadRange], init=False)

    def track(self, request: TrackQuery) -> Tracked:
        """Answer a query for all of its callers."""
        callers = [request.caller, *request.other_callers]
        with self._recording(request) as noted:
            named = self._named_at_once(request, callers, noted)
            refusals = {
                caller: self._outcome(request, refusal)
                for caller in callers
                if caller not in named and (refusal := self._refusal(request, caller))
            }
            admitted = [caller for caller in callers if caller not in refusals]
            noted.has_read_caller = False  # A guard may read it, and then runs for each caller.
            if admitted:
                outcome = self._outcome(request, self._run_body(request, admitted[0]))
            else:
                outcome = refusals[request.caller]
        types = {id for id, _ in self._reads} | {each.actor_type for each in self._ranges}
        whole_types = self._whole_types(types)
        actors = [
            actor_hash(id, key)
            for id, key in self._reads
            if key is not None and id not in whole_types
        ]
        ranges = [self._follow(each) for each in self._ranges if each.actor_type not in whole_types]
        return Tracked(
            outcome=outcome,
            actors=actors,
            actor_types=[*types - whole_types],
            whole_types=[*whole_types],
            reads_time=noted.has_read_time,
            ranges=tuple(ranges),
            refusals=tuple(refusals.items()),
            is_shared=not noted.has_read_caller,
        )

    @contextmanager
    def _recording(self, request: TrackQuery) -> Generator[Any]:
        """Record what the block reads. Yields the class that notes reads of the context."""
        executor = self.executor
        original = type(executor.context)
        noting = _noting_reads(original)
        noting.has_read_time = False
        executor.context.__class__ = noting
        executor.observe(self._reads, executor.change_log.changed)
        if request.with_ranges:
            executor.observe_ranges(self._ranges)
        try:
            yield noting
        finally:
            executor.observe_ranges(None)
            executor.observe(None, executor.change_log.changed)
            executor.context.__class__ = original
        route = self.app.queries.get(request.message_id)
        if route is not None and route.actor.is_keyless:
            # It has no state, but every function touches it.
            self._reads.discard((route.actor.id, request.key))
        elif route is not None:
            self._reads.add((route.actor.id, request.key))

    def _named_at_once(self, request: TrackQuery, callers: list[str], noted: Any) -> set[str]:
        """Return the callers whom one run of the guard admits, unless it depends on who calls."""
        id = request.message_id
        if len(callers) == 1 or not self._is_guarded(id):
            return set()
        noted.has_read_caller = False
        named = named_callers(self.executor, id, request.key, callers)
        return set() if noted.has_read_caller else named

    def _is_guarded(self, id: int) -> bool:
        return id in self.app.queries and id in self.executor.guarded

    def _refusal(self, request: TrackQuery, caller: str) -> Answer | None:
        id = request.message_id
        if id == SYSTEM:
            answer = verdict(self.app, self.executor, request.body, caller, self._reads)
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
        if status == Status.REJECTED and not request.with_details:
            body = without_details(body)
        return Outcome(int(status), id, self.app.versions.get(id, 0), body)

    def _whole_types(self, types: set[int]) -> set[int]:
        """Return the types of which any actor may affect the answer."""
        if len(self._reads) >= OBSERVED_MAX - 1:  # The set was full, perhaps with a keyless actor.
            return {*self.app.actor_types}
        if len(self._reads) + len(self._ranges) > READS_MAX:
            return types
        return {id for id, key in self._reads if key is None}

    def _follow(self, read: ReadRange) -> IndexRange:
        """Have the changes of a range's index recorded from now on."""
        assert self.executor.indexes is not None
        index = self.executor.indexes[read.actor_type][read.index_name]
        number = self.executor.change_log.follow(read.actor_type, read.index_name, index)
        return number, read.start, read.end


@cache
def _noting_reads(cls: type[Context]) -> Any:
    """Make a subclass that notes reads of the time and the caller, so that commands need not."""

    def noting(name: str, flag: str) -> property:
        descriptor = getattr(cls, name)

        def read(context: Context) -> object:
            setattr(type(context), flag, True)
            return descriptor.__get__(context)

        return property(read)

    members = {
        "__slots__": (),
        "time_ns": noting("time_ns", "has_read_time"),
        "caller": noting("caller", "has_read_caller"),
    }
    return type(cls.__name__, (cls,), members)
