"""The program of a fork server (replicas/fork_server.py) that runs the `app` of [routes] in uvicorn.

Each fork gets a listening socket from `leftfold dev`, so a request waits while the service restarts.
If the service cannot be imported, the fork prints why, and answers each request with 503.
"""

import importlib
import json
import socket
import sys
import traceback
from pathlib import Path
from typing import Any

import uvicorn
import uvicorn.importer

from ...replicas.fork_server import Invocation, next_fork

STOP_S = 1
NOT_LOADED = b"The service could not be imported. The output of `leftfold dev` says why.\n"


async def _not_loaded(scope: dict[str, Any], _receive: object, send: Any) -> None:
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 503})
        await send({"type": "http.response.body", "body": NOT_LOADED})


def _print_failure(error: Exception) -> None:
    """Print an error's traceback, without the frames of the import system."""
    report = traceback.TracebackException.from_exception(error)
    importers = (__file__, uvicorn.importer.__file__, importlib.__file__, "<frozen ")
    report.stack[:] = [frame for frame in report.stack if not frame.filename.startswith(importers)]
    report.print()


def serve(app: str, listening_fd: int) -> None:
    """Serve an ASGI app until SIGTERM."""
    sys.path.insert(0, str(Path.cwd()))
    try:
        service = uvicorn.importer.import_from_string(app)
    except Exception as error:  # noqa: BLE001 (the next save may correct it)
        _print_failure(error)
        service = _not_loaded
    config = uvicorn.Config(service, log_level="warning", timeout_graceful_shutdown=STOP_S)
    print(json.dumps({"event": "ready", "is_loaded": service is not _not_loaded}), flush=True)
    uvicorn.Server(config).run([socket.socket(fileno=listening_fd)])


if __name__ == "__main__":
    Invocation.read(next_fork()).adopt()
    serve(sys.argv[-2], int(sys.argv[-1]))
