"""The program of a fork server (replicas/fork_server.py) for one `leftfold` command:

    python -P -m leftfold.tools.forked_command COMMAND SOCKET

`leftfold dev` restarts its replica and servers on every save. A fork server makes that fast: it
imports the command once, and forks for each start.

The server for `run` is started with the clean environment that a replica's four processes need.
Each of its forks becomes a supervisor. That first forks the *template*, from which the four are
forked in turn, and only then takes on its own environment, as in replicas/shared_interpreter.py.
"""

import gc
import os
import sys
from contextlib import suppress
from importlib import import_module

from ..runtime.start_time import cache_methods
from ..runtime.supervisor import template
from .__main__ import main

LAZY_IMPORTS = {
    "web": ("leftfold.runtime.web.process", "uvloop"),
    "fix": ("leftfold.runtime.fix.process", "uvloop"),
}
"""What each command imports only once it runs."""


def serve_replicas() -> None:
    """Import a replica's code, and run a supervisor in each fork."""
    template.import_modules()
    _import_command("run")
    from ..runtime.builds.source_archive import preload_schedules
    from ..runtime.supervisor.started_code import imported_checksum
    from .cli import cli
    from .commands.parts.dev_replica import dev_replica
    from .replicas.fork_server import Invocation, next_fork

    # In this server, `leftfold run` starts the replica of `leftfold dev`.
    del cli["run"]
    cli.command(dev_replica, name="run")
    # Do this work once, before any fork, so that no start has to repeat it.
    preload_schedules()
    imported_checksum()
    # This returns only in a fork. The invocation has that start's arguments and environment.
    invocation = next_fork()
    template.fork_early()  # First, since the invocation's variables may be secrets.
    Invocation.read(invocation).adopt()
    try:
        main()
    except SystemExit as ending:
        # The next replica waits for this exit, and Python's clean-up would copy every shared page.
        sys.stdout.flush()
        os._exit(int(ending.code or 0))


def serve(command: str) -> None:
    """Import any other command, and run it in each fork."""
    _import_command(command)
    from .replicas.fork_server import Invocation, next_fork

    Invocation.read(next_fork()).adopt()
    main()


def _import_command(command: str) -> None:
    gc.disable()  # These imports leave no garbage.
    cache_methods()
    from . import cli

    cli.import_command([command])
    for module in LAZY_IMPORTS.get(command, ()):
        with suppress(ImportError):  # The command names the extra that is missing.
            import_module(module)


if __name__ == "__main__":
    if sys.argv[1] == "run":
        serve_replicas()
    else:
        serve(sys.argv[1])
