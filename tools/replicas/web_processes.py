"""Several web servers on the same ports, for `leftfold web --processes`.

This process holds the listening sockets and serves nothing. So a web server that exits or hangs is
replaced without losing the connections that wait to be accepted, and no unrelated server can bind
the same port. Every web server, including a replacement, gets the options and the code that this
process has loaded (sidecar_code.py).
"""

import asyncio
import json
import socket
import sys
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

from attrs import define, field

from ...runtime.replica.server_socket import refuse_connections
from ...runtime.web.config import WebConfig
from ...runtime.web.http.ports import explaining_failure, sockets_of
from .sidecar import Sidecar
from .sidecar_code import SidecarCode
from .web_sidecar import RESTART_S


@define(eq=False)
class WebProcesses:
    """`run` keeps `count` web servers running until it is cancelled."""

    count: int
    config: WebConfig
    code: SidecarCode
    options: Mapping[str, Any]
    """The keyword arguments of the command `web`, for each of them."""
    _listening: set[int] = field(factory=set[int], init=False)
    """The numbers of the web processes that are ready. The sidecars' threads write this set."""
    _changed: asyncio.Event = field(factory=asyncio.Event, init=False)

    async def run(self, ready: Callable[[str, int, int], None], down: Callable[[], None]) -> None:
        """Call `ready` with the host, the main port and the HTTP API's port once all web servers
        listen. Later, call `down` when none listens, and `ready` again when one is back. Raises
        OperatorError if a web server fails at its first start.
        """
        config = self.config
        with ExitStack() as cleanup:
            main = await self._bind("--port", config.port, config.listening_fds, cleanup)
            api: list[socket.socket] = []
            if config.http_port is not None:
                api = await self._bind("--http", config.http_port, config.http_fds, cleanup)
            sidecars = [self._sidecar(number + 1, main, api) for number in range(self.count)]
            try:
                for sidecar in sidecars:
                    sidecar.start()
                for sidecar in sidecars:
                    await asyncio.to_thread(sidecar.wait_until_ready)
                while True:
                    ready(config.host, _port_of(main), _port_of(api))
                    await self._wait_until(lambda: not self._listening)
                    down()
                    await self._wait_until(lambda: bool(self._listening))
            finally:
                self._stop(sidecars, [*main, *api])

    async def _bind(
        self, option: str, port: int, inherited_fds: tuple[int, ...], cleanup: ExitStack
    ) -> list[socket.socket]:
        """Bind the sockets for a port, without listening. The first web server to start makes them
        listen. Until then, a proxy's connection is refused, so the proxy tries another host.
        """
        with explaining_failure(self.config.host, port, option):
            sockets = await sockets_of(self.config.host, port, inherited_fds)
        return [cleanup.enter_context(bound) for bound in sockets]

    def _sidecar(self, number: int, main: list[socket.socket], api: list[socket.socket]) -> Sidecar:
        main_fds = tuple(bound.fileno() for bound in main)
        api_fds = tuple(bound.fileno() for bound in api)
        options = {**self.options, "listening_fd": main_fds, "http_fd": api_fds}
        options["process_number"] = number
        sidecar = Sidecar(
            ["web", self.config.app, "--like-parent"],
            restart_s=RESTART_S,
            inherited_fds=main_fds + api_fds,
            code=self.code.for_child(options),
        )
        notify = partial(asyncio.get_running_loop().call_soon_threadsafe, self._changed.set)
        sidecar.on_event = partial(self._take_event, number, sidecar, notify)
        return sidecar

    def _take_event(
        self,
        number: int,
        sidecar: Sidecar,
        notify: Callable[[], object],
        event: str,
        fields: dict[str, Any],
    ) -> None:
        if event == "ready":
            self._listening.add(number)
            notify()
        elif event == "exited":
            if sidecar.has_been_ready:
                _print(f"Process {number} of {self.count} {fields['reason']}. Restarting it.")
            self._listening.discard(number)
            notify()
        elif not sidecar.has_been_ready or event in ("notice", "stopped"):
            # This process prints the same notices itself, and `wait_until_ready` raises a child's
            # error at its first start.
            pass
        elif event == "output":
            _print(fields["line"])
        else:  # structlog's lines have the key "event" too.
            _print(json.dumps({"event": event} | fields))

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            await self._changed.wait()
            self._changed.clear()

    def _stop(self, sidecars: list[Sidecar], sockets: list[socket.socket]) -> None:
        """Stop the web servers gracefully. They accept the connections that already wait, and
        finish their requests.
        """
        if not self.config.listening_fds:  # Otherwise the parent goes on with the socket.
            for bound in sockets:
                refuse_connections(bound)
        for sidecar in sidecars:
            sidecar.ask_to_stop()
        for bound in sockets:
            bound.close()
        for sidecar in sidecars:
            sidecar.stop()


def _port_of(sockets: list[socket.socket]) -> int:
    return sockets[0].getsockname()[1] if sockets else 0


def _print(line: str) -> None:
    with suppress(OSError):
        sys.stderr.write(f"{line}\n")  # Unlike `print`, it keeps the lines of two threads apart.
        sys.stderr.flush()
