"""Whether a replica's web server and FIX acceptor listen.

The replica is not ready for traffic until these *servers* listen. They run as its child processes
(*sidecars*), start after the replica, and stop before it.

For `status` and the metrics, each server has an empty file in the replica's directory, such as
`web.up` or `web.down`. A change of state renames the file, because renaming works even on a full
disk.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

from attrs import define, field

from ...runtime.metrics.server_metrics import forget_ended_servers
lazy from .sidecar import Sidecar

NAMES = {"web": "the web server", "fix": "the FIX acceptor"}
START_S_MAX = 60.0
"""After this long, a server that neither listens nor exits counts as one that cannot start."""


@define(eq=False)
class Servers:
    """The state of a replica's servers. The sidecars' threads write it, and the threads of the
    health probes read it.
    """

    _directory: Path
    _is_listening: dict[str, bool]
    """Whether each server listens, by command. The keys never change, so no lock is needed."""
    _sidecars: list[Sidecar] = field(factory=list, init=False)
    _started_s: float = field(default=0.0, init=False)

    @classmethod
    def expecting(cls, directory: Path, **is_expected: bool) -> Self:
        """Create the state before the servers start. `is_expected` says whether "web" and "fix"
        will run.
        """
        return cls(directory, {command: False for command in NAMES if is_expected[command]})

    def record(self) -> None:
        """Replace the files of an earlier run. The replica must hold the directory's lock."""
        forget_ended_servers(self._directory)
        for command in NAMES:
            with suppress(OSError):
                _path(self._directory, command, listens=True).unlink(missing_ok=True)
                down = _path(self._directory, command, listens=False)
                if command in self._is_listening:
                    down.touch()
                else:
                    down.unlink(missing_ok=True)

    def watch(self, sidecar: Sidecar) -> None:
        """Follow the events of a sidecar that has not started yet, if it is one of the servers."""
        command, on_event = sidecar.arguments[0], sidecar.on_event
        if command not in self._is_listening:
            return

        def note(event: str, fields: dict[str, Any]) -> None:
            if event in ("ready", "down", "exited"):
                listens = event == "ready"
                self._is_listening[command] = listens
                with suppress(OSError):  # After a failed start, the file is `.down` already.
                    before = _path(self._directory, command, not listens)
                    before.rename(_path(self._directory, command, listens))
            on_event(event, fields)

        sidecar.on_event = note
        self._sidecars.append(sidecar)
        self._started_s = time.monotonic()

    def is_starting(self) -> bool:
        """Whether some server has yet to listen, or to fail, for the first time."""
        if len(self._sidecars) < len(self._is_listening):
            return True
        is_in_time = time.monotonic() < self._started_s + START_S_MAX
        return is_in_time and any(sidecar.is_starting for sidecar in self._sidecars)

    def stop(self) -> bool:
        """Ask the servers to stop, without waiting. Return whether each has exited or run out of
        time."""
        for sidecar in self._sidecars:
            sidecar.ask_to_stop()
        return not any(sidecar.is_stopping for sidecar in self._sidecars)

    def missing(self) -> list[str]:
        """The names of the servers that do not listen."""
        return [NAMES[command] for command, listens in self._is_listening.items() if not listens]


def listening_servers(directory: Path) -> dict[str, bool]:
    """Whether each server of a ready replica listens, by command."""
    servers: dict[str, bool] = {}
    for command in NAMES:
        for listens in False, True:
            with suppress(OSError):
                _path(directory, command, listens).stat()
                servers[command] = listens
    return servers


def server_lines(servers: Mapping[str, bool]) -> Iterator[str]:
    """A line for each server that does not listen, for `status`."""
    for command, listens in servers.items():
        if not listens:
            yield f"{NAMES[command]} is DOWN or still starting: see the replica's output"


def _path(directory: Path, command: str, listens: bool) -> Path:
    return directory / f"{command}.{'up' if listens else 'down'}"
