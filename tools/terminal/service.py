"""Runs a worker, an exporter or an importer in the foreground, and handles output and shutdown.

Each line has a timestamp, or is a JSON object; output never blocks. Ctrl-C, SIGTERM and a closed
terminal cancel the work, and the command exits with code 0, or 130 with --once. A second Ctrl-C
cancels the work again, which interrupts its cleanup. Other repeated signals are ignored, because a
service manager and a parent process may each send SIGTERM, and a terminal and its shell each send
SIGHUP.
"""

import asyncio
import json
import signal
import sys
from collections.abc import Callable, Coroutine
from contextlib import suppress
from math import inf
from typing import Any, Self

from ...actors.protocol.plain_text import one_line
from ...runtime.builds.later_imports import pin_later_imports
from ...runtime.client.service_client import ServiceClient
from .background_output import BackgroundOutput
from .forked_signals import restored_in_children
from .log_lines import INFO, WARNING, LogLines, time_text

PROGRESS_S = 10.0
ONCE_TIMEOUT_S = 30.0
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Service:
    """The output of one command, and its client of the cluster."""

    def __init__(self, addresses: str, *, as_json: bool, once: bool = False) -> None:
        """Set up the service. With `once`, the work is finite, and not finishing it is a
        failure."""
        self._once = once
        self.as_json = as_json
        self._is_stopping = False
        self._lines = LogLines.to(sys.stdout)
        self.cluster = ServiceClient(addresses, self.report, ONCE_TIMEOUT_S if once else inf)

    def __enter__(self) -> Self:
        pin_later_imports()
        self._output = BackgroundOutput(self._show)
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._output.close()

    def report(self, level: str, message: str, **fields: object) -> None:
        """Write a line."""
        self._output.put(level, {"text": message, **fields})

    def run(
        self,
        work: Callable[[], Coroutine[Any, Any, None]],
        progress: str,
        counts: Callable[[], dict[str, Any]],
    ) -> None:
        """Do the work. Print `progress`, formatted with `counts`, on changes and at the end."""

        def report_progress() -> None:
            self.report("info", progress.format(**counts()), **counts())

        async def report_changes() -> None:
            while True:
                before = counts()
                await asyncio.sleep(PROGRESS_S)
                if counts() != before:
                    report_progress()

        async def main() -> bool:
            """Run the work, and return whether it was cancelled."""
            async with self.cluster:
                task, reporter = asyncio.create_task(work()), asyncio.create_task(report_changes())
                for signum in SIGNALS:
                    # A signal may be ignored already, as under nohup.
                    if signal.getsignal(signum) is not signal.SIG_IGN:
                        asyncio.get_running_loop().add_signal_handler(
                            signum, self._stop, task, signum
                        )
                with suppress(asyncio.CancelledError):
                    await task
                reporter.cancel()
            return task.cancelled()

        with restored_in_children(SIGNALS):
            is_cancelled = asyncio.run(main())
        report_progress()
        if is_cancelled and self._once:
            raise KeyboardInterrupt

    def _stop(self, task: asyncio.Task[None], signum: int) -> None:
        if signum == signal.SIGINT or not self._is_stopping:
            task.cancel()
        self._is_stopping = True

    def _show(self, level: str, fields: dict[str, Any], at_s: float) -> None:
        if level == "lost":  # BackgroundOutput adds this event after it has dropped others.
            level = "warning"
            fields = {
                "text": f"{fields['events']} lines were dropped: the output could not keep up."
            }
        if self.as_json:
            line = json.dumps({"time": time_text(at_s), "level": level, **fields})
            self._lines.write_plain(line + "\n")
        else:
            self._lines.write(
                one_line(fields["text"]), WARNING if level == "warning" else INFO, at_s
            )
