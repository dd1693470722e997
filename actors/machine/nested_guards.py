"""Runs a method's guard for a call between actors.

A *guard* is the `allow=` of a method, which names the callers that may use it. It runs for each
nested query of a client's command or query, and any handler may ask for it with `guarded=True`. The
verdict is the one that a client would get in the present state. Whatever the guard writes is rolled
back.
"""

from collections.abc import Mapping
from functools import partial

from .. import _native
from ..access import USERS, Guard
from ..checks.notices.app_warnings import Listener
from ..checks.warnings.broken_guards import warn_if_broken
from ..clock.read_time import ReadTime
from ..errors import StrictViolation
from ..fields.required_fields import without_unset_fields
from ..schema.routes import ActorType, Route, decode_key

Instances = Mapping[bytes, object]


def admits(
    route: Route, instances: Instances, key: bytes, caller: str | None, read_time: ReadTime
) -> bool:
    """Whether the guard of a method admits the caller. Call it within a transaction."""
    guard, actor = route.guard, route.actor
    if guard is None:
        return True
    if not caller:
        return False
    if not guard.is_function:
        return guard.allow == USERS or caller == str(decode_key(actor.key, key))
    if read_time.must_judge:
        # `judge` hides the time, and comes back here.
        return read_time.judge(admits, route, instances, key, caller, read_time)
    lists_caller = partial(_lists, guard, actor, instances, key, caller)
    try:
        # The listener drops the warning about a query that writes, which a guard may do.
        with Listener():
            return _native.read_as(actor.cls, key, lists_caller)
    except MemoryError, StrictViolation:
        raise
    except Exception as error:  # noqa: BLE001 (the function's, whatever it is)
        warn_if_broken(guard, route.method.name, actor, error, has_actor=key in instances)
        return False


def _lists(guard: Guard, actor: ActorType, instances: Instances, key: bytes, caller: str) -> bool:
    """Whether the guard lists this caller. A missing actor is created until the rollback, so the
    function sees the defaults."""
    if not guard.takes_actor:
        return guard.lists(None, caller)
    is_missing = key not in instances
    if is_missing:
        _native.create_actor(actor.cls, key)
    instance = instances[key]
    if isinstance(instance, _native.ActorBase):
        _native.set_key(instance, key)
    if not (is_missing and actor.is_created_explicitly):
        return guard.lists(instance, caller)
    with without_unset_fields(instance, partial(guard.listed, instance)):
        return guard.lists(instance, caller)


def not_allowed_to_call(route: Route, read_time: ReadTime) -> str:
    """The reason of a refusal, for a client as for a handler."""
    reason = f"this caller is not allowed to call {route.method.name} here"
    if read_time.obstacle and route.guard is not None and route.guard.is_function:
        return f"{reason}: {read_time.cause}"  # Only a function can read the time.
    return reason
