"""Plain actors that change their indexed fields at random, call and delete each other, and fail at
random points.

A command carries the seed for everything it does. A lookup that differs from a scan is recorded in
`DIFFERENCES`, and so is anything that a failed call leaves behind.
"""

from datetime import timedelta
from random import Random

from leftfold import Actor, App, Rejected, command, event, index, query, timer

TILES = range(12)
CHOICES = {
    "height": [-(2**65), *range(-2, 6)],
    "color": [None, "", "red", "rosé"],
    "spot": [None] * 20 + [*range(20)],
}
DIFFERENCES = []


@event
class Laid:
    seed: int


class Tile(Actor[int]):
    height: int = index(0, ordered=True)
    color: str | None = index(None)
    spot: int | None = index(None, unique=True)
    marks: set[int] = set()  # noqa: RUF012

    @command
    def lay(self, seed: int, depth: int = 0) -> list[int]:
        """Returns the keys that its lookups found."""
        rng, found = Random(seed), []
        for _ in range(rng.randrange(8)):
            choice = rng.random()
            if choice < 0.5:
                change(rng.choice([self, Tile.at(rng.choice(TILES))]), rng)
            elif choice < 0.65:
                found += look_up(rng)
            elif choice < 0.82 and depth < 3:
                found += call_tile(rng, depth + 1)
            elif choice < 0.87:
                Tile.at(rng.choice(TILES)).context.delete()
                break  # It may have been this tile.
            elif choice < 0.9:
                self.context.emit(Laid(seed))
            elif choice < 0.92:
                self.context.set_timer(Tile.settle(seed + 1), after=timedelta(minutes=1))
            elif choice < 0.99:
                raise rng.choice((Rejected, KeyError))("on purpose")
            else:
                self.marks.add("a wrong value")
        return found

    @timer
    def settle(self, seed: int) -> None:
        self.lay(seed)


@query
def survey(seed: int) -> list[int]:
    """Looks up, and writes in between. The writes are rolled back."""
    rng = Random(seed)
    found = look_up(rng)
    for tile in Tile.find(limit=2):
        change(tile, rng)
    return found + look_up(rng)


def change(tile, rng):
    name = rng.choice([*CHOICES])
    setattr(tile, name, rng.choice(CHOICES[name]))
    tile.marks ^= {rng.randrange(6)}


def look_up(rng):
    """Compare a lookup in each index with a scan, and return the keys found."""
    scan = sorted(Tile.all(), key=lambda tile: tile.key)
    color, spot, lowest = rng.choice(CHOICES["color"]), rng.randrange(20), rng.randrange(-3, 6)
    high = [tile for tile in scan if tile.height >= lowest]
    pairs = (
        (Tile.find(color=color), [tile for tile in scan if tile.color == color]),
        (Tile.find(spot=spot), [tile for tile in scan if tile.spot == spot]),
        (
            Tile.find(height__gte=lowest, order_by="height"),
            sorted(high, key=lambda tile: tile.height),
        ),
    )
    found, expected = ([[tile.key for tile in pair[side]] for pair in pairs] for side in (0, 1))
    if found != expected:
        DIFFERENCES.append(f"the indexes give {found}, and a scan {expected}")
    return [key for keys in found for key in keys]


def call_tile(rng, depth):
    """Call a tile, and usually catch its failure."""
    tile, catches = Tile.at(rng.choice(TILES)), rng.random() < 0.8
    before = floor()
    try:
        return tile.lay(rng.getrandbits(32), depth)
    except (Rejected, KeyError):
        if not catches:
            raise
    if floor() != before:
        DIFFERENCES.append(f"a failed call changed {before} to {floor()}")
    return look_up(rng)


def floor():
    return [(tile.key, tile.height, tile.color, tile.spot, {*tile.marks}) for tile in Tile.all()]


app = App(actors=[Tile], name="tiles")
