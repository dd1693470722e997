"""An app that writes down each timer that fires. It runs on 0.9.0, and on every later release."""

# ruff: noqa: RUF012

from datetime import datetime, timedelta
from inspect import signature

from leftfold import Actor, App, command, query, timer

BEAT, BAR = timedelta(milliseconds=20), timedelta(milliseconds=200)
LISTENERS = 5


class Listener(Actor[int]):
    bars: list[int] = []

    @command(internal=True)
    def hear(self, bar: int) -> None:
        self.bars.append(bar)


class Metronome(Actor[int]):
    started: datetime | None = None
    timers: list[int] = []
    is_running: bool = False
    beats: list[int] = []
    echoes: list[int] = []
    bars: list[int] = []
    alarms: list[int] = []

    def _number(self, period: timedelta) -> int:
        assert self.started is not None
        return round((self.context.due - self.started) / period)

    @command
    def start(self) -> None:
        self.started = self.context.now
        self.is_running = True
        for key in range(LISTENERS):
            Listener.at(key).bars = []
        self.timers.append(self.context.schedule(Metronome.beat(), every=BEAT))
        self.timers.append(self.context.schedule(Metronome.bar(), every=BAR))
        self.context.set_timer(Metronome.echo(), after=BEAT)

    @command
    def stop(self) -> None:
        self.is_running = False
        for id in self.timers:
            self.context.cancel_timer(id)

    @command
    def set_alarm(self, number: int, after: timedelta) -> None:
        self.context.set_timer(Metronome.ring(number), after=after)

    @timer
    def beat(self) -> None:
        self.beats.append(self._number(BEAT))

    @timer
    def echo(self) -> None:
        self.echoes.append(self._number(BEAT))
        if self.is_running:
            self.context.set_timer(Metronome.echo(), at=self.context.due + BEAT)

    @timer
    def bar(self) -> None:
        self.bars.append(self._number(BAR))
        self.context.for_each(Listener.hear(self.bars[-1]))

    @timer
    def ring(self, number: int) -> None:
        self.alarms.append(number)

    @query
    def record(self) -> dict[str, list[int]]:
        fired = {"beats": self.beats, "echoes": self.echoes, "bars": self.bars}
        heard = {f"listener {key}": Listener.at(key).bars for key in range(LISTENERS)}
        return fired | heard | {"alarms": self.alarms}

    @query
    def edition(self) -> str:
        return "first"


# The latest release runs this file too, and lacks the option.
OPTIONS = {"scratch": []} if "scratch" in signature(App).parameters else {}
app = App(actors=[Metronome, Listener], **OPTIONS)
