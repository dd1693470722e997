"""TLS for links between replicas and for clients, and the rule that says when it is required.

`TlsEngine` encrypts and decrypts in memory, with the standard library's `ssl`. stream_tls.c connects
it to a socket.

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
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from attrs import define, field, frozen

from ..errors import LeftfoldError, OperatorError
from ..replica.host_address import is_loopback

INSECURE_FLAG = "--insecure-i-know"


class StreamBroken(LeftfoldError):
    """The other side of a connection broke the protocol, or is not trusted. The message is a clause
    about that side, such as "it presented no certificate"."""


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
    """Return the context for clients: only the replica presents a certificate. Raises
    OperatorError."""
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

    `addresses` lists the listening sockets and every peer, as host or host:port.
    """
    exposed = [address for address in addresses if not is_loopback(address)]
    if exposed and files is None and not insecure:
        raise OperatorError(
            f"{exposed[0]} can be reached from other machines, and without certificates anybody "
            "there could read and write: give --tls-certificate, --tls-key and --tls-authority, "
            f"stay on loopback addresses, or pass {INSECURE_FLAG}."
        )


@define(eq=False)
class TlsEngine:
    """One side of a TLS connection, in memory."""

    context: ssl.SSLContext
    accepted: bool
    """Whether this side has accepted the connection, and so is the TLS server."""
    host: str | None = None
    """The dialed host; the server's certificate must name it."""
    incoming: ssl.MemoryBIO = field(factory=ssl.MemoryBIO, init=False)
    failure: BaseException | None = field(default=None, init=False)
    """The exception that ended TLS, if stream_tls.c has caught one."""
    # stream_tls.c calls these four for every message. All are methods of C types.
    decrypt: Callable[..., Any] = field(init=False)
    encrypt: Callable[..., int] = field(init=False)
    put_incoming: Callable[[bytes], int] = field(init=False)
    take_outgoing: Callable[[], bytes] = field(init=False)
    _tls: ssl.SSLObject = field(init=False)

    def __attrs_post_init__(self) -> None:
        outgoing = ssl.MemoryBIO()
        self._tls = self.context.wrap_bio(self.incoming, outgoing, self.accepted, self.host)
        unwrapped: Any = vars(self._tls)["_sslobj"]
        self.decrypt, self.encrypt = unwrapped.read, unwrapped.write
        self.put_incoming, self.take_outgoing = self.incoming.write, outgoing.read

    def shake_hands(self) -> bool:
        """Advance the handshake, and return whether it is complete. Raises ssl.SSLError."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def end(self) -> None:
        """Write TLS's close notification, without waiting for the other side's."""
        with suppress(ssl.SSLError):
            self._tls.unwrap()

    def names(self) -> frozenset[str]:
        """Return the hosts that the other side's certificate names; IP addresses in their usual
        form."""
        names: set[str] = set()
        certificate = self._tls.getpeercert()
        for kind, name in (certificate or {}).get("subjectAltName", ()):  # pyright: ignore[reportUnknownVariableType]
            text = str(name)
            names.add(str(ipaddress.ip_address(text)) if kind == "IP Address" else text)
        return frozenset(names)

    def end_s(self) -> int:
        """Return when the other side's certificate expires, in seconds since 1970."""
        certificate = self._tls.getpeercert()
        assert certificate, "a dialed connection has checked the certificate"
        return int(ssl.cert_time_to_seconds(str(certificate["notAfter"])))

    def describe_failure(self) -> str:
        """Return why TLS has failed, as a clause about the other side."""
        error = self.failure
        if error is None:
            return "it does not speak TLS, which this replica requires"
        if not isinstance(error, ssl.SSLError):
            return f"TLS with it failed ({error!r})"
        if isinstance(error, ssl.SSLCertVerificationError):
            return f"it presented a certificate that is not accepted: {error.verify_message}"
        reason = (error.reason or "unknown").lower().replace("_", " ")
        if "alert" in reason:
            return f"it did not accept this replica's certificate or TLS ({reason})"
        if "peer did not return a certificate" in reason:
            return "it presented no certificate"
        return f"TLS with it failed ({reason})"


def connect_in_memory(dialing: TlsEngine, accepting: TlsEngine) -> None:
    """Make the handshake of two engines, to examine a certificate. Raises StreamBroken."""
    waiting = {dialing, accepting}
    engine, other = dialing, accepting
    while waiting:
        try:
            if engine.shake_hands():
                waiting.discard(engine)
        except ssl.SSLError as error:
            engine.failure = error
            raise StreamBroken(engine.describe_failure()) from error
        other.put_incoming(engine.take_outgoing())
        engine, other = other, engine
