"""Whether a replica's web server and FIX acceptor listen. It is not ready for traffic until they do."""

from typing import Any, Self

from attrs import frozen

from .sidecar import Sidecar

NAMES = {"web": "the web server", "fix": "the FIX acceptor"}


@frozen
class Servers:
    """The sidecars' threads write it, and the probes' threads read it."""

    _is_listening: dict[str, bool]
    """By command. The keys never change, so no lock is needed."""

    @classmethod
    def expecting(cls, **is_expected: bool) -> Self:
        """Wait for the servers of these commands, which start only once the replica serves."""
        return cls({command: False for command in NAMES if is_expected[command]})

    def watch(self, sidecar: Sidecar) -> None:
        """Follow the events of a sidecar that has not started yet, if it is one of the servers."""
        command, on_event = sidecar.arguments[0], sidecar.on_event
        if command not in self._is_listening:
            return

        def note(event: str, fields: dict[str, Any]) -> None:
            if event in ("ready", "exited"):
                self._is_listening[command] = event == "ready"
            on_event(event, fields)

        sidecar.on_event = note

    def missing(self) -> list[str]:
        """The names of those that do not listen."""
        return [NAMES[command] for command, listens in self._is_listening.items() if not listens]
