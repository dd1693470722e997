"""`leftfold certificates`: a private CA, and a certificate for each replica of a cluster.

The openssl program creates them. They pass the strict checks of Python's `ssl`, and identify
a replica to both clients and peers.

    DIRECTORY/ca.pem, ca.key        the CA's public certificate, and its private key
    DIRECTORY/NAME.pem, NAME.key    the certificate of the replica NAME, and its key
    DIRECTORY/replicas/NAME/        if it exists: copies of these two, for a container to mount
    DIRECTORY/routes/               if it exists: routes.pem and routes.key, for the app's own routes

The routes' certificate cannot stand in for a replica's. It names no host, so whoever dials a replica
refuses it. It is only for servers, so a replica refuses a peer that dials with it.

An existing CA is reused, so the same command renews certificates. Each file is replaced atomically,
and a running replica picks up the new ones (runtime/gateway/tls_renewal.py).
"""

import json as json_module
import os
import secrets
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Annotated

from ...runtime.errors import OperatorError
from ...runtime.replica.host_address import NAME, is_numeric
from ..terminal.option_ranges import between

AUTHORITY_DAYS = 3650
REPLICAS = "replicas"
SHARED_NAME = "replica.invalid"
"""A name in every replica's certificate, for proxies that expect one name from all servers. No host
has it."""
ROUTES = "routes"
ROUTES_NAME = "routes.invalid"
"""The only name in the certificate of the app's own routes."""
CONFIG = """
[req]
distinguished_name = subject
prompt = no
[subject]
CN = {subject}
[authority]
basicConstraints = critical, CA:TRUE, pathlen:0
keyUsage = critical, keyCertSign, cRLSign
subjectKeyIdentifier = hash
[issued]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = {purposes}
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid
subjectAltName = {names}
"""


def certificates(
    directory: Path,
    /,
    *,
    name: tuple[str, ...],
    days: Annotated[int, between(1, AUTHORITY_DAYS)] = 365,
    routes: bool = False,
    json: bool = False,
) -> None:
    """Create a private certificate authority and certificates for the replicas, or renew them.

    Keep the directory off the replicas' machines, since anyone with ca.key can issue certificates.
    Each replica gets ca.pem and its own two files.

    Parameters
    ----------
    directory
        The directory for the certificates; created if it does not exist.
    name
        A replica's host name or IP address, as it appears in --peer-address and in clients'
        addresses. Separate several names for one replica with commas. Repeat the option for each
        replica.
    days
        How many days the certificates are valid.
    routes
        Also create a certificate for the app's own routes, in DIRECTORY/routes. Once that folder
        exists, every run renews it.
    json
        Print the names of the files as one JSON object.
    """
    replicas = [_hosts(text) for text in name]
    routes_folder = directory / ROUTES
    has_routes = routes or routes_folder.is_dir()
    try:
        directory.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=directory, prefix=".new-") as scratch:
            if not (directory / "ca.pem").exists():
                _make_authority(Path(scratch))
                _move(Path(scratch), directory, "ca")
            for hosts in replicas:
                names = [*hosts, SHARED_NAME]
                _issue(Path(scratch), directory, names, "serverAuth, clientAuth", days)
                _move(Path(scratch), directory, hosts[0])
            if has_routes:
                routes_folder.mkdir(exist_ok=True)
                _issue(Path(scratch), directory, [ROUTES_NAME], "serverAuth", days)
                _move(Path(scratch), routes_folder, ROUTES)
    except OSError as error:
        raise OperatorError(f"Cannot write to {directory}: {error.strerror}.") from None
    issued = {hosts[0]: _options(directory, hosts[0]) for hosts in replicas}
    if json:
        fields = {"authority": str(directory / "ca.pem"), "replicas": issued}
        print(json_module.dumps(fields | ({"routes": str(routes_folder)} if has_routes else {})))
        return
    for host, options in issued.items():
        print(f"{host}: {' '.join(f'--{name} {file}' for name, file in options.items())}")
    if has_routes:
        print(f"The app's own routes need the files in {routes_folder}, and then a restart.")
    print(
        f"Clients and leftfold's own commands need {directory / 'ca.pem'}. Keep ca.key secret, "
        "and do not copy it to the replicas' machines."
    )


def _hosts(text: str) -> list[str]:
    """Parse one --name into a replica's hosts. The first host also names the replica's files."""
    hosts = [host.strip() for host in text.split(",")]
    for host in hosts:
        if not is_numeric(host) and NAME.fullmatch(host) is None:
            raise OperatorError(f"{host!r} is neither a host name nor an IP address.")
    if hosts[0] == "ca":
        raise OperatorError(
            "The name ca is reserved for the CA's files: choose another for the replica."
        )
    return hosts


def _options(directory: Path, host: str) -> dict[str, str]:
    """Return the options of `leftfold run` that give this replica its files."""
    return {
        "tls-certificate": str(directory / f"{host}.pem"),
        "tls-key": str(directory / f"{host}.key"),
        "tls-authority": str(directory / "ca.pem"),
    }


def _make_authority(scratch: Path) -> None:
    """Write a new CA's key and self-signed certificate to `scratch`. CONFIG's names and purposes
    are only for issued certificates, so they get dummy values here."""
    _make_key(scratch)
    _openssl(
        *("req", "-x509", "-new", "-sha256", "-days", str(AUTHORITY_DAYS)),
        *(
            "-config",
            _config(scratch, "leftfold", "DNS:unused", "unused"),
            "-extensions",
            "authority",
        ),
        *("-key", scratch / "key", "-out", scratch / "pem"),
    )


def _issue(scratch: Path, directory: Path, hosts: list[str], purposes: str, days: int) -> None:
    """Make a new key, and a certificate for `hosts` that the authority in `directory` signs. They
    are written to `scratch`, as the files `key` and `pem`."""
    names = ", ".join(f"{'IP' if is_numeric(host) else 'DNS'}:{host}" for host in hosts)
    # A certificate's common name has at most 64 characters.
    config = _config(scratch, hosts[0][:64], names, purposes)
    _make_key(scratch)
    _openssl("req", "-new", "-config", config, "-key", scratch / "key", "-out", scratch / "request")
    _openssl(
        *("x509", "-req", "-sha256", "-days", str(days), "-in", scratch / "request"),
        *("-CA", directory / "ca.pem", "-CAkey", directory / "ca.key"),
        *("-set_serial", str(secrets.randbits(127) + 1)),
        *("-extfile", config, "-extensions", "issued", "-out", scratch / "pem"),
    )


def _make_key(scratch: Path) -> None:
    """Write a key that only its owner can read."""
    os.close(os.open(scratch / "key", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600))
    _openssl(
        *("genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"),
        *("-out", scratch / "key"),
    )


def _config(scratch: Path, subject: str, names: str, purposes: str) -> Path:
    path = scratch / "config"
    path.write_text(CONFIG.format(subject=subject, names=names, purposes=purposes))
    return path


def _move(scratch: Path, directory: Path, name: str) -> None:
    """Install the key and certificate from `scratch` as NAME.key and NAME.pem. They go into
    `directory`, and also into the replica's own folder below it, if there is one."""
    for folder in filter(Path.is_dir, (directory, directory / REPLICAS / name)):
        for kind in ("key", "pem"):
            # Copy first and then rename, so that a replica never reads half a file.
            new = Path(shutil.copy(scratch / kind, scratch / "new"))
            target = folder / f"{name}.{kind}"
            if target.exists() and os.geteuid() == 0:  # Preserve the old file's owner.
                os.chown(new, target.stat().st_uid, target.stat().st_gid)
            new.replace(target)


def _openssl(*arguments: str | Path) -> None:
    try:
        result = subprocess.run(
            ["openssl", *map(str, arguments)],
            check=False,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
        )
    except FileNotFoundError:
        raise OperatorError(
            "The openssl program is missing: install it, for example with `apt install openssl`."
        ) from None
    if result.returncode:
        lines = result.stderr.strip().splitlines() or ["it gave no reason"]
        raise OperatorError(f"openssl cannot make the certificate: {lines[0]}")
