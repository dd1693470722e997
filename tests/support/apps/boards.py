"""Boards whose queries answer with as many bytes as a test asks for."""

from leftfold import Actor, App, command, query

CARD_BYTES = 1_000


def cards(count: int) -> list[str]:
    return [f"{number:0{CARD_BYTES}}" for number in range(count)]


class Board(Actor[str], allow="anyone"):
    size: int = 0

    @command(web=True)
    def resize(self, size: int) -> None:
        self.size = size

    @query(web=True)
    def show(self) -> list[str]:
        return cards(self.size)

    @query(web=True)
    def first(self, count: int) -> list[str]:
        return cards(count)


app = App(actors=[Board])


def caller(token: str) -> str:
    return token
