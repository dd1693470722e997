"""`--accept-build` lists the replies that would differ before it replays another build's entries."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from processes.replica import DEADLINE_S, shm_leftovers, wait_until
from samples import upgraded_shop
from samples.upgraded_shop import write_log, write_sources
from samples.written_log import WrittenLog

from leftfold.actors import App
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.errors import OperatorError
from leftfold.tools.history.comparing import build_difference as accepted
from leftfold.tools.history.comparing.build_difference import report_differences

NAME = "accepted_shop:app"
SHOP = """
from leftfold.actors import App, Command, Context, Rejected, actor, handler, message, on_timer

RATE = 1

@message(id=1)
class Total:
    cents: int

@message(id=2)
class Buy(Command[Total]):
    cents: int

@message(id=3)
class Later(Command[None]):
    pass

@message(id=4)
class Due:
    pass

@message(id=5)
class Told:
    cents: int

@actor(id=1, key=str, emits=(Told,))
class Till:
    cents: int = 0

    @handler
    def buy(self, command: Buy, context: Context) -> Total:
        self.cents += RATE * command.cents
        return Total(self.cents)

    @handler
    def later(self, command: Later, context: Context) -> None:
        context.set_timer(Due(), after_ns=1)

    @on_timer
    def due(self, timer: Due, context: Context) -> None:
        context.emit(Told(self.cents))

app = App(actors=[Till], build=BUILD)
"""


class Shop:
    """A log of the shop, the sources that wrote it, and the report for other sources."""

    def __init__(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.root, self.monkeypatch = tmp_path, monkeypatch
        self.old = self.sources("old", SHOP)
        self.app = self.load(self.old)
        self.log = WrittenLog(tmp_path / "data", self.app, NAME)
        self.till = self.app.messages

    def sources(self, build: str, text: str) -> Path:
        directory = self.root / build
        directory.mkdir(exist_ok=True)
        (directory / "accepted_shop.py").write_text(text.replace("BUILD", repr(build)))
        return directory

    def load(self, sources: Path) -> App:
        self.monkeypatch.delitem(sys.modules, "accepted_shop", raising=False)
        return load_app(NAME, sources)

    def write(self, count: int, build: str = "old") -> None:
        """A term of that build with purchases of 1, 2, … cents."""
        log = self.log
        log.append(EntryKind.TERM_START, [build.encode()])
        if not log.requests:
            log.commands(log.open_session())
        buy = self.till[2]
        for cents in range(1, count + 1):
            log.commands(log.command("a", buy(cents)))

    def report(
        self, sources: Path, old: Path | None, capsys: pytest.CaptureFixture[str], *, json: bool
    ) -> str:
        self.monkeypatch.chdir(sources)
        report_differences(self.log.directory, NAME, self.load(sources), old, json=json)
        captured = capsys.readouterr()
        return captured.out if json else captured.err


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    shop = Shop(tmp_path, monkeypatch)
    yield shop
    shop.log.close()


Capture = pytest.CaptureFixture[str]


@pytest.mark.long
def test_every_different_reply_is_listed_with_old_and_new(shop: Shop, capsys: Capture) -> None:
    shop.write(3)
    doubled = shop.sources("new", SHOP.replace("RATE = 1", "RATE = 2"))

    output = shop.report(doubled, shop.old, capsys, json=False)

    assert (
        "Of entries 2 to 5, written under build old, this code answers 3 commands differently:"
        in output
    )
    assert (
        "  4.0  Buy(cents=2) to a: was Total(cents=3), would be Total(cents=6)"
        in output.splitlines()
    )
    assert "not their answers" not in output


@pytest.mark.long
def test_the_list_is_bounded_and_the_total_is_not(
    shop: Shop, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(accepted, "SHOWN_MAX", 2)
    shop.write(5)
    doubled = shop.sources("new", SHOP.replace("RATE = 1", "RATE = 2"))

    assert "  and 3 more." in shop.report(doubled, shop.old, capsys, json=False)
    event: dict[str, Any] = json.loads(shop.report(doubled, shop.old, capsys, json=True))
    assert (event["event"], event["commands"], len(event["shown"])) == ("accepted", 5, 2)
    assert (event["first"], event["last"], event["build"]) == (2, 7, "old")
    assert event["shown"][0]["new"][0]["fields"] == {"cents": 2}


@pytest.mark.long
def test_code_with_the_same_replies_is_reported_as_such(shop: Shop, capsys: Capture) -> None:
    shop.write(3)
    same = shop.sources("new", SHOP + "# another build\n")

    assert "this code answers no commands differently." in shop.report(
        same, shop.old, capsys, json=False
    )


@pytest.mark.long
def test_events_of_timers_count_as_answers(shop: Shop, capsys: Capture) -> None:
    shop.write(1)
    shop.log.commands(shop.log.command("a", shop.till[3]()))
    time = shop.log.append(EntryKind.TIME)
    doubled = shop.sources("new", SHOP.replace("Told(self.cents)", "Told(7)"))
    silent = shop.sources("silent", SHOP.replace("context.emit(Told(self.cents))", "pass"))

    prefix = f"  {time}.0  the timer Till.due on a: was event Told(cents=1), would be "
    assert prefix + "event Told(cents=7)" in shop.report(doubled, shop.old, capsys, json=False)
    assert prefix + "nothing" in shop.report(silent, shop.old, capsys, json=False)


@pytest.mark.long
def test_without_the_old_sources_only_failures_are_listed_with_a_note(
    shop: Shop, capsys: Capture
) -> None:
    """The log has the commands, but not their answers."""
    shop.write(4)
    strict = shop.sources(
        "new",
        SHOP.replace(
            "        self.cents +=",
            "        if command.cents > 2: raise Rejected('dear')\n        self.cents +=",
        ),
    )

    output = shop.report(strict, None, capsys, json=False)

    assert "this code refuses or fails 2 commands:" in output
    assert "Buy(cents=3) to a: would be REJECTED: dear" in output
    assert "not their answers" in output and "--old-sources" in output


@pytest.mark.long
def test_a_snapshot_covers_what_is_before_it(shop: Shop, capsys: Capture) -> None:
    shop.write(4)
    shop.log.snapshot(4)
    doubled = shop.sources("new", SHOP.replace("RATE = 1", "RATE = 2"))

    # The snapshot of this log names no build; the next term does.
    assert shop.report(doubled, shop.old, capsys, json=False) == ""
    shop.write(1)
    assert "Of entries 8 to 8" in shop.report(doubled, shop.old, capsys, json=False)


@pytest.mark.long
def test_entries_of_a_third_build_are_counted_and_not_compared(shop: Shop, capsys: Capture) -> None:
    shop.write(1)
    shop.write(2, "middle")
    doubled = shop.sources("new", SHOP.replace("RATE = 1", "RATE = 2"))

    output = shop.report(doubled, shop.old, capsys, json=False)

    assert "2 later entries, also from other builds, are not compared." in output


@pytest.mark.long
def test_a_log_that_has_the_sources_of_its_builds_needs_no_list(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    """The replica replays such entries with the stored sources."""
    first = write_sources(tmp_path / "first", upgraded_shop.FIRST)
    second = write_sources(tmp_path / "second", upgraded_shop.SECOND)
    log, _ = write_log(tmp_path / "data", first, second)
    log.close()
    monkeypatch.chdir(second)

    report_differences(log.directory, upgraded_shop.NAME, log.app, None, json=False)

    assert capsys.readouterr().err == ""


def test_nothing_is_reported_for_this_builds_entries_or_a_missing_directory(
    shop: Shop, tmp_path: Path, capsys: Capture
) -> None:
    shop.write(2)
    assert shop.report(shop.old, None, capsys, json=False) == ""
    report_differences(tmp_path / "nowhere", NAME, shop.app, None, json=False)
    assert not (tmp_path / "nowhere").exists()


@pytest.mark.long
def test_sources_that_did_not_write_the_tail_are_refused(shop: Shop, capsys: Capture) -> None:
    shop.write(2)
    doubled = shop.sources("new", SHOP.replace("RATE = 1", "RATE = 2"))

    with pytest.raises(OperatorError, match="holds build new of the app, and entries 2 to 4 were"):
        shop.report(doubled, doubled, capsys, json=False)
    with pytest.raises(OperatorError, match="is not a directory"):
        shop.report(doubled, doubled / "no", capsys, json=False)


@pytest.mark.long
def test_run_lists_the_differences_before_it_is_ready(shop: Shop, tmp_path: Path) -> None:
    shop.write(3)
    shop.log.close()
    doubled = shop.sources("new", SHOP.replace("RATE = 1", "RATE = 2"))
    run = [sys.executable, "-P", "-m", "leftfold.tools", "run", NAME, "--port", "0"]
    run += ["--dir", str(shop.log.directory), "--accept-build", "--old-sources", str(shop.old)]
    output = tmp_path / "output"
    with output.open("wb") as file:
        running = subprocess.Popen(run, cwd=doubled, stdout=file, stderr=file)
    try:
        wait_until(lambda: "Ready on" in output.read_text() or running.poll(), "it is ready")
        running.terminate()
        assert running.wait(DEADLINE_S) == 0, output.read_text()
    finally:
        running.kill()
        running.wait()

    printed = output.read_text()
    listed, accepted_, ready = (
        printed.index(part)
        for part in ("answers 3 commands differently", "as accepted", "Ready on")
    )
    assert listed < accepted_ < ready
    assert shm_leftovers(shop.log.directory) == []
