"""Tells a web server whether a caller may send a command to an actor, or receive its events.

Guarantees: the verdict is the same for a missing actor as for one that refuses the caller. It is the
answer to a query, so it is not replicated state.
"""
# pyright: reportPrivateUsage=false

from contextlib import suppress
from typing import Any

import msgspec

from ...access import OWNER, Guard, class_guard, is_among
from ...access.private_events import has_audience_method
from ...app import App
from ...protocol.slot_layout import Status
from ...schema.routes import ActorType
from ...system_messages.web_requests import FindActor
from ..answers import Answer
from ..execution import Executor

_decode = msgspec.msgpack.Decoder(FindActor).decode


def verdict(
    app: App, executor: Executor, body: bytes, caller: str, reads: set[tuple[int, bytes | None]]
) -> Answer:
    """OK or FORBIDDEN, for the `FindActor` in `body`. Adds its actor to `reads`."""
    try:
        request = _decode(body)
        actor, id, key = app.actor_types[request.actor_type], request.message_id, request.key
        owner = str(actor.decode_key(key))
    except (ValueError, KeyError):
        return Status.BAD_REQUEST, 0, b"this is not the key of an actor"
    reads.add((actor.id, key))
    guard = class_guard(actor.cls)
    if id:
        is_allowed = id not in executor.guarded or not executor.check_query_access(id, key, caller)
    elif has_audience_method(actor.cls):
        is_allowed = _lists(executor, _audience_guard(executor, actor, key), actor, key, caller)
    elif guard is not None and guard.is_function:
        is_allowed = _lists(executor, guard, actor, key, caller)
    else:
        is_allowed = guard is None or guard.allow != OWNER or caller == owner
    return Status.OK if is_allowed else Status.FORBIDDEN, 0, b""


def named_callers(executor: Executor, id: int, key: bytes, callers: list[str]) -> set[str]:
    """Run the `allow` function of a message once, as the first caller, and return the callers that it
    names. The set is empty if that cannot be done, so the others are not necessarily refused."""
    target = executor.guarded[id]
    guard = target.route.guard
    named: set[str] = set()
    has_actor = not key if target.actor.is_keyless else key in target.instances
    if guard is None or not guard.is_function or not has_actor:
        return named

    def collect(instance: object = None) -> None:
        with suppress(Exception):  # The check of each caller reports it.
            names = guard.names(instance)
            if isinstance(names, list | tuple):
                names = set(names)
            named.update([caller for caller in callers if caller and is_among(caller, names)])

    _lists(executor, Guard(collect, guard.takes_actor), target.actor, key, callers[0])
    return named


def _audience_guard(executor: Executor, actor: ActorType, key: bytes) -> Guard:
    def callers(instance: Any) -> object:
        assert actor.audience is not None
        return actor.audience({key: instance}, key, executor.context)

    return Guard(callers, takes_actor=True)


def _lists(executor: Executor, guard: Guard, actor: ActorType, key: bytes, caller: str) -> bool:
    context = executor.context
    target = next((each for each in executor.dispatch.sends.values() if each.actor is actor), None)
    before = context._asking, context._actor, context._key
    context._asking, context._actor, context._key = caller, actor, key
    try:
        return target is not None and executor._run_guard(guard, target, key, caller) is True
    finally:
        context._asking, context._actor, context._key = before
