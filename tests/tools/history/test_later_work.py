"""`upgrade --check` and `diff` compare the effects and timers that commands start and cancel."""

import pytest
from processes.command import NO_BYTECODE, leftfold
from samples.upgraded_shop import NAME, record_of, write_sources
from samples.written_log import WrittenLog

from leftfold import Actor, App, Effect, command, effect, timer
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.load_app import load_app
from leftfold.testing import Folded
from leftfold.tools.history.later_work import LaterWork
from leftfold.tools.history.outputs import output_text

SOURCE = """
from datetime import timedelta
from leftfold import Actor, App, Effect, command, effect, timer

@effect
class Charge(Effect[str]):
    cents: int

class Order(Actor[str]):
    cents: int = 0

    @command
    def pay(self, cents: int) -> None:
        self.cents = cents
        self.context.start(Charge(cents))
        self.context.set_timer(Order.remind(), after=timedelta(seconds=1))

    @timer
    def remind(self) -> None:
        self.context.schedule(Order.renew(), every=timedelta(days=1))

    @timer
    def renew(self) -> None: ...

app = App(actors=[Order])
"""


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return write_payments(tmp_path_factory.mktemp("later-work"), ["a"])


def write_payments(path, keys):
    sources = write_sources(path / "sources", SOURCE)
    (path / "later_work_app.py").write_text(SOURCE)  # Other tests import their own NAME.
    app = load_app("later_work_app:app", path)
    (pay,) = (cls for cls in app.messages.values() if cls.__name__ == "Order.pay")
    log = WrittenLog(path / "data", app, NAME)
    log.append(EntryKind.TERM_START, [record_of(sources)])
    log.commands(log.open_session())
    log.commands(*(log.command(key, pay(5)) for key in keys))
    log.append(EntryKind.TIME)
    log.close()
    return log.directory


def check(directory, tmp_path, old, new):
    assert old in SOURCE
    sources = write_sources(tmp_path / "new", SOURCE.replace(old, new))
    return leftfold(
        "upgrade", "--check", NAME, "--dir", directory, cwd=sources, variables=NO_BYTECODE
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("old", "new", "position", "was", "would_be"),
    [
        ("Charge(cents)", "Charge(cents * 100)", "3.0", "Charge(cents=5)", "Charge(cents=500)"),
        (
            "Charge(cents)",
            "Charge(cents), key='a'",
            "3.0",
            "(cents=5) within",
            "(cents=5) with key",
        ),
        ("seconds=1", "seconds=0.5", "3.0", "Order.remind() after 1 s", "remind() after 0.5 s"),
        ("days=1", "days=2", "4.0", "repeating (86400 s", "repeating (172800 s"),
    ],
)
def test_a_change_that_only_shows_later_is_a_difference(
    directory, tmp_path, old, new, position, was, would_be
):
    result = check(directory, tmp_path, old, new)

    assert result.returncode == 1, result.stdout + result.stderr
    *_, difference, state, method, verdict, way_back = result.stdout.splitlines()
    before, after = difference.split("would be")
    assert before.split()[0] == position and was in before and would_be in after
    assert state == "It leaves every actor in the same state."
    assert method.startswith("This compares two replays")
    assert way_back == "This release can be rolled back."
    assert verdict.startswith("If you intend these differences, go ahead")


@pytest.mark.long
def test_the_same_effects_and_timers_pass(directory, tmp_path):
    assert check(directory, tmp_path, "Charge(cents)", "Charge(self.cents)").returncode == 0


@pytest.mark.long
def test_the_active_build_is_named_although_the_new_one_cannot_load_the_state(directory, tmp_path):
    result = check(directory, tmp_path, "    cents: int = 0", "    cents: str = ''")

    assert "would refuse this build" in result.stdout
    first_error = next(line for line in result.stdout.splitlines() if line.startswith("error: "))
    assert result.stdout.count(first_error.removeprefix("error: ")) == 1
    assert "unknown" not in result.stdout and "go ahead" not in result.stdout


@pytest.mark.long
def test_diff_finds_the_first_effect_or_timer_that_differs(directory, tmp_path):
    sources = write_sources(tmp_path / "new", SOURCE.replace("days=1", "days=2"))
    result = leftfold("diff", directory, "--path-b", sources, cwd=tmp_path, variables=NO_BYTECODE)

    assert result.returncode == 3, result.stdout + result.stderr
    assert "The outputs first differ at 4.0" in result.stdout
    assert "  A  timer Order.renew() after 86400 s" in result.stdout
    assert "  B  timer Order.renew() after 172800 s" in result.stdout


@effect
class Call(Effect[None]):
    number: int


class Alarm(Actor[str]):
    timers: dict[int, int] = {}  # noqa: RUF012
    calls: dict[int, str] = {}  # noqa: RUF012

    @command
    def run(self, script: str) -> None:
        for verb, digits in map(str.split, script.split(",")):
            context, number = self.context, int(digits)
            if verb == "set":
                self.timers[number] = context.set_timer(Alarm.ring(number), after_ns=number * 10**9)
            elif verb == "cancel":
                context.cancel_timer(self.timers[number])
            elif verb == "start":
                self.calls[number] = context.start(Call(number))
            else:
                context.cancel_effect(self.calls[number])

    @timer
    def ring(self, number: int) -> None: ...


def later_work_of(script):
    fold = Folded(App(actors=[Alarm]))
    fold.at(Alarm, "a").run("set 1, set 2, start 1, start 2, start 3, stop 3")
    later_work = LaterWork(fold.machine)
    fold.at(Alarm, "a").run(script)
    return [output_text(line) for lines in later_work.take().values() for line in lines]


def test_what_a_command_starts_and_cancels_at_once_is_not_left_running():
    assert later_work_of("set 4, cancel 4") == []
    assert later_work_of("start 4, stop 4")[-1].endswith("cancelled")


def test_only_the_outcome_of_cancelling_counts():
    expected = later_work_of("set 4, cancel 1, cancel 2, stop 1")

    assert len(expected) == 4
    assert later_work_of("stop 1, stop 3, cancel 2, cancel 1, cancel 1, set 4") == expected


def test_a_cancellation_says_which_timer_or_effect_it_ends():
    ring, call = later_work_of("cancel 2, stop 1")

    assert ring.startswith("timer Alarm.ring(number=2) after ") and ring.endswith(" s, cancelled")
    assert call.startswith("effect Call(number=1) within ")


@pytest.mark.long
def test_diff_names_a_later_timer_of_an_entry_in_which_one_side_has_no_outputs(tmp_path):
    directory, sides = write_payments(tmp_path, ["a", "b"]), []
    for side, key in (("a", "nobody"), ("b", "b")):
        source = SOURCE.replace("self.context.sch", f"if self.key == {key!r}: self.context.sch")
        sides += f"--path-{side}", write_sources(tmp_path / side, source)
    result = leftfold("diff", directory, *sides, cwd=tmp_path, variables=NO_BYTECODE)

    assert "The outputs first differ at 4.1" in result.stdout
    assert "  B  timer Order.renew()" in result.stdout
