"""Actors whose keys are tuples."""

from leftfold import Actor, App, command


class Shelf(Actor[tuple[str, int]]):
    books: int = 0

    @command
    def fill(self, books: int) -> None:
        self.books = books

    @command
    def remove(self) -> None:
        self.context.delete()


app = App(actors=[Shelf])
