"""Maps each message to its target, with one table for each way in which a message can arrive.

A *target* holds the decoder, the method and the checks of one message (targets.py).

No table for clients has an internal method. The tables are built once for an executor.
"""

from ..app import App
from ..codec.message_codec import codec_for
from ..protocol.rules import Rules
from .targets import Targets


class Dispatch:
    """Targets by the id of their message, unless a table says otherwise."""

    def __init__(self, app: App, rules: Rules, targets: Targets) -> None:
        self.sends = targets.of(app.commands)
        """What actors and operators may send."""
        self.commands = targets.of(
            {id: route for id, route in app.commands.items() if not route.method.internal},
            known_fields=rules.unknown_fields_refused,
        )
        """What clients may send."""
        self.all_queries = targets.of(app.queries)
        """What actors may ask, which includes the internal queries."""
        self.queries = {
            id: target._replace(decode=targets.for_clients(target.route, target.decode))
            for id, target in self.all_queries.items()
            if not target.route.method.internal
        }
        """What clients may ask."""
        self.query_codecs = {
            (id, target.route.versions.current): codec_for(target.route.message)
            for id, target in self.queries.items()
        }
        """The codecs of the queries that clients may ask, by id and version."""
        self.guarded = {
            id: target
            for id, target in (self.commands | self.queries).items()
            if target.route.guard
        }
        """What only some callers may send."""
        self.timers = targets.of(app.timers)
        imports = {id: route for id, route in app.commands.items() if route.message in app.imports}
        self.imports = self.commands | targets.of(imports, known_fields=True)
        """What an importer or a web server may deliver: the clients' commands, and those that the
        App lists as imports."""
        self.results = {
            (actor_type, id): targets.of({id: route})[id]
            for (actor_type, id), route in app.results.items()
        }
        """The targets of results, by actor type and by the id of the effect or the post."""
        self.corrections = targets.for_corrections(app)
        """The target of an operator's corrections, by actor type."""
