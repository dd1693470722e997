"""`leftfold certificates` creates certificates that replicas and clients accept, even with the
strict checks of newer Python versions.
"""

import json
import ssl
from pathlib import Path

import pytest

from leftfold.runtime.gateway.tls import (
    StreamBroken,
    TlsEngine,
    TlsFiles,
    client_context,
    connect_in_memory,
    peer_contexts,
)
from leftfold.runtime.gateway.tls_renewal import DAY_S, Certificates
from leftfold.tools.cli import call


def handshake(files: TlsFiles, host: str) -> frozenset[str] | None:
    """Handshake with the checks of Python 3.13, and return the hosts that the certificate names."""
    context = ssl.create_default_context(cafile=str(files.authority))
    context.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return connect(context, client_context(files), host)


def connect(dial: ssl.SSLContext, accept: ssl.SSLContext, host: str) -> frozenset[str] | None:
    client = TlsEngine(dial, accepted=False, host=host)
    connect_in_memory(client, TlsEngine(accept, accepted=True))
    return client.names()


def end_s(files: TlsFiles) -> int:
    return Certificates(files, print).valid.end_s


@pytest.mark.campaign
def test_certificates_for_a_cluster_are_made_and_renewed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    directory = tmp_path / "certificates"
    arguments = ["certificates", str(directory), "--name", "bank-1,10.0.0.1", "--name", "fd00::2"]
    assert call([*arguments, "--json"]) == 0
    replicas = json.loads(capsys.readouterr().out)["replicas"]
    files = {
        host: TlsFiles(*(paths[f"tls-{name}"] for name in ("certificate", "key", "authority")))
        for host, paths in replicas.items()
    }
    assert handshake(files["bank-1"], "bank-1") == handshake(files["bank-1"], "10.0.0.1")
    assert handshake(files["fd00::2"], "fd00::2") == {"fd00::2", "replica.invalid"}
    with pytest.raises(StreamBroken, match="Hostname mismatch"):
        handshake(files["bank-1"], "bank-2")
    assert {path.stat().st_mode & 0o77 for path in directory.glob("*.key")} == {0}
    assert not [*directory.glob(".new-*")] and not (directory / "routes").exists()

    authority, first_end_s = (directory / "ca.pem").read_bytes(), end_s(files["bank-1"])
    assert call([*arguments[:4], "--days", "30"]) == 0
    assert "--tls-key" in capsys.readouterr().out
    assert (directory / "ca.pem").read_bytes() == authority
    assert first_end_s - end_s(files["bank-1"]) == pytest.approx(335 * DAY_S, abs=600)


def with_routes(directory: Path) -> tuple[TlsFiles, TlsFiles]:
    """The files of the replica bank-1, and those of the routes."""
    assert call(["certificates", str(directory), "--name", "bank-1,127.0.0.1", "--routes"]) == 0
    replica, routes = (
        TlsFiles(directory / f"{name}.pem", directory / f"{name}.key", directory / "ca.pem")
        for name in ("bank-1", "routes/routes")
    )
    return replica, routes


@pytest.mark.campaign
def test_no_replica_accepts_the_routes_as_a_peer(tmp_path: Path) -> None:
    replica, routes = map(peer_contexts, with_routes(tmp_path))

    assert connect(replica.dial, replica.accept, "bank-1")
    with pytest.raises(StreamBroken, match=r"not accepted: .* purpose"):
        connect(routes.dial, replica.accept, "bank-1")
    with pytest.raises(StreamBroken, match="Hostname mismatch"):
        connect(replica.dial, routes.accept, "bank-1")


@pytest.mark.campaign
def test_no_client_accepts_the_routes_as_a_replica(tmp_path: Path) -> None:
    replica, routes = with_routes(tmp_path)

    assert handshake(routes, "routes.invalid") == {"routes.invalid"}
    for host in ("bank-1", "127.0.0.1", "replica.invalid"):
        assert handshake(replica, host)
        with pytest.raises(StreamBroken, match="mismatch"):
            handshake(routes, host)


@pytest.mark.campaign
def test_renewing_the_replicas_certificates_renews_that_of_the_routes(tmp_path: Path) -> None:
    _, routes = with_routes(tmp_path)
    first_end_s = end_s(routes)

    assert call(["certificates", str(tmp_path), "--name", "bank-1", "--days", "400"]) == 0

    assert end_s(routes) - first_end_s == pytest.approx(35 * DAY_S, abs=600)
    assert routes.key.stat().st_mode & 0o77 == 0


@pytest.mark.parametrize("name", ["a b", "bank-1,", "../x", "ca"])
def test_an_invalid_host_name_is_refused(
    name: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert call(["certificates", str(tmp_path / "new"), "--name", name]) == 1
    assert len(capsys.readouterr().err.splitlines()) == 1
    assert not (tmp_path / "new").exists()
