"""The tools say what a release or a rollback opens, and show the warnings about declarations."""

import json
from pathlib import Path

import pytest
from imported_modules import imports_undone
from processes.command import NO_BYTECODE, leftfold
from processes.replica import replica
from samples.upgraded_shop import NAME, write_sources

from leftfold.runtime.protocol.build_slots import (
    MORE_WARNINGS,
    TEXT_MAX,
    ActiveBuild,
    pack_active_build,
    unpack_active_build,
)
from leftfold.tools.cli import call

WALLET = """
from leftfold import Actor, App, query

class Wallet(Actor[str], allow={}):
    @query(web=True)
    def balance(self) -> int:
        return 0

app = App(actors=[Wallet], strict_releases=True)
"""
GUARDED, OPEN = WALLET.format('"owner"'), WALLET.format('"anyone"')
LISTED = WALLET.format("lambda: 'root'")
WITH_ACTOR = GUARDED.replace(
    "return 0", "return 0\n\n    @query\n    def whole(self) -> 'Wallet': ..."
)
IMPORTING = """
def staff():
    from staff_list import NAMES
    return NAMES
""" + WALLET.format("staff")
OPENED = "Access widens for Wallet.balance: from the owner to anyone."


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    """Run a command over a version of the app. It must succeed."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.dont_write_bytecode", True)

    def run(source, *arguments):
        Path("wallets.py").write_text(source)
        with imports_undone():
            assert not call([*arguments, "wallets:app"])
        return "".join(capsys.readouterr())

    return run


def test_schema_check_warns_and_passes(run):
    run(GUARDED, "schema", "freeze")

    assert "Access" not in run(GUARDED.replace("return 0", "return 1"), "schema", "check")
    assert f"warning: {OPENED}" in run(OPEN, "schema", "check")
    (finding,) = json.loads(run(OPEN, "schema", "check", "--json"))["findings"]
    assert (finding["kind"], finding["sentence"]) == ("access", OPENED)
    assert OPENED in run(OPEN, "schema", "freeze")
    assert "Access" not in run(GUARDED, "schema", "check")


def test_a_file_of_an_earlier_leftfold_passes_with_advice(run):
    run(GUARDED, "schema", "freeze")
    file = Path("schema.json")
    frozen = json.loads(file.read_text())
    del frozen["access"]
    file.write_text(json.dumps(frozen))

    output = run(GUARDED, "schema", "check")

    assert "does not record who may call what" in output and "out of date" not in output


def test_schema_check_and_deploy_show_the_warnings_about_declarations(run):
    run(WITH_ACTOR, "schema", "freeze")

    assert "warning: W301" in run(WITH_ACTOR, "schema", "check")
    assert "leftfold: W301" in run(WITH_ACTOR, "deploy", "systemd", "--backup=beside-data")


def upgrade(directory, cwd, *arguments):
    done = leftfold("upgrade", "--dir", directory, *arguments, cwd=cwd, variables=NO_BYTECODE)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.long
def test_upgrade_reports_a_release_before_it_and_a_rollback(tmp_path):
    directory = tmp_path / "data"
    first = write_sources(tmp_path / "first", OPEN)
    second = write_sources(tmp_path / "second", GUARDED)

    with replica(directory, NAME, app_directory=str(first)):
        pass
    with replica(directory, NAME, app_directory=str(second)):
        upgrade(directory, second, "--wait", NAME)
        checked = upgrade(directory, write_sources(tmp_path / "third", LISTED), "--check", NAME)
        rolled_back = upgrade(directory, second, "--back")

    assert "warning: Access may widen for Wallet.balance" in checked
    assert f"warning: {OPENED}" in rolled_back


@pytest.mark.long
def test_each_build_is_judged_by_the_modules_that_its_guard_imports(tmp_path):
    """A replica that starts after the release has never imported the build that a rollback restores."""
    directory = tmp_path / "data"
    first, second = (write_sources(tmp_path / name, IMPORTING) for name in ("first", "second"))
    (first / "staff_list.py").write_text("NAMES = ['ann', 'eve']")
    (second / "staff_list.py").write_text("NAMES = ['ann']")
    changed = "warning: Access may widen for Wallet.balance: `staff()` has changed"

    with replica(directory, NAME, app_directory=str(first)):
        assert changed in upgrade(directory, second, "--check", NAME)
    with replica(directory, NAME, app_directory=str(second)):
        upgrade(directory, second, "--wait", NAME)
    with replica(directory, NAME, app_directory=str(second)):
        assert changed in upgrade(directory, second, "--back")


def test_a_replica_passes_on_as_many_warnings_as_fit():
    slot = pack_active_build(ActiveBuild(warnings=["é" * TEXT_MAX, "second", "x" * TEXT_MAX]))

    cut, second, last = unpack_active_build(memoryview(slot.rstrip(b"\0"))).warnings

    assert (cut[-4:], second, last) == ("é...", "second", MORE_WARNINGS)
    assert len(slot) < 2 * TEXT_MAX
