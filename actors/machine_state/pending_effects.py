"""Effects that were started and have no result yet.

Each is kept as a timer of its actor, with message id 0 and a `PendingEffect` as its body. The
timer's deadline is the next time at which something happens to it: a backoff or a lease ends, or it
times out. Effects therefore share the timers' limit, their snapshot records, and their treatment
under quarantine.
"""

from enum import StrEnum

import msgspec
from attrs import define, frozen, setters

from ..codec.message_codec import record_codec

EFFECT = 0
"""The message id of a timer that holds an effect."""
NEVER_NS = (1 << 63) - 1
CANCELLED_NS = 1
"""The `give_up_ns` of an effect that a handler has cancelled: it is in the past for every entry."""


class Phase(StrEnum):
    """What an effect waits for. The values are stored, so they cannot change."""

    READY = "ready"  # a worker
    RUNNING = "running"  # the worker that has its lease
    BACKOFF = "paused"  # the time of its next attempt
    FINISHED = "finished"  # the end of its actor's quarantine


READY = Phase.READY
RUNNING = Phase.RUNNING
FINISHED = Phase.FINISHED
"""The common phases are also globals, since reading a member from its enum is slow."""


@frozen
class Outcome:
    """An encoded result. For a returned post, this is the `Post`."""

    message_id: int
    version: int
    body: bytes


@define(unsafe_hash=True, on_setattr=setters.NO_OP)  # Not frozen, for the same reason as `Timer`.
class PendingEffect:
    """One effect. A returned post whose sender is quarantined is kept as a finished one."""

    key: str
    message_id: int
    version: int
    body: bytes
    started_ns: int
    give_up_ns: int
    phase: Phase = Phase.READY
    attempts: int = 0
    last_error: str = ""
    outcome: Outcome | None = None


_decoder = msgspec.msgpack.Decoder(PendingEffect)
EFFECT_CODEC = record_codec(PendingEffect)


def decode_effect(body: bytes) -> PendingEffect:
    """The effect in the body of a timer."""
    return EFFECT_CODEC.decode(body) or _decoder.decode(body)
