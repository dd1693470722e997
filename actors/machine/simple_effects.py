"""Describes to effect_calls.c the effects that it may start, lease and finish without Python.

An effect is work in the outside world that a handler asks for. A worker *leases* it, which reserves
it for a while, and finishes it with a result. C handles an effect if it can read and write the
effect's message, and that message has no constraints on its fields. Python handles every effect and
result that is not described here, with the same outcome but more slowly.
"""

from collections.abc import Mapping
from types import NoneType
from typing import Any

from ..app import App
from ..codec.message_codec import codec_for
from ..effect import options_of, patience_ns
from ..fields.constraints import checker
from ..limits import SECOND_NS
from ..machine_state.effect_index import EffectIndex
from ..machine_state.pending_effects import EFFECT_CODEC, NEVER_NS, READY, RUNNING
from ..message import is_boxed
from ..plain.contents import ignore_result
from ..schema.routes import Route, reply_types
from ..system_messages.system_requests import Done, FinishEffect, Lease, LeaseEffect

SPAN_S_MAX = NEVER_NS // SECOND_NS
"""C counts nanoseconds in 64 bits."""
NO_DEADLINE = -1
"""The value of `patience_ns` for an effect that is never given up."""
LEASED_BY_PYTHON = -1
"""The value of `lease_ns` for an effect with a rate or heartbeats, which only Python leases."""
WEBHOOK_MODULE = __name__.replace("machine.simple_effects", "webhook")
"""The module of the `Webhook` effect, which is imported only by an app that uses it."""


def describe_effects(app: App, index: EffectIndex, numbers: Mapping[Route, int]) -> dict[str, Any]:
    """Describe a `struct effect_calls`. `numbers` has the number by which C knows each route."""
    # An effect that the app's functions may start from any actor is left to Python, since the
    # cluster version decides whether that is allowed.
    # `app.results` has a route for each pair of an actor type and an effect's message id.
    unshared = (route for pair, route in app.results.items() if pair not in app.shared_results)
    routes = filter(_is_simple, unshared)
    return {
        "simple": tuple(_describe(app, route, numbers[route]) for route in routes),
        "index": index,
        "by_key": index.by_key,
        "limits": index.limits,
        "id_of": app.id_of,
        "ready": READY,
        "running": RUNNING,
        "pending": EFFECT_CODEC,
        "lease_request": codec_for(LeaseEffect),
        "lease": codec_for(Lease),
        "finish_request": codec_for(FinishEffect),
        "done": codec_for(Done),
    }


def is_unwatched_webhook(route: Route) -> bool:
    """Return whether a route is for webhooks without an @on_result method. Their results are left
    to Python, which gives the effect up if the receiver has refused the webhook."""
    return route.method.function is ignore_result and route.message.__module__ == WEBHOOK_MODULE


def _is_simple(route: Route) -> bool:
    """Return whether C can handle the effects of a route."""
    if route.method.kind != "on_result":  # The routes of returned posts are among the results too.
        return False
    has_constraints = checker(route.message) is not None
    if has_constraints or codec_for(route.message) is None:
        return False
    options = options_of(route.message)
    spans_s = options.lease_s, options.retry.give_up_after_s or 0
    return all(0 <= span_s < SPAN_S_MAX for span_s in spans_s)


def _describe(app: App, route: Route, number: int) -> dict[str, Any]:
    """Describe one effect as a `struct simple_effect`. Its *patience* is the time after which it is
    given up. A result is *boxed* if leftfold wraps it in a message class of its own."""
    result_types = reply_types(route.message)
    give_up_after_ns = patience_ns(route.message)
    options = options_of(route.message)
    has_plain_lease = options.per_second is None and options.heartbeat_timeout_s is None
    # C decodes the results that have a codec here, by their message id and version.
    result_codecs: dict[tuple[int, int], object] = {}
    if not is_unwatched_webhook(route):
        for cls in result_types:
            id = app.id_of(cls)
            if id and (codec := codec_for(cls)):
                result_codecs[id, app.versions.get(id, 0)] = codec
    return {
        "route": number,
        "declared": route,
        "actor_type": route.actor.id,
        "id": route.message_id,
        "version": route.versions.current,
        "patience_ns": NO_DEADLINE if give_up_after_ns is None else give_up_after_ns,
        "lease_ns": round(options.lease_s * SECOND_NS) if has_plain_lease else LEASED_BY_PYTHON,
        "result_codecs": result_codecs,
        "is_boxed": is_boxed(result_types[0]),
        "may_return_none": NoneType in result_types,
    }
