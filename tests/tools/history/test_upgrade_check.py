"""`upgrade --check` reports only what the new code changes, whatever releases came before it."""

import json

import pytest
from processes.command import NO_BYTECODE, leftfold
from samples.releases import IMPORTS, release  # noqa: F401 (a fixture)
from samples.upgraded_shop import NAME, record_of, write_sources
from samples.written_log import WrittenLog

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind

# ruff: noqa: F811 (tests take that fixture)
pytestmark = pytest.mark.campaign

SOURCE = """
Tier = Enum("Tier", "BASIC PRO")

@dataclass
class Line:
    amount: int
    currency: str = "EUR"

@event
class Billed:
    line: Line

@effect
class Charge(Effect[str]):
    amount: int

class Account(Actor[str]):
    tier: Tier = Tier.BASIC

    @command
    def bill(self) -> list[Line]:
        self.context.emit(Billed(Line(5)))
        self.context.start(Charge(5))
        self.context.set_timer(Account.remind(5), after=timedelta(days=1))
        return [Line(5)]

    @command
    def promote(self) -> None:
        self.tier = Tier.PRO

    @timer
    def remind(self, amount: int) -> None: ...
"""
WITH_TEAM = SOURCE.replace("BASIC PRO", "BASIC PRO TEAM")


def written(path, source):
    return write_sources(path, f"{IMPORTS}{source}\napp = App(actors=[Account])\n")


def check(log, sources, *options):
    log.close()
    arguments = "upgrade", "--check", NAME, "--dir", log.directory, "--json", *options
    return json.loads(leftfold(*arguments, cwd=sources, variables=NO_BYTECODE).stdout)


@pytest.mark.parametrize(("charged", "differences"), [(5, 0), (6, 1)])
def test_a_renamed_field_differs_only_if_its_value_does(release, tmp_path, charged, differences):
    old = release(SOURCE)
    log = WrittenLog(tmp_path / "data", old.app, NAME)
    log.append(EntryKind.TERM_START, [record_of(written(tmp_path / "old", SOURCE))])
    log.commands(log.open_session())
    log.commands(log.command("a", old.Account.bill()))
    new = SOURCE.replace("amount: int", "net: Annotated[int, Was('amount')]")
    new = new.replace("Charge(5)", f"Charge({charged})")

    report = check(log, written(tmp_path / "new", new))

    assert report["refused"] is None
    assert report["different_answers"] == differences


@pytest.mark.parametrize("fix", [SOURCE, WITH_TEAM], ids=["without the member", "with it"])
def test_after_a_rollback_a_fix_is_compared_with_the_active_build(release, tmp_path, fix):
    old = release(SOURCE)
    active = record_of(written(tmp_path / "old", SOURCE))
    faulty = record_of(written(tmp_path / "faulty", WITH_TEAM.replace("(5)", "(500)")))
    log = WrittenLog(tmp_path / "data", old.app, NAME)
    log.append(EntryKind.TERM_START, [active])
    log.commands(log.open_session())
    log.commands(log.command("a", old.Account.bill()))
    log.append(EntryKind.UPGRADE, [faulty])
    log.commands(log.command("a", old.Account.bill()))
    log.append(EntryKind.UPGRADE)
    log.commands(log.command("a", old.Account.bill()))

    report = check(log, written(tmp_path / "fix", fix), "--last", "2")

    assert report["build"] == BuildRecord.read(active).name
    assert report["passes"] and report["commands"] == report["commands_left_out"] == 1


def test_a_value_that_was_corrected_no_longer_fails_the_check(release, tmp_path):
    old = release(SOURCE)
    log = WrittenLog(tmp_path / "data", old.app, NAME)
    log.append(EntryKind.TERM_START, [record_of(written(tmp_path / "old", SOURCE))])
    log.commands(log.open_session())
    log.commands(*(log.command(key, old.Account.bill()) for key in "ab"))
    log.commands(log.command("a", old.Account.promote()))
    log.commands(log.command("a", old.Account.bill()))
    unique = SOURCE.replace("Tier.BASIC", "index(Tier.BASIC, unique=True)")

    report = check(log, written(tmp_path / "new", unique), "--last", "2")

    assert report["passes"] and report["commands"] == report["commands_left_out"] == 1


@pytest.mark.campaign
def test_a_check_that_leaves_out_every_command_does_not_pass(release, tmp_path):
    old = release(SOURCE)
    log = WrittenLog(tmp_path / "data", old.app, NAME)
    log.append(EntryKind.TERM_START, [record_of(written(tmp_path / "old", SOURCE))])
    log.commands(log.open_session())
    log.commands(*(log.command(key, old.Account.bill()) for key in "ab"))
    log.commands(log.command("a", old.Account.promote()))
    new = written(tmp_path / "new", SOURCE.replace("Tier.BASIC", "index(Tier.BASIC, unique=True)"))

    report = check(log, new, "--last", "1")

    assert not report["passes"] and report["refused"] is None
    arguments = "upgrade", "--check", NAME, "--dir", log.directory, "--last", "0"
    assert leftfold(*arguments, cwd=new, variables=NO_BYTECODE).returncode == 0
