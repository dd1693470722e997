"""If a replay's results differ from what clients were told, the replica never serves them. Each
test follows the remedy that the replica prints."""

import json
import re
import shutil
from pathlib import Path

import pytest
from imported_modules import imports_undone
from processes.cluster import cluster
from processes.command import NO_BYTECODE, leftfold
from processes.replica import RunningReplica, refusal, replica, wait_until
from samples.app_sources import write

from leftfold import BlockingClient
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.load_app import load_app
from leftfold.tools.commands.backup import backup
from leftfold.tools.commands.restore import restore
from leftfold.tools.commands.upgrade import upgrade
from leftfold.tools.history.log_reader import open_history

APP = "taxed:app"
TAXED = """
import os, sys
sys.path.insert(0, os.path.join(os.path.dirname(__file__), "site-packages"))
import logging, tax_tables
from leftfold import App, Command, Context, actor, handler, message

@message(id=1)
class Total:
    cents: int

@message(id=2)
class Buy(Command[Total]):
    cents: int
    note: bytes = b""

@actor(id=1, key=str)
class Cart:
    cents: int = 0
    notes: list[bytes] = []

    @handler
    def buy(self, command: Buy, context: Context) -> Total:
        self.cents += command.cents * tax_tables.PERCENT // 100
        self.notes.append(command.note)
        if command.cents == 7:
            logging.getLogger("taxed").warning("logged seven")
            print("printed seven")
        return Total(self.cents)

app = App(actors=[Cart])
"""


def install(directory: Path, percent: int) -> str:
    """Write the app, with the release of its library that has this tax rate."""
    shutil.rmtree(directory / "site-packages", ignore_errors=True)
    files = {
        "taxed.py": TAXED,
        "site-packages/tax_tables.py": f"PERCENT = {percent}\n",
        f"site-packages/tax_tables-{percent}.dist-info/RECORD": "tax_tables.py,,\n",
    }
    return str(write(directory, files))


@pytest.fixture
def buy(tmp_path: Path):
    """The Buy command class."""
    with imports_undone():
        yield load_app(APP, Path(install(tmp_path / "client", 0))).messages[2]


def total(running: RunningReplica, command) -> int:
    with BlockingClient("127.0.0.1", running.port) as client:
        return client.ask("ann", command).cents


@pytest.mark.long
def test_a_changed_library_stops_a_replica_until_it_is_reverted_or_accepted(tmp_path, buy) -> None:
    data, sources = tmp_path / "replica", install(tmp_path / "app", 119)
    with replica(data, APP, app_directory=sources) as running:
        wait_until(lambda: running.events("ready"), "its start is logged")
        client = BlockingClient("127.0.0.1", running.port)
        assert client.ask("ann", buy(100)).cents == 119
        running.end()  # No later entry records the digest of this one.
        client.close()

    install(tmp_path / "app", 121)
    message = refusal(data, app=APP, app_directory=sources)
    assert re.search(
        r"\(\d+\.0 Buy for 'ann'\) now produces different results than clients", message
    )
    assert "tax_tables 119 is now 121" in message and len(running.events("ready")) == 1

    install(tmp_path / "app", 119)
    with replica(data, APP, app_directory=sources) as running:
        assert total(running, buy(0)) == 119

    install(tmp_path / "app", 121)
    (data / "acknowledged").unlink()  # Now only the log reveals the difference.
    message = refusal(data, app=APP, app_directory=sources)
    (entry,) = re.findall(r"--accept-difference (\d+)", message)
    with replica(data, APP, app_directory=sources, accept_difference=int(entry)) as running:
        assert total(running, buy(0)) == 121
        wait_until(lambda: running.events("snapshot"), "the accepted state is kept")
    with replica(data, APP, app_directory=sources) as running:
        assert total(running, buy(0)) == 121


@pytest.mark.long
def test_a_pipeline_that_allows_differences_fails_for_such_a_library(tmp_path, buy) -> None:
    data, sources = tmp_path / "replica", install(tmp_path / "app", 119)
    with replica(data, APP, app_directory=sources) as running:
        assert total(running, buy(10)) == total(running, buy(0)) == 11

    check = "upgrade", "--check", APP, "--dir", data, "--allow-differences"
    for percent, exit_code in (118, 0), (121, 1):  # The first rounds to the same total.
        done = leftfold(*check, cwd=install(tmp_path / "app", percent), variables=NO_BYTECODE)
        assert done.returncode == exit_code, done.stdout + done.stderr
        assert f"tax_tables 119 is now {percent}" in " ".join(done.stdout.split())


def ends_with_a_digest(directory: Path) -> bool:
    """Whether the last entry is the one that an idle leader adds."""
    history = open_history(directory)
    ((entry, _),) = history.entries(history.last, history.last)
    return entry.kind == EntryKind.TIME


@pytest.mark.long
def test_a_restored_backup_checks_the_last_command_too(tmp_path, buy) -> None:
    data, sources = tmp_path / "replica", install(tmp_path / "app", 119)
    with replica(data, APP, app_directory=sources, idle_digest_ms=1) as running:
        client = BlockingClient("127.0.0.1", running.port)
        assert client.ask("ann", buy(100)).cents == 119
        wait_until(lambda: ends_with_a_digest(data), "the idle leader records its digest")
        backup(data, str(tmp_path / "backup"))
        client.close()
    restored = tmp_path / "restored"
    restore(str(tmp_path / "backup"), restored)

    message = refusal(restored, app=APP, app_directory=install(tmp_path / "changed", 121))
    assert "Buy for 'ann') now produces different results" in message
    with replica(restored, APP, app_directory=sources) as running:
        assert total(running, buy(0)) == 119


@pytest.mark.campaign
def test_a_replay_logs_nothing_again_and_marks_what_it_prints(tmp_path, buy) -> None:
    sources = install(tmp_path / "app", 100)
    with replica(tmp_path / "replica", APP, app_directory=sources) as running:
        total(running, buy(7))
        running.kill("logic")
        running.wait_for("ready", 2)
        total(running, buy(7))
        wait_until(lambda: len(running.events("output")) >= 5, "all lines")
    live = ["logged seven", "printed seven"]
    lines = [event["line"] for event in running.events("output")]
    assert lines == [*live, "[replay] printed seven", *live]


@pytest.mark.long
def test_after_an_upgrade_no_member_needs_the_old_library(tmp_path, buy, capsys) -> None:
    """The new build cannot be stored in the log, but is rolled out anyway. A member whose snapshots
    are lost cannot import the old build, and takes a peer's snapshot."""
    plain = TAXED.replace(", tax_tables", "").replace("tax_tables.PERCENT", "100")
    new = str(write(tmp_path / "new", {"taxed.py": f"{plain}\nopen(os.__file__).close()\n"}))
    old = TAXED.replace("os.path.dirname(__file__)", repr(install(tmp_path / "old", 119)))
    write(tmp_path / "old", {"taxed.py": old})

    def members_needing_old_build() -> list[int]:
        host, port = running.serves[1]
        assert upgrade(address=f"{host}:{port}", json=True) == 0
        return json.loads(capsys.readouterr().out)["need_earlier_build"]

    with cluster(tmp_path, APP, app_directory=str(tmp_path / "old")) as running:
        with BlockingClient.connect(running.addresses) as client:
            client.ask("ann", buy(100))
        running.options["app_directory"] = new
        for id in running.initial_members:
            assert running.stop(id) == 0
            assert id == 1 or members_needing_old_build() == [id]
            running.start(id)
            running.wait_ready(id)
        wait_until(lambda: "of the app is active" in running.replicas[1].output(), "the upgrade")
        wait_until(
            lambda: running.agree() and not members_needing_old_build(), "a snapshot on each member"
        )

        shutil.rmtree(tmp_path / "old")
        for id in (1, 2):
            running.kill(id)
            if id == 2:
                shutil.rmtree(running.path(id) / "snapshots")
            running.start(id)
            running.wait_ready(id)
        assert "No module named 'tax_tables'" in running.replicas[2].output()
        with BlockingClient.connect(running.addresses) as client:
            assert client.ask("ann", buy(100)).cents == 219


def test_an_app_that_reads_a_variable_is_told_that_the_environment_is_hidden(
    tmp_path, monkeypatch
) -> None:
    monkeypatch.setenv("SHOP_SETTINGS", "shop.settings")
    sources = write(tmp_path / "app", {"taxed.py": "import os\nos.environ['SHOP_SETTINGS']\n"})
    message = refusal(tmp_path / "replica", app=APP, app_directory=str(sources))
    assert "KeyError: 'SHOP_SETTINGS'" in message and "hides the environment" in message


METERS = """
import traceback
from leftfold import Actor, App, command

class Meter(Actor[str]):
    @command
    def report(self) -> str:
        try:
            return str(int("twelve"))
        except ValueError:
            return traceback.format_exc()

app = App(actors=[Meter])
"""


@pytest.mark.long
@pytest.mark.parametrize("edit", ["# The same build.\n", "RELEASE = 2\n"])
def test_an_old_build_keeps_its_tracebacks(tmp_path, edit) -> None:
    texts = []
    with imports_undone():
        app = load_app("meters:app", write(tmp_path / "client", {"meters.py": METERS}))
        (report,) = (route.message for route in app.commands.values())
        for folder, source in (("a", METERS), ("a", edit + METERS), ("b", edit + METERS)):
            sources = str(write(tmp_path / folder, {"meters.py": source}))
            with replica(tmp_path / "replica", "meters:app", app_directory=sources) as running:
                client = BlockingClient("127.0.0.1", running.port)
                texts.append(client.ask("a", report()))
                running.end()
                client.close()
    places = [re.search(r'(\w)/meters.py", line (\d+)', text).groups() for text in texts]
    assert places == [("a", "9"), ("a", "10"), ("b", "10")]
    assert all('int("twelve")' in text for text in texts)
