"""Attaches message links to the C fast path that forwards their messages (forwarding.h).

A *message link* is the connection that carries Raft's regular messages to another replica. A
*forwarder* is the C state for one such link.

`Peers` attaches a link when it is OPEN, and detaches it before closing it. In between,
`needing_python` lists the links on which C has hit something that it does not handle. `take` then
moves the received bytes to the link's input and the unsent ones to its queue, so that links.py can
continue as if there were no forwarder.
"""

from typing import TYPE_CHECKING

from attrs import define, field

from ....shm import Producer
from ..._native import ffi, lib
from ...protocol import raft_messages
from .connection import Link

if TYPE_CHECKING:
    from ..._native import CData


@define(eq=False)
class Forwarding:
    """The forwarders of one event loop; each has an index in the loop's table."""

    gateway: CData
    loop: CData
    receive: Producer
    replica: int
    read_bytes_max: int
    messages_in: int = field(default=0, init=False)
    """How many messages C has received on links that are now detached. Attached links are counted
    by their forwarders."""
    messages_out: int = field(default=0, init=False)
    _links: dict[int, Link] = field(factory=dict[int, Link], init=False)
    """The links by the index of their forwarder."""

    def __attrs_post_init__(self) -> None:
        self.loop.receive = ffi.cast("struct ring_end *", self.receive.handle)
        raft_messages.set_layouts(self.loop.layouts)

    def attach(self, link: Link) -> None:
        """Let C forward this link's messages, if the table has room.

        Python keeps sending until its queue for this link is empty.
        """
        free = (at for at in range(lib.LOOP_LINKS_MAX) if at not in self._links)
        index = next(free, None)
        if index is None:
            return
        allocated = lib.forwarder_new(
            self.receive.slot_bytes_max, link.read_bytes(self.read_bytes_max)
        )
        if allocated == ffi.NULL:
            return
        if lib.gateway_watch(self.gateway, link.fileno(), lib.WATCH_LINK + index) < 0:
            lib.forwarder_free(allocated)
            return
        forwarder = ffi.gc(allocated, lib.forwarder_free)
        forwarder.fd, forwarder.peer, forwarder.own = link.fileno(), link.peer, self.replica
        forwarder.tls = ffi.NULL if link.tls is None else link.tls.native
        forwarder.python_sends = 1
        link.forwarder = forwarder
        self._links[index] = link
        self.loop.forwarders[index] = forwarder
        self.give_back(link)

    def detach(self, link: Link) -> None:
        """Take the link back from C, with the bytes that C has received and not forwarded."""
        if link.forwarder is None:
            return
        self.take(link)
        index = next(at for at, attached in self._links.items() if attached is link)
        self.loop.forwarders[index] = ffi.NULL
        del self._links[index]
        lib.gateway_unwatch(self.gateway, link.fileno())
        self.messages_in += link.forwarder.messages_in
        self.messages_out += link.forwarder.messages_out
        link.received_ns, link.sent_ns = link.last_received_ns, link.last_sent_ns
        link.forwarder = None

    def needing_python(self) -> list[Link]:
        """Return the links on which C has left something to Python."""
        links = self._links.values()
        return [
            link for link in links if link.forwarder is not None and link.forwarder.needs_python
        ]

    @staticmethod
    def take(link: Link) -> bool:
        """Move received and unsent bytes from C to the link. Return False if the connection is
        lost."""
        forwarder = link.forwarder
        assert forwarder is not None
        lost = forwarder.lost
        forwarder.lost = 0
        forwarder.needs_python = 0
        link.input += ffi.buffer(forwarder.input, forwarder.input_bytes)
        forwarder.input_bytes = 0
        if forwarder.unsent_bytes:
            link.resend(bytes(ffi.buffer(forwarder.unsent, forwarder.unsent_bytes)))
            forwarder.unsent_bytes = 0
        return not lost

    @staticmethod
    def give_back(link: Link) -> None:
        """Move the incomplete frame in the link's input back to C, which reads the rest of it."""
        forwarder = link.forwarder
        if forwarder is not None and link.input:
            assert len(link.input) <= forwarder.frame_bytes_max + forwarder.read_bytes_max
            ffi.memmove(forwarder.input, link.input, len(link.input))
            forwarder.input_bytes = len(link.input)
            link.input.clear()

    def counts(self) -> tuple[int, int]:
        """Return the total numbers of messages that C has received and sent."""
        links = self._links.values()
        forwarding = [link.forwarder for link in links if link.forwarder is not None]
        return (
            self.messages_in + sum(forwarder.messages_in for forwarder in forwarding),
            self.messages_out + sum(forwarder.messages_out for forwarder in forwarding),
        )
