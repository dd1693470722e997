"""Clients that count while a runbook is followed. Each reply must be one more than the last."""

import contextlib
import json
import subprocess
from collections.abc import Generator
from pathlib import Path

from attrs import frozen

from .namespaces import PATIENCE_S, Rig, eventually

PAUSE_S_MAX = 20
"""Allows for a leader that dies on a busy machine."""


@frozen
class Load:
    """Runs the programs of project/, and keeps their replies from one runbook to the next."""

    rig: Rig
    commands: dict[str, str]
    """By the name of the client."""

    @contextlib.contextmanager
    def running(self, *names: str) -> Generator[None]:
        """These clients, or all of them, count from before the block until after it."""
        with contextlib.ExitStack() as stack:
            for name in names or self.commands:
                stack.enter_context(self._counting(name))
            yield

    def wait_for_release(self, release: int) -> None:
        """Wait until the running client is answered by this release of the app."""
        eventually(lambda: self._replies("client")[-1][1] == release, f"release {release} answers")

    @contextlib.contextmanager
    def _counting(self, name: str) -> Generator[None]:
        def wait_for_a_reply() -> None:
            seen = len(self._replies(name))
            eventually(
                lambda: len(self._replies(name)) > seen or client.poll() is not None,
                f"{name} is answered",
            )
            assert client.poll() is None, f"{name} has failed"

        with (
            self._file(name).open("a") as output,
            self.rig.spawn(self.commands[name], stdin=subprocess.PIPE, stdout=output) as client,
        ):
            wait_for_a_reply()
            first = len(self._replies(name))
            yield
            wait_for_a_reply()
            client.communicate(timeout=PATIENCE_S)
        assert client.returncode == 0, f"{name} has failed"
        counts, _, waits_s = zip(*self._replies(name), strict=True)
        print(f"{name}: {len(counts)} commands so far, longest wait {max(waits_s[first:]):.1f} s")
        assert counts == tuple(range(1, len(counts) + 1))
        assert max(waits_s[first:]) < PAUSE_S_MAX

    def _file(self, name: str) -> Path:
        return self.rig.directory / f"{name}.replies"

    def _replies(self, name: str) -> list[tuple[int, int, float]]:
        """The count, the release and the wait of each."""
        *lines, _unfinished = self._file(name).read_text().split("\n")
        return [(*reply, wait_s) for reply, wait_s in map(json.loads, lines)]
