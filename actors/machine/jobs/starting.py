"""Makes a job from the arguments of `context.for_each`. It joins the state when its command
commits.

    context.for_each(Bet.pay(winner), market=self.key, then=Market.settled())

A *job* sends one command to each actor that matches its filters, which is called a *visit*. Its
*final method*, `then`, runs after the last visit. `JobStarter.new_job` is the way in, and most of
the rest refuses a job that could not do what its author means.

A *backfill* is a job that a migration has started, directly or through another backfill. A *debt*
is a job that has ended with work undone. A job keeps its actors' keys in *runs*, which are encoded
groups of keys.

The *rules* are the flags of the active cluster version. An old log must replay as it first ran, so
a check behind `rules.x` is left out under the versions from before that check existed.
"""

import sys
from collections.abc import Callable, Iterable
from types import NoneType
from typing import Any

from attrs import define

from ... import _native
from ...app import App
from ...checks.notices.limit_warnings import DEBTS_REMEDY, JOBS_REMEDY, near_limit
from ...codec.records import field_names
from ...context import NoFinalMethod
from ...errors import ContextMisuse, LimitExceeded, Rejected
from ...indexes.lookups import Lookup
from ...limits import DEBTS_MAX, JOBS_MAX
from ...machine_state import timer_causes
from ...machine_state.jobs import MISSES_SHOWN, RUN_KEYS, Miss, StoredCall, StoredJob, runs_of
from ...machine_state.state import State
from ...machine_state.timers import Timer
from ...message import as_inherited
from ...protocol import wordings
from ...protocol.error_texts import problem_of_lookup
from ...protocol.failure import Undecodable
from ...protocol.rules import Rules
from ...schema.routes import NO_KEY, ActorType, Route
from ...table import Table
from . import timer_jobs


@define(eq=False, kw_only=True)
class JobStarter:
    """What `for_each` needs to know about the handler that calls it."""

    app: App
    state: State
    rules: Rules
    running_message_id: int
    running_job: StoredJob | None
    """The job of which the handler is a visit or the final method, if any."""
    running_timer: Timer | None
    outputs: Iterable[object]
    """What the running command has put out so far."""
    position: tuple[int, int]
    time_ns: int
    actor: ActorType
    key: bytes
    subclasses_of: Callable[[type], list[type]]
    """Returns the App's classes that a base stands for, or none if the App lists the base itself."""
    lookup_of: Callable[[type], Lookup]
    encode: Callable[[object], bytes]
    """Encodes a message, and raises if it breaks a constraint or is too large."""
    cause_of: Callable[[int], bytes]
    """Returns the `cause` of the next job whose command has this message id."""

    def new_job(self, command: object, filters: dict[str, Any], then: object) -> StoredJob:
        """Return the job for these arguments, or raise if it could never run.

        It checks the arguments, finds the keys of all actors that match at this moment, and then
        records where the job comes from. A job on a base class has one command for each subclass.
        """
        commands = self._command_per_class(command)
        routes = [self._route_of(each, "its command") for each in commands]
        _check_has_actors(routes[0], filters)
        self._check_room()
        calls = [
            self._stored_call(route, each) for route, each in zip(routes, commands, strict=True)
        ]
        final_call, final_key = self._final_call(then)
        matches = [self._matching_keys(route.actor, filters) for route in routes]

        job = StoredJob(
            id=self.state.timers.reserve(self.position, self.rules),
            started_ns=self.time_ns,
            command=calls[0],
            others=calls[1:],
            then=final_call,
            then_key=final_key,
            total=0,
            waiting=[],
        )
        # Each run of keys begins with a mark that says which of the commands is for those actors.
        for command_number, (count, runs) in enumerate(matches):
            job.total += count
            job.waiting += [job.mark(command_number) + run for run in runs]
        if filters:
            self._check_overtakes_no_backfill()
            _count_quarantined(job, self.state, self.rules)
        if self.rules.jobs_accounted:
            job.cause = self.cause_of(job.command.message_id)
            self._mark_if_backfill(job)
        if self.rules.jobs_follow_runs:
            self._mark_run(job)
        return job

    def _check_overtakes_no_backfill(self) -> None:
        """Refuse a backfill whose filters would be applied before an earlier backfill of the same
        migration has run.

        Backfills run one after the other, but a job's filters are applied when it is started. So
        they would see the actors as they were before the earlier backfill. Between different
        migrations, a release is refused for this (releases/judging/migration_rules.py). Within one
        migration, it shows only here.
        """
        if not self.rules.lost_work_noticed or self.running_job is not None:
            return
        jobs = (each for each in self.outputs if type(each) is StoredJob)
        if any(job.migration_id == self.running_message_id and job.total for job in jobs):
            raise ContextMisuse(
                "for_each would apply its filters before this migration's earlier backfill has run: "
                "leave them out and test them in the command. If they do not depend on that "
                "backfill, move this one to a migration of its own, with `overtakes=`"
            )

    def _mark_run(self, job: StoredJob) -> None:
        """Record which firing of a timer or a schedule the job belongs to. A job that another job
        starts inherits it. Such a firing is called a *run* too, and is unrelated to a run of
        keys."""
        if timer := self.running_timer:
            job.schedule = timer_jobs.schedule_of(timer)
            job.run_ns = timer_causes.due_ns_of(timer)
            job.utc_offset_s = timer_causes.cause_of(timer).utc_offset_s
        elif parent := self.running_job:
            job.schedule = parent.schedule
            job.run_ns = parent.run_ns
            job.utc_offset_s = parent.utc_offset_s

    def _mark_if_backfill(self, job: StoredJob) -> None:
        """Record the migration that the job belongs to, if a migration or another backfill starts
        it."""
        migration_ids = [route.message_id for route in self.app.migrations.values()]
        parent = self.running_job
        if self.running_message_id in migration_ids:
            job.migration_id = self.running_message_id
        elif parent is not None and parent.migration_id:
            job.migration_id = parent.migration_id
            job.ancestor_id = parent.backfill_rank

    def _command_per_class(self, command: object) -> list[object]:
        """Return one command for each class that the job visits. A base that the App does not list
        stands for its subclasses, as it does in `find`."""
        # The message of a method has `__method__`, which begins with the class that it was called
        # on.
        owner, _ = getattr(command, "__method__", (None, ""))
        if not isinstance(owner, type):
            return [command]
        subclasses = self.subclasses_of(owner)
        if not subclasses:
            return [command]
        subclasses.sort(key=lambda cls: self.app.actor_type(cls).id)
        return [as_inherited(command, cls) for cls in subclasses]

    def _route_of(self, message: object, role: str) -> Route:
        """Return the route of a job's command or final method, or raise if a job cannot call it.
        `role` names the argument in the error."""
        try:
            route = self.app.route_for(type(message))
        except TypeError:
            route = None
        if message is None and self.rules.lost_work_noticed:
            raise ContextMisuse(
                f"for_each: {role} is None, as a method returns if it is called on an actor; call it "
                f"on its class, as in {self.actor.name}.finish(), or leave `then` out"
            )
        if route is None or route.method.kind == "query":
            name = getattr(message, "__qualname__", type(message).__qualname__)
            raise ContextMisuse(
                f"for_each: {role} is {name}; call a @command or a @timer method on its class, as in "
                "Bet.pay(winner), and list that class in the App"
            )
        if route.method.creates:
            raise ContextMisuse(
                f"for_each: {route.method.name} creates its actor, which exists already"
            )
        return route

    def _check_room(self) -> None:
        """Raise if too many jobs are running, or too many debts are waiting."""
        if self.running_timer and self.rules.jobs_follow_runs:
            timer_jobs.check_room(self.state.jobs, self.running_timer)
        running = len(self.state.jobs.running)
        if running >= JOBS_MAX:
            raise Rejected(f"{JOBS_MAX} jobs are running: try again later, or {JOBS_REMEDY}")
        if running > JOBS_MAX // 2:
            near_limit("running jobs in all", running, JOBS_MAX, JOBS_REMEDY)
        check_debts(self.state, self.rules)

    def _final_call(self, then: object) -> tuple[StoredCall | None, bytes]:
        """Return the call of the final method, and the key of the actor that gets it."""
        # `then=None` means no final method, unless it comes from a mistake like
        # `then=self.finish()`. That runs the method at once and passes its result, None, which
        # `_route_of` refuses below.
        has_run = self.rules.lost_work_noticed and _native.has_just_called()
        if then is NoFinalMethod or (then is None and not has_run):
            return None, NO_KEY
        then = as_inherited(then, self.actor.cls)
        route = self._route_of(then, "`then`")
        if route.actor.is_keyless:
            return self._stored_call(route, then), NO_KEY
        if route.actor is not self.actor:
            raise ContextMisuse(
                f"for_each: `then` is {route.method.name}; give a method of the actor that starts the "
                "job, or a function"
            )
        call = self._stored_call(route, then)
        # If the handler has deleted its own actor, the final method has no actor to run on.
        is_deleted = self.key not in self.state.actors[self.actor.id]
        if is_deleted and self.rules.jobs_accounted:
            return None, NO_KEY
        return call, self.key

    def _stored_call(self, route: Route, message: object) -> StoredCall:
        """Encode a message for the job to keep, and check that it can be decoded again."""
        body = self.encode(message)
        try:
            route.decode(body)
        except MemoryError:
            raise
        except Exception as error:
            name = route.method.name
            raise Undecodable(f"{name} was sent with a wrong value: {error}") from error
        return StoredCall(route.actor.id, route.message_id, route.versions.current, body)

    def _matching_keys(self, actor: ActorType, filters: dict[str, Any]) -> tuple[int, list[bytes]]:
        """Check the filters, and return how many actors match them, and the runs of their keys. The
        lookup is that of `find`, so its errors are reworded for `for_each`."""
        if self.rules.jobs_accounted:
            _check_no_paging(actor, filters)
        if self.rules.lost_work_noticed:
            _check_none_can_match(actor, filters)
        try:
            return _look_up_keys(self.lookup_of(actor.cls), filters)
        except ContextMisuse as error:
            problem = problem_of_lookup(str(error))
            if problem is None:
                raise
            raise ContextMisuse(f"for_each: {problem}") from None


def check_debts(state: State, rules: Rules) -> None:
    """Refuse a new job while too many debts wait for an operator, since none may be forgotten."""
    debts = len(state.jobs.debts)
    if debts >= DEBTS_MAX and rules.jobs_accounted:
        raise Rejected(wordings.TOO_MANY_DEBTS.text(rules, debts=debts, remedy=DEBTS_REMEDY))
    if debts > DEBTS_MAX // 2:
        near_limit("jobs that have ended with work undone", debts, DEBTS_MAX, DEBTS_REMEDY)


def _check_no_paging(actor: ActorType, filters: dict[str, Any]) -> None:
    for name in "order_by", "limit", "after":
        if name in filters and name not in field_names(actor.cls):
            raise ContextMisuse(
                f"for_each takes only the filters of `find`, and no `{name}`: a job visits every "
                "actor that matches"
            )


def _check_none_can_match(actor: ActorType, filters: dict[str, Any]) -> None:
    """Refuse a filter for None on a field that is never None. Unlike an empty result of `find`, a
    job that visits nobody looks like a success."""
    for name, domain in actor.domains.items():
        is_never_none = NoneType not in domain.classes and None not in domain.choices
        if is_never_none and name in filters and filters[name] is None:
            raise ContextMisuse(
                f"for_each: {domain.where} is never None, so the job would visit nobody: pass a "
                "value, or leave the filter out"
            )


def _check_has_actors(route: Route, filters: dict[str, Any]) -> None:
    actor = route.actor
    if actor.is_keyless:
        raise ContextMisuse(f"for_each: {route.method.name} is a function, and has no actors")
    if filters and not issubclass(actor.cls, _native.ActorBase):
        raise ContextMisuse(f"for_each: filters need a subclass of Actor, not {actor.name}")


def _count_quarantined(job: StoredJob, state: State, rules: Rules) -> None:
    """Count each quarantined actor of the job's types as a failed visit. Such an actor is out of
    service and may differ between replicas, so they might disagree about whether it matches."""
    # The number of the job's command for each actor type.
    numbers = {call.actor_type: number for number, call in enumerate(job.commands)}
    actors = sorted((id, key) for id, key in state.quarantined if id in numbers)
    job.unexamined = len(actors)
    job.failed = len(actors)
    job.total += len(actors)
    reason = wordings.QUARANTINED_UNEXAMINED.text(rules)
    job.misses = [Miss(key, reason, numbers[id]) for id, key in actors[:MISSES_SHOWN]]
    if rules.jobs_accounted:
        job.unexamined_keys = [job.write_run(numbers[id], [key]) for id, key in actors]


def _look_up_keys(lookup: Lookup, filters: dict[str, Any]) -> tuple[int, list[bytes]]:
    """Return how many actors match, and the runs of their keys. If the table or an index has exactly
    those actors, none is examined, and so their number has no limit."""
    actor = lookup.actor
    if not filters:
        instances = lookup.state.actors[actor.id]
        return len(instances), runs_of(instances)
    if path := lookup.exact_path(filters):  # Ranges of an index have exactly these actors.
        runs: list[bytes] = []
        for _, start, end in path.ranges:
            runs += path.index.key_runs(start, end, RUN_KEYS)
        return path.count(sys.maxsize), runs
    try:
        found = lookup.find(filters, None, None, None)
    except LimitExceeded:
        raise LimitExceeded(
            f"for_each would examine more than {lookup.scan_max:,} actors of {actor.name}: declare "
            "an index of exactly these fields, or leave a condition out and test it in the command"
        ) from None
    return len(found), runs_of(Table((actor.encode_key(each.key), None) for each in found))
