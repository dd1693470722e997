"""Bugs that generated apps have found, each as the smallest app that shows it."""

from math import isnan, nan

from leftfold import Actor, App, Effect, Folded, GaveUp, command, effect, event, on_result, state


@state
class Blank:
    nothing: None = None


@event
class Cleared:
    nothing: None


@effect
class Measure(Effect[float]):
    guess: float


class Probe(Actor[str]):
    nothing: None = None
    blank: Blank = Blank()
    reading: float = 0.0

    @command
    def clear(self, nothing: None) -> Blank:
        self.nothing = nothing
        self.context.emit(Cleared(nothing))
        return self.blank

    @command
    def measure(self, guess: float) -> None:
        self.context.start(Measure(guess))

    @on_result
    def measured(self, measure: Measure, result: float | GaveUp) -> None:
        self.reading = result


app = App(actors=[Probe])


def test_none_is_an_annotation():
    fold = Folded(app)
    assert fold.at(Probe, "a").clear(None) == Blank()
    assert [event.message for event in fold.events] == [Cleared(None)]
    fold.check_replay()


def test_an_effect_that_holds_nan_can_be_finished():
    fold = Folded(app)
    fold.at(Probe, "a").measure(nan)
    fold.finish(fold.effects[0], nan)
    assert isnan(fold.actor(Probe, "a").reading) and not fold.effects
