"""Lets a bulk correction stop between two batches, where the outcome of every row is known.

The first Ctrl-C, SIGTERM or hangup only asks it to. A second one ends the wait for a cluster that
does not answer. No signal interrupts the saving of what is left.
"""

import os
import signal
from collections.abc import Generator
from contextlib import ExitStack, contextmanager, suppress

from attrs import define

SIGNALS = [
    getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGHUP") if hasattr(signal, name)
]
NOTICE = b"\nleftfold: Waiting for the rows that were sent. Interrupt again to stop at once.\n"


@define
class Interruptions:
    """The signals so far."""

    has_arrived: bool = False
    _may_raise: bool = False

    @contextmanager
    def caught(self) -> Generator[None]:
        """In the block, the signals are only noted. One that is ignored, as under nohup, stays so."""
        with ExitStack() as stack:
            for number in SIGNALS:
                if signal.getsignal(number) != signal.SIG_IGN:
                    stack.callback(signal.signal, number, signal.signal(number, self._note))
            yield

    @contextmanager
    def raised_if_repeated(self) -> Generator[None]:
        """Within `caught`: in this block, a second signal raises KeyboardInterrupt."""
        self._may_raise = True
        try:
            yield
        finally:
            self._may_raise = False

    def _note(self, *_: object) -> None:
        if self._may_raise and self.has_arrived:
            self._may_raise = False
            raise KeyboardInterrupt
        self.has_arrived = True
        if self._may_raise:
            with suppress(OSError):  # The terminal may be gone.
                os.write(2, NOTICE)
