"""`upgrade --check` runs the backfills of a release, and judges it by the app's invariants."""

import json
import re

import pytest
from processes.command import NO_BYTECODE, leftfold
from processes.replica import replica
from samples.releases import IMPORTS, release  # noqa: F401 (a fixture)
from samples.upgraded_shop import NAME, record_of, write_sources
from samples.written_log import WrittenLog

from leftfold.actors.protocol.slot_layout import EntryKind

# ruff: noqa: F811 (tests take that fixture)
pytestmark = pytest.mark.campaign

WALLETS = """
from typing import NewType
from annotated_types import Lt
from leftfold import invariant

class Wallet(Actor[int]):
    cents: int = 0
    lines: list[int] = []
    count: int = 0

    @command
    def deposit(self, cents: int) -> None:
        self.cents += cents
        self.lines.append(cents)

    @command
    def damage(self) -> None:
        self.cents = -1

    @invariant
    def matches_its_statement(self) -> bool:
        return self.cents == sum(self.lines)
"""
TOTAL = """
@invariant
def nothing_is_lost() -> None:
    assert sum(sum(wallet.lines) for wallet in Wallet.all()) % 150 == 0, "a line is gone"
"""
BACKFILL = """
    @command(internal=True)
    def fill(self) -> None:
        {visit}

    @invariant
    def is_counted(self) -> bool:
        return self.count == len(self.lines)

@command(internal=True)
def finish(context: Context) -> None:
    {finish}

@migration
def fill_counts(context: Context) -> None:
    context.for_each(Wallet.fill(), then=finish())
"""
COUNT = "self.count = len(self.lines)"


def backfill(visit=COUNT, finish="assert context.job.is_complete"):
    return BACKFILL.format(visit=visit, finish=finish)


def written(path, source):
    app = "app = App(actors=[Wallet], strict_releases=True)"
    return write_sources(path, f"{IMPORTS}{WALLETS}{source}{TOTAL}\n{app}\n")


@pytest.fixture
def check(release, tmp_path):
    """Checks new code against 600 wallets, of which the first was damaged before."""
    old = release(WALLETS, actors="Wallet")
    log = WrittenLog(tmp_path / "data", old.app, NAME)
    log.append(EntryKind.TERM_START, [record_of(written(tmp_path / "old", ""))])
    log.commands(log.open_session())
    for first in range(0, 600, 100):
        keys = range(first, first + 100)
        log.commands(*(log.command(key, old.Wallet.deposit(150)) for key in keys))
    log.commands(log.command(0, old.Wallet.damage()))
    log.close()

    def check(source, *options, code):
        done = leftfold(
            *("upgrade", "--check", NAME, "--dir", log.directory, "--allow-differences", *options),
            cwd=written(tmp_path / "new", source),
            variables=NO_BYTECODE,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return json.loads(done.stdout) if "--json" in options else done.stdout

    return check


def outcomes(report):
    return {each["name"]: (each["outcome"], each["actors"]) for each in report["invariants"]}


@pytest.mark.long
def test_an_actor_that_was_wrong_already_does_not_excuse_a_migration(check):
    tidy = "\n@migration\ndef tidy() -> None:\n    Wallet.at(7).lines = [100]\n"
    output = check(tidy, code=1)
    assert "breaks the invariant Wallet.matches_its_statement for 1 actor:\n  7\n" in output
    assert "breaks the invariant nothing_is_lost:\n  AssertionError: a line is gone" in output


def test_all_changes_to_the_modules_are_named_at_once(check):
    counting = """
    @command
    def deposit(self, cents: int) -> None:
        SEEN[self.key] = cents
        if self.key == 599:
            LAST.append(cents)
        self.cents += cents
        self.lines.append(cents)

SEEN, LAST = {}, []
"""
    (error,) = check(counting, "--json", code=1)["errors"]
    assert re.search(r'App\(scratch=\["\w+\.LAST", "\w+\.SEEN"\]\)', error)


@pytest.mark.long
def test_a_correct_backfill_passes_and_shows_its_changes(check):
    report = check(backfill(), "--json", code=0)
    assert [(each["command"], each["done"]) for each in report["backfills"]] == [
        ("Wallet.fill", 600)
    ]
    (row,) = report["backfilled"]["by_field"]
    assert (row["field"], row["actors"], row["examples"][0]["b"]) == ("count", 600, 1)
    assert outcomes(report) == {
        "nothing_is_lost": ("holds", 0),
        "Wallet.matches_its_statement": ("broken_before", 1),
        "Wallet.is_counted": ("holds", 0),
    }
    assert report["not_tried"] == []


@pytest.mark.long
def test_a_backfill_that_fails_says_where(check):
    output = check(backfill(f"{COUNT} + 0 // (self.key - 590)"), "--last", "0", code=1)
    assert "error: The backfill Wallet.fill of fill_counts fails for 1 of 600 actors:" in output
    assert re.search(r"  Wallet 590: ZeroDivisionError: .* zero \(\w+\.py, line \d+\)", output)
    assert "  finish: AssertionError" in output
    assert "Wallet count: 599 actors" in output


@pytest.mark.long
@pytest.mark.parametrize(("visit", "code"), [(COUNT, 0), (f"{COUNT}; self.cents = 0", 1)])
def test_a_sample_is_judged_only_by_the_actors_in_it(check, visit, code):
    report = check(backfill(visit), "--json", "--sample", "3", code=code)
    counted = [each for each in report["backfilled"]["differences"] if each["field"] == "count"]
    assert sorted(each["key"] for each in counted) == [0, 200, 400]
    assert outcomes(report)["Wallet.is_counted"] == ("unsettled", 597)
    assert report["not_tried"] == [
        "597 of 600 visits of Wallet.fill: --sample leaves them out, and with them finish"
    ]


@pytest.mark.long
def test_an_endless_chain_of_jobs_and_the_timers_are_named_as_not_tried(check):
    visit = f"{COUNT}; self.key or self.context.set_timer(Wallet.ring(), after=timedelta(days=1))"
    visit += "\n\n    @timer\n    def ring(self) -> None: ..."
    output = check(backfill(visit, "context.for_each(Wallet.fill(), then=finish())"), code=0)
    assert "visits of Wallet.fill: its jobs keep starting further ones." in output
    assert "Not tried: the timers and effects that the release starts (100)." in output


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({}, ""),
        ({"keep_before_release_s": 0}, "it runs with --keep-before-release never"),
    ],
)
def test_it_warns_if_no_state_would_be_kept(tmp_path, options, reason):
    data, old = tmp_path / "data", written(tmp_path / "old", "")
    with replica(data, NAME, app_directory=str(old), **options):
        new = written(tmp_path / "new", "\n@migration\ndef tidy() -> None: ...\n")
        done = leftfold("upgrade", "--check", NAME, "--dir", data, cwd=new, variables=NO_BYTECODE)
    assert done.returncode == 0, done.stdout + done.stderr
    assert ("would keep no state" in done.stdout) == bool(reason) and reason in done.stdout


@pytest.mark.long
def test_stored_values_that_violate_a_constraint_are_named(check):
    output = check('\n    count: NewType("Debt", Annotated[int, Lt(0)]) = 0\n', code=0)
    assert re.search(r"Wallet 0\.count must be less than 0; .* and 595 more", output)
