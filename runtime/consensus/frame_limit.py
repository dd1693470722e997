"""Tells the gateway which frame limit to announce to clients (runtime/gateway/large_frames.c).

Clients hear of large frames only once the cluster version allows them. Until then, the next leader
might be an older leftfold, which would hang up on such a request each time that it is resent.
"""

from attrs import define, field

from ...actors.protocol.rules import Rules
from ...actors.protocol.slot_layout import SMALL_FRAME_BYTES_MAX
from ...shm import Producer
from ..protocol.client_frames import FrameLimit


@define(eq=False)
class AnnouncedFrameLimit:
    """Keeps the announced limit in step with the active cluster version."""

    send: Producer
    frame_bytes_max: int
    """The longest frame that this replica accepts."""
    _is_large: bool = field(default=False, init=False)

    def follow(self, version: int) -> None:
        """Tell the gateway if the limit has changed. Without room in the ring, the next call does."""
        is_large = Rules(version).messages_enlarged and self.frame_bytes_max > SMALL_FRAME_BYTES_MAX
        if is_large == self._is_large:
            return
        limit = FrameLimit(self.frame_bytes_max if is_large else SMALL_FRAME_BYTES_MAX)
        if self.send.write(limit.encode()):
            self._is_large = is_large
