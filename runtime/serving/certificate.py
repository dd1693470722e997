"""The certificate that a server presents to its clients, reloaded when its files change.

New connections get renewed files within a second; open ones are unaffected. While the files do not
match, such as when the key has been written but its certificate has not, the old ones stay in use.
Renewing them in time is left to their issuer's tools.
"""

import asyncio
import contextlib
import ssl
import sys
from pathlib import Path

from attrs import define, field

from ..errors import OperatorError
from ..gateway.tls_renewal import POLL_NS, file_stamp


@define(eq=False)
class Certificate:
    """Raises OperatorError if the files cannot be used at startup."""

    certificate: Path
    key: Path
    context: ssl.SSLContext = field(
        factory=lambda: ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), init=False
    )
    """It is changed in place: listening sockets keep the context that they started with."""
    _seen: list[tuple[int, int, int]] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._seen = self._stamps()
        self.context.minimum_version = ssl.TLSVersion.TLSv1_2
        self._load(self.context)

    async def follow(self) -> None:
        """Read the files whenever they have changed, until cancelled."""
        while True:
            await asyncio.sleep(POLL_NS / 1e9)
            if (stamps := self._stamps()) == self._seen:
                continue
            self._seen = stamps
            try:
                # A failed load leaves its context without a key, so try a scratch one first.
                self._load(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
                self._load(self.context)
                message = f"The certificate in {self.certificate} was renewed."
            except OperatorError as error:
                message = f"The old certificate stays in use: {error}"
            with contextlib.suppress(OSError):
                print(message, file=sys.stderr, flush=True)

    def _stamps(self) -> list[tuple[int, int, int]]:
        return [file_stamp(self.certificate), file_stamp(self.key)]

    def _load(self, context: ssl.SSLContext) -> None:
        try:
            context.load_cert_chain(self.certificate, self.key, password="")
        except OSError as error:
            reason = error.reason if isinstance(error, ssl.SSLError) else error.strerror
            raise OperatorError(
                f"{self.certificate} and {self.key} are not a certificate with its unencrypted "
                f"key: {reason}."
            ) from None
