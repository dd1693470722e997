"""TLS for links between replicas and for clients, and the rule that says when it is required.

`TlsStream` encrypts and decrypts in memory, with the standard library's `ssl`; it has no socket.
`PlainStream` has the same interface and passes the bytes through, so the code that owns the socket
need not know which of the two it uses.

Replicas authenticate each other with certificates from the same private CA (mutual TLS). To clients
a replica presents its certificate, and they send a token instead (process.py). This
file does not check that a certificate belongs to a replica id:
runtime/gateway/peers/authorization.py compares `names` with the replica's address.

Without certificates a replica starts only if all addresses are loopback, or if the operator passes
INSECURE_FLAG.
"""

import ipaddress
import os
import ssl
from collections.abc import Iterable
from pathlib import Path
from typing import Protocol

from attrs import define, field, frozen

from ..errors import LeftfoldError, OperatorError
from ..replica.host_address import is_loopback

INSECURE_FLAG = "--insecure-i-know"
READ_BYTES = 64 * 1024
TLS_RECORD, TLS_ALERT = 0x16, 0x15
"""The first byte from the other side of a TLS connection; an alert may come first too."""


class StreamBroken(LeftfoldError):
    """The other side broke the protocol or is not trusted; the message is a clause: 'it …'."""


@frozen
class TlsFiles:
    """Paths of PEM files.

    `certificate` is this replica's, with its chain up to the CA; `key` is its private key;
    `authority` is the certificate of the private CA that all replicas share.
    """

    certificate: Path = field(converter=Path)
    key: Path = field(converter=Path)
    authority: Path = field(converter=Path)


@frozen
class PeerContexts:
    """The contexts for links that this replica accepts, and for links that it dials."""

    accept: ssl.SSLContext
    dial: ssl.SSLContext


def peer_contexts(files: TlsFiles) -> PeerContexts:
    """Contexts for mutual TLS between replicas. Raises OperatorError."""
    accept = _context(ssl.PROTOCOL_TLS_SERVER, files)
    accept.verify_mode = ssl.CERT_REQUIRED
    return PeerContexts(accept, _context(ssl.PROTOCOL_TLS_CLIENT, files))


def client_context(files: TlsFiles) -> ssl.SSLContext:
    """The context for clients: only the replica presents a certificate. Raises OperatorError."""
    return _context(ssl.PROTOCOL_TLS_SERVER, files)


def _context(protocol: int, files: TlsFiles) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    if protocol == ssl.PROTOCOL_TLS_SERVER:
        context.num_tickets = 0  # No session resumption: connections are long-lived.
    try:
        context.load_verify_locations(files.authority)
    except (OSError, ssl.SSLError) as error:
        raise OperatorError(
            f"{files.authority} is not a CA certificate: {_reason(error)}."
        ) from error
    if os.path.isdir(files.certificate):
        raise OperatorError(
            f"{files.certificate} is a folder, which is what a container gets for a missing file. "
            "Issue this replica's certificate with `leftfold certificates`, add it to the "
            "deployment, and replace the container."
        )
    try:
        # An empty password makes an encrypted key fail at once; without one, OpenSSL would ask for
        # it on a terminal.
        context.load_cert_chain(files.certificate, files.key, password="")
    except (OSError, ssl.SSLError) as error:
        raise OperatorError(
            f"{files.certificate} and {files.key} are not a certificate with its unencrypted key: {_reason(error)}."
        ) from error
    return context


def _reason(error: OSError) -> str:
    if isinstance(error, ssl.SSLError):
        return (error.reason or "not PEM").lower().replace("_", " ")
    return error.strerror or str(error)


def require_security(addresses: Iterable[str], files: TlsFiles | None, *, insecure: bool) -> None:
    """Raise OperatorError if another machine could read and write without a certificate.

    `addresses` are those of the listening sockets and of every peer, as host or host:port.
    """
    exposed = [address for address in addresses if not is_loopback(address)]
    if exposed and files is None and not insecure:
        raise OperatorError(
            f"{exposed[0]} can be reached from other machines, and without certificates anybody "
            "there could read and write: give --tls-certificate, --tls-key and --tls-authority, "
            f"stay on loopback addresses, or pass {INSECURE_FLAG}."
        )


class Stream(Protocol):
    """Converts between the bytes on a socket and the bytes that the two sides exchange."""

    @property
    def ready(self) -> bool:
        """Whether data can be sent: the TLS handshake is complete, or there is none."""
        ...

    def receive(self, data: bytes) -> bytes:
        """Take bytes read from the socket, and return the decrypted data. Raises StreamBroken."""
        ...

    def send(self, data: bytes) -> None:
        """Take data to send. Before `ready` it is kept and sent after the handshake."""
        ...

    def outgoing(self) -> bytes:
        """Return the bytes to write to the socket, and remove them from the stream."""
        ...

    def names(self) -> frozenset[str] | None:
        """The hosts that the other side's certificate names; None: it presented none."""
        ...


@define(eq=False)
class PlainStream:
    """A connection without TLS."""

    ready: bool = field(default=True, init=False)
    _out: bytearray = field(factory=bytearray, init=False)

    def receive(self, data: bytes) -> bytes:
        """Return the data unchanged."""
        return data

    def send(self, data: bytes) -> None:
        """Queue the data unchanged."""
        self._out += data

    def outgoing(self) -> bytes:
        """Return all queued data, and empty the queue."""
        data = bytes(self._out)
        self._out.clear()
        return data

    def names(self) -> frozenset[str] | None:
        """None, since there are no certificates."""
        return None


@define(eq=False)
class TlsStream:
    """A TLS connection in memory. The handshake advances with each `receive`."""

    context: ssl.SSLContext
    accepted: bool
    host: str | None = None
    """The dialed host; the server's certificate must name it."""
    ready: bool = field(default=False, init=False)
    ended: bool = field(default=False, init=False)
    """The other side has closed TLS, or TLS has failed. After a failure, sent data is discarded."""
    _incoming: ssl.MemoryBIO = field(factory=ssl.MemoryBIO, init=False)
    _outgoing: ssl.MemoryBIO = field(factory=ssl.MemoryBIO, init=False)
    _tls: ssl.SSLObject = field(init=False)
    _waiting: bytearray = field(factory=bytearray, init=False)
    _first: bool = field(default=True, init=False)

    def __attrs_post_init__(self) -> None:
        self._tls = self.context.wrap_bio(
            self._incoming, self._outgoing, self.accepted, self.host if not self.accepted else None
        )
        if not self.accepted:
            self._handshake()

    def receive(self, data: bytes) -> bytes:
        """Decrypt what the socket received. Raises StreamBroken."""
        if self._first and data:
            self._first = False
            if data[0] != TLS_RECORD and (self.accepted or data[0] != TLS_ALERT):
                raise StreamBroken("it does not speak TLS, which this replica requires")
        self._incoming.write(data)
        if not self.ready:
            self._handshake()
        return self._read() if self.ready else b""

    def send(self, data: bytes) -> None:
        """Encrypt data, or keep it until the handshake is complete."""
        if not self.ready:
            self._waiting += data
            return
        try:
            self._tls.write(data)
        except ssl.SSLError:
            self.ended = True  # TLS had failed before; `receive` reports the reason.

    def outgoing(self) -> bytes:
        """Return the encrypted bytes to write to the socket."""
        return self._outgoing.read()

    def names(self) -> frozenset[str] | None:
        """The hosts that the other side's certificate names; IP addresses in their usual form."""
        if not self.ready:
            return None
        names: set[str] = set()
        certificate = self._tls.getpeercert()
        for kind, name in (certificate or {}).get("subjectAltName", ()):  # pyright: ignore[reportUnknownVariableType]
            text = str(name)
            names.add(str(ipaddress.ip_address(text)) if kind == "IP Address" else text)
        return frozenset(names)

    def end_s(self) -> int:
        """When the other side's certificate expires, in seconds since 1970."""
        certificate = self._tls.getpeercert()
        assert certificate, "a dialed connection has checked the certificate"
        return int(ssl.cert_time_to_seconds(str(certificate["notAfter"])))

    def end(self) -> None:
        """Send TLS's close notification."""
        if self.ready:
            try:
                self._tls.unwrap()
            except ssl.SSLError:
                pass

    def _handshake(self) -> None:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return
        except ssl.SSLError as error:
            raise StreamBroken(_describe_failure(error)) from error
        self.ready = True
        if self._waiting:
            self._tls.write(self._waiting)
            self._waiting.clear()

    def _read(self) -> bytes:
        parts: list[bytes] = []
        try:
            while part := self._tls.read(READ_BYTES):
                parts.append(part)
            self.ended = True
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            self.ended = True
        except ssl.SSLError as error:
            self.ended = True
            raise StreamBroken(_describe_failure(error)) from error
        return b"".join(parts)


def _describe_failure(error: ssl.SSLError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"it presented a certificate that is not accepted: {error.verify_message}"
    reason = (error.reason or "unknown").lower().replace("_", " ")
    if "alert" in reason:
        return f"it did not accept this replica's certificate or TLS ({reason})"
    if "peer did not return a certificate" in reason:
        return "it presented no certificate"
    return f"TLS with it failed ({reason})"
