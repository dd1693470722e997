"""An online world: each tick of a region moves its players, and tells everyone where they are."""

import math
from dataclasses import dataclass

from leftfold import Actor, App, command, event, index

STRIDE = 0.25


@dataclass(frozen=True, slots=True)
class Point:
    x: float
    y: float


@event
class Positions:
    players: dict[str, Point]


class Player(Actor[str]):
    region: str = index("")
    place: Point = Point(0.0, 0.0)
    destination: Point = Point(0.0, 0.0)

    @command
    def travel(self, region: str, x: float, y: float) -> None:
        self.region, self.destination = region, Point(x, y)

    def advance(self) -> Point:
        east, north = self.destination.x - self.place.x, self.destination.y - self.place.y
        stride, heading = min(STRIDE, math.hypot(east, north)), math.atan2(north, east)
        self.place = Point(
            self.place.x + stride * math.cos(heading), self.place.y + stride * math.sin(heading)
        )
        return self.place


class Region(Actor[str]):
    @command
    def tick(self) -> None:
        players = Player.find(region=self.key)
        self.context.emit(Positions({player.key: player.advance() for player in players}))


app = App(actors=[Player, Region])
