"""A renewed certificate is used without a restart, and its end is announced in time."""

import os
import shutil
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import attrs
import pytest
from certificates import Authority

from leftfold.runtime.gateway.tls import TlsFiles, TlsStream
from leftfold.runtime.gateway.tls_renewal import (
    DAY_S,
    POLL_NS,
    SETTLE_NS,
    Certificates,
    expiry_warning,
)


def end_in(days: float) -> str:
    return (datetime.now(UTC) + timedelta(days=days)).strftime("%Y%m%d%H%M%SZ")


def put(new: TlsFiles, files: TlsFiles) -> None:
    """Replace the files as a renewal does."""
    for name in ("certificate", "key", "authority"):
        target: Path = getattr(files, name)
        shutil.copy(getattr(new, name), target.with_suffix(".new"))
        os.replace(target.with_suffix(".new"), target)


def seen_end_s(certificates: Certificates) -> int:
    """When the certificate ends that a new client is shown."""
    server = TlsStream(certificates.clients, accepted=True)
    client = TlsStream(certificates.peers.dial, accepted=False, host="127.0.0.1")
    while not (server.ready and client.ready):
        server.receive(client.outgoing())
        client.receive(server.outgoing())
    return client.end_s()


def test_renewed_files_are_used_once_they_fit_each_other(tmp_path: Path) -> None:
    authority = Authority(tmp_path, "ca")
    old = authority.issue("old", "127.0.0.1", end=end_in(3))
    new = authority.issue("new", "127.0.0.1", end=end_in(20))
    files = TlsFiles(*(tmp_path / name for name in ("c.pem", "c.key", "ca.pem")))
    put(old, files)
    said: list[str] = []
    certificates = Certificates(files, said.append)
    before = seen_end_s(certificates)
    now_ns = POLL_NS
    assert not certificates.poll(now_ns)
    assert "in 3 days. Put a new one into" in said.pop()

    shutil.copy(new.certificate, files.certificate)  # The key comes later.
    now_ns += POLL_NS
    assert not certificates.poll(now_ns) and not said
    assert seen_end_s(certificates) == before
    assert not certificates.poll(now_ns + SETTLE_NS)
    assert "the old one stays" in said.pop()
    assert not certificates.poll(now_ns + 3 * SETTLE_NS) and not said

    put(new, files)
    assert certificates.poll(now_ns + 4 * SETTLE_NS)
    assert said == [f"The certificate in {files.certificate} was renewed."]
    assert seen_end_s(certificates) - before == 17 * DAY_S
    assert certificates.valid.end_s == seen_end_s(certificates)


@pytest.mark.parametrize(
    ("days", "words"),
    [(15, ""), (13.9, "in 14 days"), (1, "in 24 hours"), (-1, "expired on"), (None, "")],
)
def test_the_end_is_announced_two_weeks_before(days: float | None, words: str) -> None:
    now_s = time.time()
    said = expiry_warning(int(now_s + days * DAY_S) if days is not None else 0, now_s)
    assert words in said and bool(words) == bool(said)


def test_a_certificate_that_nobody_accepts_is_reported_at_the_start(tmp_path: Path) -> None:
    authority, other = Authority(tmp_path, "ca"), Authority(tmp_path, "other")
    ended = authority.issue("ended", "127.0.0.1", end="20200102000000Z")
    strange = attrs.evolve(other.issue("strange", "127.0.0.1"), authority=ended.authority)
    for files, why in ((ended, "certificate has expired"), (strange, "unable to get local issuer")):
        said: list[str] = []
        certificates = Certificates(files, said.append)
        assert certificates.valid.end_s == 0 and why in certificates.valid.reason
        certificates.poll(POLL_NS)
        assert why in said[0]
        assert certificates.peers.dial.check_hostname
