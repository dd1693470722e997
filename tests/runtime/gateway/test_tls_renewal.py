"""A renewed certificate takes effect without a restart, and there is a warning before it
expires."""

import asyncio
import os
import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path

import attrs
import pytest
from harnesses.gateway_thread import Echo
from harnesses.socketless_connections import HELLO, ping
from harnesses.stepped_gateway import SteppedGateway
from services.certificates import Authority

from leftfold.runtime.gateway.tls import TlsEngine, TlsFiles, connect_in_memory
from leftfold.runtime.gateway.tls_renewal import (
    DAY_S,
    POLL_NS,
    SETTLE_NS,
    Certificates,
    expiry_warning,
)
from leftfold.runtime.replica.certificate_records import DIRECTORY_VARIABLE, certificate_ends
from leftfold.runtime.serving.certificate import Certificate


def days_after(now: datetime, days: int) -> str:
    return (now + timedelta(days=days)).strftime("%Y%m%d%H%M%SZ")


def install(new: TlsFiles, files: TlsFiles) -> None:
    """Replace the files as a renewal does."""
    for name in ("certificate", "key", "authority"):
        target: Path = getattr(files, name)
        shutil.copy(getattr(new, name), target.with_suffix(".new"))
        os.replace(target.with_suffix(".new"), target)


def served_expiry_s(certificates: Certificates) -> int:
    """Return the expiry time of the certificate that a new client receives."""
    client = TlsEngine(certificates.peers.dial, accepted=False, host="127.0.0.1")
    connect_in_memory(client, TlsEngine(certificates.clients, accepted=True))
    return client.end_s()


@pytest.mark.campaign
def test_renewed_files_are_used_once_key_and_certificate_match(tmp_path: Path) -> None:
    authority = Authority(tmp_path, "ca")
    now = datetime.now(UTC)
    old = authority.issue("old", "127.0.0.1", end=days_after(now, 3))
    new = authority.issue("new", "127.0.0.1", end=days_after(now, 20))
    files = TlsFiles(*(tmp_path / name for name in ("c.pem", "c.key", "ca.pem")))
    install(old, files)
    messages: list[str] = []
    certificates = Certificates(files, messages.append)
    before = served_expiry_s(certificates)
    now_ns = POLL_NS
    assert not certificates.poll(now_ns)
    assert "in 3 days. Put a new one into" in messages.pop()

    shutil.copy(new.certificate, files.certificate)  # The key comes later.
    now_ns += POLL_NS
    assert not certificates.poll(now_ns) and not messages
    assert served_expiry_s(certificates) == before
    assert not certificates.poll(now_ns + SETTLE_NS)
    assert "the old one stays" in messages.pop()
    assert not certificates.poll(now_ns + 3 * SETTLE_NS) and not messages

    install(new, files)
    assert certificates.poll(now_ns + 4 * SETTLE_NS)
    assert messages == [f"The certificate in {files.certificate} was renewed."]
    assert served_expiry_s(certificates) - before == 17 * DAY_S
    assert certificates.valid.end_s == served_expiry_s(certificates)


@pytest.mark.parametrize(
    ("days", "expected"),
    [(15, ""), (13.9, "in 14 days"), (1, "in 24 hours"), (-1, "expired on"), (None, "")],
)
def test_the_expiry_warning_starts_two_weeks_ahead(days: float | None, expected: str) -> None:
    now_s = 1_800_000_000.0
    warning = expiry_warning(int(now_s + days * DAY_S) if days is not None else 0, now_s)
    assert expected in warning and bool(expected) == bool(warning)


def test_an_invalid_certificate_is_reported_at_startup(tmp_path: Path) -> None:
    authority, other = Authority(tmp_path, "ca"), Authority(tmp_path, "other")
    expired = authority.issue("ended", "127.0.0.1", end="20200102000000Z")
    untrusted = attrs.evolve(other.issue("strange", "127.0.0.1"), authority=expired.authority)
    for files, reason in (
        (expired, "certificate has expired"),
        (untrusted, "unable to get local issuer"),
    ):
        messages: list[str] = []
        certificates = Certificates(files, messages.append)
        assert certificates.valid.end_s == 0 and reason in certificates.valid.reason
        certificates.poll(POLL_NS)
        assert reason in messages[0]
        assert certificates.peers.dial.check_hostname


def test_expiry_is_known_whether_it_came_before_or_after_the_start(tmp_path: Path) -> None:
    authority, now = Authority(tmp_path, "ca"), datetime.now(UTC)
    ended = Certificates(authority.issue("ended", "127.0.0.1", end="20200102000000Z"), print).valid
    valid = Certificates(authority.issue("ok", "127.0.0.1", end=days_after(now, 3)), print).valid

    assert ended.has_expired(now.timestamp())
    assert not valid.has_expired(now.timestamp()) and valid.has_expired(valid.end_s)


@pytest.mark.parametrize(("days", "warning"), [(3, "in 3 days"), (-3, "expired on"), (30, "")])
def test_a_web_server_reports_its_own_certificate(
    days: int, warning: str, tmp_path: Path, monkeypatch, capsys
) -> None:
    async def begin() -> None:
        task = asyncio.create_task(Certificate(files.certificate, files.key).follow())
        await asyncio.sleep(0)
        task.cancel()

    now = datetime.now(UTC)
    files = Authority(tmp_path, "ca").issue("web", "example.com", end=days_after(now, days))
    monkeypatch.setenv(DIRECTORY_VARIABLE, str(tmp_path))
    asyncio.run(begin())

    assert certificate_ends(tmp_path, now.timestamp()) == {
        "web": int(now.timestamp()) + days * DAY_S
    }
    printed = capsys.readouterr().err
    assert warning in printed and bool(warning) == bool(printed)


@pytest.mark.parametrize("needs_aead", [False, True])
def test_a_server_refuses_cbc_ciphers_only_on_request(needs_aead: bool, tmp_path: Path) -> None:
    files = Authority(tmp_path, "ca").issue("web", "example.com")
    certificate = Certificate(files.certificate, files.key, needs_aead=needs_aead)
    ciphers = certificate.context.newest.get_ciphers()

    assert all(cipher["aead"] for cipher in ciphers) == needs_aead
    assert any(cipher["protocol"] == "TLSv1.2" for cipher in ciphers)


def test_a_gateway_gives_new_clients_the_renewed_certificate_and_keeps_the_others(
    tmp_path: Path,
) -> None:
    authority, now = Authority(tmp_path, "ca"), datetime.now(UTC)
    files = authority.issue("old", "127.0.0.1", end=days_after(now, 3))
    certificates, echo = Certificates(files, print), Echo()

    def connect():
        client = gateway.connect(HELLO)
        client.engine = TlsEngine(certificates.peers.dial, accepted=False, host="127.0.0.1")
        gateway.settle(echo, client)
        return client

    with SteppedGateway(has_tls=True) as gateway:
        gateway.gateway.tls = certificates.clients
        early = connect()
        install(authority.issue("new", "127.0.0.1", end=days_after(now, 20)), files)
        gateway.gateway.certificates = certificates
        gateway.turn()

        late = connect()
        early.unsent = ping(7)
        gateway.settle(echo, early)

        assert late.engine.end_s() - early.engine.end_s() == 17 * DAY_S
        assert early.received.endswith(ping(7, 24))
