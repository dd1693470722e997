"""Reloads the replica's certificate when its files change, and warns before it expires.

New connections use the new files at once; open ones are unaffected. While the files do not match,
for example between writing a new key and its certificate, the old ones stay in use.

The expiry is the certificate's, or its CA's if that is earlier. It is reported once a day during
the last WARN_DAYS. `leftfold status` and the metrics read it from the counter `certificate_end_s`.
An in-memory handshake validates the certificate with the same checks that others apply.
"""

import ssl
from collections.abc import Callable
from datetime import UTC, datetime

from attrs import define, field, frozen

from ..errors import OperatorError
from ..replica.clock import Clock
from ..replica.durable_files import file_stamp
from .tls import (
    PeerContexts,
    StreamBroken,
    TlsEngine,
    TlsFiles,
    client_context,
    connect_in_memory,
    peer_contexts,
)

POLL_NS = 1_000_000_000
SETTLE_NS = 10_000_000_000
"""How long the files may be mismatched before that is reported."""
DAY_S = 24 * 3600
WARN_DAYS = 14


@frozen
class Validity:
    """How others see a certificate."""

    end_s: int
    """When the certificate expires, in seconds since 1970, or 0 if it is not accepted now."""
    reason: str = ""
    """Why the certificate is not accepted."""

    def has_expired(self, now_s: float) -> bool:
        """Return whether the certificate has expired, either since it was read or before."""
        return 0 < self.end_s <= now_s or "expired" in self.reason


def _validity(server: ssl.SSLContext, client: ssl.SSLContext) -> Validity:
    """Check the server's certificate as clients and other replicas do."""
    # Any name will do, for this one connection. An engine copies that setting when it is built, so
    # the context, which real connections use too, gets it back before the handshake.
    client.check_hostname = False
    server_side, client_side = TlsEngine(server, accepted=True), TlsEngine(client, accepted=False)
    client.check_hostname = True
    try:
        connect_in_memory(client_side, server_side)
    except StreamBroken as broken:
        return Validity(0, str(broken).rpartition(": ")[2])
    authority_ends_s = [
        int(ssl.cert_time_to_seconds(str(authority["notAfter"])))
        for authority in client.get_ca_certs()
    ]
    # The CA file may hold several certificates. The one that lasts longest counts.
    return Validity(min(client_side.end_s(), max(authority_ends_s, default=client_side.end_s())))


@define(eq=False)
class Certificates:
    """The contexts that new connections use. Call `poll` several times a second."""

    files: TlsFiles
    report: Callable[[str], None]
    clock: Clock = field(factory=Clock)
    clients: ssl.SSLContext = field(init=False)
    peers: PeerContexts = field(init=False)
    valid: Validity = field(init=False)
    _seen: tuple[tuple[int, int, int], ...] = field(init=False)
    """The stamps of the three files when they were last read."""
    _next_ns: int = field(default=0, init=False)
    _mismatched_since_ns: int | None = field(default=None, init=False)
    _warned_s: float = field(default=0.0, init=False)

    def __attrs_post_init__(self) -> None:
        self._seen = self._stamps()
        self._read()

    def poll(self, now_ns: int) -> bool:
        """Read changed files, and warn if it is time. Returns whether the contexts are new."""
        if now_ns < self._next_ns:
            return False
        self._next_ns = now_ns + POLL_NS
        renewed, stamps = False, self._stamps()
        if stamps != self._seen:
            try:
                self._read()
                self._seen, self._mismatched_since_ns, renewed = stamps, None, True
                self.report(f"The certificate in {self.files.certificate} was renewed.")
            except OperatorError as error:
                self._wait_for_matching_files(str(error), stamps, now_ns)
        self._warn()
        return renewed

    def _read(self) -> None:
        clients, peers = client_context(self.files), peer_contexts(self.files)
        # `clients` is the context with which this replica serves its clients.
        self.valid = _validity(server=clients, client=peers.dial)
        self.clients, self.peers = clients, peers
        self._warned_s = 0.0

    def _wait_for_matching_files(
        self, reason: str, stamps: tuple[tuple[int, int, int], ...], now_ns: int
    ) -> None:
        if self._mismatched_since_ns is None:
            self._mismatched_since_ns = now_ns
        elif now_ns - self._mismatched_since_ns >= SETTLE_NS:
            self._seen, self._mismatched_since_ns = stamps, None  # Report once per change.
            self.report(f"The new certificate is not used, and the old one stays: {reason}")

    def _warn(self) -> None:
        now_s = self.clock.wall_ns() / 1e9
        if now_s - self._warned_s < DAY_S:
            return
        message = expiry_warning(self.valid.end_s, now_s)
        if self.valid.reason:
            message = f"Clients and replicas will reject the certificate: {self.valid.reason}."
        if message:
            self._warned_s = now_s
            self.report(
                f"{message} Put a new one into {self.files.certificate}: no restart is needed."
            )

    def _stamps(self) -> tuple[tuple[int, int, int], ...]:
        """Return the files' stamps, which change when the files do."""
        return tuple(
            map(file_stamp, (self.files.certificate, self.files.key, self.files.authority))
        )


def expiry_warning(end_s: int, now_s: float) -> str:
    """Return a warning if the certificate expires within WARN_DAYS, or else an empty string."""
    days = (end_s - now_s) / DAY_S
    if not end_s or days > WARN_DAYS:
        return ""
    when = datetime.fromtimestamp(end_s, UTC).strftime("%Y-%m-%d %H:%M UTC")
    if days <= 0:
        return f"The certificate expired on {when}: new connections are refused."
    left = f"{days:.0f} days" if days >= 1.5 else f"{days * 24:.0f} hours"
    return f"The certificate expires on {when}, in {left}."
