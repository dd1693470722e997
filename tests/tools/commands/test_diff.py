"""`leftfold diff`: where two replays differ, by command, by actor and by field."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import object_book
import pytest
from paths import APPS
from processes.console_server import save_log
from samples.journal_samples import discard_before
from samples.written_log import WrittenLog

from leftfold import Folded
from leftfold.actors import App
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.errors import OperatorError
from leftfold.tools.cli import call
from leftfold.tools.commands.diff import _truncated
from leftfold.tools.history.comparing.comparison import Side
from leftfold.tools.history.comparing.field_alignment import FieldAlignment, RecordField
from leftfold.tools.history.comparing.pair_lists import Pairs
from leftfold.tools.history.comparing.state_difference import ABSENT, field_differences
from leftfold.tools.history.log_reader import open_history

APP = "diffed_bank:app"
BANK = """
from leftfold.actors import App, Command, Context, actor, handler, message
from attrs import field

FEE_FROM = 10**9

@message(id=1)
class Balance:
    cents: int

@message(id=2)
class Moved:
    cents: int

@message(id=3)
class Move(Command[Balance]):
    cents: int

@message(id=4)
class Note(Command[None]):
    text: str

@actor(id=1, key=str, emits=(Moved,))
class Account:
    cents: int = 0
    fees: int = 0
    notes: dict[str, int] = field(factory=dict)

    @handler
    def move(self, command: Move, context: Context) -> Balance:
        fee = 1 if command.cents >= FEE_FROM else 0
        self.cents += command.cents - fee
        self.fees += fee
        context.emit(Moved(command.cents))
        return Balance(self.cents)

    @handler
    def note(self, command: Note, context: Context) -> None:
        self.notes[command.text] = self.notes.get(command.text, 0) + 1

app = App(actors=[Account])
"""


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The sources of the app that wrote these tests' logs."""
    directory = tmp_path_factory.mktemp("sources")
    (directory / "diffed_bank.py").write_text(BANK)
    return directory


@pytest.fixture(scope="module")
def bank(sources: Path) -> App:
    return load_app(APP, sources)


@pytest.fixture(scope="module")
def charging(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Another version of the app, which charges a fee on amounts of 500 or more."""
    directory = tmp_path_factory.mktemp("charging")
    (directory / "diffed_bank.py").write_text(BANK.replace("FEE_FROM = 10**9", "FEE_FROM = 500"))
    return directory


@pytest.fixture(autouse=True)
def here(sources: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The current directory is that of the sources."""
    monkeypatch.chdir(sources)


@pytest.fixture
def new_log(tmp_path: Path, bank: App) -> Iterator[Callable[..., WrittenLog]]:
    """Write a log: entries 1 and 2 open the session; then an entry for each list of commands."""
    logs: list[WrittenLog] = []

    def write(name: str, *entries: list[tuple[str, str, Any]]) -> WrittenLog:
        log = WrittenLog.create(tmp_path / name, bank, APP, segment_bytes=8192)
        logs.append(log)
        add(log, *entries)
        return log

    yield write
    for log in logs:
        log.close()


def add(log: WrittenLog, *entries: list[tuple[str, str, Any]]) -> None:
    messages = {cls.__name__: cls for cls in log.app.messages.values()}
    for entry in entries:
        log.commands(*(log.command(key, messages[name](value)) for key, name, value in entry))


ENTRIES = [
    [("alice", "Move", 100), ("bob", "Move", 200)],
    [("alice", "Note", "x"), ("alice", "Move", 500), ("bob", "Move", 1)],
    [("carol", "Move", 7)],
]


def diff(capsys: pytest.CaptureFixture[str], *arguments: object, code: int = 3) -> dict[str, Any]:
    assert call(["diff", *map(str, arguments), "--json"]) == code, capsys.readouterr().err
    report: dict[str, Any] = json.loads(capsys.readouterr().out)
    return report


def fields(report: dict[str, Any]) -> dict[tuple[str, str], tuple[Any, Any]]:
    return {
        (row["key"], row["field"]): (row["a"], row["b"]) for row in report["state"]["differences"]
    }


@pytest.mark.long
def test_two_positions_in_one_log_show_what_changed_between_them(
    new_log: Callable[..., WrittenLog], capsys: pytest.CaptureFixture[str]
) -> None:
    log = new_log("a", *ENTRIES)

    report = diff(capsys, log.directory, "--from", "3", "--to", "4.1")

    assert fields(report) == {
        ("alice", "cents"): (100, 600),
        ("alice", "notes.x"): (ABSENT, 1),
    }
    assert report["state"]["different_actors"] == 1
    assert (report["state"]["b"]["index"], report["state"]["b"]["ordinal"]) == (4, 1)
    created = fields(diff(capsys, log.directory, "--from", "4"))
    assert created[("carol", "")][0] == ABSENT and created[("carol", "")][1]["cents"] == 7


@pytest.mark.long
def test_identical_positions_do_not_differ(
    new_log: Callable[..., WrittenLog], capsys: pytest.CaptureFixture[str]
) -> None:
    log = new_log("a", *ENTRIES)

    report = diff(capsys, log.directory, "--from", "4", "--to", "4", code=0)

    assert report["state"]["differences"] == []
    assert call(["diff", str(log.directory), "--from", "4", "--to", "4"]) == 0
    assert "No actor differs at 4." in capsys.readouterr().out


@pytest.mark.long
def test_two_versions_diverge_at_the_first_different_reply(
    new_log: Callable[..., WrittenLog], charging: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    log = new_log("a", *ENTRIES)

    report = diff(capsys, log.directory, "--path-b", charging)

    outputs = report["outputs"]
    assert (outputs["index"], outputs["ordinal"]) == (4, 1)
    assert outputs["command"]["message"] == "Move"
    assert outputs["command"]["fields"] == {"cents": 500}
    assert [line.get("reply") or line["event"] for line in outputs["a"]] == ["Moved", "Balance"]
    assert outputs["a"][1]["fields"] == {"cents": 600}
    assert outputs["b"][1]["fields"] == {"cents": 599}
    # The states are taken at that position, before bob's next command.
    assert fields(report) == {("alice", "cents"): (600, 599), ("alice", "fees"): (0, 1)}
    assert report["log"] is None


@pytest.mark.long
def test_text_output_shows_the_command_both_replies_and_the_fields(
    new_log: Callable[..., WrittenLog],
    charging: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    log = new_log("a", *ENTRIES)

    code = call(["diff", str(log.directory), "--path-b", str(charging)])

    output = capsys.readouterr().out
    assert code == 3
    assert "The outputs first differ at 4.1: Move(cents=500) to alice" in output
    assert "A  Balance(cents=600)" in output and "B  Balance(cents=599)" in output
    assert "One actor differs at 4.1:" in output


@pytest.mark.long
def test_versions_with_the_same_replies_do_not_differ(
    new_log: Callable[..., WrittenLog],
    sources: Path,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    log = new_log("a", *ENTRIES)
    same = tmp_path / "same"
    same.mkdir()
    (same / "diffed_bank.py").write_text(BANK + "\n# A comment more.\n")

    report = diff(capsys, log.directory, "--path-a", sources, "--path-b", same, code=0)

    assert report["outputs"] is None and report["compared"]["to"] == 5


@pytest.mark.long
def test_each_side_can_name_its_own_app(
    new_log: Callable[..., WrittenLog], charging: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (charging / "other_bank.py").write_text("from diffed_bank import app\n")
    log = new_log("a", *ENTRIES)

    report = diff(
        capsys,
        log.directory,
        "--app-b",
        "other_bank:app",
        "--path-b",
        charging,
        "--to",
        "3",
        code=0,
    )

    assert report["b"]["app"] == "other_bank:app" and report["outputs"] is None


@pytest.mark.long
def test_two_directories_diverge_where_their_logs_do(
    new_log: Callable[..., WrittenLog], capsys: pytest.CaptureFixture[str]
) -> None:
    a = new_log("a", *ENTRIES)
    b = new_log("b", ENTRIES[0], [ENTRIES[1][0], ("alice", "Move", 400), ENTRIES[1][2]])

    report = diff(capsys, a.directory, b.directory)

    assert (report["log"]["index"], report["log"]["ordinal"]) == (4, 1)
    assert report["log"]["b"]["fields"] == {"cents": 400}
    assert (report["outputs"]["index"], report["outputs"]["ordinal"]) == (4, 1)
    assert fields(report) == {("alice", "cents"): (600, 500)}
    assert (report["compared"]["last_a"], report["compared"]["last_b"]) == (5, 4)


@pytest.mark.long
def test_a_copy_of_a_directory_is_the_same(
    new_log: Callable[..., WrittenLog], capsys: pytest.CaptureFixture[str]
) -> None:
    a, b = new_log("a", *ENTRIES), new_log("b", *ENTRIES)

    report = diff(capsys, a.directory, b.directory, code=0)

    assert (report["log"], report["outputs"], report["state"]["differences"]) == (None, None, [])


@pytest.mark.long
def test_a_state_difference_without_a_reply_is_found_at_the_end(
    new_log: Callable[..., WrittenLog], capsys: pytest.CaptureFixture[str]
) -> None:
    a = new_log("a", [("alice", "Note", "x")])
    b = new_log("b", [("alice", "Note", "y")])

    report = diff(capsys, a.directory, b.directory)

    assert report["outputs"] is None
    assert (report["log"]["index"], report["log"]["ordinal"]) == (3, 0)
    assert fields(report) == {("alice", "notes.x"): (1, ABSENT), ("alice", "notes.y"): (ABSENT, 1)}


@pytest.mark.long
def test_a_log_that_begins_later_is_compared_from_its_snapshot_on(
    new_log: Callable[..., WrittenLog], charging: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    log = new_log("a", *([("alice", "Move", 1)] * 40 for _ in range(9)))
    add(log, [("alice", "Move", 500)])
    log.snapshot(8)
    assert discard_before(log.journal, 9) > 0
    assert open_history(log.directory).first > 1

    report = diff(capsys, log.directory, "--path-b", charging)

    assert report["compared"]["from"] == 9
    assert (report["outputs"]["index"], report["outputs"]["ordinal"]) == (12, 0)
    assert fields(report)[("alice", "fees")] == (0, 1)


@pytest.mark.long
def test_an_app_that_cannot_replay_is_named_with_its_side(
    new_log: Callable[..., WrittenLog], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    log = new_log("a", *ENTRIES)
    broken = tmp_path / "broken"
    broken.mkdir()
    (broken / "diffed_bank.py").write_text("def broken(:\n")

    code = call(["diff", str(log.directory), "--path-b", str(broken)])

    error = capsys.readouterr().err
    assert code == 1
    assert "the second side cannot be replayed" in error and "SyntaxError" in error


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ((), "There is nothing to compare with"),
        (("--from", "9"), "the retained log goes from 1 to 5"),
        (("--from", "x"), "is not a position in the log"),
        (("--path-b", "nowhere"), "is not a directory with the sources"),
        (("nowhere",), "is not the directory of a replica"),
    ],
)
def test_an_invalid_comparison_is_a_one_line_error(
    new_log: Callable[..., WrittenLog],
    capsys: pytest.CaptureFixture[str],
    arguments: tuple[str, ...],
    expected: str,
) -> None:
    log = new_log("a", *ENTRIES)

    code = call(["diff", str(log.directory), *arguments])

    output = capsys.readouterr().err
    assert code == 1
    assert expected in output and len(output.splitlines()) == 1


@pytest.mark.long
def test_a_worker_process_exits_with_the_comparison(
    new_log: Callable[..., WrittenLog], sources: Path
) -> None:
    log = new_log("a", *([("alice", "Move", 1)] for _ in range(50)))
    side = Side("the side", open_history(log.directory), APP, sources)

    with side.trace("outputs", 1, 52) as trace:
        assert next(trace.marks())[0] == 0

    assert trace.process.poll() is not None
    with (
        pytest.raises(OperatorError, match="the side cannot be replayed"),
        side.trace("state", 0, 0, 99) as trace,
    ):
        list(trace.lines())


def test_a_difference_has_the_path_of_its_field() -> None:
    a = {"cents": 1, "lines": [{"to": "x"}, 2], "by name": {"é": 1, "a b": 2}, "same": [1]}
    b = {"cents": True, "lines": [{"to": "y"}], "by name": {"é": 1}, "same": [1]}

    assert list(field_differences("", a, b)) == [
        ("cents", 1, True),
        ("lines[0].to", "x", "y"),
        ("lines[1]", 2, ABSENT),
        ("['by name']['a b']", 2, ABSENT),
    ]
    assert list(field_differences("", {"d": {"x": 1, "y": 2}}, {"d": {"y": 2, "x": 1}})) == [
        ("d (order)", "x", "y")
    ]


def marked(pairs, cls="dict"):
    return {"$class": cls, "$items": pairs}


@pytest.mark.parametrize(
    ("a", "b", "expected"),
    [
        (
            marked([[1, "a"], [2, "b"]]),
            marked([[2, "c"]]),
            [("[1]", "a", ABSENT), ("[2]", "b", "c")],
        ),
        ({"$$x": 1}, marked([["$x", 1], [marked([1, 2], "tuple"), 3]]), [("[(1, 2)]", ABSENT, 3)]),
        (marked([[1, 0], [2, 0]]), marked([[2, 0], [1, 0]]), [("(order)", 1, 2)]),
        (marked([[1, 0]], "Counter"), marked([[1, 0]]), [("['$class']", "Counter", "dict")]),
        (marked([[1, 0]], "deque"), marked([[2, 0]], "deque"), [("['$items'][0][0]", 1, 2)]),
        (Pairs([[[0, 1], "a"]]), {}, [("[(0, 1)]", "a", ABSENT)]),
    ],
)
def test_a_dict_of_pairs_is_compared_by_key(a, b, expected):
    assert list(field_differences("", a, b)) == expected


def test_a_new_default_is_no_difference_in_a_dict_that_has_lost_a_key():
    alignment = FieldAlignment.of([{"size": RecordField((), None), "fee": RecordField((), "0")}])
    old = marked([[1, {"size": 1}], [2, {"size": 2}]])
    new = marked([[2, {"size": 2, "fee": 0}]])

    assert list(field_differences("", alignment.aligned(old, new), new)) == [
        ("[1]", {"size": 1}, ABSENT)
    ]


@pytest.mark.campaign
def test_removing_a_key_that_is_no_text_changes_no_other_item(tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(APPS)
    fold = Folded(object_book.app)
    venue, board = fold.at(object_book.Venue, "ACME"), fold.at(object_book.Board, "chess")
    for name, price in ("a", 100), ("b", 101), ("c", 102), ("d", 102):
        venue.offer(name, price, 5)
        board.place(0, price, name)
    before = len(fold.log)
    venue.buy(5)
    board.take(0, 100)
    board.place(0, 102, "queen")

    report = diff(capsys, save_log(fold, "object_book:app", tmp_path / "data"), "--from", before)

    assert {name: new for name, (_, new) in fields(report).items()} == {
        ("ACME", "book.orders.a"): ABSENT,
        ("ACME", "book.levels[100]"): ABSENT,
        ("chess", "pieces[(0, 100)]"): ABSENT,
        ("chess", "pieces[(0, 102)]"): "queen",
    }


@pytest.mark.parametrize("same", [0, 118, 119, 120, 1_000])
def test_long_values_are_shown_where_they_differ(same):
    old, new = _truncated(*("x" * same + letter + "x" * 1_000 for letter in "ab"))
    assert "a" in old and "b" in new and len(old) == len(new) < 130
