"""An app whose commands take long only in a process that has REPLAY_S in its environment."""

import os
from select import select

from leftfold import Actor, App, command

REPLAY_S = [float(os.environ.get("REPLAY_S", "0"))]


class Meter(Actor[str]):
    units: int = 0
    place: str = ""

    @command
    def add(self, units: int) -> None:
        self.units += units

    @command
    def move(self, place: str) -> None:
        self.place = place


class Crank(Actor[str]):
    @command
    def turn(self) -> None:
        select([], [], [], REPLAY_S[0])


app = App(actors=[Meter, Crank])
