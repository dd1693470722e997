"""Every tool that replays a log says when its results are not those that clients received."""

import json
import sys

import pytest
from harnesses.sql_in_process import answer_of
from imported_modules import imports_undone
from processes.command import NO_BYTECODE, leftfold
from processes.console_server import console
from processes.replica import wait_until
from samples.written_log import SESSION, WrittenLog

from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.slot_layout import SKIP_BODY, EntryKind
from leftfold.runtime.builds.build_loader import BuildLoader
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol.slots import outputs_note
from leftfold.runtime.replica import acknowledged
from leftfold.runtime.replica.acknowledged import Acknowledged
from leftfold.tools.history.fold import advance_to, fold
from leftfold.tools.history.log_reader import open_history

NAME = "taxed_shop:app"
SHOP = """
import vat_rates
from leftfold import Actor, App, command

class Cart(Actor[str]):
    cents: int = 0

    @command
    def buy(self, cents: int) -> int:
        print("buying")
        self.cents += cents + cents * vat_rates.PERCENT // 100
        return self.cents

app = App(actors=[Cart])
"""
DIFFERS = "different results than clients received"
CHANGED = "vat_rates 19 is now 21"


class Shop:
    """A log written with a VAT rate of 19 percent. Only purchases of a few cents hide a change."""

    def __init__(self, root):
        self.root, self.directory = root, root / "data"
        (root / "taxed_shop.py").write_text(SHOP)
        app = load_app(NAME, root)
        self.log = WrittenLog(self.directory, app, NAME)
        self.leader, self.digests = Machine(app, seed=self.log.identity.hash_seed), {}
        self.append(EntryKind.TERM_START, BuildLoader.of(app, NAME, root).offered.encode())
        self.log.app = self.leader.app
        self.append(EntryKind.COMMANDS, self.log.open_session())

    def append(self, kind, *run, covers=0):
        """Write an entry that records the digest of entry `covers`, and apply it as the leader."""
        index = self.leader.state.index + 1
        note = outputs_note(index - covers, self.digests[covers]) if covers else 0
        self.log.append(kind, run, note=note)
        ((entry, body),) = open_history(self.directory).entries(index, index)
        self.leader.apply_entry(index, entry.time_ns, kind, body)
        self.digests[index] = self.leader.digest

    def buy(self, *amounts, covers=0):
        (route,) = self.log.app.commands.values()
        commands = [self.log.command("ann", route.message(cents)) for cents in amounts]
        self.append(EntryKind.COMMANDS, *commands, covers=covers)

    def acknowledge(self, index):
        word = Acknowledged.pack(index, self.digests[index])
        acknowledged.store(self.directory, Acknowledged(word))

    def replayed(self, percent, *position, directory=None):
        sys.modules["vat_rates"].PERCENT = percent
        return fold(open_history(directory or self.directory), self.log.app, *position)

    def run(self, percent, *arguments):
        libraries = self.root.parent / str(percent) / "site-packages"
        variables = NO_BYTECODE | {"PYTHONPATH": str(libraries)}
        return leftfold(*arguments, cwd=self.root, variables=variables)


@pytest.fixture
def shop(tmp_path, monkeypatch):
    for percent in (19, 21):
        libraries = tmp_path / str(percent) / "site-packages"
        (libraries / f"vat_rates-{percent}.dist-info").mkdir(parents=True)
        (libraries / "vat_rates.py").write_text(f"PERCENT = {percent}\n")
    monkeypatch.syspath_prepend(tmp_path / "19" / "site-packages")
    (tmp_path / "shop").mkdir()
    with imports_undone():
        shop = Shop(tmp_path / "shop")
        shop.buy(1)  # Entry 3
        shop.buy(1, 10_000, covers=3)
        yield shop
        shop.log.close()


@pytest.mark.long
@pytest.mark.parametrize("position", [(4,), (4, 1), (5,), (6,), (7,)])
def test_a_difference_is_found_wherever_the_replay_stops(shop, position):
    shop.buy(1)
    shop.buy(1)
    shop.append(EntryKind.TIME, covers=6)

    assert shop.replayed(19, *position).difference() == ""
    machine = shop.replayed(21, *position)
    before = machine.state_digest()
    assert machine.difference().startswith("One of the entries 4 to 6 (4.0 Cart.buy for 'ann', ")
    assert machine.state_digest() == before


@pytest.mark.long
def test_the_check_runs_only_commands_that_a_replica_has_finished(shop, monkeypatch):
    shop.buy(1)
    shop.buy(1, covers=5)
    apply_entry = Machine.apply_entry

    def stuck_in_the_last_entry(machine, index, *rest):
        assert index < 6
        return apply_entry(machine, index, *rest)

    monkeypatch.setattr(Machine, "apply_entry", stuck_in_the_last_entry)

    assert shop.replayed(19, 4).difference() == ""
    assert DIFFERS in shop.replayed(21, 4).difference()


@pytest.mark.long
def test_a_replay_that_stops_before_the_difference_matches(shop):
    shop.append(EntryKind.TIME, covers=4)

    assert shop.replayed(21, 3).difference() == shop.replayed(21, 3, 0).difference() == ""
    assert shop.replayed(19, 4, 0).difference() == ""


@pytest.mark.long
@pytest.mark.parametrize("position", [(4,), (4, 1)])
def test_the_replicas_own_digest_covers_the_last_entry(shop, position):
    assert shop.replayed(21, *position).difference() == ""
    shop.acknowledge(4)

    assert shop.replayed(19, *position).difference() == ""
    assert DIFFERS in shop.replayed(21, *position).difference()


@pytest.mark.campaign
def test_a_skipped_command_is_no_difference(shop):
    shop.append(EntryKind.TIME, covers=4)
    shop.append(EntryKind.SKIP, SKIP_BODY.pack(4, 1, 0))

    assert [shop.replayed(19, index).difference() for index in (4, 5, 6)] == ["", "", ""]


@pytest.mark.campaign
def test_entries_that_were_applied_unchecked_raise_no_false_alarm(shop):
    shop.append(EntryKind.TIME, covers=4)
    history, machine = open_history(shop.directory), shop.replayed(19, 3)
    ((entry, body),) = history.entries(4, 4)
    machine.apply_entry(4, entry.time_ns, entry.kind, body)
    advance_to(machine, history, 5)

    assert machine.difference() == ""


@pytest.mark.long
@pytest.mark.parametrize(
    "arguments",
    [
        ("state", "Cart", "ann", "--dir", "data"),
        ("replay", "data", "--json"),
        ("replay", "data", "--json", "--until", "Cart['ann'].cents > 12_000"),
        ("trace", "data", SESSION.hex(), 3, "--json"),
        ("diff", "data", "--from", 3, "--json"),
    ],
    ids=["state", "replay", "until", "trace", "diff"],
)
def test_a_tool_warns_once_and_its_json_survives_a_print(shop, arguments):
    shop.append(EntryKind.TIME, covers=4)

    done = shop.run(21, *arguments)

    assert done.stderr.count(DIFFERS) == done.stderr.count(CHANGED) == 1
    assert done.returncode == (2 if "--until" in arguments else 1)
    assert "12102" in json.dumps(json.loads(done.stdout))


@pytest.mark.long
@pytest.mark.parametrize("statement", ["from Cart", "from commands", "from events"])
def test_sql_fails_at_a_difference_unless_that_is_accepted(shop, statement):
    shop.append(EntryKind.TIME, covers=4)

    for at in (None, "4.1", "5.0"):
        sys.modules["vat_rates"].PERCENT = 19
        assert answer_of(shop.directory, statement, at=at).notes == []
        sys.modules["vat_rates"].PERCENT = 21
        with pytest.raises(OperatorError, match="--accept-inexact"):
            answer_of(shop.directory, statement, at=at)
        assert DIFFERS in answer_of(shop.directory, statement, at=at, accepts_inexact=True).notes[0]


@pytest.mark.long
def test_the_console_shows_a_difference_that_a_new_entry_reveals(shop, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(shop.root.parent / "21" / "site-packages"))
    with console(shop.directory, shop.root) as running:
        assert running.indexed()["warning"] == ""
        shop.append(EntryKind.TIME, covers=4)
        warning = wait_until(lambda: running.api("overview")["warning"], "the warning")

    assert DIFFERS in warning and CHANGED in warning


@pytest.mark.long
def test_a_backup_that_differs_fails_but_is_kept_and_its_restore_warns(shop):
    shop.acknowledge(4)
    series, restored = shop.root.parent / "series", shop.root.parent / "restored"
    assert shop.run(19, "backup", "data", series, "--keep", 1).returncode == 0

    done = shop.run(21, "backup", "data", series, "--keep", 1)

    assert done.returncode == 1
    assert DIFFERS in done.stderr
    assert CHANGED in done.stderr
    assert len(list(series.glob("*.tar"))) == 2

    shop.append(EntryKind.TIME, covers=4)
    assert shop.run(21, "backup", "data", series / "all.tar").returncode == 0
    done = shop.run(21, "restore", series / "all.tar", restored, "--to", 4, "--json")

    # Entry 5 is not restored, but the digest that it records is.
    assert CHANGED in json.loads(done.stdout)["difference"]
    assert done.returncode == 1 and "will not start" in done.stderr
    assert shop.replayed(19, 4, directory=restored).difference() == ""
