"""Generates the files of `leftfold deploy` for systemd: the units, each machine's settings, and the
proxy's configuration.
"""

import shlex

from ...runtime.errors import OperatorError
from ...runtime.replica.host_address import address_text
from .files import Deployment
from .nginx import nginx_files
from .routes import ROUTES_PORT, routes_values, uvicorn_arguments
from .services import WEB

USER_LENGTH_MAX = 31
JOINING = """\
# To replace a lost replica with an empty one (`leftfold members` shows the lost one's id):
# join = {addresses}
# replace = 2"""


def systemd_files(deployment: Deployment) -> dict[str, str]:
    """The text of each file, by path."""
    name = deployment.name
    writable = "# A folder for backups outside of the state directory needs ReadWritePaths=."
    if deployment.backup.startswith("/"):
        writable = f"ReadWritePaths=-{deployment.backup}"
    files = {
        f"{name}.service": deployment.fill("unit.service", writable=writable),
        f"{name}-metrics.service": deployment.fill("metrics.service"),
    }
    if deployment.worker:
        arguments = shlex.join(deployment.worker_arguments)
        unit = deployment.fill(
            "worker.service", arguments=arguments, stop_s=str(deployment.worker.stop_s)
        )
        files[f"{name}-worker.service"] = unit
    if deployment.mirror:
        files[f"{name}-mirror.service"] = deployment.fill("mirror.service")
    if deployment.runs_routes:
        if len(f"{name}-routes") > USER_LENGTH_MAX:
            raise OperatorError(
                f"The routes' user, {name}-routes, would have more than {USER_LENGTH_MAX} "
                "characters: give a shorter --name."
            )
        arguments = shlex.join(uvicorn_arguments(deployment))
        unit = deployment.fill("routes.service", arguments=arguments, **routes_values(deployment))
        files[f"{name}-routes.service"] = unit
    state = f"/var/lib/{name}"
    for host in deployment.hosts:
        per_host = (
            f'\n# This machine.\npeer-address = "{address_text((host, 7800))}"\n'
            f'tls-certificate = "{host}.pem"\ntls-key = "{host}.key"'
        )
        settings = deployment.settings(f"{state}/data", f"{state}/backups", per_host, JOINING)
        for service in deployment.services:
            settings += service.section(f"/opt/{name}", state, certificate=host)
        files[f"{host}/leftfold.toml"] = settings
    web_servers = [(host, WEB.port) for host in deployment.hosts]
    routes_servers = [(host, ROUTES_PORT) for host in deployment.hosts]
    return files | nginx_files(deployment, web_servers, routes_servers)
