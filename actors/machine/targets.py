"""Targets: everything needed to run a message, resolved once for a state and its active rules.

execution.py and execution.c run them.

A *route* says which method of which actor class takes a message (schema/routes.py). A *target* adds
what depends on the state and on the cluster's rules: the Table of that class's actors, a decoder
and a function that are wrapped in the checks which the rules call for, and a row of metrics.
"""

from collections.abc import Callable
from enum import IntEnum
from functools import partial
from types import NoneType
from typing import Any, NamedTuple

import msgspec

from .. import _native
from ..access import OWNER, USERS, Guard
from ..actor import Method
from ..app import App
from ..codec.extended_codec import decoding_in_c
from ..codec.message_codec import codec_for, state_codec, table_paths
from ..determinism.handler_calls import TRIAL_MODE
from ..errors import Rejected
from ..fields.constraints import checker_under
from ..fields.constructors import has_own_factories
from ..fields.hooks import DataOrigin, decoding_from
from ..machine_state.state import State
from ..message import message_versions
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.failure import RefusedCall
from ..protocol.rules import Rules
from ..protocol.slot_layout import HANDLER_WORDS
from ..schema.extreme_numbers import may_be_extreme, usual_numbers_only
from ..schema.known_fields import known_values_only
from ..schema.routes import ActorType, Decode, Route, known_fields_only
from ..system_messages.operator_requests import Correct
from ..system_messages.system_requests import SYSTEM
from ..table import Table
from .replay_only import nested_values

GuardKind = IntEnum("GuardKind", "ANYONE USERS OWNER LISTED LISTED_BY_ACTOR", start=0)
"""Whom a guard allows, as guards.c distinguishes it."""


def _kind_of(guard: Guard | None) -> GuardKind:
    if guard is None:
        return GuardKind.ANYONE
    if guard.is_function:
        return GuardKind.LISTED_BY_ACTOR if guard.takes_actor else GuardKind.LISTED
    return {USERS: GuardKind.USERS, OWNER: GuardKind.OWNER}[guard.allow]


class Target(NamedTuple):
    """Where a message goes: its route, and the instances of the actor type."""

    decode: Callable[[bytes], Any]
    instances: Table[bytes, Any]
    call: Callable[[Any, Any, Any], Any]
    replies: dict[type, int]
    """The message id of each class that the method may return. None has the id 0."""
    actor: ActorType
    route: Route
    row: int
    """The handler's row of metrics."""
    state: _native.MessageCodec | None
    """The codec that checks the actor's fields after its handler, in the cluster versions that
    check them but have no transactions. Otherwise None."""

    def for_command_loop(self, route_number: int = -1) -> dict[str, Any]:
        """Return what command_loop.c needs of this target. Under transactions, `route_number`
        is the number by which C knows the target's route."""
        guard = self.route.guard
        return {
            "decode": self.decode,
            "instances": self.instances,
            "replies": self.replies,
            "actor": self.actor,
            "actor_type": self.actor.id,
            "version": self.route.versions.current,
            "row": self.row,
            "codec": codec_for(self.route.message),
            "reply_codecs": {reply: codec_for(reply) for reply in self.replies},
            "table_paths": tuple(table_paths(self.actor.cls)),
            "route": route_number,
            "guard": _kind_of(guard),
            "allow": guard.allow if guard and guard.is_function else None,
            "leaves": self.route.method.leaves,
            "key_type": self.actor.key.__name__,
            "is_function": self.actor.is_keyless,
        }


CORRECTION = "set"
"""What tools call a correction, in place of a message's name."""


def correction_route(actor: ActorType) -> Route:
    """Make the route for a *correction*, by which an operator changes an actor's state by hand. Its
    "message" is a function that writes to the actor, and its handler only calls that function."""

    def write(instance: object, write_all: Callable[[object], None]) -> None:
        write_all(instance)

    method = Method("handler", True, Correct, write, False, f"{actor.name}.<{CORRECTION}>")
    return Route(Correct, SYSTEM, actor, method, bytes, {NoneType: 0}, message_versions(Correct))


class Targets:
    """Makes the targets of an App's routes."""

    def __init__(
        self, app: App, state: State, rules: Rules, metrics: memoryview | None, checks_nested: bool
    ) -> None:
        # What to check inside the containers of each actor type, if `checks_nested` asks for that.
        self._nested_shapes = {
            id: nested_values.shapes_of(actor.cls)
            for id, actor in app.actor_types.items()
            if checks_nested
        }
        self._removed = app.removed
        self._actors = state.actors
        self._rules = rules
        self._rows = _rows(app, metrics)
        self._last_row = 0 if metrics is None else len(metrics) // HANDLER_WORDS - 1
        self._state_codecs = {
            id: state_codec(actor.cls) if rules.fields_checked and not rules.transactions else None
            for id, actor in app.actor_types.items()
        }

    def of(self, routes: dict[int, Route], *, known_fields: bool = False) -> dict[int, Target]:
        """Return the targets of these routes. With `known_fields`, they refuse messages with fields
        that their class lacks."""
        targets: dict[int, Target] = {}
        for id, route in routes.items():
            shapes = (
                None if route.method.kind == "query" else self._nested_shapes.get(route.actor.id)
            )
            decode = route.decode
            if not self._rules.any_integer:  # The oldest versions know only 64-bit integers.
                decode = msgspec.msgpack.Decoder(route.message).decode
            if known_fields:
                decode = self.for_clients(route, known_fields_only(route.message, decode))
            targets[id] = Target(
                decode,
                self._actors.setdefault(route.actor.id, Table()),
                nested_values.checked(self._call(route), route.actor.cls, shapes),
                route.replies,
                route.actor,
                route,
                self._rows[id],
                self._state_codecs[route.actor.id],
            )
        return targets

    def for_clients(self, route: Route, decode: Decode) -> Decode:
        """Wrap the decoder of a request that comes from outside the cluster."""
        if self._rules.unknown_values_refused:
            decode = known_values_only(route, decode, self._removed)
        return decoding_in_c(route.message, from_clients(route, decode))

    def for_corrections(self, app: App) -> dict[int, Target]:
        """Return the target of an operator's corrections for each actor type."""
        routes = {id: correction_route(actor) for id, actor in app.actor_types.items()}
        return {
            id: Target(
                bytes,
                self._actors.setdefault(id, Table()),
                route.call,
                route.replies,
                route.actor,
                route,
                self._last_row,
                None,
            )
            for id, route in routes.items()
        }

    def _call(self, route: Route) -> Callable[[Any, Any, Any], Any]:
        """Return the route's function, wrapped in a check of the message if it is a request. Timers
        and results were checked when they were made, and have been stored data since."""
        call, is_request = route.call, route.method.kind in ("handler", "query")
        check = checker_under(self._rules, route.message) if is_request else None
        if check is None:
            return call

        def checked(actor: Any, message: Any, context: Any) -> Any:
            if problem := check(message):
                raise Rejected(problem.removeprefix("."))
            return call(actor, message, context)

        return checked


def from_clients(route: Route, decode: Decode) -> Decode:
    """Wrap `decode` so that it refuses extreme numbers, and hooks know that they see a request."""
    if may_be_extreme(route.message):
        decode = usual_numbers_only(decode)
    if route.method.kind != "query" and has_own_factories(route.message):
        decode = partial(_without_draws, decode)
    # This marks a class with fields that hooks compute. Only such hooks need to know the origin.
    has_computed = vars(route.message).get("__has_computed__")
    return partial(decoding_from, DataOrigin.CLIENT, decode) if has_computed else decode


def _rows(app: App, metrics: memoryview | None) -> dict[int, int]:
    """Give each message id a row in `metrics`, which is a table with HANDLER_WORDS words per row.
    If there are too few rows, the remaining messages share the last one."""
    ids = sorted({*app.commands, *app.queries, *app.timers, *(id for _, id in app.results)})
    if metrics is None:
        return dict.fromkeys(ids, 0)
    row_count = len(metrics) // HANDLER_WORDS
    last_row = row_count - 1
    # A row's first word is its message id, and a row whose first two words are 0 is free. A new
    # build's rows come after the previous build's, whose counts are kept.
    existing_rows = {metrics[row * HANDLER_WORDS]: row for row in range(row_count)}
    free_rows = (row for row in range(row_count) if not any(metrics[row * HANDLER_WORDS :][:2]))
    row_by_id: dict[int, int] = {}
    for id in ids:
        row = existing_rows.get(id)
        if row is None:
            row = next(free_rows, last_row)
        row_by_id[id] = row
        metrics[row * HANDLER_WORDS] = id
    # If several messages share the last row, it gets the id 0 and names none of them.
    if len({*row_by_id.values()}) < len(ids):
        metrics[last_row * HANDLER_WORDS] = 0
    return row_by_id


def _without_draws(decode: Decode, body: bytes) -> Any:
    """Decode a request, and refuse it if a default draws on the clock or on randomness. If the
    sender's class lacks a field, each replica computes that field's default for itself."""
    if not RUNNING_ENTRY.rules.sources_logged:
        return decode(body)
    try:
        return _native.create_in_mode(TRIAL_MODE, partial(decode, body))
    except RefusedCall:
        raise ValueError(
            "a field is missing whose default would differ on each replica: send it, or give it a "
            "fixed default until all clients do"
        ) from None
