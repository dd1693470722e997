"""How a client and a replica authenticate each other: a certificate authority and a token.

With a CA, the connection uses TLS, and the replica must present a certificate for the host to
which the client connects. Without one, nothing is encrypted. The replica's side is in
runtime/gateway/tls.py.
"""

import os
import ssl
from contextlib import suppress
from pathlib import Path

from attrs import define, field, frozen

from ...errors import OperatorError
from ...protocol.client_frames import (
    AUTHORITY_VARIABLE,
    TOKEN_BYTES_MAX,
    TOKEN_VARIABLE,
    fitted_token,
)


def _path(path: Path | str | None) -> Path | None:
    return Path(path) if path else None


@frozen
class Credentials:
    """The CA's PEM file, and the token. Either may be missing."""

    authority: Path | None = field(default=None, converter=_path)
    token: str = field(default="", converter=fitted_token, repr=False)

    def __attrs_post_init__(self) -> None:
        if len(self.token.encode()) > TOKEN_BYTES_MAX:
            raise OperatorError(f"A token can have at most {TOKEN_BYTES_MAX} bytes.")

    @classmethod
    def from_environment(cls) -> Credentials:
        """Read the credentials from the environment, since every user can see a command line."""
        return cls(os.environ.get(AUTHORITY_VARIABLE), os.environ.get(TOKEN_VARIABLE, ""))

    def context(self) -> ssl.SSLContext | None:
        """The TLS context; None without a CA. OperatorError if its file cannot be used."""
        if self.authority is None:
            return None
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        try:
            context.load_verify_locations(self.authority)
        except (OSError, ssl.SSLError) as error:
            reason = error.strerror if not isinstance(error, ssl.SSLError) else "it is not PEM"
            raise OperatorError(f"{self.authority} is not a CA certificate: {reason}.") from error
        return context


@define(eq=False)
class ClientTls:
    """The TLS context of a client, which is reloaded when the CA's file changes. The constructor
    raises OperatorError if the file cannot be used."""

    credentials: Credentials
    context: ssl.SSLContext | None = field(init=False)
    _content: bytes = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        self._content = self._read()
        self.context = self.credentials.context()

    def refreshed(self) -> ssl.SSLContext | None:
        """The context for the next connection. A file that cannot be used changes nothing."""
        content = self._read()
        # A context no longer works once gevent has patched its module.
        is_obsolete = self.context is not None and type(self.context) is not ssl.SSLContext
        if is_obsolete or content not in (self._content, b""):
            with suppress(OperatorError):
                self.context, self._content = self.credentials.context(), content
        return self.context

    def _read(self) -> bytes:
        path = self.credentials.authority
        with suppress(OSError):
            if path is not None and path.is_file():  # A pipe can be read only once.
                return path.read_bytes()
        return b""
