"""The description of a `Deployment`, and what its files for systemd, Compose and Kubernetes share.

All three start a replica with `leftfold run` and a leftfold.toml, using TLS and tokens. Names are
validated before they go into a file. tools/commands/deploy.py creates the secrets and writes the
files.
"""

import json
import os
import re
import secrets
from collections.abc import Mapping
from pathlib import Path
from string import Template
from typing import Any, cast

from attrs import field, frozen

from ...actors._native import PYTHON_MINOR
from ...runtime.errors import OperatorError
from ...runtime.replica.host_address import NAME, address_text, host_and_port
from ..replicas.own_routes import OwnRoutes
from .image_contents import included
from .services import FIX, WEB, Service
from .worker import WorkerService

HERE = Path(__file__).parent
IMAGE_USER = 10001
IMAGE_PYTHON = f"3.{PYTHON_MINOR}"
RELEASE_SCRIPT = "release.sh"
WHEELS = "dist"
EXTRAS = "age,s3,prometheus"
BACKUP_DEFAULTS = {"backup-every": "1h", "backup-keep": "24h,7d,4w"}
LABEL = re.compile(r"[a-z]([a-z0-9-]{0,29}[a-z0-9])?")
"""Names that are valid for a user, a unit, a host and a service alike."""
BACKUP_TARGET = re.compile(r"(s3://|/)[\w./=+-]+")
FROM_ENVIRONMENT = "# Each replica has its address and its certificate in LEFTFOLD_* variables."
JOINING = """\
# Set `join` only once the cluster has formed. A replica with an empty volume then becomes a new
# member, in place of any that had its address.
# join = {addresses}
rejoin = true"""


class FileTemplate(Template):
    """Uses @name as its placeholder, since $ is special in all of these files."""

    delimiter = "@"


@frozen
class Deployment:
    """A new cluster of an app."""

    app: str
    name: str
    hosts: tuple[str, ...]
    backup: str
    services: tuple[Service, ...] = ()
    run_settings: Mapping[str, Any] = field(factory=dict[str, Any])
    """The settings in the project's [run] that are carried over, apart from `backup`."""
    app_settings: Mapping[str, Any] = field(factory=dict[str, Any], kw_only=True)
    cluster: str = field(factory=lambda: secrets.token_hex(16))
    spare_hosts: tuple[str, ...] = field(default=(), kw_only=True)
    """Replicas that are not started, but have what they need to join later."""
    worker: WorkerService | None = field(default=None, kw_only=True)
    routes: OwnRoutes | None = field(default=None, kw_only=True)
    mirror: Mapping[str, Any] = field(factory=dict[str, Any], kw_only=True)
    """The settings of the mirrors; empty if there are none."""
    site: str = field(default="", kw_only=True)
    """The host name that visitors use, if it is known."""
    wheels: str = field(default=WHEELS, kw_only=True)
    """The folder of the project from which an image installs leftfold."""
    data_files: tuple[str, ...] = field(default=(), kw_only=True)
    """The app's data files, which an image needs besides its code."""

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
        if self.site and not NAME.fullmatch(self.site):
            raise OperatorError(
                f"{self.site!r} is not a host name: write it as in --site bank.example."
            )
        if self.backup and not BACKUP_TARGET.fullmatch(self.backup):
            raise OperatorError(
                f"{self.backup!r} is not a valid backup location: write s3://BUCKET/PREFIX, or an "
                "absolute path without spaces."
            )

    @property
    def requirement(self) -> str:
        """leftfold with the extras that these files need, for pip."""
        extras = [EXTRAS, *(service.extra for service in self.services if service.extra)]
        if self.worker and self.worker.sends_webhooks:
            extras.append("webhooks")
        if self.mirror:
            extras.append("postgresql")
        return f"leftfold[{','.join(extras)}]"

    @property
    def has_fix(self) -> bool:
        """Whether the replicas have FIX acceptors."""
        return any(service.name == FIX.name for service in self.services)

    @property
    def web(self) -> Service | None:
        """The replicas' web server, if they have one."""
        return next((service for service in self.services if service.name == WEB.name), None)

    @property
    def runs_routes(self) -> bool:
        """Whether these files start the service of the app's own routes."""
        return self.routes is not None and bool(self.routes.app)

    @property
    def all_hosts(self) -> tuple[str, ...]:
        """The initial members, and then the spare ones."""
        return self.hosts + self.spare_hosts

    @property
    def addresses(self) -> list[str]:
        """Where the initial members serve clients."""
        return [address_text((host, 7700)) for host in self.hosts]

    @property
    def worker_arguments(self) -> list[str]:
        """The worker's command, without `leftfold`."""
        assert self.worker is not None
        options = ["--grace-s", str(self.worker.grace_s), "--connect", ",".join(self.addresses)]
        return ["work", self.app, *self.worker.modules, *options]

    def container_files(self, backups: str, certificate: str = "", **paths: str) -> dict[str, str]:
        """Return the files that build the image, and the leftfold.toml that all containers
        share.

        `backups` is the default folder for backups, and `certificate` is as in `Service.section`.
        `paths` may give the `authority` and the `tokens` of `settings`.
        """
        if self.backup.startswith("/"):
            raise OperatorError(
                f"No volume is mounted at {self.backup}: give --backup s3://BUCKET/PREFIX, or "
                f"--backup beside-data for {backups}."
            )
        # The Containerfile works as it is, so it has defaults to replace instead of placeholders.
        extras = self.requirement.removeprefix("leftfold")
        files = {
            name: (HERE / name).read_text().replace(f"[{EXTRAS}]", extras)
            for name in ("Containerfile", "Containerfile.dockerignore")
        }
        files["Containerfile"] = files["Containerfile"].replace(
            f"ARG LEFTFOLD={WHEELS}", f"ARG LEFTFOLD={self.wheels}"
        )
        files["Containerfile"] = files["Containerfile"].replace(
            f"python:{IMAGE_PYTHON}", f"python:{_project_python()}"
        )
        service_files = [path for service in self.services for path in service.files]
        include_rules = included([self.wheels, *service_files, *self.data_files])
        files["Containerfile.dockerignore"] = include_rules + files["Containerfile.dockerignore"]
        settings = self.settings("/data/replica", backups, FROM_ENVIRONMENT, JOINING, **paths)
        secrets_folder = os.path.dirname(paths.get("tokens", ""))
        for service in self.services:
            settings += service.section(
                "/app", "/data", secrets=secrets_folder, certificate=certificate, in_container=True
            )
        return files | {"leftfold.toml": settings}

    def settings(
        self,
        data: str,
        backups: str,
        per_host: str,
        joining: str,
        authority: str = "ca.pem",
        tokens: str = "tokens",
    ) -> str:
        """Return a replica's leftfold.toml, without the sections of its services.

        `data` and `backups` are the paths of its data directory and its default backup folder.
        `per_host` is the text with this machine's own settings, and `joining` the text on how a
        replica joins later.
        """
        members = [f"{id}={address_text((host, 7800))}" for id, host in enumerate(self.hosts, 1)]
        mirror = f"\n[mirror]\n{_toml_lines(self.mirror)}" if self.mirror else ""
        settings = self.fill(
            "leftfold.toml",
            app=self.app,
            data=data,
            per_host=per_host,
            authority=authority,
            tokens=tokens,
            cluster=self.cluster,
            members=json.dumps(members),
            joining=joining.format(addresses=json.dumps(self.addresses)),
            backup=f'"{self.backup or backups}"',
            shared=_toml_lines({**BACKUP_DEFAULTS, **self.run_settings}),
            app_settings=_toml_lines(self.app_settings),
        )
        return settings + mirror

    def fill(self, template: str, **values: str) -> str:
        """The text of a template, with the deployment's name and these values."""
        text = (HERE / "templates" / template).read_text()
        return FileTemplate(text).substitute(values, name=self.name)


def wheels_folder() -> str:
    """Return where this project keeps leftfold's wheels. A project with a package.json cannot use
    `dist`, since a build of its pages would empty that folder.
    """
    return "wheels" if Path("package.json").exists() else WHEELS


def _project_python() -> str:
    """The version in the project's .python-version, if it has one."""
    file = Path(".python-version")
    text = file.read_text(errors="replace") if file.is_file() else ""
    pinned = re.search(r"^3\.(\d+)", text, re.MULTILINE)
    if pinned and int(pinned[1]) < PYTHON_MINOR:
        raise OperatorError(
            f"{file} names Python {pinned[0]}, on which the image could not install leftfold: "
            f"change it to {IMAGE_PYTHON}."
        )
    return pinned[0] if pinned else IMAGE_PYTHON


def _toml_lines(table: Mapping[str, Any]) -> str:
    return "".join(f"{_toml_pair(name, value)}\n" for name, value in table.items())


def _toml_pair(name: str, value: object) -> str:
    is_bare = re.fullmatch(r"[A-Za-z0-9_-]+", name)
    return f"{name if is_bare else _toml(name)} = {_toml(value)}"


def _toml(value: object) -> str:
    if isinstance(value, dict):
        pairs = (_toml_pair(name, item) for name, item in cast(dict[str, Any], value).items())
        return "{" + ", ".join(pairs) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(_toml, cast(list[Any], value)))}]"
    return repr(value) if isinstance(value, float) else json.dumps(value, ensure_ascii=False)
