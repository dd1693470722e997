"""Effects that were started and have no result yet.

Each is kept as a timer of its actor, with message id 0 and a `PendingEffect` as its body. The timer's
deadline is the next time at which something happens to it: a pause or a lease ends, or it is given
up. So effects share with timers their limit, their place in snapshots, and their fate when an actor
is quarantined. `EffectIndex` is no state: timers.py keeps it in step with the timers.
"""

from enum import StrEnum

import msgspec
from attrs import Factory, define, frozen

EFFECT = 0
"""The message id of a timer that holds an effect."""
NEVER_NS = (1 << 63) - 1
CANCELLED_NS = 1
"""The `give_up_ns` of an effect that a handler has cancelled: it is in the past for every entry."""


class Phase(StrEnum):
    """What an effect waits for."""

    READY = "ready"  # a worker
    RUNNING = "running"  # the worker that has its lease
    PAUSED = "paused"  # the time of its next attempt
    FINISHED = "finished"  # the end of its actor's quarantine


@frozen
class Outcome:
    """A result as bytes. That of a returned post is the `Post`."""

    message_id: int
    version: int
    body: bytes


@frozen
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


def decode_effect(body: bytes) -> PendingEffect:
    """The effect in the body of a timer."""
    return _decoder.decode(body)


@define
class EffectIndex:
    """Finds the timers of effects, by their ids."""

    by_key: dict[str, int] = Factory(dict[str, int])
    ready: dict[int, dict[str, None]] = Factory(dict[int, dict[str, None]])
    """By message id, the keys of those that wait for a worker."""

    def add(self, timer_id: int, body: bytes) -> None:
        """A timer with this body is kept, or has this body now."""
        effect = decode_effect(body)
        self.by_key[effect.key] = timer_id
        ready = self.ready.setdefault(effect.message_id, {})
        if effect.phase is Phase.READY:
            ready[effect.key] = None
        else:
            ready.pop(effect.key, None)

    def remove(self, body: bytes) -> None:
        """The timer with this body is gone."""
        effect = decode_effect(body)
        self.by_key.pop(effect.key, None)
        self.ready[effect.message_id].pop(effect.key, None)
