"""The replica's listening sockets, and the address check that runs before it starts.

The *gateway* is the process that owns the replica's sockets. The *supervisor* starts and monitors
the replica's processes.

The gateway opens the sockets with `listen`. Before that, the supervisor calls `require_addresses`,
so that a wrong address is reported before it creates files or starts processes. The check binds
each address but does not listen on it, so no client can connect to it by accident.

The supervisor keeps the addresses bound while it runs (`reserved_ports`). Otherwise, while a crashed
gateway is replaced, the kernel could give its port to any outgoing connection on this machine.

Every failure raises an OperatorError that names the option to change. Another server that asks for
the very port can still take it before `listen`, in which case `listen` raises the error.
"""

import errno
import os
import socket
from collections.abc import Generator, Iterable
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple

from ..errors import OperatorError
from ..replica.config import ReplicaConfig
from ..replica.host_address import address_text, host_and_port, is_loopback, is_numeric
from ..replica.server_socket import ANY_HOST, bind, bindable_host
from .local_users import require_known_users

if TYPE_CHECKING:
    from .tls import TlsFiles

LISTEN_BACKLOG = 1024


class Ports(NamedTuple):
    """A replica's ports for leftfold's clients and for Redis clients, with the kernel's choice in
    place of 0."""

    clients: int
    resp: int | None


def listen(host: str, port: int, option: str = "--port") -> socket.socket:
    """Open a listening socket; port 0 lets the kernel choose a free port. Raises OperatorError."""
    listener = _bind(host, port, option)
    try:
        listener.listen(LISTEN_BACKLOG)
    except OSError as error:
        listener.close()
        raise OperatorError(_listen_error(host, port, option, error)) from error
    listener.setblocking(False)
    return listener


def listen_address(peer_address: str) -> tuple[str, int]:
    """Return the host and the port to listen on for other replicas that use this address.

    A host name may resolve to another machine that forwards connections, or to an address that only
    this machine can reach. In those cases, and while the name does not resolve, listen on all
    addresses.
    """
    host, port = host_and_port(peer_address)
    if is_numeric(host) or is_loopback(host):
        return host, port
    try:
        # Item 4 of getaddrinfo's result is the socket address, which begins with the host.
        resolved = str(_resolve(host, port)[4][0])
        if not is_loopback(resolved):
            # Binding succeeds only if the address is one of this machine's.
            _bind(resolved, 0, "--peer-address").close()
            return resolved, port
    except OSError, UnicodeError, OperatorError:
        pass
    return bindable_host(ANY_HOST), port


def require_address(host: str, port: int, option: str = "--port") -> None:
    """Raise OperatorError if this address cannot be bound."""
    _bind(host, port, option).close()


def require_addresses(config: ReplicaConfig, peers: Iterable[str] = ()) -> None:
    """Raise OperatorError if an address or a TLS file of this configuration cannot be used.

    `peers` are the addresses of the other replicas.
    """
    with reserved_ports(config, peers):
        pass


@contextmanager
def reserved_ports(config: ReplicaConfig, peers: Iterable[str]) -> Generator[Ports]:
    """Make the checks of `require_addresses`, and keep the addresses bound."""
    with ExitStack() as sockets:

        def reserve(host: str, port: int, option: str) -> int:
            return sockets.enter_context(_bind(host, port, option)).getsockname()[1]

        port, resp_port = reserve(config.host, config.port, "--port"), None
        if config.resp_port is not None:
            resp_port = reserve(config.resp_host, config.resp_port, "--resp")
        if config.peer_address:
            reserve(*listen_address(config.peer_address), "--peer-address")
        files = require_certificates(config, peers)
        if files is not None:
            from .tls import client_context

            client_context(files)
        if config.serves_own_user_only:
            _require_local_clients(config.host)
        yield Ports(port, resp_port)


def _require_local_clients(host: str) -> None:
    if not is_loopback(host):
        raise OperatorError(
            f"{host} can be reached from other machines, and without a token anybody there could "
            "read and write: give --token-file, set LEFTFOLD_TOKEN, stay on a loopback address, "
            "or pass --insecure-i-know."
        )
    require_known_users()


def require_certificates(config: ReplicaConfig, peers: Iterable[str]) -> TlsFiles | None:
    """Return the TLS files that the configuration names, or None if it names none and needs none.

    Raises OperatorError if other machines could connect without TLS. `peers` are the addresses of
    the other replicas.
    """
    exposed = [host for host in (config.host, config.peer_address, *peers) if host]
    if not config.tls_certificate and all(map(is_loopback, exposed)):
        return None
    from .tls import TlsFiles, require_security

    files = None
    if config.tls_certificate:
        files = TlsFiles(config.tls_certificate, config.tls_key, config.tls_authority)
    require_security(exposed, files, insecure=config.insecure)
    return files


def _bind(host: str, port: int, option: str) -> socket.socket:
    if not host:  # With an empty host, the system would bind every address.
        raise OperatorError("An empty host is not a valid address: choose one with --host.")
    try:
        family, kind, protocol, _, address = _resolve(host, port)
        if not is_loopback(host) and is_loopback(str(address[0])):
            # Debian maps a machine's own name to a loopback address, which nobody else can reach.
            family, kind, protocol, _, address = _resolve(ANY_HOST, port)
        bound = socket.socket(family, kind, protocol)
    except (socket.gaierror, UnicodeError) as error:
        reason = error.strerror if isinstance(error, socket.gaierror) else "not a valid host name"
        raise OperatorError(f"{host!r} is not an address of this machine: {reason}.") from error
    try:
        bind(bound, address)
    except OSError as error:
        bound.close()
        raise OperatorError(_listen_error(host, port, option, error)) from error
    return bound


def _resolve(host: str, port: int) -> tuple[int, int, int, str, tuple[Any, ...]]:
    host = bindable_host(host)
    return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)[0]


def _listen_error(host: str, port: int, option: str, error: OSError) -> str:
    match error.errno:
        case errno.EADDRINUSE:
            return f"Port {port} on {host} is in use by another program: stop it, or choose another port with {option}."
        case errno.EACCES:
            return f"Port {port} needs privileges: choose one above 1023 with {option}."
        case errno.EADDRNOTAVAIL:
            option = "--host" if option == "--port" else option
            return f"{host} is not an address of this machine: choose another with {option}."
        case _:
            address = address_text((host, port))
            return f"Cannot listen on {address}: {os.strerror(error.errno or 0)}."
