"""The keys that sign a webhook: its receiver's keys in a file, or else the keys in the environment.

    # URL prefix                  secrets: two during a rotation
    https://a.example/hooks       whsec_... whsec_...

The file is read again when it changes, so a new receiver needs no restart. No error quotes a secret.
"""

import base64
import binascii
from collections.abc import Callable
from pathlib import Path

import httpx
from attrs import define, field

from ..errors import OperatorError
from ..replica.durable_files import file_stamp

SECRET_VARIABLE = "LEFTFOLD_WEBHOOK_SECRET"
SECRET_PREFIX = "whsec_"

Keys = tuple[bytes, ...]
Receiver = tuple[str, str, int | None, str]
"""Scheme, host, port and path."""


def signing_keys(text: str, where: str = SECRET_VARIABLE) -> Keys:
    """The keys of secrets that are separated by spaces. A secret is base64, with or without `whsec_`.

    A string without any prefix is also used as a key verbatim, since earlier releases signed with
    that.
    """
    keys: list[bytes] = []
    for secret in text.split():
        encoded = secret.removeprefix(SECRET_PREFIX).rstrip("=")
        try:
            key = base64.b64decode(encoded + "=" * (-len(encoded) % 4), validate=True)
        except binascii.Error, ValueError:
            key = b""
        if not key and SECRET_PREFIX in text:
            raise OperatorError(f"{where}: write each secret as {SECRET_PREFIX} and base64.")
        if key:
            keys.append(key)
    if text and SECRET_PREFIX not in text:
        keys.append(text.encode())
    return tuple(keys)


@define(eq=False)
class Secrets:
    """The secrets for all receivers. Creating it raises OperatorError if the file is unusable."""

    default: Keys = ()
    path: Path | None = None
    warn: Callable[[str], None] = lambda _: None
    _receivers: dict[Receiver, Keys] = field(factory=dict[Receiver, Keys], init=False)
    _stamp: tuple[int, int, int] | None = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self._load_if_changed()

    def keys_for(self, url: httpx.URL) -> Keys:
        """Return the keys for the longest listed prefix of the URL, or else the default keys. A
        prefix must end at a slash of the path, or at the path's end.

        Raises LookupError if there is a file but no key applies, so that the webhook is not sent
        unsigned.
        """
        try:
            self._load_if_changed()
        except OperatorError as error:
            self.warn(f"{error} The previous secrets stay in use.")
        scheme, host, port, path = _receiver(url)
        keys = self._receivers.get((scheme, host, port, path))
        while keys is None and path:
            path = path.rpartition("/")[0]
            keys = self._receivers.get((scheme, host, port, path))
        if keys is None and self.path is not None and not self.default:
            raise LookupError(f"{self.path} has no secret for this URL at {url.host}")
        return keys or self.default

    def _load_if_changed(self) -> None:
        if self.path is None:
            return
        stamp = file_stamp(self.path)
        if stamp == self._stamp:
            return
        self._stamp = stamp  # Set first, so that a broken file is reported only once.
        receivers: dict[Receiver, Keys] = {}
        try:
            lines = self.path.read_text(encoding="utf-8-sig", errors="replace").splitlines()
        except OSError as error:
            raise OperatorError(f"Cannot read {self.path}: {error.strerror}.") from None
        for number, line in enumerate(lines, 1):
            # A comment begins with a "#" at the start of the line, or after a space.
            words = f" {line}".partition(" #")[0].split()
            if not words:
                continue
            prefix, *secrets = words
            where = f"{self.path}, line {number}"
            try:
                url = httpx.URL(prefix)
            except httpx.InvalidURL:
                url = httpx.URL()  # It has no host, and so is refused below.
            if not url.host or url.query or not secrets:
                raise OperatorError(f"{where}: write a URL without a query, and then its secrets.")
            receivers[_receiver(url)] = signing_keys(" ".join(secrets), where)
        self._receivers = receivers


def _receiver(url: httpx.URL) -> Receiver:
    return url.scheme, url.host, url.port, url.path.rstrip("/")
