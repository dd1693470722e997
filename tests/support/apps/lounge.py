"""An app with guards, guests and presence, for the tests of logins."""

import uuid
from typing import Annotated, Any

from leftfold import Actor, App, Context, Guest, Unbounded, command, event, query


@event(web=True, needs_key=False)
class Noted:
    text: str


class Locker(Actor[str], allow="owner"):
    text: str = ""

    @command(web=True)
    def put(self, text: str) -> None:
        self.text = text
        self.context.emit(Noted(text))

    @query(web=True)
    def look(self) -> str:
        return self.text


class Lounge(Actor[str], allow="users"):
    history: list[str] = []  # noqa: RUF012

    @command(web=True)
    def enter(self) -> None:
        self.history.append(f"+{self.context.caller}")
        self.context.emit(Noted("entered"))

    @command(web=True)
    def leave(self, note: str = "") -> None:
        self.history.append(f"-{self.context.caller}{note}")

    @query(web=True, allow="anyone")
    def seen(self) -> str:
        return " ".join(self.history)


class Door(Actor[str], allow="anyone"):
    knocks: int = 0

    @command(web=True)
    def knock(self) -> int:
        self.knocks += 1
        return self.knocks


@query(web=True, allow="users")
def mine(context: Context) -> str:
    return Locker.at(context.caller).text


@query(web=True, allow="anyone")
def half(amount: float, reading: Annotated[float, Unbounded] = 0.0) -> str:
    return f"{amount / 2} {reading}"


@command(web=True, allow="anyone")
def spend(amount: float) -> None: ...


app = App(actors=[Locker, Lounge, Door], name="lounge")


def who(token: str, request: Any = None) -> object:
    """A token is a name, unless it is an error page. "guest" and "visitor" admit guests."""
    if token in ("guest", "visitor"):
        return Guest(request.headers.get("Group", ""))
    if token.isdigit():
        return uuid.UUID(int=int(token))
    return token if token.isalpha() else None
