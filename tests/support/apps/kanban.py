"""A board for its members, with many cards and presence, next to things that have no guard."""
# ruff: noqa: RUF012

from leftfold import Actor, App, Guest, Rejected, audience, command, event, query, state


@event(web=True, needs_key=False)
class Moved:
    id: int


@state
class Card:
    id: int
    title: str
    column: str


class Board(Actor[str], allow=lambda board: board.members):
    members: list[str] = ["ann", "bob"]
    here: set[str] = set()
    cards: list[Card] = []

    @command(web=True)
    def admit(self, names: list[str]) -> None:
        self.members = names

    @command(web=True)
    def enter(self) -> None:
        self.here.add(self.context.caller)

    @command(web=True, allow="users")
    def join(self) -> None:
        self.members.append(self.context.caller)
        self.here.add(self.context.caller)

    @command(web=True, leaves=True)
    def leave(self) -> None:
        self.here.discard(self.context.caller)

    @command(web=True)
    def clear(self) -> None:
        self.here.clear()

    @command(web=True)
    def fill(self, count: int) -> None:
        self.cards = [Card(at, f"Card number {at}", "to do") for at in range(count)]

    @command(web=True)
    def add(self, id: int, at: int) -> None:
        self.cards.insert(at, Card(id, f"Card number {id}", "to do"))

    @command(web=True)
    def remove(self, at: int) -> None:
        del self.cards[at]

    @command(web=True)
    def move(self, id: int, column: str) -> None:
        """Put a card first."""
        if column == "archive":
            raise Rejected("The archive is closed.")
        card = self.cards.pop([card.id for card in self.cards].index(id))
        self.cards.insert(0, Card(id, card.title, column))
        self.context.emit(Moved(id))

    @query(web=True)
    def people(self) -> list[str]:
        return sorted(self.here)

    @query(web=True)
    def first(self, limit: int = 100_000) -> list[Card]:
        return self.cards[:limit]


class Inbox(Actor[str], allow="anyone"):
    readers: list[str] = []

    @audience
    def recipients(self) -> list[str]:
        return [self.key, *self.readers]

    @command(web=True)
    def share(self, name: str) -> None:
        self.readers.append(name)
        self.context.emit(Moved(0))


class Wall(Actor[str], allow="users"):
    posts: int = 0

    @command(web=True)
    def post(self) -> None:
        self.posts += 1
        self.context.emit(Moved(self.posts))

    @command(web=True, leaves=True)
    def leave(self) -> None:
        self.posts -= 1

    @query(web=True)
    def count(self) -> int:
        return self.posts

    @query(web=True, allow="anyone")
    def is_empty(self) -> bool:
        return not self.posts


app = App(actors=[Board, Inbox, Wall])


def who(token: str) -> str | Guest:
    return token or Guest()
