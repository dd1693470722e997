"""An app whose key and values are those that JSON finds hardest."""

from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated
from uuid import UUID

from leftfold import Actor, App, Unbounded, command, event, query, timer


@dataclass(frozen=True)
class Odd:
    cells: dict[tuple[int, int], bytes]
    ratio: Annotated[float, Unbounded]
    huge: int


@event(web=True, needs_key=False)
class Placed:
    odd: Odd


class Board(Actor[UUID], allow="anyone"):
    odd: Odd | None = None

    @command(web=True)
    def place(self, odd: Odd) -> Odd:
        self.odd = odd
        self.context.emit(Placed(odd))
        self.context.set_timer(Board.spoil(odd), after=timedelta(0))
        return odd

    @timer
    def spoil(self, odd: Odd) -> None:
        raise ValueError(odd)

    @query(web=True)
    def holds(self, cells: dict[tuple[int, int], bytes]) -> bool:
        return self.odd is not None and self.odd.cells == cells


app = App(actors=[Board], name="odd_values")
