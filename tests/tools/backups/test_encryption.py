"""Encrypted backups: in every kind of target, readable by `age`, and never plain text."""

import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from datetime import UTC, datetime
from pathlib import Path

import pytest
from paths import ROOT
from processes.command import start
from samples.age_keys import new_key
from samples.written_log import LAST, restored_to, written_deposits
from services.s3 import mock_bucket

from leftfold.runtime.replica.identity import load_identity
from leftfold.tools.backups import encryption, stores
from leftfold.tools.backups.histories import lineage_of
from leftfold.tools.backups.remembered_keys import remember_keys
from leftfold.tools.backups.schedule import Schedule
from leftfold.tools.backups.series import Retention, StoredBackup
from leftfold.tools.cli import call
from leftfold.tools.history.log_reader import open_history

needs_pyrage = pytest.mark.needs("pyrage")
needs_age = pytest.mark.skipif(not shutil.which("age"), reason="needs the program age")


@pytest.fixture(autouse=True)
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The current directory has `data`, and `tmp` for temporary files."""
    written_deposits(tmp_path / "data").close()
    (tmp_path / "tmp").mkdir()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "tmp"))


def restores(backup: str, *options: str) -> bool:
    directory = Path(tempfile.mkdtemp(dir="."))
    return (
        call(["restore", backup, str(directory), *options]) == 0 and restored_to(directory) == LAST
    )


def everything() -> set[Path]:
    return set(Path().rglob("*"))


@pytest.mark.campaign
@pytest.mark.later_cases_long
@needs_pyrage
@pytest.mark.parametrize(
    "target",
    [
        *("one.tar.age", "one.tar", "folder"),
        pytest.param("series --keep 2", marks=pytest.mark.campaign),
    ],
)
def test_any_of_the_keys_restores_and_only_encrypted_bytes_are_stored(target: str, capsys):
    keys = [f"--encrypt-to={new_key(Path(name))}" for name in ("a", "b")]
    new_key(Path("other"))
    before, name = everything(), target.split()[0]

    assert call(["backup", "data", *target.split(), *keys]) == 0

    (stored,) = (path for path in everything() - before if path.is_file())
    assert stored.read_bytes().startswith(b"age-encryption.org/v1\n")
    assert b"identity.json" not in stored.read_bytes()
    assert stored.stat().st_mode & 0o077 == 0
    assert restores(name, "--identity", "a")
    assert restores(name, "--identity", "other", "--identity", "b")
    assert not restores(name) and "--identity" in capsys.readouterr().err
    assert not restores(name, "--identity", "other") and "other keys" in capsys.readouterr().err
    assert not restores(name, "--identity", "data/identity.json")
    assert "no usable secret key" in capsys.readouterr().err
    if target == "folder":
        assert call(["backup", "data", name]) == 1 and os.listdir(name) == [stored.name]
        assert "give --encrypt-to again" in capsys.readouterr().err
        assert call(["backup", "data", name, *keys]) == 0
        assert f"{stored}, is no part of the series" in capsys.readouterr().err
        assert restores(name, "--identity", "a") and restores(str(stored), "--identity", "a")
    elif " " not in target:
        assert call(["backup", "data", name, *keys]) == 1, "nothing is overwritten"


@needs_pyrage
@pytest.mark.long
def test_s3_and_pipes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys):
    key = new_key(Path("key"))
    with mock_bucket(tmp_path, monkeypatch) as url:
        assert call(["backup", "data", url, "--encrypt-to", key]) == 0
        (name,) = stores.open_store(url).sizes()
        assert stores.open_store(url).get(name, tmp_path).read_bytes().startswith(b"age-")
        assert not restores(url) and f"{url}/{name} is encrypted" in capsys.readouterr().err
        assert restores(url, "--identity", "key")

    with open(os.devnull, "r+b") as nothing, Path("piped").open("w+b") as piped:
        backup = ["backup", "data", "-", "--encrypt-to", key]
        assert start(backup, (nothing, piped, nothing), tmp_path).wait(60) == 0
        assert os.pread(piped.fileno(), 4, 0) == b"age-"
        piped.seek(0)
        restore = ["restore", "-", "restored", "--identity", "key"]
        assert start(restore, (piped, nothing, nothing), tmp_path).wait(60) == 0
    assert restored_to(Path("restored")) == LAST


@pytest.mark.campaign
@needs_pyrage
def test_a_truncated_or_altered_backup_is_refused_and_leaves_nothing(capsys):
    import pyrage

    key = new_key(Path("key"))
    assert call(["backup", "data", "plain.tar"]) == 0
    # The padding adds pieces, so that the whole tar decrypts before the damage is found.
    padded = Path("plain.tar").read_bytes() + bytes(2 * encryption.PIECE_BYTES)
    good = pyrage.encrypt(padded, encryption.parse_recipients([key]))
    last_piece = len(padded) % encryption.PIECE_BYTES + encryption.TAG_BYTES
    places = (30, 90, 400, len(good) // 2, len(good) - 1)
    damaged = [good[:end] for end in (5, *places, len(good) - last_piece)] + [good + b"\0"]
    damaged += [good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :] for at in (0, *places)]

    for content in damaged:
        Path("bad.tar.age").write_bytes(content)
        before = everything()
        assert call(["restore", "bad.tar.age", "restored", "--identity", "key"]) == 1
        assert "bad.tar.age" in capsys.readouterr().err
        assert everything() == before
    Path("good.tar.age").write_bytes(good)
    assert restores("good.tar.age", "--identity", "key")


@pytest.mark.parametrize(
    "command",
    [
        *("backup data b.tar --encrypt-to", "backup data - --encrypt-to"),
        *(
            "backup data b --every 1h --encrypt-to",
            "run counters:first --backup b --backup-encrypt-to",
        ),
    ],
)
def test_without_the_library_nothing_is_written(command: str, monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "pyrage", None)
    before = everything()

    assert call([*command.split(), "age1key"]) == 1

    output = capsys.readouterr()
    assert "pip install pyrage" in output.err and not output.out
    assert everything() == before


@needs_pyrage
def test_a_wrong_key_or_a_short_write_fails_the_backup(monkeypatch, capsys):
    import pyrage

    key = new_key(Path("key"))
    secret, before = Path("key").read_text().split()[-1], everything()
    for wrong in ("", secret, key[:-1]):
        assert call(["backup", "data", "b.tar", f"--encrypt-to={wrong}"]) == 1
        error = capsys.readouterr().err
        assert "not a public key" in error and secret not in error

    monkeypatch.setattr(
        pyrage,
        "encrypt_io",
        lambda plain, to, keys: to.write(pyrage.encrypt(plain.read(), keys)[:-9]),
    )
    assert call(["backup", "data", "b.tar", "--encrypt-to", key]) == 1
    assert "incomplete" in capsys.readouterr().err
    assert everything() == before


@pytest.mark.campaign
@pytest.mark.later_cases_long
@needs_pyrage
@pytest.mark.parametrize("gap", ["\n", "\r\n\n# the second\n", " ", ","])
def test_every_ssh_key_in_one_text_can_restore(gap):
    from cryptography.hazmat.primitives import serialization as forms
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    lines = []
    for name in ("ann", "bob"):
        key = Ed25519PrivateKey.generate()
        secret = key.private_bytes(
            forms.Encoding.PEM, forms.PrivateFormat.OpenSSH, forms.NoEncryption()
        )
        Path(name).write_bytes(secret)
        public = key.public_key().public_bytes(forms.Encoding.OpenSSH, forms.PublicFormat.OpenSSH)
        lines.append(f"{public.decode()} {name}@host")

    unsupported = gap.join([lines[0], "ecdsa-sha2-nistp256 AAAAE2Vj"])
    assert call(["backup", "data", "b.tar.age", "--encrypt-to", unsupported]) == 1
    assert call(["backup", "data", "b.tar.age", "--encrypt-to", gap.join(lines)]) == 0
    for name in ("ann", "bob"):
        assert call(["restore", "b.tar.age", f"by-{name}", "--identity", name]) == 0


@needs_pyrage
@needs_age
@pytest.mark.campaign
def test_the_example_of_the_manual_and_the_program_age_in_both_directions():
    def shell(script: str) -> None:
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        subprocess.run(["sh", "-ec", script], check=True, env=os.environ | {"PATH": path})

    page = (ROOT / "docs/operations/backup-restore.md").read_text()
    Path("data").rename("leftfold-data")
    shell(re.search(r"```sh\n(age-keygen.*?)```", page, re.DOTALL)[1])
    assert restored_to(Path("decrypted")) == LAST

    shell("age --decrypt -i key.txt -o plain.tar monday.tar.age")
    with tarfile.open("plain.tar") as archive:
        assert json.load(archive.extractfile("identity.json"))["app"]
    assert restores("plain.tar")

    for options in ("", "--armor"):
        shell(f"age {options} -r $(age-keygen -y key.txt) plain.tar > theirs.tar.age")
        assert restores("theirs.tar.age", "--identity", "key.txt")


@pytest.mark.long
def test_plain_text_in_an_encrypted_series_is_reported(capsys):
    cluster, now = load_identity(Path("data")).cluster_id.hex(), datetime.now(UTC)
    history = lineage_of(open_history(Path("data"))).history
    encrypted = StoredBackup(now, now, 1, cluster, 2, encrypted=True, history=history)
    stores.Folder(Path("series")).put(Path(__file__), encrypted.name)

    assert call(["backup", "data", "series", "--keep", "2"]) == 0

    assert "is not encrypted, unlike the one before it" in capsys.readouterr().err


def test_a_schedule_removes_the_plain_text_that_a_killed_backup_has_left(monkeypatch):
    Path("tmp/leftfold-backup-killed").mkdir()
    Path("tmp/leftfold-backup-killed/backup.tar").write_text("plain")
    monkeypatch.setattr(Schedule, "run", lambda _: None)  # A leader may never take another.

    assert call(["backup", "data", "series", "--every", "1h"]) == 0

    assert not os.listdir("tmp")


@pytest.mark.campaign
@needs_pyrage
@pytest.mark.parametrize("source", ["file", "variable"])
def test_a_manual_backup_uses_the_replicas_keys(source, monkeypatch):
    public = new_key(Path("key.txt"))
    if source == "file":
        Path("leftfold.toml").write_text(f'[run]\nbackup-encrypt-to = ["{public}"]\n')
    else:
        monkeypatch.setenv("LEFTFOLD_BACKUP_ENCRYPT_TO", public)

    assert call(["backup", "data", "one.tar"]) == 0

    assert encryption.is_encrypted(Path("one.tar").read_bytes())
    assert restores("one.tar", "--identity", "key.txt")


def test_a_manual_backup_fails_if_the_replicas_keys_are_unusable():
    Path("leftfold.toml").write_text('[run]\nbackup-encrypt-to = "no key"\n')
    before = everything()

    assert call(["backup", "data", "one.tar"]) != 0
    assert everything() == before


@pytest.mark.campaign
@needs_pyrage
def test_a_backup_finds_the_keys_of_the_last_start_and_says_what_it_has_used(capsys):
    key = new_key(Path("a"))
    assert not remember_keys(Path("data"), [key]) and not remember_keys(Path("data"), [])

    assert call(["backup", "data", "one.tar"]) == 0
    assert f"bytes, encrypted to {key};" in capsys.readouterr().out
    assert not restores("one.tar") and "--no-encryption" in capsys.readouterr().err

    assert call(["backup", "data", "two.tar", "--no-encryption"]) == 0
    assert "bytes, not encrypted;" in capsys.readouterr().out and restores("two.tar")


@needs_pyrage
def test_keys_that_only_age_takes_are_named_for_what_they_are(capsys):
    assert call(["backup", "data", "a.tar", "--encrypt-to", f"ssh-rsa {'A' * 1400} me"]) == 1
    assert "more than 4,096 bits" in capsys.readouterr().err
    assert call(["backup", "data", "b.tar", "--encrypt-to", new_key(Path("a"))]) == 0
    Path("pkcs8").write_text("-----BEGIN PRIVATE KEY-----\n")
    assert not restores("b.tar", "--identity", "pkcs8") and "PKCS#8" in capsys.readouterr().err


@pytest.mark.long
def test_ages_take_the_units_of_keep_and_a_mistaken_one_is_noticed():
    ages = [Retention.parse("all", age) for age in ("6m", "2w", "6mo", "1y")]
    assert [age.max_age_s // 86_400 for age in ages] == [0, 14, 180, 365]
    assert ["write mo" in age.warning(3_600) for age in ages] == [True, False, False, False]
