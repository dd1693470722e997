"""An actor that holds any number of records, for the benchmark `breadth`."""

from dataclasses import dataclass

from leftfold import Actor, App, command


@dataclass
class Line:
    name: str
    cents: int


class Holder(Actor[str]):
    lines: dict[int, Line] = {}

    @command
    def add(self, count: int) -> None:
        for _ in range(count):
            self.lines[len(self.lines)] = Line("a line", len(self.lines))


app = App(actors=[Holder])
