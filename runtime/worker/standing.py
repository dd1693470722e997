"""What a worker may do for its cluster, which may have been restored (actors/machine_state/restores.py).

After a restore, an operator states the cluster's *purpose*: it either replaces the original, or is
a copy. Until then, the worker runs nothing. For a copy, it gives functions other idempotency keys,
so that no provider mistakes production's work for a repeat of the copy's. It also leaves a copy's
webhooks pending, unless it was told to send them: their URLs belong to real customers.
"""

from uuid import UUID, uuid5

from attrs import define, field

from ...actors.system_messages.effect_requests import ReadRestore
from ...actors.webhook import Webhook
from ..client.service_client import ServiceClient
from ..protocol.restore_point import AWAITS_PURPOSE, IS_COPY

WEBHOOKS_WAIT = "Its webhooks stay pending. To send them to their URLs, add --send-webhooks."


@define(eq=False)
class Standing:
    """The cluster's purpose, as last read."""

    cluster: ServiceClient
    sends_webhooks: bool
    """Whether the worker sends webhooks even for a copy of a cluster."""
    is_waiting: bool = field(default=False, init=False)
    """Whether the cluster was restored, and no operator has stated its purpose yet."""
    copy_id: str = field(default="", init=False)
    """The id of the cluster if it is a copy; otherwise empty."""
    _is_final: bool = field(default=False, init=False)

    async def refresh(self, *, has_webhooks: bool) -> None:
        """Read the cluster's purpose, and report any change. Once the cluster is known to be
        production, it is not asked again, since that never changes."""
        if self._is_final:
            return
        restore = (await self.cluster.query(ReadRestore())).restore
        was_waiting, former_id = self.is_waiting, self.copy_id
        self.is_waiting = restore is not None and restore.purpose is None
        self.copy_id = "" if restore is None or self.is_waiting else restore.copy_id
        self._is_final = not self.is_waiting and not self.copy_id
        if self.is_waiting and not was_waiting:
            self.cluster.report("warning", AWAITS_PURPOSE)
        elif self.copy_id and not former_id:
            holds_webhooks = has_webhooks and not self.allows(Webhook)
            self.cluster.report("info", f"{IS_COPY} {WEBHOOKS_WAIT}" if holds_webhooks else IS_COPY)
        elif self._is_final and (was_waiting or former_id):
            self.cluster.report("info", "This cluster has replaced its original: effects run.")

    def allows(self, cls: type) -> bool:
        """Whether the worker may lease effects of this class."""
        if self.is_waiting:
            return False
        return cls is not Webhook or self.sends_webhooks or not self.copy_id

    def key_for(self, key: str) -> str:
        """The idempotency key that the function of an effect gets. A copy's is a UUID too."""
        return str(uuid5(UUID(self.copy_id), key)) if self.copy_id else key
