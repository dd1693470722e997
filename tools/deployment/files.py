"""Renders the files of a deployment for systemd, Compose or Kubernetes.

All three start a replica with `leftfold run` and a leftfold.toml, using TLS and tokens. Names are
validated before they go into a file. tools/commands/deploy.py creates the secrets and writes the
files.
"""

import json
import os
import re
import secrets
from collections.abc import Mapping
from math import ceil
from pathlib import Path
from string import Template
from typing import Any, cast

from attrs import evolve, field, frozen

from ...runtime.errors import OperatorError
from ...runtime.replica.host_address import address_text, host_and_port
from .services import FIX, FIX_MEMBERS, Service

HERE = Path(__file__).parent
IMAGE_USER = 10001
EXTRAS = "age,s3,prometheus"
BACKUP_DEFAULTS = {"backup-every": "1h", "backup-keep": "24h,7d,4w"}
POD_MEMORY_GIB = 1
STATE_COPIES, OTHER_PROCESSES_MIB = 3, 512
"""What a pod needs: see templates/kubernetes.yaml."""
LABEL = re.compile(r"[a-z]([a-z0-9-]{0,29}[a-z0-9])?")
"""Names that are valid for a user, a unit, a host and a service alike."""
BACKUP_TARGET = re.compile(r"(s3://|/)[\w./=+-]+")
FROM_ENVIRONMENT = "# Each replica has its address and its certificate in LEFTFOLD_* variables."


class FileTemplate(Template):
    """Uses @name as its placeholder, since $ is special in all of these files."""

    delimiter = "@"


@frozen
class Deployment:
    """A new cluster of an app. Its methods return the text of each file, by path."""

    app: str
    name: str
    hosts: tuple[str, ...]
    backup: str
    services: tuple[Service, ...] = ()
    run_settings: Mapping[str, Any] = field(factory=dict[str, Any])
    """Those of the project's [run] that are carried over, apart from `backup`."""
    app_settings: Mapping[str, Any] = field(factory=dict[str, Any], kw_only=True)
    cluster: str = field(factory=lambda: secrets.token_hex(16))

    def __attrs_post_init__(self) -> None:
        if not re.fullmatch(r"[\w.]+:\w+", self.app):
            raise OperatorError(f"{self.app!r} does not name an app: write module:attribute.")
        if not LABEL.fullmatch(self.name):
            raise OperatorError(
                f"{self.name!r} cannot name a service: give --name with up to 31 lowercase "
                "letters, digits and hyphens."
            )
        for host in self.hosts:
            host_and_port(address_text((host, 7800)))
            if self.hosts.count(host) > 1:
                raise OperatorError(f"{host} was given twice: name each machine once.")
        if self.backup and not BACKUP_TARGET.fullmatch(self.backup):
            raise OperatorError(
                f"{self.backup!r} is not a valid backup location: write s3://BUCKET/PREFIX, or an "
                "absolute path without spaces."
            )

    @property
    def requirement(self) -> str:
        """leftfold with the extras that these files need, for pip."""
        extras = [EXTRAS, *(service.extra for service in self.services if service.extra)]
        return f"leftfold[{','.join(extras)}]"

    @property
    def has_fix(self) -> bool:
        """Whether the replicas have FIX acceptors."""
        return any(service.name == FIX.name for service in self.services)

    def systemd(self) -> dict[str, str]:
        """The units of the replica and its metrics, and the settings of each machine."""
        writable = "# A folder for backups outside of the state directory needs ReadWritePaths=."
        if self.backup.startswith("/"):
            writable = f"ReadWritePaths=-{self.backup}"
        files = {f"{self.name}.service": self._fill("unit.service", writable=writable)}
        files[f"{self.name}-metrics.service"] = self._fill(
            "metrics.service", any_host=self._any_host
        )
        state = f"/var/lib/{self.name}"
        for host in self.hosts:
            per_host = (
                f'\n# This machine.\npeer-address = "{address_text((host, 7800))}"\n'
                f'tls-certificate = "{host}.pem"\ntls-key = "{host}.key"'
            )
            files[f"{host}/leftfold.toml"] = self._settings(
                f"{state}/data", f"{state}/backups", per_host
            ) + "".join(
                service.section(f"/opt/{self.name}", state, in_container=False)
                for service in self.services
            )
        return files

    def compose(self, folder: Path) -> dict[str, str]:
        """For files in this folder, and an application in the current directory."""
        compose = self._fill(
            "compose.yaml",
            context=json.dumps(os.path.relpath(".", folder)),
            containerfile=json.dumps(os.path.relpath(folder / "Containerfile")),
            user=f"{os.geteuid() or IMAGE_USER}:{os.getegid() or IMAGE_USER}",
            services="".join(
                self._fill("compose-service.yaml", host=host, ports=self._published(number))
                for number, host in enumerate(self.hosts)
            ),
            volumes="\n".join(f"  {host}:" for host in self.hosts),
        )
        files = self._container("/backups", authority="tls/ca.pem", tokens="access/tokens")
        return files | {"compose.yaml": compose}

    def _published(self, number: int) -> str:
        """The services' ports, for a proxy on the same machine."""
        ports = [f"127.0.0.1:{one.port + number}:{one.port}" for one in self.services]
        return f"    ports: {json.dumps(ports)}\n" if ports else ""

    def kubernetes(self, namespace: str, image: str) -> dict[str, str]:
        """A StatefulSet with what it needs, for `kubectl apply -k`."""
        if not re.fullmatch(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?", namespace):
            raise OperatorError(
                f"{namespace!r} is not a valid namespace: use lowercase letters, digits and "
                "hyphens."
            )
        keys = "\n".join(
            f"      - certificates/{host}.{kind}" for host in self.hosts for kind in ("pem", "key")
        )
        keys += f"\n      - certificates/{FIX_MEMBERS}" if self.has_fix else ""
        domain = self.hosts[0].partition(".")[2]
        settings = {"memory-max-gib": POD_MEMORY_GIB, **self.run_settings}
        memory_mib = ceil(STATE_COPIES * 1024 * settings["memory-max-gib"]) + OTHER_PROCESSES_MIB
        values = {"image": json.dumps(image), "domain": domain, "memory": f"{memory_mib}Mi"}
        return evolve(self, run_settings=settings)._container("/data/backups") | {
            "kubernetes.yaml": self._fill("kubernetes.yaml", **values)
            + "".join(
                self._fill("kubernetes-service.yaml", service=one.name, port=str(one.port))
                for one in self.services
            ),
            "kustomization.yaml": self._fill("kustomization.yaml", namespace=namespace, keys=keys),
        }

    def _container(self, backups: str, **paths: str) -> dict[str, str]:
        if self.backup.startswith("/"):
            raise OperatorError(
                f"No volume is mounted at {self.backup}: give --backup s3://BUCKET/PREFIX, or "
                f"leave it out for {backups}."
            )
        extras = self.requirement.removeprefix("leftfold")
        files = {
            name: (HERE / name).read_text().replace(f"[{EXTRAS}]", extras)
            for name in ("Containerfile", "Containerfile.dockerignore")
        }
        settings = self._settings("/data/replica", backups, FROM_ENVIRONMENT, **paths)
        secrets = os.path.dirname(paths.get("tokens", ""))
        for service in self.services:
            settings += service.section("/app", "/data", in_container=True, secrets=secrets)
        return files | {"leftfold.toml": settings}

    def _settings(
        self,
        data: str,
        backups: str,
        per_host: str,
        authority: str = "ca.pem",
        tokens: str = "tokens",
    ) -> str:
        members = [f"{id}={address_text((host, 7800))}" for id, host in enumerate(self.hosts, 1)]
        text = self._fill(
            "leftfold.toml",
            app=self.app,
            data=data,
            per_host=per_host,
            authority=authority,
            tokens=tokens,
            cluster=self.cluster,
            members=json.dumps(members),
            serving=json.dumps([address_text((host, 7700)) for host in self.hosts]),
            backup=f'"{self.backup or backups}"',
            shared=_toml_lines({**BACKUP_DEFAULTS, **self.run_settings}),
            app_settings=_toml_lines(self.app_settings),
        )
        return text.replace('"0.0.0.0"', f'"{self._any_host}"')

    @property
    def _any_host(self) -> str:
        """The address that stands for all of a machine's."""
        return "::" if ":" in "".join(self.hosts) else "0.0.0.0"

    def _fill(self, template: str, **values: str) -> str:
        text = (HERE / "templates" / template).read_text()
        return FileTemplate(text).substitute(values, name=self.name)


def _toml_lines(table: Mapping[str, Any]) -> str:
    return "".join(f"{_toml_pair(name, value)}\n" for name, value in table.items())


def _toml_pair(name: str, value: object) -> str:
    is_bare = re.fullmatch(r"[A-Za-z0-9_-]+", name)
    return f"{name if is_bare else _toml(name)} = {_toml(value)}"


def _toml(value: object) -> str:
    if isinstance(value, dict):
        return (
            "{" + ", ".join(_toml_pair(*pair) for pair in cast(dict[str, Any], value).items()) + "}"
        )
    if isinstance(value, list):
        return f"[{', '.join(map(_toml, cast(list[Any], value)))}]"
    return repr(value) if isinstance(value, float) else json.dumps(value, ensure_ascii=False)
