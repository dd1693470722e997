"""Checks the frames that arrive from other replicas, and passes the messages on to consensus.

*Consensus* is the process that runs Raft. A *link* is the connection to another replica. Raft's
regular messages use the *message link* and the ring `receive`. Snapshots use the *bulk link* and
the ring `bulk_receive`. A *ring* is a queue in shared memory, and a *frame* is one message on a
socket.

A frame must be of a length that the rings take and of a type that replicas send. A message must
decode, come from the replica at the other end of the link, and be addressed to this one. Anything
else raises NotAPeer or Malformed, and links.py closes the link.
"""

from collections.abc import Mapping

from attrs import define, field

from ....shm import Producer
from ...protocol import raft_messages, slots
from .connection import Link, State
from .handshake import ALIVE, RAFT_LINK, REFUSED, Hello, NotAPeer, read_text

ALIVE_FRAMES_MAX = 64
ALIVE_FRAME_NS_MIN = 100_000_000
"""A link may send ALIVE_FRAMES_MAX ALIVEs, and one more per ALIVE_FRAME_NS_MIN of its age."""

DROPPED_IN_A_ROW_MAX = 10_000
"""If more messages in a row than this are dropped for lack of room, the peer is flooding this
replica. Raft has far fewer in flight."""


@define(eq=False)
class PeerReceiver:
    """Writes to `receive` and `bulk_receive`, and counts messages, drops and pauses."""

    replica: int
    receive: Producer
    bulk_receive: Producer
    messages: int = field(default=0, init=False)
    dropped: int = field(default=0, init=False)
    pauses: int = field(default=0, init=False)

    @property
    def slot_bytes_max(self) -> int:
        """The longest frame that is accepted."""
        return self.receive.slot_bytes_max

    @property
    def read_bytes_max(self) -> int:
        """The maximum number of bytes to read at a time, so that they fit the ring in one write."""
        return min(128 * 1024, self.receive.capacity // 4)

    def has_room(self, link: Link) -> bool:
        """Return whether `bulk_receive` may have room for a paused link's next message.

        If the message does not fit after all, the doorbell rings when there is more room.
        """
        return self.bulk_receive.free() >= link.missing_bytes

    def take(self, link: Link, now_ns: int) -> None:
        """Pass on the complete frames of the link's input.

        When `bulk_receive` is full, the link is paused at the first message that does not fit.
        """
        data = bytes(link.input)
        # Both lists hold the (start, end) of frames in `data`. Raft's messages go to consensus, and
        # the link's own control frames are handled here.
        messages: list[tuple[int, int]] = []
        control_frames: list[tuple[int, int]] = []
        at = 0
        while len(data) - at >= slots.HEADER_BYTES:
            length, kind, _ = slots.HEADER.unpack_from(data, at)
            if not slots.HEADER_BYTES <= length <= self.slot_bytes_max:
                raise NotAPeer(f"it sent a frame of {length} bytes")
            end = at + slots.padded(length)
            if end > len(data):
                break
            if kind == slots.RAFT_MESSAGE:
                self._check(link, memoryview(data)[at : at + length])
                messages.append((at, end))
            elif kind == slots.PEER:
                control_frames.append((at, at + length))
            else:
                raise NotAPeer(f"it sent a slot of type {kind}")
            at = end
        waiting_at = self._deliver(link, data, messages)
        # The input from the first message that must wait stays, with any control frames in it.
        taken = at if waiting_at is None else waiting_at
        for start, end in control_frames:
            if start < taken:
                self._handle(link, data[start:end], now_ns)
        del link.input[:taken]
        self._pause(link, waiting_at is not None, now_ns)

    def _check(self, link: Link, slot: memoryview) -> None:
        envelope = raft_messages.check(slot)
        if envelope.source != link.peer or envelope.target != self.replica:
            raise NotAPeer(
                f"it sent a message of replica {envelope.source} to replica {envelope.target}"
            )

    def _handle(self, link: Link, frame: bytes, now_ns: int) -> None:
        """Handle a control frame. An open link may only send ALIVE, its sign of life."""
        _, _, tag = slots.HEADER.unpack_from(frame)
        if tag == REFUSED:
            raise NotAPeer(f"it refuses this replica: {read_text(frame[slots.HEADER_BYTES :])}")
        if tag != ALIVE:
            raise NotAPeer("it greeted twice")
        link.alive_frames += 1
        earned = (now_ns - link.since_ns) // ALIVE_FRAME_NS_MIN
        if link.alive_frames > ALIVE_FRAMES_MAX + earned:
            raise NotAPeer("it floods this replica with empty frames")

    def _deliver(self, link: Link, data: bytes, messages: list[tuple[int, int]]) -> int | None:
        """Write the messages to the link's ring.

        Returns where the first message begins that must wait for room, or None if none must.
        """
        if not messages:
            return None
        ring = self.receive if link.kind == RAFT_LINK else self.bulk_receive
        view = memoryview(data)
        first, last = messages[0][0], messages[-1][1]
        # Try a single write for all messages. Otherwise write them one by one: if the ring is full,
        # a message link drops the message, and a bulk link waits.
        is_contiguous = sum(end - start for start, end in messages) == last - first
        if is_contiguous and last - first <= ring.run_bytes_max and ring.write(view[first:last]):
            self.messages += len(messages)
            link.dropped_in_a_row = 0
            return None
        for start, end in messages:
            if ring.write(view[start:end]):
                self.messages += 1
                link.dropped_in_a_row = 0
            elif link.kind != RAFT_LINK:
                link.missing_bytes = end - start
                return start
            else:
                self.dropped += 1
                link.dropped_in_a_row += 1
        if link.dropped_in_a_row > DROPPED_IN_A_ROW_MAX:
            raise NotAPeer("it floods this replica with messages")
        return None

    def _pause(self, link: Link, paused: bool, now_ns: int) -> None:
        if link.paused and not paused:
            # This replica did not read, so the other side does not count as silent.
            link.received_ns = now_ns
        if paused and not link.paused:
            self.pauses += 1
        link.paused = paused


@define(eq=False)
class LinkStatus:
    """Tells consensus which message links are up, with LINK slots in `receive`.

    A LINK that does not fit is written later, never dropped. Consensus learns the last state of
    each link, not every change. When a follower's link to the leader closes, the follower skips the
    fixed part of its election timeout. It therefore detects a killed process by the closed socket,
    and a stalled machine or a network partition by the timeout.
    """

    receive: Producer
    due: bool = field(default=False, init=False)
    """Consensus may not know the last state of every link yet. Set whenever a link changes."""
    _sent: dict[int, Hello] = field(factory=dict[int, Hello], init=False)
    """The greeting of each replica whose link consensus believes to be up."""

    def send(self, links: Mapping[tuple[int, int], Link]) -> None:
        """Write a LINK for each message link whose state consensus does not know yet."""
        up = {
            replica: link.hello
            for (replica, kind), link in links.items()
            if kind == RAFT_LINK and link.state is State.OPEN and link.hello is not None
        }
        for replica in [*self._sent.keys() - up.keys()]:
            serves = self._sent[replica].serves
            if self.receive.write(slots.pack_link(replica, serves, up=False)):
                del self._sent[replica]
        for replica, hello in up.items():
            if self._sent.get(replica) == hello:
                continue
            slot = slots.pack_link(
                replica,
                hello.serves,
                up=True,
                offers=hello.offers,
                address=hello.address,
                release=hello.release,
            )
            if self.receive.write(slot):
                self._sent[replica] = hello
        self.due = up != self._sent
