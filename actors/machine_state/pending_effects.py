"""Effects that were started and have no result yet.

Each is kept as a timer of its actor, with message id 0 and a `PendingEffect` as its body. The
timer's deadline is the next time at which something happens to it: a pause or a lease ends, or it
times out. Effects therefore share the timers' limit, their snapshot records, and their treatment
under quarantine. `EffectIndex` is not state: timers.py keeps it in sync with the timers.
"""

import re
from collections import Counter
from contextlib import suppress
from enum import StrEnum

import msgspec
from attrs import Factory, define, frozen, setters

from ..codec.message_codec import record_codec
from ..table import Table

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


READY = Phase.READY
RUNNING = Phase.RUNNING
FINISHED = Phase.FINISHED
"""Reading a member from its enum is slow."""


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


class _WithUrl(msgspec.Struct):
    url: str = ""


_decode_url = msgspec.msgpack.Decoder(_WithUrl).decode
HOST = re.compile(r"\w+://(?:[^/?#]*@)?([^/?#]*)")
HOST_BYTES_MAX = 100


def host_of(effect: PendingEffect) -> str:
    """The host and port in the effect's field `url`; empty if it has none."""
    if effect.body.find(b"://") < 0:  # `in` first tries to read it as an integer, which raises.
        return ""
    with suppress(msgspec.MsgspecError, ValueError, RecursionError):
        if match := HOST.match(_decode_url(effect.body).url):
            return match[1].lower().encode()[:HOST_BYTES_MAX].decode(errors="ignore")
    return ""


@define
class EffectIndex:
    """Finds the timers of effects, by their ids. Unlike dicts, its Tables grow without a pause."""

    by_key: Table[str, int] = Factory(Table[str, int])
    ready: dict[int, dict[str, Table[str, None]]] = Factory(dict[int, dict[str, Table[str, None]]])
    """The keys of the effects that are waiting for a worker, by message id and host. The most
    recently served host comes last."""
    _hosts: Table[str, str] = Factory(Table[str, str])
    """The host of each ready effect, by key."""
    retried: Table[str, None] = Factory(Table[str, None])
    """The keys of the effects that have had several attempts."""
    by_class: dict[int, Table[str, None]] = Factory(dict[int, Table[str, None]])
    """The keys of the effects that are not finished, by message id, oldest first."""
    newly_given_up: Counter[int] = Factory(Counter[int])
    """By message id, until they are reported to the operator. Cancelled effects do not count."""

    def add(self, timer_id: int, effect: PendingEffect) -> None:
        """Record that a timer was added with this effect, or changed to it."""
        self.by_key[effect.key] = timer_id
        if effect.phase is FINISHED:
            self._remove_from_class(effect)
        elif (keys := self.by_class.get(effect.message_id)) is not None:
            keys[effect.key] = None
        else:
            self.by_class[effect.message_id] = Table({effect.key: None})
        if effect.attempts > 1:
            self.retried[effect.key] = None
        if effect.phase is not READY:
            self.remove_ready(effect)
        elif effect.key not in self._hosts:
            host = self._hosts[effect.key] = host_of(effect)
            hosts = self.ready.setdefault(effect.message_id, {})
            if host not in hosts:
                hosts[host] = Table()
            hosts[host][effect.key] = None

    def remove(self, effect: PendingEffect) -> None:
        """Record that the timer with this effect was removed."""
        self.by_key.pop(effect.key, None)
        if self.retried:
            self.retried.pop(effect.key, None)
        self._remove_from_class(effect)
        self.remove_ready(effect)

    def _remove_from_class(self, effect: PendingEffect) -> None:
        if keys := self.by_class.get(effect.message_id):
            keys.pop(effect.key, None)

    def remove_ready(self, effect: PendingEffect) -> None:
        """Record that it no longer waits for a worker, which is all that a first lease changes."""
        if (host := self._hosts.pop(effect.key, None)) is not None:
            hosts = self.ready[effect.message_id]
            keys = hosts.pop(host)
            del keys[effect.key]
            if keys:
                hosts[host] = keys
