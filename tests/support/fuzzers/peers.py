"""What replicas send each other: any bytes are a greeting, are messages, or are refused cleanly.

The C of a link forwards exactly the messages that Python accepts, and each has only one encoding.
"""

import socket
from contextlib import contextmanager, suppress
from functools import partial

from harnesses.peer_nodes import hello
from harnesses.stepped_gateway import SteppedGateway

from leftfold.raft.messages import Entry
from leftfold.runtime.gateway.peers import handshake
from leftfold.runtime.gateway.peers.connection import Link, State
from leftfold.runtime.gateway.peers.forwarding import Forwarding
from leftfold.runtime.gateway.peers.receive import PeerReceiver
from leftfold.runtime.protocol import raft_messages, slots

OWN, PEER = 1, 2
INPUT_BYTES_MAX = 4096
ADDRESS = "127.0.0.1:7800"


def seeds():
    for layout in raft_messages.LAYOUTS:
        fields = dict.fromkeys(layout.numbers, 1) | {"source": PEER, "target": OWN}
        if layout.tail == "entries":
            fields["entries"] = (Entry(2, 1, 5, 0, b"abc"), Entry(3, 1, 6, 0, b""))
        elif layout.tail:
            fields[layout.tail] = bytes(16)
        message = raft_messages.encode(layout.kind(**fields))
        yield message + handshake.ALIVE_FRAME + message
    yield hello(PEER, ADDRESS, rules=1).encode()
    greeting = partial(hello, PEER, ADDRESS)
    yield greeting(release="0.3.0").encode()
    yield greeting(founders=f"{PEER}={ADDRESS}", resp=ADDRESS, has_sources=True).encode()


@contextmanager
def checker():
    near, far = socket.socketpair()
    with SteppedGateway(frame_bytes_max=INPUT_BYTES_MAX) as stepped, near, far:
        gateway = stepped.gateway
        ring = stepped.receive.producer
        forwarding = Forwarding(gateway._native, gateway._loop, ring, OWN, INPUT_BYTES_MAX)
        yield partial(check, stepped, forwarding, near, far)


def check(gateway, forwarding, near, far, data):
    data = data[:INPUT_BYTES_MAX]
    with suppress(handshake.NotAPeer):
        handshake.read_hello(data)

    link = Link(near, State.OPEN, handshake.RAFT_LINK, PEER, ADDRESS, 0, False)
    forwarding.attach(link)
    cut = sum(data) % (len(data) + 1)
    for piece in (data[:cut], data[cut:]):
        if not forwarding.needing_python():
            far.sendall(piece)
            gateway.turn()
    forwarding.detach(link)
    assert gateway.receive.take() == list(leading_messages(data))

    link.input[:] = data
    receiver = PeerReceiver(OWN, gateway.receive.producer, gateway.bulk_receive.producer)
    with suppress(handshake.NotAPeer, raft_messages.Malformed):
        receiver.take(link, 0)
    gateway.receive.take()


def leading_messages(data):
    """Yield the padded slots up to the first that is not a valid message of this link."""
    while len(data) >= slots.HEADER_BYTES:
        length, _, _ = slots.HEADER.unpack_from(data)
        end = slots.padded(length)
        try:
            message = raft_messages.decode(data[:length])
        except raft_messages.Malformed:
            return
        if end > len(data) or (message.source, message.target) != (PEER, OWN):
            return
        assert raft_messages.encode(message)[:length] == data[:length]
        yield data[:end]
        data = data[end:]
