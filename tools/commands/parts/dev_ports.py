"""Finds out, before `leftfold dev` starts anything, whether its directory and its ports are free.

All clashes are reported together. Saving a file cannot resolve one, so `dev` does not wait for a
save.
"""

import errno
import socket
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from attrs import frozen

from ....runtime.errors import OperatorError
from ....runtime.replica.host_address import address_text
from ....runtime.replica.server_socket import server_socket
from ...replicas.admin_client import is_running


@frozen
class WantedPort:
    """Where one of the servers is to listen."""

    host: str
    number: int
    option: str
    """The option with which the user chooses another port."""

    def listen(self) -> socket.socket:
        """Open a listening socket on the port. Raises OperatorError."""
        try:
            return server_socket(self.host, self.number)
        except OSError as error:
            is_taken = error.errno == errno.EADDRINUSE
            reason = "it is in use" if is_taken else error.strerror
            address = address_text((self.host, self.number))
            raise OperatorError(
                f"Cannot listen on {address}: {reason}. Choose another port with {self.option}."
            ) from None


def require_free(directory: Path, ports: Sequence[WantedPort]) -> None:
    """Raise OperatorError, with a line for each clash."""
    clashes: list[str] = []
    if is_running(directory):
        clashes.append(
            f"A replica already runs in {directory}, perhaps that of another `leftfold dev`. Stop "
            "it, or choose another directory with --dir."
        )
    with ExitStack() as held:  # Two of these ports may also clash with each other.
        for port in ports:
            try:
                held.enter_context(port.listen())
            except OperatorError as error:
                clashes.append(str(error))
    if clashes:
        raise OperatorError("\n".join(clashes))
