"""`replay --profile` counts the calls of one position alone, and names the lookups that scanned."""

import json
import pstats

import pytest
from paths import APPS
from processes.command import leftfold
from samples.written_log import SESSION, WrittenLog
from slow_shelf import Shelf, app

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind, SlotType, pack_command, padded
from leftfold.tools.history.profiling import Scan

pytestmark = pytest.mark.campaign

SOURCE = [line.strip() for line in (APPS / "slow_shelf.py").read_text().splitlines()]
SCAN_LINE = 1 + SOURCE.index('Book.find(title="Emma")')


@pytest.fixture
def replay(tmp_path):
    """Entry 4 has three timers, and 5 has three searches."""
    log = WrittenLog(tmp_path / "data", app, "slow_shelf:app")
    log.append(EntryKind.TERM_START, [BuildRecord("", NEWEST).encode()])
    log.commands(padded(pack_command(0, SESSION, 0, 0, b"ann", b"", type_=SlotType.OPEN)))
    log.commands(log.command("a", Shelf.fill()))
    log.append(EntryKind.TIME)
    log.commands(*(log.command("a", Shelf.search(times)) for times in (10, 2, 30)))
    log.close()
    return lambda *arguments: leftfold("replay", log.directory, *arguments, cwd=APPS)


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("to", "calls", "scans"), [("5.1", 2, [600]), ("5", 42, [12_600]), ("4.1", 6, [])]
)
def test_it_has_the_calls_of_its_position_and_changes_no_state(replay, to, calls, scans):
    done = replay("--to", to, "--profile", "--json")
    assert done.returncode == 0, done.stderr
    state = json.loads(done.stdout)
    profile = state.pop("profile")

    assert [row["calls"] for row in profile["functions"] if "weigh" in row["function"]] == [calls]
    assert [scan["examined"] for scan in profile["scans"]] == scans
    assert state == json.loads(replay("--to", to, "--json").stdout)


def test_it_names_the_missing_index_and_writes_a_standard_file(replay, tmp_path):
    text = replay("--to", "5.1", "--profile-output", tmp_path / "out.prof").stdout

    scan = f"2 lookups at slow_shelf.py:{SCAN_LINE} examined 600 actors of Book"
    assert f'{scan}: declare Index("title")' in text and "search (slow_shelf.py:" in text
    functions = pstats.Stats(str(tmp_path / "out.prof")).get_stats_profile().func_profiles
    assert (functions["weigh"].ncalls, functions["librarians"].ncalls) == ("2", "1")


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (("--to", "2.0"), "No handler runs at 2.0"),
        (("--to", "4.9"), "No handler runs at 4.9"),
        (("--pdb",), "either --pdb or --profile"),
        (("--profile-output", "missing/out.prof"), "Cannot write the profile"),
    ],
)
def test_a_mistake_is_explained(replay, arguments, error):
    done = replay("--profile", *arguments)
    assert done.returncode == 1 and error in done.stderr


def test_it_labels_the_guard(replay):
    profile = json.loads(replay("--to", "5.1", "--profile", "--json").stdout)["profile"]
    guards = [row["function"].split()[0] for row in profile["functions"] if row["is_guard"]]
    assert guards == ["librarians"]


@pytest.mark.parametrize(("examined", "is_advised"), [(100, False), (100_000, True)])
def test_it_advises_an_index_only_for_a_lookup_that_matters(examined, is_advised):
    scan = Scan("Book", "shelf.py:1", "declare an index", 1, examined)
    assert ("index" in str(scan.in_call_of(0.2))) == is_advised
