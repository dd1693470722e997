"""An app that uses whatever platforms implement differently: floats, wide integers, sets, random
numbers, and tables and indexes that are large enough for mapped memory.

    python -m surveying   # prints the digests of one history
"""

import math
from datetime import timedelta

from leftfold import Actor, App, Folded, Rejected, Table, command, index, query, timer


class Point(Actor[int]):
    height: int = index(0, ordered=True)

    @command
    def place(self, height: int) -> None:
        self.height = height


class Survey(Actor[str]):
    names: set[str] = set()  # noqa: RUF012
    readings: list[float] = []  # noqa: RUF012
    cells: Table[int, int] = Table()

    @command
    def measure(self, name: str, angle: float) -> str:
        noise = self.context.rng.random()
        self.names.add(name)
        self.readings.append(math.sin(angle) * math.exp(noise) + angle**noise)
        self.context.set_timer(Survey.forget(name), after=timedelta(seconds=5))
        wide = sum([2**31, 2**40, 2**62, len(name), noise])
        return f"{sum(self.readings)!r} {wide!r} {list(self.names)}"

    @timer
    def forget(self, name: str) -> None:
        self.names.discard(name)

    @command
    def extend(self, first: int, count: int, keeps: bool) -> None:
        for number in range(first, first + count):
            self.cells[number << 20] = -(number << 33)
            Point.at(number).place(number * 2654435761 % 2**41 - 2**40)
        if not keeps:
            raise Rejected("only a trial")

    @query
    def lowest(self) -> list[int]:
        return [point.key for point in Point.find(order_by="height", limit=5)]


app = App(actors=[Point, Survey])

if __name__ == "__main__":
    folded = Folded(app, strict=False)
    survey = folded.at(Survey, "höhe")
    for step in range(100):
        survey.measure(f"ñ{step * 7 % 13}", step * 1.7)
        folded.advance(seconds=1)
        try:
            survey.extend(step * 900, 900, step % 10 != 3)
        except Rejected:
            pass
    print(survey.lowest(), folded.machine.digest, folded.machine.state_digest().hex())
