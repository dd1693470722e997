"""Makes a job from the arguments of `context.for_each`. It joins the state when its command commits."""
# It is a part of the context:
# pyright: reportPrivateUsage=false

import sys
from itertools import chain
from typing import TYPE_CHECKING, Any

from ... import _native
from ...errors import ContextMisuse, LimitExceeded, Rejected
from ...indexes.lookups import Lookup
from ...limit_warnings import JOBS_REMEDY, near_limit
from ...limits import JOBS_MAX
from ...machine_state.jobs import MISSES_SHOWN, RUN_KEYS, Miss, StoredCall, StoredJob, runs_of
from ...machine_state.state import State
from ...message import as_inherited
from ...protocol.failure import Undecodable
from ...schema.routes import NO_KEY, Route
from ...table import Table

if TYPE_CHECKING:
    from ..transaction_context import TransactionContext

UNEXAMINED = "it was quarantined, so the filters could not be applied and no retry visits it"


def new_job(
    context: "TransactionContext", command: object, filters: dict[str, Any], then: object
) -> StoredJob:
    """Raises if the job could never run."""
    commands = _for_each_class(context, command)
    routes = [_route_of(context, each, "its command") for each in commands]
    actor = routes[0].actor
    if actor.is_keyless:
        raise ContextMisuse(f"for_each: {routes[0].method.name} is a function, and has no actors")
    if filters and not issubclass(actor.cls, _native.ActorBase):
        raise ContextMisuse(f"for_each: filters need a subclass of Actor, not {actor.name}")
    running = len(context._state.jobs.running)
    if running >= JOBS_MAX:
        raise Rejected(f"{JOBS_MAX} jobs are running: try again later, or {JOBS_REMEDY}")
    if running > JOBS_MAX // 2:
        near_limit("running jobs in all", running, JOBS_MAX, JOBS_REMEDY)
    call, *others = (_stored(context, *pair) for pair in zip(routes, commands, strict=True))
    final, final_key = _final_call(context, then)
    try:
        matches = [_matching(context._own_lookup(route.actor.cls), filters) for route in routes]
    except ContextMisuse as error:
        if not str(error).startswith("find: "):
            raise
        raise ContextMisuse(f"for_each: {str(error).removeprefix('find: ')}") from None
    id = context._state.timers.reserve(context.position)
    job = StoredJob(id, context.time_ns, call, final, final_key, 0, [], others=others)
    for number, (total, runs) in enumerate(matches):
        job.total += total
        job.waiting += map(job.mark(number).__add__, runs)
    if filters:
        _count_quarantined(job, context._state)
    return job


def _for_each_class(context: "TransactionContext", command: object) -> list[object]:
    """A base that the App does not list stands for its subclasses, as it does in `find`."""
    owner, _ = getattr(command, "__method__", (None, ""))
    subclasses = context._subclasses(owner) if isinstance(owner, type) else []
    subclasses.sort(key=lambda cls: context._app.actor_type(cls).id)
    return [as_inherited(command, cls) for cls in subclasses] or [command]


def _count_quarantined(job: StoredJob, state: State) -> None:
    """Replicas may disagree about whether they match, so each of them counts as failed."""
    numbers = {call.actor_type: number for number, call in enumerate(job.commands)}
    actors = sorted(actor for actor in state.quarantined if actor[0] in numbers)
    job.failed = job.unexamined = len(actors)
    job.total += len(actors)
    job.misses = [Miss(key, UNEXAMINED, numbers[id]) for id, key in actors[:MISSES_SHOWN]]


def _route_of(context: "TransactionContext", message: object, role: str) -> Route:
    route = context._app._routes.get(type(message))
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


def _final_call(context: "TransactionContext", then: object) -> tuple[StoredCall | None, bytes]:
    if then is None:
        return None, NO_KEY
    assert context._actor is not None
    then = as_inherited(then, context._actor.cls)
    route = _route_of(context, then, "`then`")
    if route.actor is not context._actor and not route.actor.is_keyless:
        raise ContextMisuse(
            f"for_each: `then` is {route.method.name}; give a method of the actor that starts the "
            "job, or a function"
        )
    return _stored(context, route, then), NO_KEY if route.actor.is_keyless else context._key


def _stored(context: "TransactionContext", route: Route, message: object) -> StoredCall:
    context._check_constraints(message)
    body = context._encode(message)
    try:
        route.decode(body)
    except MemoryError:
        raise
    except Exception as error:
        raise Undecodable(f"{route.method.name} was sent with a wrong value: {error}") from error
    return StoredCall(route.actor.id, route.message_id, route.versions.current, body)


def _matching(lookup: Lookup, filters: dict[str, Any]) -> tuple[int, list[bytes]]:
    """How many actors match, and their keys. If the table or an index has exactly those, no actor
    is examined, and so their number has no limit."""
    actor, conditions = lookup.actor, lookup._conditions(filters)
    if not conditions:
        instances = lookup.state.actors[actor.id]
        return len(instances), runs_of(instances)
    if path := next((path for path in lookup._paths(conditions) if path.is_exact), None):
        parts = (path.index.key_runs(start, end, RUN_KEYS) for _, start, end in path.ranges)
        return path.count(sys.maxsize), [*chain.from_iterable(parts)]
    try:
        found = lookup.find(filters, None, None, None)
    except LimitExceeded:
        raise LimitExceeded(
            f"for_each would examine more than {lookup.scan_max:,} actors of {actor.name}: declare "
            "an index of exactly these fields, or leave a condition out and test it in the command"
        ) from None
    return len(found), runs_of(Table((actor.encode_key(each.key), None) for each in found))
