"""What `upgrade --check` says of queries, of the way back, and of a replay that differs."""

import json

import pytest
from attrs import evolve
from processes.command import NO_BYTECODE, leftfold
from samples.releases import IMPORTS, release  # noqa: F401 (a fixture)
from samples.upgraded_shop import NAME, record_of, write_sources
from samples.written_log import WrittenLog

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST, OLDEST_LIVE
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.tools.commands.parts.upgrade_report import print_check
from leftfold.tools.history.comparing.answer_groups import AnswerGroups
from leftfold.tools.history.comparing.field_alignment import FieldAlignment
from leftfold.tools.history.comparing.replay_check import ReplayCheck
from leftfold.tools.history.comparing.upgrade_check import UpgradeCheck

# ruff: noqa: F811 (tests take that fixture)

SOURCE = """
class Account(Actor[str], allow=lambda account: ["nobody"]):
    cents: int = 0

    @command(allow="anyone")
    def deposit(self, cents: int) -> None:
        self.cents += cents

    @query
    def share(self, of: int = 100) -> int:
        return of // (self.cents + 1)

    @query
    def endless(self) -> int:
        while True:
            pass

    @query
    def broken(self) -> int:
        return [][0]

    @query
    def has(self, cents: int) -> bool:
        return self.cents >= cents

@query
def count() -> int:
    return Account.count()
"""
APP = "\napp = App(actors=[Account], scratch=[])\n"


@pytest.fixture
def check(release, tmp_path):
    def check(source, *options, rules=NEWEST, active=SOURCE):
        module = release(active)
        old = write_sources(tmp_path / "old", IMPORTS + active + APP)
        log = WrittenLog(tmp_path / "data", module.app, NAME)
        record = evolve(BuildRecord.read(record_of(old)), rules=rules)
        log.append(EntryKind.TERM_START, [record.encode()])
        log.commands(log.open_session())
        log.commands(*(log.command(f"{n}", module.Account.deposit(29 - n)) for n in range(30)))
        log.close()
        new = write_sources(tmp_path / "new", IMPORTS + source + APP)
        arguments = "upgrade", "--check", NAME, "--dir", log.directory, *options
        return leftfold(*arguments, cwd=new, variables=NO_BYTECODE)

    return check


@pytest.mark.long
def test_queries_that_begin_to_fail_are_named_and_so_are_the_untried(check):
    source = SOURCE.replace("(self.cents + 1)", "self.cents").replace(
        "return Account.count()", "raise Rejected('no')"
    )
    done = check(source, "--json")

    report = json.loads(done.stdout)
    assert (done.returncode, report["different_answers"]) == (1, 0)
    of_function, of_method = sorted(report["failing_queries"], key=lambda text: "share" in text)
    assert of_function.endswith("count would begin to fail: Rejected: no")
    assert "for 1 of 20 sampled actors, such as '29'" in of_method and "ZeroDiv" in of_method
    (untried,) = report["not_tried"]
    names = untried.partition(": ")[2].split(", ")
    assert sorted(names) == ["Account.broken", "Account.endless", "Account.has"]


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("is_other_code", [False, True])
def test_no_rollback_of_a_new_cluster_version_is_promised(check, is_other_code):
    done = check(SOURCE.replace(">=", ">") if is_other_code else SOURCE, rules=OLDEST_LIVE)

    assert done.returncode == 0, done.stdout + done.stderr
    assert "The move cannot be rolled back" in done.stdout
    assert ("can be rolled back" in done.stdout) == is_other_code


PAYMENTS = """
class Payment:
    def __init__(self, cents):
        self.cents = cents

class Account(Actor[str]):
    payments: list = []

    @command
    def deposit(self, cents: int) -> None:
        self.payments.append(Payment(cents))
"""


@pytest.mark.long
def test_an_attribute_that_only_replayed_commands_build_is_an_error(check):
    source = PAYMENTS.replace("self.cents = cents", "self.cents = cents; setattr(self, 'fee', 0)")
    done = check(source, "--allow-differences", active=PAYMENTS)

    assert done.returncode == 1, done.stdout + done.stderr
    assert "error: The constructor of Payment now sets fee, which the stored" in done.stdout


@pytest.mark.long
def test_the_values_that_an_inverse_does_not_return_are_named(check):
    source = "from leftfold import inverse\n" + PAYMENTS.replace(
        "Actor[str]", "Actor[str], version=1"
    )
    source += """
    @upcast(from_version=0, of=Payment)
    @staticmethod
    def round_down(old):
        return {"cents": old["cents"] // 10 * 10}

    @inverse(round_down)
    @staticmethod
    def keep(new):
        return new
"""
    done = check(source, "--last", "0", active=PAYMENTS)

    assert "not return Payment.cents as it was, in 27 Account actors: 29 became 20" in done.stdout
    assert done.stdout.splitlines()[-1] == (
        "This release can be rolled back; that would drop what the inverse of Account cannot keep."
    )


@pytest.mark.parametrize("changes", ["", "Python has changed."])
def test_differences_of_the_replay_are_not_followed_by_an_all_clear(capsys, changes):
    result = UpgradeCheck("new", 2, 5, 3, AnswerGroups(FieldAlignment.of({})), "accepted")
    result.is_known, result.replay = True, ReplayCheck(changes=changes, different=1)

    print_check(result)

    output = capsys.readouterr().out
    assert "gives different results here" in output and "has those differences too" in output
    assert "none differently" not in output and "both builds store" not in output
    assert ("Do not release" in output) == bool(changes)
