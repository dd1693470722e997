"""Numbers an App with the message ids of one cluster's log, for a worker or an exporter
(protocol/assigned_ids.py).

A class without a fixed id has only names, and the log assigns it an id. A *claim* is the App's
record of one class: its current name, its former names, and its fixed id if it has one.

The process may have newer code than the cluster. The ids of names that the log does not know yet are
guesses, which may belong to other classes there, so they must not be used. An assigned id never changes:
once all names have one, the cluster is not asked again.
"""

from attrs import define, field

from ...actors.app import App
from ...actors.errors import DefinitionError
from ...actors.system_messages.system_requests import ReadIds
from ..errors import OperatorError
from ..protocol.client_frames import ANY_CLUSTER
from .service_client import ServiceClient

NAMES_PER_QUERY = 100


@define(eq=False)
class LogIds:
    """An App, and the ids that one cluster's log has assigned to its names.

    Until the first `refresh`, the App's own ids count as the log's.
    """

    app: App
    cluster_id: bytes = field(default=ANY_CLUSTER, init=False)
    _table: dict[str, int] | None = field(default=None, init=False)
    """The id of each name that the log knows; None until the first `refresh`."""
    _guesses: set[tuple[bool, int]] = field(factory=set[tuple[bool, int]], init=False)
    """The ids that are only guesses, as pairs of (whether it is an actor type's, id)."""

    def has_message(self, id: int) -> bool:
        """Whether this id means the same message class in `app` and in the log."""
        return id in self.app.messages and (False, id) not in self._guesses

    def has_actor_type(self, id: int) -> bool:
        """Whether this id means the same actor class in `app` and in the log."""
        return id in self.app.actor_types and (True, id) not in self._guesses

    async def refresh(self, cluster: ServiceClient) -> None:
        """Ask for the ids, unless all are known. Raises OperatorError."""
        self.cluster_id = cluster.cluster_id
        if self._table is not None and not self._guesses:
            return
        claims = [claim for claim in self.app.claims if claim.id is None]
        names = [name for claim in claims for name in claim.names]
        table = dict[str, int]()
        for at in range(0, len(names), NAMES_PER_QUERY):
            table |= (await cluster.query(ReadIds(names[at : at + NAMES_PER_QUERY]))).assigned
        # Another task may have received a later answer meanwhile.
        table |= self._table or {}
        if table == self._table:
            return
        try:
            self.app = self.app.numbered(table)
        except DefinitionError as error:
            raise OperatorError(f"{error}.") from None
        self._table = table
        self._guesses = {
            (claim.is_actor, self.app.ids[claim.names[0]])
            for claim in claims
            if table.keys().isdisjoint(claim.names)
        }
