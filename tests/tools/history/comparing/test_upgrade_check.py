"""`upgrade --check` reports only what the new code changes, whatever releases came before it."""

import json

import pytest
from attrs import evolve
from processes.command import NO_BYTECODE, leftfold
from samples.releases import IMPORTS, release  # noqa: F401 (a fixture)
from samples.upgraded_shop import NAME, record_of, write_sources
from samples.written_log import WrittenLog

from leftfold.actors.machine_state.streams import Origin
from leftfold.actors.post import EncodedCommand
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages.system_requests import BeginSource, ImportMessage
from leftfold.actors.system_messages.web_requests import RunOnce
from leftfold.testing import Scenario
from leftfold.tools.history.comparing.actor_digests import BATCH_ACTORS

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


@pytest.mark.long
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


def log_of(scenario, tmp_path, rules=NEWEST):
    log = WrittenLog(tmp_path / "data", scenario.app, NAME)
    record = BuildRecord.read(record_of(written(tmp_path / "old", SOURCE)))
    log.append(EntryKind.TERM_START, [evolve(record, rules=rules).encode()])
    for entry in scenario.log:
        if entry.kind == EntryKind.COMMANDS:
            log.append(entry.kind, [entry.body])
    return log


def imported(app, message, is_tracked):
    """C takes only the messages of a source that is tracked already, so another one comes first."""
    scenario, (id, body) = Scenario(app), app.encode(message)
    command = EncodedCommand("str", b"a", id, 0, body)
    scenario.ask_system(BeginSource("feed", Origin(["here"], "1", 0), 0))
    scenario.ask_system(ImportMessage("feed", "", "1", 0, tracked=is_tracked))
    scenario.ask_system(ImportMessage("feed", "1", "2", 0, command, tracked=is_tracked))
    return scenario


@pytest.mark.long
@pytest.mark.parametrize("is_tracked", [False, True], ids=["in Python", "in C"])
def test_an_imported_command_that_would_be_rejected_is_a_difference(release, tmp_path, is_tracked):
    old = release(SOURCE)
    scenario = imported(old.app, old.Account.promote(), is_tracked)
    rejecting = SOURCE.replace("self.tier = Tier.PRO", "raise Rejected('sold out')")

    report = check(log_of(scenario, tmp_path), written(tmp_path / "new", rejecting))

    (difference,) = report["answers"]
    assert difference["old"] == [{"status": "OK"}]
    assert difference["new"] == [{"status": "NOT_IMPORTED", "reason": "sold out"}]


@pytest.mark.long
def test_the_later_work_of_an_imported_command_is_compared(release, tmp_path):
    old = release(SOURCE)
    log = log_of(imported(old.app, old.Account.bill(), True), tmp_path)

    report = check(log, written(tmp_path / "new", SOURCE.replace("Charge(5)", "Charge(6)")))

    (difference,) = report["answers"]
    effects = [each for side in ("old", "new") for each in difference[side] if "effect" in each]
    assert [effect["fields"] for effect in effects] == [{"amount": 5}, {"amount": 6}]


@pytest.mark.long
@pytest.mark.parametrize(("tier", "differing"), [("PRO", 0), ("BASIC", 1)])
def test_one_actor_among_many_differs_if_all_are_compared(release, tmp_path, tier, differing):
    """Under older rules, a side does not know which actors it has changed."""
    old = release(SOURCE)
    scenario = Scenario(old.app)
    for number in range(BATCH_ACTORS + 1):
        scenario.ask(str(number), old.Account.bill())
    scenario.ask(str(BATCH_ACTORS), old.Account.promote())
    new = SOURCE.replace("self.tier = Tier.PRO", f"self.tier = Tier['{tier}']")

    report = check(log_of(scenario, tmp_path, NEWEST - 1), written(tmp_path / "new", new))

    assert (report["verdict"], report["not_compared"]) == ("accepted", None)
    assert report["state"]["different_actors"] == differing


@pytest.mark.long
def test_the_reply_to_a_command_with_an_idempotency_key_is_compared(release, tmp_path):
    old = release(SOURCE)
    scenario, (id, body) = Scenario(old.app), old.app.encode(old.Account.bill())
    command = EncodedCommand("str", b"a", id, 0, body)
    for fingerprint in (b"1" * 16, b"2" * 16):  # The second request is refused.
        scenario.ask_system(RunOnce(b"k" * 16, fingerprint, 10, command))
    log = log_of(scenario, tmp_path)

    report = check(log, written(tmp_path / "new", SOURCE.replace("[Line(5)]", "[]")))

    (difference,) = report["answers"]
    assert {"status": "OK", "value": []} in difference["new"]


@pytest.mark.long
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
    assert report["passes"] and (report["commands"], report["commands_left_out"]) == (2, 0)


@pytest.mark.long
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


@pytest.mark.long
def test_a_quiet_cluster_is_no_fault_of_the_release(release, tmp_path):
    old = release(SOURCE)
    log = WrittenLog(tmp_path / "data", old.app, NAME)
    log.append(EntryKind.TERM_START, [record_of(written(tmp_path / "old", SOURCE))])
    log.commands(log.open_session())
    log.commands(*(log.command(key, old.Account.bill()) for key in "ab"))
    log.commands(log.command("a", old.Account.promote()))
    new = written(tmp_path / "new", SOURCE.replace("Tier.BASIC", "index(Tier.BASIC, unique=True)"))

    report = check(log, new, "--last", "1")

    assert report["passes"] and (report["commands"], report["commands_left_out"]) == (0, 1)


def billed(release, tmp_path, source=SOURCE):
    """A log in which five accounts were billed, and two promoted."""
    old = release(source)
    log = WrittenLog(tmp_path / "data", old.app, NAME)
    log.append(EntryKind.TERM_START, [record_of(written(tmp_path / "old", source))])
    log.commands(log.open_session())
    log.commands(*(log.command(key, old.Account.bill()) for key in "abcde"))
    log.commands(*(log.command(key, old.Account.promote()) for key in "ab"))
    log.close()
    return log


def check_in_ci(log, sources):
    arguments = "upgrade", "--check", NAME, "--dir", log.directory, "--allow-differences"
    done = leftfold(*arguments, cwd=sources, variables=NO_BYTECODE)
    return done.returncode, done.stdout.splitlines()


@pytest.mark.long
def test_a_new_field_differs_only_without_its_default_and_is_then_summed_up(release, tmp_path):
    log = billed(release, tmp_path)
    new = SOURCE.replace("    amount: int\n", "    amount: int\n    note: str = ''\n")
    assert check(log, written(tmp_path / "new", new))["passes"]

    noted = new.replace("Billed(Line(5))", "Billed(Line(5, 'due'))")
    code, lines = check_in_ci(log, written(tmp_path / "noted", noted))

    assert (code, lines[0]) == (0, "The cluster would accept this build.")
    assert [line.partition(" (/")[0] for line in lines if "Account.bill" in line] == [
        "  3.0  Account.bill() to a: Billed.line.note was absent, would be 'due'",
        "  3.1  Account.bill() to b: Billed.line.note was absent, would be 'due'",
        "  and 3 more of Account.bill that differ in the same way.",
    ]


@pytest.mark.long
def test_a_post_is_shown_as_a_call(release, tmp_path):
    source = SOURCE.replace(
        "self.tier = Tier.PRO", "self.context.post('east', 'z', Account.credit(5))"
    )
    source += "\n    @command\n    def credit(self, cents: int) -> None: ...\n"
    source += "\n    @returned(credit)\n    def undo(self, command: object, returned: Returned) -> None: ...\n"
    log = billed(release, tmp_path, source)
    _, lines = check_in_ci(log, written(tmp_path / "new", source.replace("credit(5)", "credit(6)")))
    assert "would be post Account.credit(cents=6) to z in east" in "\n".join(lines)


READS_TIER = """
@migration
def look() -> None:
    for account in Account.all():
        former(account).tier
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "code", "verdict"),
    [
        ("", 1, "error: The cluster would refuse this build"),
        ("removed=['Account.tier']", 0, "in 2 Account actors, as declared."),
    ],
)
def test_ci_fails_for_an_undeclared_loss(release, tmp_path, options, code, verdict):
    log = billed(release, tmp_path)
    new = SOURCE.replace("tier: Tier = Tier.BASIC", "").replace("self.tier = Tier.PRO", "pass")
    text = f"{IMPORTS}{new}{READS_TIER}\napp = App(actors=[Account], {options})\n"
    exit_code, lines = check_in_ci(log, write_sources(tmp_path / "new", text))
    assert exit_code == code and verdict in "\n".join(lines[:2])


@pytest.mark.long
@pytest.mark.parametrize(
    "mistake", ["self.context.emit(Billed(Line(5, None)))", "Account.remind(None), after"]
)
def test_the_commands_that_will_fail_for_a_wrong_value_are_shown(release, tmp_path, mistake):
    right = (
        "Account.remind(5), after" if "remind" in mistake else "self.context.emit(Billed(Line(5)))"
    )
    source = SOURCE.replace(right, mistake)
    old, sources = release(source), written(tmp_path / "same", source)
    log = WrittenLog(tmp_path / "data", old.app, NAME)
    log.append(
        EntryKind.TERM_START, [evolve(BuildRecord.read(record_of(sources)), rules=10).encode()]
    )
    log.commands(log.open_session())
    log.commands(log.command("a", old.Account.bill()), log.command("a", old.Account.promote()))
    log.close()

    _, lines = check_in_ci(log, sources)

    (shown,) = [line for line in lines if "Account.bill" in line]
    assert "would be FAILED" in shown and "wrong value" in shown, lines
    assert any("The cluster is at version 10," in line for line in lines)


@pytest.mark.long
def test_a_class_without_actors_may_go(tmp_path):
    wave = "class Wave(Actor[int]):\n    @command\n    def pick(self) -> None: ...\n"
    old = write_sources(
        tmp_path / "old", f"{IMPORTS}{SOURCE}{wave}app = App(actors=[Account, Wave])"
    )
    log = WrittenLog(tmp_path / "data", None, NAME)
    log.append(EntryKind.TERM_START, [record_of(old)])
    report = check(log, written(tmp_path / "new", SOURCE))
    assert (report["verdict"], report["passes"], report["drops"]) == ("accepted", True, [])


@pytest.mark.long
def test_a_changed_member_of_an_enum_is_shown_by_name(release, tmp_path):
    old = release(SOURCE)
    log = WrittenLog(tmp_path / "data", old.app, NAME)
    log.append(EntryKind.TERM_START, [record_of(written(tmp_path / "old", SOURCE))])
    log.commands(log.open_session())
    log.commands(log.command("a", old.Account.promote()))
    migration = "@migration\ndef merge() -> None:\n    Account.at('a').tier = Tier.TEAM\n"

    report = check(log, written(tmp_path / "new", WITH_TEAM + migration))

    (difference,) = report["migrated"]["differences"]
    assert (difference["a"], difference["b"]) == ("Tier.PRO", "Tier.TEAM")
