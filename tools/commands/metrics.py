"""`leftfold metrics`: an HTTP endpoint that Prometheus scrapes, with alert rules and a dashboard.

A scrape reads the memory-mapped counters, so it costs the replica nothing. The endpoint is a
separate process, which may start before the replica and outlive it. `leftfold_up` says whether the
replica is running; for a dead one, its last metrics are served. Needs prometheus-client.
"""

import json as json_module
import queue
import sys
import threading
from contextlib import suppress
from importlib.resources import files
from pathlib import Path

lazy from prometheus_client import CollectorRegistry, MetricsHandler

from ...runtime.errors import OperatorError
from ...runtime.missing_packages import require_package
from ...runtime.replica.host_address import address_text
from ...shm import die_with_parent
from ..metrics.prometheus import Collector
from ..replicas.find_cluster import find_cluster
from ..replicas.lasting_path import lasting_path
from ..replicas.threaded_server import ThreadedServer
from ..terminal.option_ranges import Pid, Port
from ..terminal.sigterm import on_sigterm

PORT = 9464
ALERTS, DASHBOARD = "alerts.yml", "dashboard.json"


def metrics(
    directory: Path | None = None,
    /,
    *,
    host: str = "127.0.0.1",
    port: Port = PORT,
    alerts: bool = False,
    dashboard: bool = False,
    json: bool = False,
    end_with: Pid = None,
) -> None:
    """Serve a replica's metrics to Prometheus, until Ctrl-C.

    Parameters
    ----------
    directory
        The replica's data directory. It must exist; the replica may start later. Default: the
        project's.
    host
        The address to listen on.
    port
        The port to listen on; 0 picks a free one.
    alerts
        Print alert rules for Prometheus instead of serving metrics.
    dashboard
        Print an importable Grafana dashboard instead of serving metrics.
    json
        Print the endpoint's address as a JSON object.
    end_with
        The pid of the parent process. The endpoint is killed as soon as that process exits.
    """
    if end_with is not None:
        die_with_parent(end_with)
    if alerts or dashboard:
        if alerts and dashboard:
            raise OperatorError(
                "--alerts and --dashboard print different files: use one at a time."
            )
        print_file(ALERTS if alerts else DASHBOARD)
        return
    require_package("prometheus-client")
    directory = lasting_path(find_cluster(directory).replica())
    if not directory.is_dir():
        raise OperatorError(
            f"There is no directory {directory}: name a replica's directory, or create it if the "
            "replica starts later."
        )
    registry = CollectorRegistry()
    registry.register(Collector(directory))
    server = ThreadedServer(host, port, MetricsHandler.factory(registry), "--port")
    thread = threading.Thread(target=server.serve_forever, daemon=True)
    thread.start()
    # Not an Event: its `set` would deadlock if the signal came while `wait` holds the lock.
    signals = queue.SimpleQueue[None]()
    try:
        with suppress(KeyboardInterrupt), on_sigterm(lambda: signals.put(None)):
            url = f"http://{address_text((host, server.server_address[1]))}/metrics"
            print(json_module.dumps({"event": "ready", "url": url}) if json else url, flush=True)
            signals.get()
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def print_file(name: str) -> None:
    """Print a file that ships with leftfold."""
    sys.stdout.write((files("leftfold.tools.metrics") / name).read_text())
