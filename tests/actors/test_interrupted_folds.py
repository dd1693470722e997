"""A Folded goes on after Ctrl-C or a strict violation, as if that entry had never begun."""

import gc
import sys
from datetime import timedelta
from itertools import count

import pytest

from leftfold import Actor, App, Folded, command, event, timer
from leftfold.actors.protocol.rules import code_of_a_log
from leftfold.testing import Scenario, StrictViolation

pytestmark = pytest.mark.filterwarnings("ignore::leftfold.testing.AppWarning")


class Keyboard:
    """Interrupts the handlers while it is pressed."""

    is_pressed = False

    def __enter__(self):
        Keyboard.is_pressed = True

    def __exit__(self, kind, *_):
        Keyboard.is_pressed = False
        assert kind is KeyboardInterrupt
        return True


def poll():
    if Keyboard.is_pressed:
        raise KeyboardInterrupt


@event
class Added:
    number: int


class Tally(Actor[str]):
    numbers: list[int] = []  # noqa: RUF012

    @command
    def add(self) -> int:
        self.numbers.append(self.context.rng.randrange(1 << 30))
        self.context.emit(Added(self.numbers[-1]))
        poll()
        return len(self.numbers)

    @command
    def bypass(self) -> None:
        self.context.emit(Added(0))
        list.append(self.numbers, "wrong")

    @command
    def wind(self, is_slow: bool) -> None:
        self.context.set_timer(Tally.ring(is_slow), after=timedelta(seconds=1))

    @timer
    def ring(self, is_slow: bool) -> None:
        self.numbers.append(0)
        self.context.emit(Added(0))
        if is_slow:
            poll()


with code_of_a_log():  # New code could not read the keyboard.
    app = App(actors=[Tally])


def history(fold):
    return fold.log, fold.events, fold.machine.state_digest()


def twins(**options):
    folds = Folded(app, **options), Folded(app, **options)
    for fold in folds:
        fold.at(Tally, "a", caller="ann").add()
        fold.at(Tally, "a", caller="bob").add()
    return folds


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize("key", ["a", "new"])
def test_an_interrupted_command_leaves_no_trace(strict, key):
    fold, twin = twins(strict=strict)
    with Keyboard():
        fold.at(Tally, key, caller="ann").add()
    assert history(fold) == history(twin)

    assert fold.at(Tally, key, caller="ann").add() == twin.at(Tally, key, caller="ann").add()
    assert history(fold) == history(twin)
    fold.check_replay()


def test_it_keeps_what_the_test_has_assigned():
    fold, _ = twins()
    fold.actor(Tally, "a").numbers = [1, 2, 3, 4]
    with Keyboard():
        fold.at(Tally, "a").add()

    assert fold.at(Tally, "a").add() == 5


def test_a_violation_leaves_no_trace():
    fold, twin = twins()
    with pytest.raises(StrictViolation):
        fold.at(Tally, "a").bypass()

    assert fold.at(Tally, "a").add() == twin.at(Tally, "a").add()
    assert history(fold) == history(twin)


@pytest.mark.parametrize("is_given", [False, True])
def test_each_timer_of_an_interrupted_entry_fires_once(is_given):
    fold = Scenario(app)
    if is_given:
        fold.given("a", Tally([7]))
    fold.at(Tally, "a").wind(False)
    fold.at(Tally, "a").wind(True)
    with Keyboard():
        fold.advance(seconds=2)
    fold.advance(seconds=1)

    assert fold.actor(Tally, "a").numbers == [7] * is_given + [0, 0]
    assert len(fold.events) == 2


def test_a_log_that_cannot_be_replayed_is_reported():
    fold, _ = twins()
    fold.actor(Tally, "a").numbers = []
    fold.at(Tally, "a").add()
    with pytest.raises(StrictViolation):
        fold.at(Tally, "a").bypass()

    with pytest.raises(RuntimeError, match="create a new Folded"):
        fold.at(Tally, "a").add()


@pytest.mark.long
def test_an_interrupt_may_come_at_any_call(monkeypatch):
    # Python would swallow an interrupt in a finalizer or a collector's callback, which other tests
    # leave behind. So neither Python nor a strict Folded may collect garbage.
    monkeypatch.setattr(gc, "collect", lambda *_: 0)

    def interrupt(frame, event, _):
        if event == "call" and next(calls) == last:
            raise KeyboardInterrupt

    for last in count():
        fold, calls, outer = twins()[0], count(), sys.gettrace()
        try:
            gc.disable()
            sys.settrace(interrupt)
            fold.at(Tally, "a", caller="ann").add()
        except KeyboardInterrupt:
            pass
        finally:
            sys.settrace(outer)
            gc.enable()
        if next(calls) <= last:
            break
        assert fold.at(Tally, "a", caller="ann").add() == len(fold.events), last
        fold.check_replay(every=100)
    assert last > 20
