"""How far a connection's bytes have got, according to the kernel.

A TLS transport cannot tell: it does not count what it has passed on to the transport below it.
"""

import asyncio
import socket
from struct import Struct
from typing import NamedTuple

TCP_INFO = Struct("24xI92xQQ8xI")
"""tcpi_unacked, tcpi_bytes_acked, tcpi_bytes_received and tcpi_notsent_bytes of struct tcp_info."""


class Traffic(NamedTuple):
    """The state of one TCP connection."""

    delivered_bytes: int = 0
    received_bytes: int = 0
    is_sending: bool = False
    """Whether the peer has yet to acknowledge some output."""


def traffic_of(transport: asyncio.Transport) -> Traffic:
    """Return a connection's traffic, or zeros if its socket is closed."""
    connection: socket.socket | None = transport.get_extra_info("socket")
    if connection is None:
        return Traffic()
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO.size)
    except OSError:
        return Traffic()
    unacknowledged, delivered_bytes, received_bytes, unsent_bytes = TCP_INFO.unpack(info)
    is_sending = bool(unacknowledged or unsent_bytes or transport.get_write_buffer_size())
    return Traffic(delivered_bytes, received_bytes, is_sending)
