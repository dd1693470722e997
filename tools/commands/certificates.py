"""`leftfold certificates`: a private authority, and a certificate for each replica of a cluster.

They are made by the openssl program. The certificates pass the strict checks that Python makes from
3.13 on, and serve a replica towards clients and other replicas alike.

    DIRECTORY/ca.pem, ca.key        the authority: its certificate, for everybody, and its secret key
    DIRECTORY/NAME.pem, NAME.key    the certificate of the replica NAME, and its key
    DIRECTORY/replicas/NAME/        if it exists: copies of these two, for a container to mount

An authority that is there is used again, so the same command renews certificates. Each file is
replaced at once, and a running replica takes the new ones (runtime/gateway/tls_renewal.py).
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
[replica]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = serverAuth, clientAuth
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
    json: bool = False,
) -> None:
    """Create a private certificate authority and certificates for the replicas, or renew them.

    Keep the directory off the replicas' machines, since anyone with ca.key can issue certificates.
    Each replica gets ca.pem and its own two files.

    Parameters
    ----------
    directory
        Where to write them; created if it does not exist.
    name
        A replica's host name or IP address, as it appears in --peer-address and in clients'
        addresses. Separate several names for one replica with commas. Repeat the option for each
        replica.
    days
        How many days the certificates are valid.
    json
        Print the names of the files as one JSON object.
    """
    replicas = [_hosts(one) for one in name]
    try:
        directory.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=directory, prefix=".new-") as place:
            if not (directory / "ca.pem").exists():
                _make_authority(Path(place))
                _move(Path(place), directory, "ca")
            for hosts in replicas:
                _issue(Path(place), directory, hosts, days)
                _move(Path(place), directory, hosts[0])
    except OSError as error:
        raise OperatorError(f"Cannot write to {directory}: {error.strerror}.") from None
    made = {hosts[0]: _options(directory, hosts[0]) for hosts in replicas}
    if json:
        print(json_module.dumps({"authority": str(directory / "ca.pem"), "replicas": made}))
        return
    for host, options in made.items():
        print(f"{host}: {' '.join(f'--{name} {file}' for name, file in options.items())}")
    print(
        f"Clients and commands need {directory / 'ca.pem'}. Keep ca.key secret, and off these machines."
    )


def _hosts(text: str) -> list[str]:
    hosts = [host.strip() for host in text.split(",")]
    for host in hosts:
        if not is_numeric(host) and NAME.fullmatch(host) is None:
            raise OperatorError(f"{host!r} is neither a host's name nor an IP address.")
    if hosts[0] == "ca":
        raise OperatorError("The files of the authority are called ca: name the replica otherwise.")
    return hosts


def _options(directory: Path, host: str) -> dict[str, str]:
    return {
        "tls-certificate": str(directory / f"{host}.pem"),
        "tls-key": str(directory / f"{host}.key"),
        "tls-authority": str(directory / "ca.pem"),
    }


def _make_authority(place: Path) -> None:
    _make_key(place)
    _openssl(
        *("req", "-x509", "-new", "-sha256", "-days", str(AUTHORITY_DAYS)),
        *("-config", _config(place, "leftfold", "DNS:unused"), "-extensions", "authority"),
        *("-key", place / "key", "-out", place / "pem"),
    )


def _issue(place: Path, directory: Path, hosts: list[str], days: int) -> None:
    names = ", ".join(f"{'IP' if is_numeric(host) else 'DNS'}:{host}" for host in hosts)
    config = _config(place, hosts[0][:64], names)
    _make_key(place)
    _openssl("req", "-new", "-config", config, "-key", place / "key", "-out", place / "request")
    _openssl(
        *("x509", "-req", "-sha256", "-days", str(days), "-in", place / "request"),
        *("-CA", directory / "ca.pem", "-CAkey", directory / "ca.key"),
        *("-set_serial", str(secrets.randbits(127) + 1)),
        *("-extfile", config, "-extensions", "replica", "-out", place / "pem"),
    )


def _make_key(place: Path) -> None:
    """Write a key that only its owner can read."""
    os.close(os.open(place / "key", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600))
    _openssl(
        *("genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"),
        *("-out", place / "key"),
    )


def _config(place: Path, subject: str, names: str) -> Path:
    path = place / "config"
    path.write_text(CONFIG.format(subject=subject, names=names))
    return path


def _move(place: Path, directory: Path, name: str) -> None:
    for folder in filter(Path.is_dir, (directory, directory / REPLICAS / name)):
        for kind in ("key", "pem"):
            new, target = Path(shutil.copy(place / kind, place / "new")), folder / f"{name}.{kind}"
            if target.exists() and os.geteuid() == 0:  # Whoever could read the old one still can.
                os.chown(new, target.stat().st_uid, target.stat().st_gid)
            new.replace(target)


def _openssl(*words: str | Path) -> None:
    try:
        done = subprocess.run(
            ["openssl", *map(str, words)],
            check=False,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
        )
    except FileNotFoundError:
        raise OperatorError(
            "The openssl program is missing: install it, as with `apt install openssl`."
        ) from None
    if done.returncode:
        lines = done.stderr.strip().splitlines() or ["it gave no reason"]
        raise OperatorError(f"openssl cannot make the certificate: {lines[0]}")
