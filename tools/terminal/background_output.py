"""Shows events from a background thread, so that a replica does not depend on its output's reader.

A terminal may be paused with Ctrl-S, a pipe's reader may hang, and a log's disk may be full. Up to
EVENTS_MAX events are then queued. Later ones are dropped, and their number is reported once there
is a reader again. A closed or full stream loses only the lines written in the meantime.

A burst of log lines can arrive before the thread has had a turn, so the queue is long. Waiting for
room in the queue instead would hold up the handler that logs.
"""

import os
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from attrs import define, field

from ...runtime.replica.reporting import reporting

EVENTS_MAX = 16_384
CHARACTERS_MAX = 16_000_000
"""The limit on the characters in the texts of all queued events."""
CLOSE_TIMEOUT_S = 2.0
"""How long `close` waits for a reader."""

Show = Callable[[str, dict[str, Any], float], None]
"""Shows (event, fields, Unix time). It may raise OSError."""


@define(eq=False)
class BackgroundOutput:
    """Queues events, and calls `show` with each."""

    show: Show
    _events: deque[tuple[str, dict[str, Any], float]] = field(
        factory=deque[tuple[str, dict[str, Any], float]], init=False
    )
    _changed: threading.Condition = field(factory=threading.Condition, init=False)
    _dropped: int = field(default=0, init=False)
    _characters: int = field(default=0, init=False)
    _busy: bool = field(default=False, init=False)
    _closed: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        threading.Thread(target=self._run, name="output", daemon=True).start()

    def put(self, event: str, fields: dict[str, Any]) -> None:
        """Queue an event. Never blocks."""
        with self._changed:
            if len(self._events) >= EVENTS_MAX or self._characters >= CHARACTERS_MAX:
                self._dropped += 1
                return
            if self._dropped:
                self._events.append(("lost", {"events": self._dropped}, time.time()))
                self._dropped = 0
            self._events.append((event, fields, time.time()))
            self._characters += _characters_in(fields)
            self._changed.notify_all()

    def close(self) -> None:
        """Wait briefly until everything is shown.

        After that, assume that nobody is reading, and discard further output so that we can exit.
        """
        with self._changed:
            self._closed = True
            self._changed.notify_all()
            drained = self._changed.wait_for(
                lambda: not self._events and not self._busy, CLOSE_TIMEOUT_S
            )
        if not drained:
            devnull = os.open(os.devnull, os.O_WRONLY)
            for stream in (sys.stdout, sys.stderr):
                os.dup2(devnull, stream.fileno())

    def _run(self) -> None:
        while True:
            with self._changed:
                self._busy = False
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._events or self._closed)
                if not self._events:
                    return
                self._busy = True
                event, fields, at_s = self._events.popleft()
                self._characters -= _characters_in(fields)
            # An OSError or a ValueError means that the stream is closed or its disk is full. A
            # later line may succeed.
            with reporting("A line of output"), suppress(OSError, ValueError):
                self.show(event, fields, at_s)


def _characters_in(fields: dict[str, Any]) -> int:
    return sum(len(value) for value in fields.values() if isinstance(value, str))
