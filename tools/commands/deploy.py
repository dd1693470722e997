"""`leftfold deploy`: the files for a new cluster under systemd, Compose or Kubernetes.

It prints them, or writes them to a new folder together with certificates and tokens. The folder is
created atomically, and an existing one is never overwritten, since it holds a cluster's id and CA.
Installing and starting are left to the operator (see docs/operations/).

The options `worker`, `web` and `fix` have three values: True or False if the operator has chosen,
and None to decide by the app and leftfold.toml. *Spare* hosts are names for replicas that may be
added later. The *routes* are the app's own HTTP routes, which run as a separate service.

`deploy` first gathers the options and the project's settings in a `Deployment`. The platform's
module in tools/deployment/ turns that into the texts of the files (`_files`). With --to, `_write`
stores them, and `_write_secrets` adds the certificates and tokens, which are never printed.
"""

import contextlib
import io
import json as json_module
import os
import secrets
import shutil
import sys
from collections.abc import Iterator
from importlib.machinery import PathFinder
from pathlib import Path
from typing import Annotated, Any, Literal

from attrs import asdict, evolve
from cyclopts import Parameter

from ...actors.checks.warnings.declaration_warnings import declaration_warnings
from ...runtime.builds.load_app import load_app
from ...runtime.errors import OperatorError
from ...runtime.replica.settings_file import SettingsFile
from ...runtime.replica.token_file import ROLES
from ...runtime.web.http.proxies import TrustedProxies
from ..deployment.compose import DOCKER_NETWORKS, WEB_CERTIFICATE, compose_files
from ..deployment.files import IMAGE_USER, RELEASE_SCRIPT, Deployment, wheels_folder
from ..deployment.image_contents import data_files_of
from ..deployment.install_project import obstacle_to_installing
from ..deployment.kubernetes import STORAGE_GIB, KubernetesOptions, Spread, kubernetes_files
from ..deployment.mirror import mirror_advice, mirror_settings
from ..deployment.nginx import NGINX_FILE
from ..deployment.services import FIX_MEMBERS, LOOPBACK, WEB, Service, services_of
from ..deployment.systemd import systemd_files
from ..deployment.worker import GRACE_S, worker_for
from ..replicas.own_routes import own_routes
from ..replicas.run_settings import SHARED, check_server_settings, configured
from ..replicas.temporary_directory import sibling_directory
from ..terminal.option_ranges import Processes, between
from .certificates import REPLICAS, ROUTES, certificates
from .mirror import mirror as mirror_command
from .run import run
from .web import web as web_command

SECRETS = f"*.key\n*.token\ntoken\ntokens\nenvironment\nworker.env\nroutes.env\nbackup*.tar\n{FIX_MEMBERS}\n"
"""The patterns, for a .gitignore file, of the generated files that hold secrets."""
INITIAL_REPLICAS, SPARE_REPLICAS = 3, 2
LOCAL_BACKUPS = {
    "systemd": "on the disks that they protect",
    "compose": "on the machine that they protect",
    "kubernetes": "on the volumes that they protect",
}
"""Where each platform keeps the backups if --backup is BESIDE_DATA, in words for the operator."""
BESIDE_DATA = "beside-data"
NO_MEMBERS = '# The acceptors reload this file when it changes.\n# [BANK]\n# password = "..."'
"""The first content of the FIX acceptors' file of members."""
NEXT_STEPS = {
    "systemd": "On each machine: its folder becomes /etc/{name}, owned by the user {name}; the "
    "application goes to /opt/{name}, with {requirement} in /opt/{name}/venv; then install and start "
    "{units}.",
    "compose": "Put leftfold's wheels in {wheels}. Then start the cluster, and later release new code, "
    "with: {to}/release.sh",
    "kubernetes": "With leftfold's wheels in {wheels}, build and push the image of {to}/Containerfile; "
    "then: kubectl apply -k {to}. Release later changes with {to}/release.sh",
}


def deploy(
    platform: Literal["systemd", "compose", "kubernetes"],
    app: str,
    /,
    *,
    to: Path | None = None,
    name: str = "",
    host: tuple[str, ...] = (),
    backup: str = "",
    image: str = "",
    namespace: str = "default",
    spread: Spread = "hosts",
    storage_class: str = "",
    storage_gib: Annotated[int, between(1, 65_536)] = STORAGE_GIB,
    prometheus: bool = False,
    worker: Annotated[bool | None, Parameter(negative="--no-worker")] = None,
    worker_module: tuple[str, ...] = (),
    worker_grace_s: Annotated[int, between(1, 1_000_000)] = GRACE_S,
    web: Annotated[bool | None, Parameter(negative="--no-web")] = None,
    site: str = "",
    proxy: tuple[str, ...] = (),
    processes: Processes | None = None,
    fix: Annotated[bool | None, Parameter(negative="--no-fix")] = None,
    json: bool = False,
) -> None:
    """Print or write the files for a new cluster: systemd, Compose or Kubernetes.

    It carries over the settings of leftfold.toml and LEFTFOLD_*, and names those that it leaves out.

    Parameters
    ----------
    platform
        The platform that will run the replicas.
    app
        The app as module:attribute. Default: `app` under `[run]` in leftfold.toml.
    to
        Write the files to this new directory, with certificates and a token for each role, instead
        of printing them.
    name
        The name of the service. Default: the name of the app's module.
    host
        With systemd: the name or IP address of a machine. Repeat it for each machine. Default:
        NAME-1 to NAME-3.
    backup
        Where backups go: s3://BUCKET/PREFIX, a directory (systemd only), or `beside-data`, where
        they are lost with it. Default: the setting `backup`, if the replicas can reach that.
    image
        With Kubernetes: the image that you build from the Containerfile. Default: NAME:1.
    namespace
        With Kubernetes: the namespace, which is part of the replicas' host names.
    spread
        With Kubernetes: `hosts` gives each replica its own node, in different zones if possible.
        `zones` also requires three zones. `none` lets replicas share a node, for testing.
    storage_class
        With Kubernetes: the class of the replicas' volumes. Default: the default storage class.
    storage_gib
        With Kubernetes: the size of each volume.
    prometheus
        With Kubernetes: add a PodMonitor and the alert rules, for the Prometheus Operator.
    worker
        Run a worker; with systemd, one on each machine. On by default if the app has effects.
    worker_module
        A module with the worker's @runs functions. May be repeated. Default: the app's module.
    worker_grace_s
        How long a worker that is stopped lets its attempts run, before it hands them back.
    web
        Run a web server beside each replica, on port 8000. With systemd, also write nginx.conf.
        On by default if leftfold.toml has [web], whose settings are copied, or [routes].
    site
        The host name that visitors use, such as bank.example. nginx serves it, and its pages may
        connect. With Compose, it also gives the web servers TLS, and writes nginx.conf.
    proxy
        The IP address or network from which the proxy reaches the web servers, which then trust its
        X-Forwarded-For. May be repeated. Default with Compose and --site: Docker's networks.
    processes
        How many web servers share the port of each replica. Default: the setting in [web], or 1.
    fix
        Run a FIX acceptor beside each replica, on port 9878. On by default if leftfold.toml has a
        [fix] section.
    json
        Print one JSON object, with the contents of every file except the secrets.
    """
    if host and platform != "systemd":
        raise OperatorError(
            "Containers are named after the service: give --name instead of --host."
        )
    options = KubernetesOptions(
        image=image,
        namespace=namespace,
        spread=spread,
        storage_class=storage_class,
        storage_gib=storage_gib,
        prometheus=prometheus,
    )
    if platform != "kubernetes":
        _require_defaults(options)
    wants_worker = bool(worker or worker_module)
    name = name or app.partition(":")[0].rpartition(".")[2].lower().replace("_", "-")
    default_hosts = _host_names(platform, name, namespace)
    hosts = host or default_hosts[:INITIAL_REPLICAS]
    file = SettingsFile.find()
    file.app_values()  # This call refuses a value that no setting can have.
    settings = configured(run, file)  # The options of `leftfold run`, from the file and variables.
    if web is not False:
        check_server_settings(web_command, "web", file)
    routes = own_routes(file)
    if web is None and routes is not None:
        web = True
    services = tuple(services_of(file.tables, {"web": web, "fix": fix}))
    services = _with_web_options(services, platform, site, proxy, processes)
    backup = backup or _carried_backup(file, platform)
    shared = _shared_settings(settings)
    deployment = Deployment(
        app,
        name,
        hosts,
        "" if backup == BESIDE_DATA else backup,
        services,
        shared,
        app_settings=file.table("app"),
        routes=routes,
        mirror=_mirror_settings(file),
        site=site,
    )
    if to is not None and worker is None and not wants_worker:
        _refuse_broken_app(app)  # Only the app can say whether the written files need a worker.
    left_out = _left_out(settings, deployment)
    warnings = [*_warnings_about(app), *_warnings_about_proxy(deployment, platform, proxy)]
    if platform != "systemd":
        deployment = _in_containers(deployment, spare_hosts=default_hosts[INITIAL_REPLICAS:])
        warnings += filter(None, [obstacle_to_installing()])  # Adds the obstacle, if there is one.
    if worker is not False:
        planned_worker = worker_for(
            app, worker_module, worker_grace_s, is_required=wants_worker, warn=warnings.append
        )
        deployment = evolve(deployment, worker=planned_worker)
    files = _files(deployment, platform, to or Path("."), options)
    if not backup:
        raise _where_backups_go(platform)
    if to is not None:
        _write(to, files, deployment, platform)
    if json:
        fields = {"cluster": deployment.cluster, "hosts": hosts, "files": files}
        print(json_module.dumps(fields | {"left_out": left_out, "warnings": warnings}))
        return
    _print_warnings(warnings, left_out)
    if to is None:
        print("\n".join(f"# ==> {path} <==\n{text}" for path, text in files.items()), end="")
    else:
        _print_next_steps(to, files, deployment, platform)


def _shared_settings(settings: dict[str, Any]) -> dict[str, Any]:
    """Return the settings that are the same on all replicas, such as limits and retention. The
    backups' location is left out, since `deploy` decides that separately."""
    return {name: settings[name] for name in SHARED if name in settings and name != "backup"}


def _in_containers(deployment: Deployment, spare_hosts: tuple[str, ...]) -> Deployment:
    """Return the deployment with what only an image and its containers need."""
    data_files = tuple(data_files_of(deployment.app))
    return evolve(
        deployment, spare_hosts=spare_hosts, wheels=wheels_folder(), data_files=data_files
    )


def _files(
    deployment: Deployment, platform: str, folder: Path, options: KubernetesOptions
) -> dict[str, str]:
    """Return the text of each file, by its path within the deployment's folder."""
    if platform == "systemd":
        return systemd_files(deployment)
    if platform == "compose":
        return compose_files(deployment, folder)
    return kubernetes_files(deployment, options)


def _mirror_settings(file: SettingsFile) -> dict[str, Any]:
    check_server_settings(mirror_command, "mirror", file)
    return mirror_settings(file.table("mirror"))


def _with_web_options(
    services: tuple[Service, ...],
    platform: str,
    site: str,
    proxies: tuple[str, ...],
    processes: int | None,
) -> tuple[Service, ...]:
    """Return the services, with --site, --proxy and --processes in the web server's settings."""
    web = next((service for service in services if service.name == WEB.name), None)
    if web is None:
        if site or proxies or processes:
            raise OperatorError(
                "--site, --proxy and --processes apply to the web server: add --web."
            )
        return services
    if platform == "compose" and site:
        proxies = proxies or DOCKER_NETWORKS
    new_web = web.adding("trusted-proxy", proxies)
    if site:
        new_web = new_web.adding("origin", [f"https://{site.lower()}"])
    if processes:
        new_web = evolve(new_web, settings={**new_web.settings, "processes": processes})
    # These two calls only validate: they refuse whatever is not an address or a network.
    TrustedProxies(proxies, "--proxy")
    TrustedProxies(web.trusted_proxies)
    return tuple(new_web if service is web else service for service in services)


def _warnings_about_proxy(
    deployment: Deployment, platform: str, proxies: tuple[str, ...]
) -> Iterator[str]:
    """Yield a warning for each thing that the reverse proxy in front of the web servers needs, and
    that the operator has not given: the site's name, and the proxy's own address."""
    if deployment.web is None:
        return
    if platform == "compose" and not deployment.site:
        yield (
            "The site's name is unknown, so there is no nginx.conf, and the web servers have no TLS. "
            "A release may then cost requests. Pass --site, as in --site bank.example."
        )
        return
    needs_site = platform != "kubernetes" or not deployment.web.origins
    if needs_site and not deployment.site:
        yield (
            "The site's name is unknown: pass --site, as in --site bank.example. Or set the "
            "proxy's server name yourself, and list the site under `origin` in the new leftfold.toml."
        )
    if not proxies and set(deployment.web.trusted_proxies) <= set(LOOPBACK):
        yield (
            "The proxy's address is unknown, so all visitors will seem to have that address, and a "
            "release may cost requests. Pass it with --proxy."
        )


def _where_backups_go(platform: str) -> OperatorError:
    folder = ", or a network folder that all machines mount" if platform == "systemd" else ""
    return OperatorError(
        f"Say where the backups go: pass --backup s3://BUCKET/PREFIX{folder}. To keep them "
        f"{LOCAL_BACKUPS[platform]}, where they are lost with the data, pass --backup {BESIDE_DATA}."
    )


def _refuse_broken_app(app: str) -> None:
    """Raise OperatorError if the app's code is here but cannot be imported. Only the imported app
    shows whether it needs a worker, and a wrong guess could not be corrected, since a folder is
    never written twice. An app whose code is elsewhere only gets a warning."""
    try:
        with contextlib.redirect_stdout(sys.stderr):
            load_app(app)
    except OperatorError as error:
        package = app.partition(":")[0].partition(".")[0]
        if PathFinder.find_spec(package) is not None:
            raise OperatorError(
                f"Nothing was written, since it is unknown whether {app} needs a worker. {error} "
                "To deploy it without importing it, pass --worker or --no-worker."
            ) from None


def _warnings_about(app: str) -> list[str]:
    """Return the warnings about the app's declarations. If the app cannot be imported here, that is
    only a warning too, since the files can be generated without its code."""
    try:
        with contextlib.redirect_stdout(sys.stderr):
            return declaration_warnings(load_app(app))
    except OperatorError:
        return [f"{app} cannot be imported here, so it was not checked for warnings."]


def _print_warnings(warnings: list[str], left_out: list[str]) -> None:
    for warning in warnings:
        print(f"leftfold: {warning}", file=sys.stderr)
    if left_out:
        print(
            f"leftfold: These settings are not carried over, since they are secret or belong to "
            f"this machine: {', '.join(left_out)}.",
            file=sys.stderr,
        )


def _print_next_steps(
    to: Path, files: dict[str, str], deployment: Deployment, platform: str
) -> None:
    print(f"Wrote to {to}: {', '.join(files)}.")
    print(f"Clients need ca.pem and token from {to}/certificates. Keep ca.key there secret.")
    print("A service that passes caller= needs gateway.token instead of token.")
    print("Operators, web servers, workers and readers each have a ROLE.token there.")
    print(
        NEXT_STEPS[platform].format(
            name=deployment.name,
            to=to,
            requirement=deployment.requirement,
            wheels=deployment.wheels,
            units=", ".join(path for path in files if path.endswith(".service")),
        )
    )
    if deployment.mirror:
        print(mirror_advice(platform, deployment.name, to))
    if deployment.runs_routes:
        print("The app's libraries must include uvicorn, which runs its routes.")
        if platform == "systemd":
            user = f"{deployment.name}-routes"
            print(
                f"The routes run as the user {user}: on each machine, {to}/certificates/{ROUTES} "
                f"becomes /etc/{user}, owned by that user."
            )
    if NGINX_FILE in files:
        name = deployment.name
        print(
            f"On the proxy: {NGINX_FILE} becomes /etc/nginx/conf.d/{name}.conf, and ca.pem becomes "
            f"/etc/ssl/{name}-ca.pem; the site's own certificate goes to /etc/ssl/{name}.pem and "
            f"{name}.key."
        )


def _require_defaults(options: KubernetesOptions) -> None:
    """Raise OperatorError if an option for Kubernetes was given, on another platform."""
    defaults = asdict(KubernetesOptions())
    for name, value in asdict(options).items():
        if value != defaults[name]:
            raise OperatorError(f"--{name.replace('_', '-')} only applies to kubernetes: omit it.")


def _host_names(platform: str, name: str, namespace: str) -> tuple[str, ...]:
    """Return the default host names: those of the initial replicas, and then the spare ones."""
    numbers = range(INITIAL_REPLICAS + SPARE_REPLICAS)
    if platform == "kubernetes":
        return tuple(f"{name}-{number}.{name}.{namespace}.svc" for number in numbers)
    return tuple(f"{name}-{number + 1}" for number in numbers)


def _carried_backup(file: SettingsFile, platform: str) -> str:
    """Return the backup target from the project's settings if the deployed replicas can reach it,
    and otherwise "". They can reach a bucket, and under systemd an absolute path. A relative path
    is taken to be for the developer's own machine."""
    target = os.environ.get("LEFTFOLD_BACKUP") or file.table("run").get("backup", "")
    is_reachable = target.startswith("s3://") or (platform == "systemd" and target.startswith("/"))
    return target if is_reachable else ""


def _left_out(settings: dict[str, Any], deployment: Deployment) -> list[str]:
    """Return the names of the project's settings that the deployment lacks or replaces."""
    carried = {"app", *deployment.run_settings}
    if settings.get("backup") == deployment.backup:
        carried.add("backup")
    names = [name for name in settings if name not in carried]
    for service in deployment.services:
        names += [f"{service.name}.{name}" for name in service.left_out]
    return names


def _write(folder: Path, files: dict[str, str], deployment: Deployment, platform: str) -> None:
    """Write the files and the secrets to a temporary folder, and then rename it to `folder`."""
    if os.path.lexists(folder):
        raise OperatorError(f"{folder} exists, and may hold a cluster's files: name a new folder.")
    try:
        folder.parent.mkdir(parents=True, exist_ok=True)
        with sibling_directory(folder, "writing", private=False) as staging:
            for path, text in (files | {".gitignore": SECRETS}).items():
                (staging / path).parent.mkdir(exist_ok=True)
                (staging / path).write_text(text, encoding="utf-8")
            if RELEASE_SCRIPT in files:
                (staging / RELEASE_SCRIPT).chmod(0o755)
            _write_secrets(staging, deployment, platform)
            staging.rename(folder)
    except OSError as error:
        raise OperatorError(
            f"Cannot write to {folder}: {error.strerror}. Name another folder."
        ) from None


def _write_secrets(folder: Path, deployment: Deployment, platform: str) -> None:
    """Create the deployment's certificates and one token per role, and put them where the platform
    expects them.

    Everything is first written to the folder `certificates`. Three groups of files then go to the
    replicas:

    - `host_files`: the CA's certificate, and the host's own certificate and key.
    - `access_files`: the lists of who may connect, which the servers reload when they change.
    - `token_files`: the tokens with which programs on the host connect. Only systemd copies these.
    """
    secrets_dir, hosts = folder / "certificates", deployment.all_hosts
    with contextlib.redirect_stdout(io.StringIO()):
        # Under Kubernetes, the ingress reaches the routes without TLS.
        routes_use_tls = deployment.runs_routes and platform != "kubernetes"
        certificates(secrets_dir, name=hosts, routes=routes_use_tls)
    secrets_dir.chmod(0o700)
    (secrets_dir / "ca.pem").chmod(0o644)  # The worker and the routes may run as other users.
    tokens = {role: secrets.token_hex(24) for role in ROLES}
    for role, secret in tokens.items():
        _write_secret(secrets_dir / ("token" if role == "client" else f"{role}.token"), secret)
    token_files = [secrets_dir / name for name in ("token", "operator.token", "worker.token")]
    if deployment.worker and platform != "kubernetes":
        token_files.append(secrets_dir / "worker.env")
        _write_secret(token_files[-1], f"LEFTFOLD_TOKEN={tokens['worker']}")
    if deployment.runs_routes:
        _write_routes_secrets(folder, deployment, platform, tokens["gateway"])
    # A container only sees a replaced file if the folder is mounted, not the file.
    token_list = secrets_dir / ("access/tokens" if platform == "compose" else "tokens")
    token_list.parent.mkdir(exist_ok=True)
    lines = (f"name={role} role={role} token={secret}" for role, secret in tokens.items())
    _write_secret(
        token_list, "\n".join(["# The replicas reload this file when it changes.", *lines])
    )
    access_files = [token_list]
    if deployment.has_fix:
        access_files.append(token_list.with_name(FIX_MEMBERS))
        _write_secret(access_files[-1], NO_MEMBERS)
    for host in hosts:
        host_files = [secrets_dir / name for name in ("ca.pem", f"{host}.pem", f"{host}.key")]
        if platform == "systemd":
            for path in (*host_files, *access_files, *token_files):
                shutil.copy(path, folder / host)
        elif platform == "compose":
            mounted = secrets_dir / REPLICAS / host
            mounted.mkdir(parents=True)
            copies = [shutil.copy(path, mounted) for path in host_files]
            if deployment.site:
                _link_certificate(mounted, host)
            # Compose preserves the owners of mounted files, and no replica runs as root.
            if os.geteuid() == 0:
                for path in (
                    *copies,
                    mounted,
                    *access_files,
                    token_list.parent,
                    folder / "leftfold.toml",
                ):
                    os.chown(path, IMAGE_USER, IMAGE_USER)


def _write_routes_secrets(folder: Path, deployment: Deployment, platform: str, token: str) -> None:
    """Write the environment file that gives the routes their token, for Compose and systemd."""
    token_line = f"LEFTFOLD_TOKEN={token}"
    if platform == "compose":
        _write_secret(folder / "certificates/routes.env", token_line)
        mounted = folder / "certificates" / ROUTES
        if os.geteuid() == 0:
            for path in (mounted, *mounted.iterdir()):
                os.chown(path, IMAGE_USER, IMAGE_USER)
    elif platform == "systemd":
        for host in deployment.hosts:
            _write_secret(folder / host / "routes.env", token_line)


def _link_certificate(folder: Path, host: str) -> None:
    """Let the web server use the host's certificate and key. They are linked, since a copy would
    miss a renewal."""
    for kind in ("pem", "key"):
        (folder / f"{WEB_CERTIFICATE}.{kind}").symlink_to(f"{host}.{kind}")


def _write_secret(path: Path, text: str) -> None:
    path.touch(0o600)
    path.write_text(f"{text}\n")
