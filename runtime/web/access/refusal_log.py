"""Tells the operator of refused clients. Outsiders decide how many refusals there are, so these get
only a small part of the output."""

import asyncio
from collections.abc import Callable

from attrs import define, field

from ...serving.token_bucket import Bucket

LINES_MAX, LINES_PER_S = 5, 0.1


@define(eq=False)
class RefusalLog:
    """Prints one kind of refusal at a limited rate, and counts the rest."""

    subject: str
    """What is refused, such as "a login"."""
    warn: Callable[[str], None]
    _lines: Bucket = field(factory=lambda: Bucket(LINES_MAX, LINES_PER_S), init=False)
    _unprinted: int = field(default=0, init=False)

    def note(self, address: str, reason: str) -> None:
        """Report that a client at this address has been refused."""
        if not self._lines.take(asyncio.get_running_loop().time()):
            self._unprinted += 1
            return
        line = f"Refused {self.subject} from {address or 'an unknown address'}: {reason}."
        if self._unprinted:
            line += f" Refusals since the last such line: {self._unprinted}."
        self._unprinted = 0
        self.warn(line)
