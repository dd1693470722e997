"""The names behind the message ids by which logic counts calls.

*Logic* is the process that runs the app. It reports the names for each version of the app that
becomes active, and the supervisor keeps them in `replica.json`. So the tools need no code of the
app, and follow its releases.
"""

import msgspec

lazy from ...actors.app import App


class HandlerName(msgspec.Struct, frozen=True, array_like=True):
    """A message class, and the method that takes it."""

    message: str
    actor: str
    method: str
    writes: bool
    """Whether the handler takes a command, a timer or a result, whose failures are counted."""
    is_timer: bool = False


def handler_names(app: App) -> dict[int, list[HandlerName]]:
    """Return the handlers of an app, by message id. Several actors may take one effect's
    results."""
    names: dict[int, list[HandlerName]] = {}
    for routes in (app.results, app.timers, app.queries, app.commands):
        for route in routes.values():
            actor = "-" if route.actor.is_keyless else route.actor.name
            writes = routes is not app.queries
            is_timer = routes is app.timers
            name = HandlerName(route.message.__name__, actor, route.method.name, writes, is_timer)
            names.setdefault(route.message_id, []).append(name)
    return names
