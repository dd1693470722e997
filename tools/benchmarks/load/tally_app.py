"""The app of the benchmarks of HTTP: each user has a counter, which only that user may use."""

from leftfold import Actor, App, command, query


class Tally(Actor[str], allow="owner"):
    """One user's counter."""

    count: int = 0

    @command(web=True)
    def add(self, by: int) -> int:
        """Returns the new count."""
        self.count += by
        return self.count

    @query(web=True)
    def value(self) -> int:
        """The count."""
        return self.count


async def who(token: str) -> str:
    """The token is the user's name."""
    return token


def who_in_thread(token: str) -> str:
    """A caller function that the web server calls in a thread, since it is not async."""
    return token


app = App(actors=[Tally])
