"""`leftfold metrics` as a sidecar, for a replica that has a container to itself.

A *sidecar* is a child process that runs another `leftfold` command (sidecar.py).
"""

from typing import Any

from ...runtime.replica.config import ReplicaConfig
from .sidecar import OnEvent, Sidecar
from .web_sidecar import RESTART_S


def metrics_sidecar(config: ReplicaConfig, port: int, report: OnEvent) -> Sidecar:
    """Return a metrics endpoint that is not yet started. `report` gets its events, translated into
    a replica's notices and warnings.
    """

    def translate(event: str, fields: dict[str, Any]) -> None:
        if event == "ready":
            report("notice", {"sentence": f"Metrics at {fields['url']}.", "metrics": fields["url"]})
        elif event == "output":
            line = fields["line"].replace("with --port.", "with --metrics.")
            report("warning", {"sentence": f"The metrics endpoint: {line}"})
        elif event == "exited":
            sentence = f"The metrics endpoint {fields['reason']}. Restarting it."
            report("warning", {"sentence": sentence})

    arguments = ["metrics", str(config.directory), "--host", config.host, "--port", str(port)]
    return Sidecar(arguments, translate, restart_s=RESTART_S)
