"""Why a replica refuses a request, as codes and as text."""

from ..protocol import client_frames as frames

NOT_LEADER, NOT_READY, DISK_FULL, DRAINING, MEMORY_FULL = 1, 2, 3, 4, 5
ANSWERS_UNREAD, OVERLOADED = 7, 8
"""Reasons of REFUSED. They repeat runtime/protocol/slots.h, which is compiled only for Linux."""

REFUSAL_REASONS = {
    NOT_LEADER: "the replica is not the leader",
    NOT_READY: "the replica is not ready",
    DISK_FULL: "the replica's disk is full",
    DRAINING: "the replica is stopping",
    MEMORY_FULL: "the replica's memory is full",
    ANSWERS_UNREAD: "earlier large answers have not been read yet",
    OVERLOADED: "the cluster is overloaded",
}
NO_LEADER = (
    "the last replica tried is not the leader, which is busy or absent: see `leftfold status`"
)
"""Why a command has no answer after NOT_LEADER. The text says "busy", since a client also
leaves a leader that is only silent. It then tries a follower, which refuses with NOT_LEADER."""


def why(refusal: frames.Refused) -> str:
    """Describe a refusal. Its hint is the description, except for NOT_LEADER, whose hint is an
    address."""
    reason = REFUSAL_REASONS.get(refusal.reason, f"the replica refused (reason {refusal.reason})")
    return refusal.hint if refusal.hint and refusal.reason != NOT_LEADER else reason
