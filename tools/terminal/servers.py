"""Prepares the process of a command that serves many sockets: the web server or the FIX
acceptor."""

import resource
from collections.abc import Callable
lazy import asyncio


def raise_file_limit() -> None:
    """Raise the limit on open files. Each connection needs a descriptor, and shells and systemd
    default to a soft limit of 1,024."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def fastest_loop() -> Callable[[], asyncio.AbstractEventLoop] | None:
    """uvloop's constructor, or None for asyncio's own loop."""
    try:
        import uvloop
    except ModuleNotFoundError:
        return None
    return uvloop.new_event_loop
