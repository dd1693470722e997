"""When the certificates of a replica's web server and FIX acceptor expire, for `status` and the metrics.

A replica passes its directory to these servers, and each of them rewrites a small file there at
intervals. The file of a server that has stopped, or no longer uses TLS, goes stale and is ignored.
"""

import os
from contextlib import suppress
from pathlib import Path

DIRECTORY_VARIABLE = "LEFTFOLD_SIDECAR_RECORDS"
SERVERS = ("web", "fix")
RECORD_S, STALE_S = 10.0, 120.0


def replica_directory() -> Path | None:
    """Return the directory of the replica that this server reports to, if any."""
    name = os.environ.get(DIRECTORY_VARIABLE)
    return Path(name) if name else None


def record_certificate_end(server: str, end_s: int, now_s: float) -> None:
    """Record when a server's certificate expires. Call this every RECORD_S.

    It does nothing in a server that no replica has started.
    """
    if directory := replica_directory():
        path = _path(directory, server)
        with suppress(OSError):  # A full disk must not disconnect the server's clients.
            path.with_suffix(".new").write_text(f"{end_s} {now_s:.0f}")
            path.with_suffix(".new").replace(path)


def certificate_ends(directory: Path, now_s: float) -> dict[str, int]:
    """Return when each server's certificate expires, as a Unix timestamp."""
    ends: dict[str, int] = {}
    for server in SERVERS:
        with suppress(OSError, ValueError):
            # The file system may have another clock, so the file holds its own date.
            end_s, written_s = map(int, _path(directory, server).read_text().split())
            if now_s - written_s < STALE_S:
                ends[server] = end_s
    return ends


def _path(directory: Path, server: str) -> Path:
    return directory / f"{server}-certificate-end"
