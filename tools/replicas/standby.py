"""Lets a command do its imports before it is needed, since they are most of its start.

A sidecar on standby (sidecar.py) has read neither the app nor the config file. It goes on when its
parent writes to its stdin, and exits if the parent ends first.
"""

import os
from contextlib import suppress
from importlib import import_module

STANDBY_VARIABLE = "_LEFTFOLD_STANDBY"
LAZY_IMPORTS = {
    "run": ("leftfold.tools.replicas.configured_app",),
    "web": ("leftfold.runtime.web.process", "uvloop"),
    "fix": ("leftfold.runtime.fix.process", "uvloop"),
}
"""What each command imports only once it runs."""


def wait_if_on_standby() -> None:
    """Return when this process may run its command."""
    command = os.environ.pop(STANDBY_VARIABLE, None)
    if command is None:
        return
    for module in LAZY_IMPORTS.get(command, ()):
        with suppress(ImportError):  # The command names the extra that is missing.
            import_module(module)
    if not os.read(0, 1):
        raise SystemExit(0)
