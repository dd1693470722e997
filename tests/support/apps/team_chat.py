"""A chat whose messages are actors, with lists that an app has bounded in several ways."""

from leftfold import Actor, App, Index, Rejected, command, query, state

PAGE_MAX = 10


@state
class Line:
    number: int
    text: str


class Message(Actor[str], indexes=[Index("channel", "number")]):
    channel: str = ""
    number: int = 0
    text: str = ""

    def remove(self) -> None:
        self.context.delete()


class Author(Actor[str]):
    said: int = 0


class Channel(Actor[str], allow="users"):
    count: int = 0

    @command(web=True)
    def say(self, text: str) -> None:
        if text.startswith("rude"):
            raise Rejected("mind your language")
        self.count += 1
        self._put(self.count, text)
        Author.at(self.context.caller).said += 1

    @command(web=True)
    def toggle(self, numbers: list[int]) -> None:
        """Add the messages that are missing, and remove the others."""
        for number in numbers:
            if Message.exists(f"{self.key} {number}"):
                Message.at(f"{self.key} {number}").remove()
            else:
                self._put(number, "")

    def _put(self, number: int, text: str) -> None:
        message = Message.at(f"{self.key} {number}")
        message.channel, message.number, message.text = self.key, number, text

    def _lines(self, limit: int, after: int | None) -> list[Line]:
        older = {} if after is None else {"number__lt": after}
        found = Message.find(channel=self.key, order_by="-number", limit=limit, **older)
        return [Line(each.number, each.text) for each in found]

    @query(web=True)
    def latest(self, limit: int, after: int | None = None) -> list[Line]:
        return self._lines(limit, after)

    @query(web=True)
    def refusing(self, limit: int, after: int | None = None) -> list[Line]:
        if limit > PAGE_MAX:
            raise Rejected("too many")
        return self._lines(limit, after)

    @query(web=True)
    def cutting(self, limit: int, after: int | None = None) -> list[Line]:
        return self._lines(min(limit, 3), after)


@query(web=True, allow="users")
def said_by_all() -> int:
    return sum(author.said for author in Author.all())


class Desk(Actor[str], allow="users"):
    @command(web=True)
    def open(self) -> None: ...

    @query(web=True)
    def user(self) -> str:
        return self.context.caller


app = App(actors=[Channel, Message, Author, Desk], functions=[said_by_all])


def who(token: str) -> str | None:
    return token or None
