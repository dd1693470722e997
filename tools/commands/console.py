"""`leftfold console`: serve a read-only page over a replica's directory (tools/console/)."""

import errno
import json as json_module
import os
import threading
import time
import webbrowser
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ...runtime.errors import OperatorError
from ...runtime.replica.identity import IDENTITY_NAME, load_identity
from ...shm import die_with_parent
from ..console.secret import take_secret
from ..console.server import ConsoleServer
from ..history.kept_state import choose_log
from ..history.log_reader import BEGINNING
from ..history.moment import parse_moment
from ..history.older_files import list_history, start_before
from ..replicas.find_cluster import find_cluster
from ..replicas.local_cluster import CLUSTER_NAME
from ..terminal.option_ranges import Pid, Port
from ..terminal.sigterm import sigterm_as_interrupt

DEFAULT_PORT = 7780
POLL_S = 0.1


def console(
    directory: Path | None = None,
    /,
    *,
    port: Port | None = None,
    before: str | None = None,
    since: str | None = None,
    app: str | None = None,
    open_: Annotated[bool, Parameter(name="--open")] = False,
    json: bool = False,
    end_with: Pid = None,
) -> None:
    """Browse a replica's actors, commands and metrics at any point in its log, until Ctrl-C.

    It prints a link with a secret, and answers nobody without it.

    Parameters
    ----------
    directory
        The data directory of a running or stopped replica, or of `leftfold up`; nothing is written
        to it. Default: the project's.
    port
        The port to listen on, at 127.0.0.1; 0 picks a free one. Default: 7780 if it is free.
    before
        Read the state saved before a release. Identify the release by build, log index or `last`;
        see `leftfold kept`.
    since
        Skip the history before this entry or time, such as '2026-12-23 14:00'. This makes indexing
        faster. Default: all that is kept.
    app
        Replay all entries with this app, as module:attribute. Default: the build that was active at
        each entry.
    open_
        Open the page in a browser.
    json
        Print the event "ready" as a JSON line on stdout, and "progress" events on stderr.
    """
    # `end_with` is the pid of a parent that runs this console beside its replica.
    if end_with is not None:
        die_with_parent(end_with)
        identity = find_cluster(directory).directory / IDENTITY_NAME
        while not identity.exists():  # The parent has just started the replica.
            time.sleep(POLL_S)
    is_cluster = (find_cluster(directory).directory / CLUSTER_NAME).exists()
    directory = choose_log(directory, before)
    first = BEGINNING if since is None else _first_needed(directory, since)
    server_on = partial(
        ConsoleServer,
        directory,
        app=app,
        secret=take_secret(),
        follows_cluster=is_cluster,
        since=first,
        as_json=json,
    )
    with suppress(KeyboardInterrupt), sigterm_as_interrupt(), _listen(server_on, port) as server:
        ready = json_module.dumps({"event": "ready", "url": server.url})
        print(ready if json else f"Console on {server.url}", flush=True)
        # Without a display, `webbrowser` would start a text browser in this terminal.
        if open_ and {"DISPLAY", "WAYLAND_DISPLAY", "BROWSER"} & os.environ.keys():
            link = server.link_for_browser()
            # Opening the browser may block until it exits.
            threading.Thread(target=webbrowser.open, args=[link], daemon=True).start()
        server.serve_forever()


def _first_needed(directory: Path, since: str) -> int:
    """The entry after the last snapshot before that moment."""
    start = start_before(list_history(directory, load_identity(directory)), [parse_moment(since)])
    return BEGINNING if start is None else start.index + 1


def _listen(server_on: Callable[[int], ConsoleServer], port: int | None) -> ConsoleServer:
    """Open the server. Without --port, fall back to any free port if the default is taken."""
    try:
        return server_on(DEFAULT_PORT if port is None else port)
    except OSError as error:
        if port is None and error.errno == errno.EADDRINUSE:
            return _listen(server_on, 0)
        raise OperatorError(
            f"Cannot listen on port {port}: {error.strerror}. Choose another with --port."
        ) from None
