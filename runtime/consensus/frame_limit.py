"""Tells the gateway which frame limit to announce to clients (runtime/gateway/large_frames.c).

Clients hear of large frames only once the cluster version allows them. Until then, the next leader
might be an older leftfold, which would hang up on such a request each time that it is resent.

The slot's tag says that the version is too old for the mark WITHOUT_CALLER. Until it hears that, the
gateway marks commands, since those that arrive during a replay may run under any version.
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
    has_roles: bool = False
    """Whether the gateway has a token file, without which it marks nothing."""
    _omits_marks: bool = field(default=False, init=False)
    _is_large: bool = field(default=False, init=False)

    def follow(self, version: int, *, is_serving: bool) -> None:
        """Tell the gateway of any change. Without room in the ring, the next call does."""
        rules = Rules(version)
        is_large = rules.messages_enlarged and self.frame_bytes_max > SMALL_FRAME_BYTES_MAX
        omits_marks = self.has_roles and is_serving and not rules.session_callers_checked
        if (is_large, omits_marks) == (self._is_large, self._omits_marks):
            return
        limit = FrameLimit(self.frame_bytes_max if is_large else SMALL_FRAME_BYTES_MAX)
        if self.send.write(limit.encode(tag=omits_marks)):
            self._is_large, self._omits_marks = is_large, omits_marks
