"""`leftfold console` as a child process, and a client of its API."""

import contextlib
import json
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from attrs import frozen

from leftfold.actors.testing import Folded
from leftfold.tools.simulation.data_directory import write_directory
from processes.replica import APPS, DEADLINE_S, wait_until


class Refused(Exception):
    """The console returned an error. The message is the HTTP status, then the reason."""


@frozen
class RunningConsole:
    url: str
    process: "subprocess.Popen[str]"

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
def console(directory: Path, cwd: Path = APPS) -> Iterator[RunningConsole]:
    """A console on a free port. It must exit cleanly on SIGTERM."""
    command = [sys.executable, "-P", "-m", "leftfold.tools", "console", str(directory)]
    with subprocess.Popen(
        [*command, "--port=0", "--json"], cwd=cwd, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield RunningConsole(json.loads(process.stdout.readline())["url"], process)
        finally:
            process.terminate()
        assert process.wait(DEADLINE_S) == 0


def save_log(fold: Folded, app: str, directory: Path) -> Path:
    """Save a `Folded`'s log as a replica's data directory."""
    entries = [(entry.time_ns, entry.kind, entry.body) for entry in fold.log]
    write_directory(directory, app, fold.machine.limits, fold.machine.seed, entries)
    return directory
