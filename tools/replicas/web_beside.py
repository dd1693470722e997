"""A web server beside a replica: `leftfold web` as a child process, started once the replica serves."""

import os
import subprocess
import sys
import threading
from collections.abc import Callable
from types import TracebackType
from typing import Any, Self, TextIO

from attrs import define, field

from ...runtime.client.credentials import AUTHORITY_VARIABLE, TOKEN_VARIABLE
from ...runtime.replica.config import ReplicaConfig
from ...runtime.replica.host_address import address_text

Tell = Callable[[str, dict[str, Any]], Any]
STOP_S = 10.0


@define(eq=False)
class WebBeside:
    """Its `observe` takes the replica's events, and passes them on to `tell`."""

    config: ReplicaConfig
    port: int
    tell: Tell
    _process: "subprocess.Popen[str] | None" = field(default=None, init=False)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._process is not None:
            end_web(self._process)

    def observe(self, event: str, facts: dict[str, Any]) -> None:
        """Take an event of the replica."""
        self.tell(event, facts)
        if event == "ready" and self._process is None:
            config = self.config
            environment = {**os.environ, AUTHORITY_VARIABLE: config.tls_authority}
            environment[TOKEN_VARIABLE] = config.tokens[0] if config.tokens else ""
            host, port = facts["address"]
            where = address_text((host, port))
            self._process = start_web(config.app, where, self.port, self.tell, environment)


def start_web(
    app: str, connect: str, port: int, tell: Tell, environment: dict[str, str] | None = None
) -> "subprocess.Popen[str]":
    """Start a web server that ends with this process. What it says becomes events."""
    process = subprocess.Popen(
        [
            *(sys.executable, "-P", "-m", "leftfold.tools", "web", app, "--connect", connect),
            *("--port", str(port), f"--end-with={os.getpid()}"),
        ],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env=environment,
        process_group=0,
    )
    threading.Thread(target=_tell_lines, args=(process.stdout, tell), daemon=True).start()
    return process


def end_web(process: "subprocess.Popen[str]") -> None:
    """End it, and wait until it is gone. It is killed if it does not stop within `STOP_S`."""
    process.terminate()
    try:
        process.wait(STOP_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def _tell_lines(output: TextIO, tell: Tell) -> None:
    with output:
        for line in output:
            said = line.strip().removeprefix("leftfold: ")
            if said.startswith("Ready on "):
                url = said.removeprefix("Ready on ").partition(",")[0]
                tell("notice", {"sentence": f"For browsers on {url}.", "web": url})
            elif said != "Stopped.":
                tell("warning", {"sentence": f"The web server: {said}"})
