"""A server with a thread for each connection, for health probes and metrics."""

import socketserver

from ...runtime.errors import OperatorError
from ...runtime.replica.host_address import address_text
from ...runtime.replica.server_socket import server_socket


class ThreadedServer(socketserver.ThreadingTCPServer):
    """Listens on IPv4, IPv6 or both. If it cannot, the OperatorError names `option`."""

    daemon_threads = True

    def __init__(
        self, host: str, port: int, handler: type[socketserver.BaseRequestHandler], option: str
    ) -> None:
        try:
            self.socket = server_socket(host, port)
        except OSError as error:
            address = address_text((host, port))
            raise OperatorError(
                f"Cannot listen on {address}: {error.strerror}. Choose another port with {option}."
            ) from None
        # TCPServer's constructor would open a socket of its own.
        socketserver.BaseServer.__init__(self, self.socket.getsockname(), handler)
