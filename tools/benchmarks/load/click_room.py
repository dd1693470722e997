"""The app of benchmarks/clicks.py: a room counts clicks, and broadcasts each to everyone in it.

rivals/click_servers.js does the same in other systems.
"""

from leftfold.actors import App, Command, Context, actor, event, handler, message, query


@message(id=1)
class Click(Command[None]):
    """A player has clicked here."""

    x: int


@event(id=2, needs_key=False)
class Clicked:
    """A click: where it was, and its number in the room."""

    x: int
    count: int


@message(id=3)
class Count:
    """How many clicks a room has had."""

    count: int


@message(id=4)
class CountOf(Command[Count]):
    """The query of a page in benchmarks/failover.py."""


@actor(id=1, key=str, emits=(Clicked,), allow="anyone")
class Room:
    """Counts clicks."""

    count: int = 0

    @handler
    def click(self, command: Click, context: Context) -> None:
        """Count the click, and notify everyone."""
        self.count += 1
        context.emit(Clicked(command.x, self.count))

    @query
    def count_of(self, query: CountOf, context: Context) -> Count:
        """The clicks so far."""
        return Count(self.count)


def who(token: str) -> str:
    """The caller function: a token is its user's name."""
    return token


app = App(actors=[Room], name="clicks", web=[Click, Clicked, CountOf])
