"""Values that are easy to show wrongly: sets, times, durations and a rejection after a call."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from leftfold import Actor, App, Rejected, command

NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)


@dataclass
class Box:
    sizes: set[int]


class Shelf(Actor[str]):
    tags: set[str] = set()  # noqa: RUF012
    boxes: dict[str, Box] = {}  # noqa: RUF012
    due: datetime = NOON
    loan: timedelta = timedelta(0)

    @command
    def tag(self, tags: list[str]) -> None:
        self.tags.update(tags)

    @command
    def pack(self, size: int) -> None:
        self.boxes.setdefault("top", Box(set())).sizes.add(size)

    @command
    def lend(self, seconds: float) -> None:
        self.loan = timedelta(seconds=seconds)
        self.due = NOON + self.loan

    @command
    def regret(self, other: str) -> None:
        Shelf.at(other).tag(["regretted"])
        raise Rejected("never mind")


app = App(actors=[Shelf])
