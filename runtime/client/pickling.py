"""A client that is pickled, as for a process pool, arrives as a new one with the same options.

Its session stays behind, since only one process may number a session's requests. A pool unpickles
the arguments of every task, and nobody closes them. So all copies of one blocking client within a
process are the same client, or a million tasks would open a million sessions.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from .history import Recorder
lazy from .cluster_client import ClusterClient

OPTIONS = (
    "deadline_s",
    "connect_s",
    "patience_s",
    "keep",
    "token",
    "caller",
    "history",
    "on_restore",
)
COPIES_MAX = 64
_copies: dict[bytes, ClusterClient] = {}
"""The blocking clients that this process has unpickled, by the session of their originals."""


def recipe_for(client: ClusterClient, authority: Path | None) -> Callable[[], ClusterClient]:
    """A function that can be pickled, and that creates a client like this one."""
    if isinstance(client.history, Recorder):
        raise TypeError("a client with a Recorder cannot be pickled: pass a path as `history`")
    options: dict[str, Any] = {name: getattr(client, name) for name in OPTIONS}
    addresses = [(client.host, client.port), *client.others]
    connect = type(client).connect
    return partial(connect, addresses, cluster=client.cluster_id, authority=authority, **options)


def shared_copy(original: bytes, create: Callable[[], ClusterClient]) -> ClusterClient:
    """Return this process's copy of the client whose session is `original`, and create the copy if
    it is missing or closed."""
    client = _copies.get(original)
    if client is None or client.session.dead is not None:
        if len(_copies) >= COPIES_MAX:
            _copies.clear()
        client = _copies[original] = create()
    return client
