"""Commands and a timer that call a known function a known number of times, and lookups that scan."""

from leftfold import Actor, App, command, index, timer


def weigh() -> int:
    return sum(range(100))


def librarians(shelf) -> list[str]:
    return ["ann"]


class Book(Actor[int]):
    title: str = ""
    number: int = index(0)

    @command
    def add(self) -> None:
        self.number = self.key


class Shelf(Actor[str]):
    @command
    def fill(self) -> None:
        for key in range(300):
            Book.at(key).add()
        for times in 5, 6, 7:
            self.context.set_timer(Shelf.dust(times), after_ns=1)

    @command(allow=librarians)
    def search(self, times: int) -> None:
        for _ in range(times):
            weigh()
            Book.find(number=3)
            Book.find(title="Emma")

    @timer
    def dust(self, times: int) -> None:
        for _ in range(times):
            weigh()


app = App(actors=[Book, Shelf])
