"""Splits the content of the ring `ingress`, which comes from the gateway, into the body of the next
entry, queries, and operators' requests (CONTROL).

A *slot* is one message in a ring, the shared-memory queue between two processes. A *run* is several
consecutive slots. The *gateway* is the process that owns the sockets, and *logic* the one that
applies the log.

A single C call does this for the whole ring, so Python never touches individual commands. If the
body cannot become an entry, a second call builds a rejection for each of its slots, so that no
client is left waiting.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from attrs import define, field, frozen

from ....shm import Consumer
from ..._native import ffi, lib
from ...replica.config import SLOT_SHARE, TransportLimits

if TYPE_CHECKING:
    from ..._native import CData

COMMAND_BYTES_MIN = 40
GATHERED_BYTES = 64 * 1024
"""While a leader's disk is syncing, `ingress` must hold this much before the leader proposes
another entry: each entry costs every process an iteration."""
BEHIND_ENTRIES_MAX = 64
BEHIND_BYTES_MAX = 1024 * 1024
"""While logic lacks this many entries, or bodies of this size, commands stay in `ingress`: logic
catches up sooner with few long entries."""
REFUSED_BYTES: int = lib.WIRE_REFUSED_BYTES
TEXT_BYTES_MAX = 512


@define
class IngressSplit:
    """The requests that were taken from `ingress`, by destination.

    `body` is the body of an entry, with `count` slots. `queries` goes to the logic process,
    bypassing the log. `controls` holds operators' requests to consensus itself. The class is not
    frozen, because that would cost 0.6 µs for each batch.
    """

    body: bytes
    count: int
    queries: bytes
    controls: bytes
    consumed: int
    """How many bytes were taken from the ring."""
    drain: bool
    """Whether the ring held DRAIN, by which the gateway announces a graceful stop."""


@define
class IngressSplitter:
    """Splits the content of `ingress`. It keeps its buffers, so that a call allocates only the
    result."""

    limits: TransportLimits
    _call: CData = field(init=False)
    _body: CData = field(init=False)
    _queries: CData = field(init=False)
    _controls: CData = field(init=False)
    _controls_bytes_max: int = field(init=False)
    _count_max: int = field(init=False)

    def __attrs_post_init__(self) -> None:
        call = ffi.new("struct wire_split *")
        self._body = ffi.new("uint8_t[]", self.limits.entry_bytes_max)
        self._queries = ffi.new("uint8_t[]", self.limits.queries_waiting_bytes_max)
        self._controls_bytes_max = self.limits.ingress_bytes // SLOT_SHARE
        self._controls = ffi.new("uint8_t[]", self._controls_bytes_max)
        self._count_max = self.limits.entry_bytes_max // COMMAND_BYTES_MIN
        call.body, call.queries, call.controls = self._body, self._queries, self._controls
        self._call = call

    def take(
        self,
        ingress: Consumer,
        body_bytes_max: int,
        queries_bytes_max: int,
        count_max: int | None = None,
        *,
        fill: Callable[[CData], None],
        controls: bool = True,
        run_bytes: int | None = None,
    ) -> IngressSplit:
        """Take what fits from the ring, and release it.

        `fill` makes the C call that sorts the slots. With `controls=False`, an operator's request
        stays in the ring, along with everything after it. `run_bytes` is the result of an earlier
        `peek`, beyond which nothing is taken.
        """
        call = self._call
        call.run_bytes = len(ingress.peek()) if run_bytes is None else run_bytes
        call.run = ffi.cast("uint8_t *", ingress.address) if call.run_bytes else ffi.NULL
        call.body_bytes_max = body_bytes_max
        call.queries_bytes_max = queries_bytes_max
        call.controls_bytes_max = self._controls_bytes_max if controls else 0
        call.body_count_max = self._count_max if count_max is None else count_max
        fill(call)
        queries, control = call.queries_bytes, call.controls_bytes
        split = IngressSplit(
            bytes(ffi.buffer(self._body, call.body_bytes)),
            call.body_count,
            bytes(ffi.buffer(self._queries, queries)) if queries else b"",
            bytes(ffi.buffer(self._controls, control)) if control else b"",
            call.consumed_bytes,
            bool(call.drain),
        )
        if split.consumed:
            ingress.release(split.consumed)
        return split

    @property
    def request_bytes(self) -> int:
        """The mean size of the commands and queries that were taken last."""
        call = self._call
        return (call.body_bytes + call.queries_bytes) // (call.body_count + call.queries_count)


@frozen
class Refusal:
    """Why commands are refused, in bytes that fit a slot of a ring."""

    reason: int
    text: bytes

    @classmethod
    def of(cls, reason: int, message: str, slot_bytes_max: int) -> Refusal:
        """Return a refusal with as much of the message as fits one slot."""
        room = min(slot_bytes_max - REFUSED_BYTES - 8, TEXT_BYTES_MAX)
        return cls(reason, message.encode()[:room].decode(errors="ignore").encode())

    @property
    def slot_bytes(self) -> int:
        """The size of one REFUSED slot."""
        return (REFUSED_BYTES + len(self.text) + 7) & ~7

    def of_each(self, run: bytes, count: int) -> bytes:
        """Make a REFUSED slot for each of the `count` slots of the run, in their order."""
        call = ffi.new("struct wire_refusal *")
        room = count * self.slot_bytes
        refused = ffi.new("uint8_t[]", room)
        with ffi.from_buffer(run) as source, ffi.from_buffer(self.text) as text:
            call.run, call.run_bytes = ffi.cast("uint8_t *", source), len(run)
            call.refused, call.refused_bytes_max = refused, room
            call.text, call.text_bytes = ffi.cast("uint8_t *", text), len(self.text)
            call.reason = self.reason
            malformed = lib.wire_refuse(call)
        assert malformed == 0 and call.refused_count == count, "an entry's body is whole slots"
        return bytes(ffi.buffer(refused, call.refused_bytes))
