"""The runbook of a restore undoes a bad migration, and does not repeat it."""

import json
import shutil

import pytest
from processes.command import leftfold
from processes.replica import replica

GOOD = """
from leftfold import Actor, App, command, migration, query

class User(Actor[str]):
    phone: str = ""

    @command
    def save(self, phone: str) -> None:
        self.phone = phone

    @query
    def show(self) -> str:
        return self.phone

app = App(actors=[User])
"""
MIGRATION = """
@migration
def tidy_phones() -> None:
    for user in User.all():
        user.phone = "erased"

"""


@pytest.mark.long
def test_the_runbook_undoes_a_bad_migration(tmp_path):
    data, code = tmp_path / "data", tmp_path / "people.py"

    def run(*arguments):
        result = leftfold(*arguments, cwd=tmp_path)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def serve(*call):
        """Start with the code on disk. Returns the reply, the active build and any new backup."""
        with replica(data, "people:app", app_directory=str(tmp_path)) as running:
            reply = run("call", "User", "ann", *call, "--connect", f"127.0.0.1:{running.port}")
            build = json.loads(run("status", data, "--json"))["build"]
            if (tmp_path / "forgotten.jsonl").exists():
                return reply, build, None
            first_time = () if (tmp_path / "backups").exists() else ("--keep", "all")
            return reply, build, json.loads(run("backup", data, "backups", "--json", *first_time))

    code.write_text(GOOD)
    _, good, before = serve("save", "phone=home")
    code.write_text(GOOD.replace("app = ", f"{MIGRATION}app = "))
    reply, bad, _ = serve("show")
    assert "erased" in reply

    point = "--to", before["last"], "--later", data
    said = run("restore", "backups", "restored", *point, "--forgotten", "forgotten.jsonl")
    assert f"Build {good} of the app is active" in said
    assert f"the release of build {bad}" in said and "which ran tidy_phones" in said
    release = json.loads((tmp_path / "forgotten.jsonl").read_text().splitlines()[0])
    assert (release["kind"], release["previous"], release["build"]) == ("release", good, bad)
    newest = json.loads(run("restore", "backups", "--later", data, "--json"))
    assert (newest["build"], newest["forgotten"]["releases"]) == (bad, [])

    shutil.rmtree(data)
    (tmp_path / "restored").rename(data)
    for _ in range(2):  # The bad release is still installed, also at a restart.
        reply, build, _ = serve("show")
        assert "home" in reply and build == good
    with replica(data, "people:app", app_directory=str(tmp_path)) as running:
        address = "--connect", f"127.0.0.1:{running.port}"
        run("upgrade", "--now", *address)
        assert "erased" in run("call", "User", "ann", "show", *address)


@pytest.mark.long
def test_a_restored_directory_keeps_its_data_files(tmp_path):
    prefix = tmp_path / "prefix.txt"
    source = GOOD.replace("return self.phone", "return PREFIX + self.phone")
    reading = (
        'from pathlib import Path\nPREFIX = Path(__file__).with_name("prefix.txt").read_text()'
    )
    (tmp_path / "people.py").write_text(reading + source)

    def run(*arguments):
        result = leftfold(*arguments, cwd=tmp_path)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def started(name):
        return replica(tmp_path / name, "people:app", app_directory=str(tmp_path))

    prefix.write_text("good")
    with started("data"):
        run("call", "User", "ann", "save", "phone=1", "--dir", "data")
        run("backup", "data", "good.tar")
    prefix.write_text("bad")
    run("restore", "good.tar", "restored")

    show = "call", "User", "ann", "show", "--dir", "restored"
    with started("restored"):
        assert "good1" in run(*show)
    with started("restored"):
        assert "good1" in run(*show)
        run("upgrade", "--now", "--dir", "restored")
        assert "bad1" in run(*show)
