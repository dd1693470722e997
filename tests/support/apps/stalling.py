"""An app whose commands and queries can run forever, or crash their process."""

import ctypes

from leftfold import App, Command, Context, actor, handler, message, query


@message(id=1)
class Count:
    """How many commands have taken effect."""

    n: int


@message(id=2)
class Work(Command[Count]):
    """Counts, and then behaves as `how` says."""

    how: str = "well"


@message(id=3)
class Look(Command[Count]):
    """Behaves as `how` says."""

    how: str = "well"


def behave(how: str) -> None:
    while how == "loops":
        pass
    if how == "loops in C":
        sum(range(1 << 62))
    if how == "crashes":
        ctypes.string_at(0)


@actor(id=1, key=str)
class Shelf:
    """Counts its commands."""

    n: int = 0

    @handler
    def work(self, command: Work, context: Context) -> Count:
        self.n += 1
        behave(command.how)
        return Count(self.n)

    @query
    def look(self, query: Look) -> Count:
        behave(query.how)
        return Count(self.n)


app = App(actors=[Shelf], name="stalling")
