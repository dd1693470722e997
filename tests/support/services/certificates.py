"""A certificate authority for tests, which issues certificates on demand with `openssl`."""

import subprocess
from pathlib import Path

from leftfold.runtime.gateway.tls import TlsFiles

CONFIG = """
[ca]
default_ca = here
[here]
database = {directory}/index
serial = {directory}/serial
new_certs_dir = {directory}
default_md = sha256
policy = any
unique_subject = no
copy_extensions = copy
[any]
commonName = supplied
"""


def _openssl(*arguments: str | Path) -> None:
    result = subprocess.run(
        ["openssl", *map(str, arguments)], check=False, capture_output=True, text=True
    )
    assert result.returncode == 0, result.stderr


class Authority:
    """A certificate authority, with its files in its own directory."""

    def __init__(self, directory: Path, name: str) -> None:
        self.directory = directory / name
        self.directory.mkdir()
        self.certificate = self.directory / "authority.pem"
        self._key = self.directory / "authority.key"
        (self.directory / "index").touch()
        (self.directory / "serial").write_text("01\n")
        self._config = self.directory / "config"
        self._config.write_text(CONFIG.format(directory=self.directory))
        _openssl(
            *(
                "req",
                "-x509",
                "-newkey",
                "ec",
                "-pkeyopt",
                "ec_paramgen_curve:prime256v1",
                "-nodes",
            ),
            *(
                "-subj",
                f"/CN={name}",
                "-days",
                "30",
                "-addext",
                "keyUsage=critical,keyCertSign",  # Python 3.13 rejects a CA without it.
                "-keyout",
                self._key,
                "-out",
                self.certificate,
            ),
        )

    def issue(self, name: str, *hosts: str, end: str = "20991231235959Z") -> TlsFiles:
        """Issue a certificate for these host names or addresses, which expires at `end`."""
        key, request = self.directory / f"{name}.key", self.directory / f"{name}.csr"
        certificate = self.directory / f"{name}.pem"
        names = [
            f"IP:{host}" if host.replace(".", "").isdigit() else f"DNS:{host}" for host in hosts
        ]
        _openssl(
            *("req", "-new", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"),
            *("-subj", f"/CN={name}", "-addext", f"subjectAltName={','.join(names)}"),
            *("-keyout", key, "-out", request),
        )
        _openssl(
            *("ca", "-batch", "-config", self._config, "-cert", self.certificate),
            *("-keyfile", self._key, "-in", request, "-out", certificate, "-notext"),
            *("-startdate", "20200101000000Z", "-enddate", end),
        )
        return TlsFiles(certificate, key, self.certificate)
