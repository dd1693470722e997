"""What the `alternatives` benchmark needs from a system, and how it runs the system's servers."""

import asyncio
import os
import signal
import subprocess
from collections.abc import Awaitable, Callable, Generator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

from attrs import frozen

from ....runtime.errors import OperatorError

T = TypeVar("T")

START_S_MAX = 60


@frozen
class Bank:
    """A running system whose accounts are open."""

    transfer: Callable[[str, str], Awaitable[Any]]
    """Moves one cent from the first account to the second, with the first one's owner as the caller."""
    total: Callable[[], Awaitable[int]]
    """The sum of all accounts, in cents."""
    pipeline: Callable[[list[tuple[str, str]]], Awaitable[None]]
    """Sends many transfers without waiting for each reply."""


@frozen
class Server:
    """A server's process, and the file with its output."""

    process: subprocess.Popen[bytes]
    log: Path

    async def once_ready(self, attempt: Callable[[], Awaitable[T]], errors: type[Exception]) -> T:
        """Repeat a request until the server has started, and return its result."""
        end_s = asyncio.get_running_loop().time() + START_S_MAX
        while True:
            try:
                return await attempt()
            except errors as error:
                if self.process.poll() is not None or asyncio.get_running_loop().time() > end_s:
                    output = self.log.read_text()[-2000:]
                    raise OperatorError(f"A server did not start: {error}\n{output}") from None
            await asyncio.sleep(0.05)


@contextmanager
def server(
    command: list[str], log: Path, stop: signal.Signals = signal.SIGKILL
) -> Generator[Server]:
    """Run a server in the log's directory; at the end, signal it and its children."""
    with log.open("wb") as output:
        process = subprocess.Popen(
            command,
            cwd=log.parent,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            process_group=0,
        )
    try:
        yield Server(process, log)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, stop)
        process.wait()
