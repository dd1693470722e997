"""How a warning reaches an app's author."""

import inspect
import re
import warnings
from itertools import count
from pathlib import Path

import pytest

from leftfold import Actor, App, Folded, command, query
from leftfold.actors.checks.notices.app_warnings import WARNINGS_MAX, Listener, warn
from leftfold.runtime.logic.failure_reports import FailureReports
from leftfold.testing import AppWarning, SimulationFailed, simulate


class Lamp(Actor[str]):
    presses: int = 0

    @command
    def press(self) -> int:
        self.presses += 1
        warn("W000", f"It was pressed {self.presses} times", "Press less")
        return self.presses

    @query
    def look(self) -> None:
        warn("W000", "It was looked at", "Look away", at=Lamp)


app = App(actors=[Lamp])
CLASS_LINE = inspect.getsourcelines(Lamp)[1]


def test_folded_names_the_line_and_the_remedy_and_still_replies():
    with pytest.warns(AppWarning, match=r"^W000 It was pressed 1 times\. Press less\.") as caught:
        assert Folded(app).at(Lamp, "a").press() == 1

    assert [(each.filename, each.lineno) for each in caught] == [(__file__, CLASS_LINE + 6)]


def test_as_an_error_it_leaves_the_log_whole():
    fold = Folded(app)
    with pytest.raises(AppWarning, match="pressed"):
        fold.at(Lamp, "a").press()
    with pytest.raises(AppWarning, match="looked at") as raised:
        fold.at(Lamp, "a").look()
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "W000")
        assert fold.at(Lamp, "a").press() == 2

    assert (raised.value.code, raised.value.line) == ("W000", CLASS_LINE)
    fold.check_replay()


@pytest.mark.long
def test_as_an_error_it_fails_a_simulation(tmp_path):
    with pytest.raises(SimulationFailed, match="W000"):
        simulate(app, histories=3, steps_max=5, determinism=False, directory=tmp_path)


def test_a_replica_says_each_once():
    said = []
    reports, machine = FailureReports(said.append, count(step=10**9).__next__), Folded(app).machine
    with Listener():
        for number in range(3):
            warn("W000", f"Number {number}", "Count less", at=Lamp)
            reports.poll(machine)

    assert said == [{"warning": f"W000 Number 0. Count less. ({__file__}:{CLASS_LINE})"}]


def test_a_listener_has_a_limit():
    with Listener() as listener:
        for number in range(2 * WARNINGS_MAX):
            warn("W000", "Something", "Stop", about=number)

    assert len(listener.take()) == WARNINGS_MAX


def test_the_reference_lists_every_code():
    root = Path(__file__).parents[2]
    files = [
        file for part in ("actors", "runtime", "tools") for file in (root / part).rglob("*.py")
    ]
    used = {code for file in files for code in re.findall(r'"(W\d{3})"', file.read_text())}
    page = (root / "docs/reference/warnings.md").read_text()

    assert sorted(used) == sorted(re.findall(r"^\| (W\d{3}) \|", page, re.MULTILINE))
