"""Generates the files of `leftfold deploy` for `kubectl apply -k`: a StatefulSet with its release
script, a worker, and monitoring.
"""

import json
import re
import textwrap
from math import ceil
from typing import Literal

from attrs import evolve, frozen

from ...runtime.errors import OperatorError
from .files import HERE, RELEASE_SCRIPT, Deployment
from .routes import routes_values, uvicorn_arguments
from .services import FIX_MEMBERS

Spread = Literal["hosts", "zones", "none"]
POD_MEMORY_GIB = 1
STATE_COPIES, OTHER_PROCESSES_MIB, WEB_PROCESS_MIB = 3, 512, 256
"""A pod's memory: this many times the state's limit, plus the other processes, plus each web
process if there are several. See templates/kubernetes.yaml.
"""
STORAGE_GIB = 30
PARTITION = "100"
"""The StatefulSet's update partition. It is above the number of every pod, so that Kubernetes
updates no pod until the release script says so.
"""
ALERTS = HERE.parent / "metrics/alerts.yml"
PREFER_ZONES = "whenUnsatisfiable: ScheduleAnyway"
REQUIRE_ZONES = "whenUnsatisfiable: DoNotSchedule\n          minDomains: 3"
DNS_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?")


@frozen(kw_only=True)
class KubernetesOptions:
    """The options of `leftfold deploy` that only Kubernetes has."""

    image: str = ""
    namespace: str = "default"
    spread: Spread = "hosts"
    storage_class: str = ""
    storage_gib: int = STORAGE_GIB
    prometheus: bool = False

    def __attrs_post_init__(self) -> None:
        advice = "use lowercase letters, digits and hyphens"
        if not DNS_LABEL.fullmatch(self.namespace):
            raise OperatorError(f"{self.namespace!r} is not a valid namespace: {advice}.")
        if self.storage_class and not all(map(DNS_LABEL.fullmatch, self.storage_class.split("."))):
            raise OperatorError(f"{self.storage_class!r} is not a valid storage class: {advice}.")


def kubernetes_files(deployment: Deployment, options: KubernetesOptions) -> dict[str, str]:
    """The text of each file, by path."""
    settings = {"memory-max-gib": POD_MEMORY_GIB, **deployment.run_settings}
    deployment = evolve(deployment, run_settings=settings)
    fill, image = deployment.fill, json.dumps(options.image or f"{deployment.name}:1")
    objects = _replicas(deployment, options, image)
    for service in deployment.services:
        objects += fill("kubernetes-service.yaml", service=service.name, port=str(service.port))
    if deployment.worker:
        arguments = json.dumps(deployment.worker_arguments)
        stop_s = str(deployment.worker.stop_s)
        objects += fill("kubernetes-worker.yaml", image=image, arguments=arguments, stop_s=stop_s)
    if deployment.routes and deployment.runs_routes:
        objects += fill(
            "kubernetes-routes.yaml",
            image=image,
            arguments=json.dumps(uvicorn_arguments(deployment)),
            paths=" ".join(deployment.routes.paths),
            **routes_values(deployment),
        )
    resources = {"kubernetes.yaml": objects}
    if options.prometheus:
        rules = textwrap.indent(ALERTS.read_text().rstrip(), "  ")
        resources["prometheus.yaml"] = fill("kubernetes-prometheus.yaml", rules=rules)
    return {
        **deployment.container_files("/data/backups"),
        **resources,
        RELEASE_SCRIPT: fill(
            "kubernetes-release.sh", namespace=options.namespace, partition=PARTITION
        ),
        "restore.yaml": fill("kubernetes-restore.yaml", image=image, namespace=options.namespace),
        "kustomization.yaml": fill(
            "kustomization.yaml",
            namespace=options.namespace,
            resources=json.dumps(list(resources)),
            secrets=_secrets(deployment),
        ),
    }


def _replicas(deployment: Deployment, options: KubernetesOptions, image: str) -> str:
    """Return the YAML of the replicas' StatefulSet."""
    state_mib = 1024 * deployment.run_settings["memory-max-gib"]
    memory_mib = ceil(STATE_COPIES * state_mib) + OTHER_PROCESSES_MIB
    mirror = deployment.fill("kubernetes-mirror.yaml", image=image, memory=f"{memory_mib}Mi")
    if deployment.web is not None and deployment.web.processes > 1:
        memory_mib += WEB_PROCESS_MIB * deployment.web.processes
    storage_class = "# Without a storageClassName, the volumes have the default class."
    if options.storage_class:
        storage_class = f'storageClassName: "{options.storage_class}"'
    anti_affinity = deployment.fill("kubernetes-anti-affinity.yaml")
    return deployment.fill(
        "kubernetes.yaml",
        image=image,
        partition=PARTITION,
        domain=deployment.hosts[0].partition(".")[2],
        memory=f"{memory_mib}Mi",
        mirror=mirror if deployment.mirror else "",
        anti_affinity="" if options.spread == "none" else anti_affinity,
        zone_rule=REQUIRE_ZONES if options.spread == "zones" else PREFER_ZONES,
        storage=f"{options.storage_gib}Gi",
        storage_class=storage_class,
    )


def _secrets(deployment: Deployment) -> str:
    """Return the YAML that makes Kustomize generate each Secret from its files."""
    name = deployment.name
    keys = [f"{host}.{kind}" for host in deployment.all_hosts for kind in ("pem", "key")]
    secrets = {name: ["ca.pem", "tokens"], f"{name}-keys": keys}
    if deployment.has_fix:
        secrets[name].append(FIX_MEMBERS)
    if deployment.worker:
        secrets[f"{name}-worker"] = ["ca.pem", "worker.token"]
    if deployment.runs_routes:
        secrets[f"{name}-routes"] = ["ca.pem", "gateway.token"]
    lines: list[str] = []
    for secret, files in secrets.items():
        lines += [f'  - name: "{secret}"', "    files:"]
        lines += [f"      - certificates/{file}" for file in files]
    return "\n".join(lines)
