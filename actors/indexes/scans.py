"""Tells a profiler or the slow log which lookups examine many actors. It changes no result."""

import sys
from collections.abc import Callable

from attrs import define

EXAMINED_MIN = 100

Listener = Callable[[str, int, str], None]
"""Gets the name of the actors' class, how many were examined, and a remedy."""


@define
class Scans:
    """Where large lookups are reported. Without a listener, no lookup reaches `examined_min`."""

    listener: Listener | None = None
    examined_min: int = sys.maxsize

    def report_to(self, listener: Listener | None, examined_min: int = EXAMINED_MIN) -> None:
        """Report large lookups to `listener`, or stop reporting if it is None."""
        self.listener = listener
        self.examined_min = sys.maxsize if listener is None else examined_min


SCANS = Scans()
