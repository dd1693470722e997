"""A member that is restarted without options reuses those of its last start."""

from pathlib import Path

import pytest
from paths import APPS
from processes.command import leftfold

from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.replica.start_options import START_NAME, StartOptions, save

APP = "counting:app"


def test_a_member_saves_its_options_but_no_secrets(tmp_path: Path) -> None:
    files = {name: f"{name}.pem" for name in ("tls_certificate", "tls_key", "tls_authority")}
    config = ReplicaConfig(
        directory=tmp_path,
        app=APP,
        host="bank-1",
        port=7701,
        peer_address="bank-1:7800",
        election_ms=500,
        tokens=("secret",),
        **files,
    )
    save(config)
    before = StartOptions.load(tmp_path)

    assert (before.host, before.port, before.peer_address) == ("bank-1", 7701, "bank-1:7800")
    assert before.tls_key == str(Path.cwd() / "tls_key.pem") and before.election_ms == 500
    assert before.had_tokens and "secret" not in (tmp_path / START_NAME).read_text()
    moved = StartOptions(peer_address="bank-9:7800", port=0).or_else(before)
    assert (moved.host, moved.port, moved.peer_address) == ("bank-1", 0, "bank-9:7800")


def test_a_standalone_replica_saves_no_address_and_any_file_can_be_loaded(tmp_path: Path) -> None:
    save(ReplicaConfig(directory=tmp_path, app=APP, port=7709))
    assert not (tmp_path / START_NAME).exists()
    for text in ("", "[1]", "{", '{"port": 7, "of a later leftfold": 1}'):
        (tmp_path / START_NAME).write_text(text)
        assert StartOptions.load(tmp_path) in (StartOptions(), StartOptions(port=7))


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("content", [b"", b"[1]", b"{", b"\xff" * 64])
def test_a_start_does_not_forget_its_tokens_with_a_damaged_file(
    tmp_path: Path, content: bytes
) -> None:
    (tmp_path / START_NAME).write_bytes(content)

    result = leftfold("run", APP, "--dir", tmp_path, "--port", 0, cwd=APPS)

    assert result.returncode == 1
    assert "it is damaged. Remove the file, and give" in result.stderr


def test_only_an_election_timeout_that_was_set_is_remembered(tmp_path: Path) -> None:
    for given, remembered in ((240, 240), (0, None)):
        save(ReplicaConfig(directory=tmp_path, app="a:b", peer_address="a:1", election_ms=given))
        assert StartOptions.load(tmp_path).election_ms == remembered
    for stored_by_0_3_0, remembered in ((240, None), (900, 900)):
        (tmp_path / "start.json").write_text(f'{{"election_ms": {stored_by_0_3_0}}}')
        assert StartOptions.load(tmp_path).election_ms == remembered
