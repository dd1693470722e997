"""The certificate that a server presents to its clients, and the authorities of their certificates,
reloaded when the files change.

New connections get renewed files within a second; open ones are unaffected. While the files do not
match, such as when the key has been written but its certificate has not, the old ones stay in use.
Renewing them is left to their issuer's tools. From WARN_DAYS before the certificate expires, the server
warns once a day.
"""

import asyncio
import contextlib
import ssl
import sys
import time
from pathlib import Path
from typing import Any

from attrs import define, field

from ..errors import OperatorError
from ..gateway.tls import StreamBroken, TlsEngine, connect_in_memory
from ..gateway.tls_renewal import DAY_S, POLL_NS, expiry_warning, file_stamp
from ..replica.certificate_records import RECORD_S, record_certificate_end

VERIFY_NO_CHECK_TIME = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME, for which Python has no name."""
AEAD_CIPHERS = "@SECLEVEL=2:ECDHE+AESGCM:ECDHE+CHACHA20"


class _Relay(ssl.SSLContext):
    """A TLS context that passes each connection on to the newest real context.

    It is needed because a listening socket keeps its first context, and a context cannot forget an
    authority.
    """

    newest: ssl.SSLContext

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        return self.newest.wrap_bio(*arguments, **options)


@define(eq=False)
class Certificate:
    """A server's certificate and key, which `follow` keeps up to date. Raises OperatorError if the
    files cannot be used at startup."""

    certificate: Path
    key: Path
    client_authority: Path | None = None
    """A file of certificate authorities. If it is given, each client needs a certificate from one
    of them."""
    server: str = field(default="web", kw_only=True)
    """The server's name in certificate_records.py."""
    needs_aead: bool = field(default=False, kw_only=True)
    """Whether to refuse the CBC ciphers of TLS 1.2, which only old clients need."""
    end_s: int = field(default=0, init=False)
    """When the certificate expires, as a Unix timestamp, or 0 if that is unknown."""
    _warned_s: float = field(default=0.0, init=False)
    _recorded_s: float = field(default=0.0, init=False)
    context: _Relay = field(factory=lambda: _Relay(ssl.PROTOCOL_TLS_SERVER), init=False)
    _seen: list[tuple[int, int, int]] = field(init=False)
    """The stamps of certificate, key and authority when they were last read. A stamp changes with
    its file."""

    def __attrs_post_init__(self) -> None:
        self._seen = self._stamps()
        self.context.newest = self._load()

    async def follow(self) -> None:
        """Read the files whenever they have changed, until cancelled."""
        while True:
            self._report_expiry(time.time())
            await asyncio.sleep(POLL_NS / 1e9)
            stamps = self._stamps()
            if stamps == self._seen:
                continue
            has_same_certificate = stamps[:2] == self._seen[:2]  # These are certificate and key.
            self._seen = stamps
            try:
                self.context.newest = self._load()
                message = f"The certificate in {self.certificate} was renewed."
                if has_same_certificate:
                    message = f"Reloaded the authorities in {self.client_authority}."
            except OperatorError as error:
                message = f"The old certificate stays in use: {error}"
            _print(message)

    def _report_expiry(self, now_s: float) -> None:
        """From time to time, record when the certificate expires, and warn if that is soon."""
        if self.end_s and abs(now_s - self._recorded_s) >= RECORD_S:
            self._recorded_s = now_s
            record_certificate_end(self.server, self.end_s, now_s)
        if now_s - self._warned_s >= DAY_S and (warning := expiry_warning(self.end_s, now_s)):
            self._warned_s = now_s
            _print(f"{warning} Put a new one into {self.certificate}: no restart is needed.")

    def _stamps(self) -> list[tuple[int, int, int]]:
        paths = self.certificate, self.key, self.client_authority
        return [file_stamp(path) for path in paths if path is not None]

    def _load(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        if self.needs_aead:
            context.set_ciphers(AEAD_CIPHERS)
        try:
            context.load_cert_chain(self.certificate, self.key, password="")
        except OSError as error:
            raise OperatorError(
                f"{self.certificate} and {self.key} are not a certificate with its unencrypted "
                f"key: {_reason(error)}."
            ) from None
        if self.client_authority is not None:
            _require_certificates(context, self.client_authority)
        self.end_s = _end_s(self.certificate, self.key)
        self._recorded_s = 0.0  # This has the new date recorded at the next poll.
        return context


def _end_s(certificate: Path, key: Path) -> int:
    """Return when a certificate expires, or 0 if that cannot be found out.

    Python reads a certificate only in a handshake, so this makes one in memory, with a client that
    trusts the certificate.
    """
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The handshake must succeed for any name, without the issuer, and after the expiry too.
    client.check_hostname = False
    client.verify_flags = ssl.VerifyFlags(ssl.VERIFY_X509_PARTIAL_CHAIN | VERIFY_NO_CHECK_TIME)
    with contextlib.suppress(OSError, StreamBroken):
        server.load_cert_chain(certificate, key, password="")
        client.load_verify_locations(certificate)
        dialed = TlsEngine(client, accepted=False)
        connect_in_memory(dialed, TlsEngine(server, accepted=True))
        return dialed.end_s()
    return 0


def _print(message: str) -> None:
    with contextlib.suppress(OSError):
        print(message, file=sys.stderr, flush=True)


def _require_certificates(context: ssl.SSLContext, authority: Path) -> None:
    try:
        context.load_verify_locations(authority)
    except OSError as error:
        raise OperatorError(
            f"{authority} is not a PEM file of authorities: {_reason(error)}."
        ) from None
    context.verify_mode = ssl.CERT_REQUIRED


def _reason(error: OSError) -> str | None:
    return error.reason if isinstance(error, ssl.SSLError) else error.strerror
