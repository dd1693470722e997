"""`leftfold console` as a child process, and a client of its API."""

import contextlib
import json
import os
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any

from attrs import frozen

from leftfold.actors.testing import Folded
from leftfold.tools.simulation.data_directory import write_directory
from processes.command import start
from processes.fork_server import Fork
from processes.replica import APPS, DEADLINE_S, wait_until


class Refused(Exception):
    """The console returned an error. The message is the HTTP status, then the reason."""


@frozen
class RunningConsole:
    url: str
    process: "Fork | subprocess.Popen[bytes]"

    def api(self, route: str, headers: dict[str, str] | None = None, **arguments: Any) -> Any:
        body = json.dumps(arguments).encode()
        request = urllib.request.Request(f"{self.url}api/{route}", body, headers or {})
        try:
            with urllib.request.urlopen(request, timeout=DEADLINE_S) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            with error:
                raise Refused(f"{error.code} {json.load(error)['error']}") from None

    def indexed(self, steps: int = 0) -> dict[str, Any]:
        """Return the overview once the whole log is indexed and has at least `steps` steps."""

        def done() -> dict[str, Any] | None:
            overview = self.api("overview")
            assert "error" not in overview, overview["error"]
            is_done = overview.get("indexed_entry", -1) == overview.get("last_entry")
            return overview if is_done and overview["steps"] >= steps else None

        return wait_until(done, "the index")


@contextlib.contextmanager
def console(directory: Path, cwd: Path = APPS, *options: str) -> Iterator[RunningConsole]:
    """A console on a free port. It must exit cleanly on SIGTERM."""
    with NamedTemporaryFile() as output, open(os.devnull) as nothing:
        arguments = ("console", directory, "--port=0", "--json", *options)
        process = start(arguments, (nothing, output, sys.__stderr__), cwd)

        def first_line() -> str:
            assert process.poll() is None, "the console has exited"
            line, end, _ = Path(output.name).read_text().partition("\n")
            return end and line

        try:
            yield RunningConsole(json.loads(wait_until(first_line, "its address"))["url"], process)
        finally:
            process.terminate()
            code = process.wait(DEADLINE_S)
        assert code == 0


def save_log(fold: Folded, app: str, directory: Path) -> Path:
    """Save a `Folded`'s log as a replica's data directory."""
    entries = [(entry.time_ns, entry.kind, entry.body) for entry in fold.log]
    write_directory(directory, app, fold.machine.limits, fold.machine.seed, entries)
    return directory
