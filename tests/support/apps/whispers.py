"""An app with public and private events, and a caller function for it."""

import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from leftfold import (
    App,
    Command,
    Context,
    Rejected,
    UsualAudience,
    actor,
    audience,
    event,
    handler,
    message,
    query,
)


@event(id=1, needs_key=False)
class Said:
    text: str


@message(id=2)
class Say(Command[None]):
    text: str
    to: list[str] | None = None


@message(id=3)
class Note(Command[None]):
    text: str


@message(id=4)
class Count:
    said: int
    asker: str = ""


@message(id=5)
class CountOf(Command[Count]):
    pass


@message(id=6)
class Leave(Command[None]):
    pass


@message(id=7)
class Crash(Command[None]):
    pass


@message(id=8)
class Time:
    ns: int


@message(id=9)
class TimeOf(Command[Time]):
    pass


@message(id=10)
class Sum(Command[Count]):
    numbers: list[int]


@message(id=11)
class Total(Command[Count]):
    others: list[str]


@actor(id=1, key=str, emits=(Said,), allow="anyone")
class Room:
    said: int = 0

    @handler
    def say(self, command: Say, context: Context) -> None:
        self.said += 1
        context.emit(Said(command.text), to=UsualAudience if command.to is None else command.to)

    @query
    def count(self, query: CountOf, context: Context) -> Count:
        return Count(self.said, context.caller or "")

    @handler
    def leave(self, command: Leave, context: Context) -> None:
        context.emit(Said(f"{context.caller} left"))

    @handler
    def crash(self, command: Crash, context: Context) -> None:
        raise KeyError("the database's password")

    @query
    def time(self, query: TimeOf, context: Context) -> Time:
        return Time(context.time_ns)

    @query
    def total(self, query: Total, context: Context) -> Count:
        said = self.said
        for room in query.others:
            with suppress(Rejected):
                said += context.query(room, CountOf()).said
        return Count(said)

    @query
    def sum(self, query: Sum, context: Context) -> Count:
        if not query.numbers:
            raise Rejected("nothing to add")
        return Count(sum(query.numbers))


@actor(id=2, key=str, emits=(Said,), allow="anyone")
class Diary:
    @audience
    def owner(self, context: Context) -> list[str]:
        return [str(context.key)]

    @handler
    def note(self, command: Note, context: Context) -> None:
        context.emit(Said(command.text))


app = App(
    actors=[Room, Diary], name="whispers", web=[Say, Note, CountOf, Said, Leave, Crash, TimeOf, Sum]
)


async def named(token: str) -> str:
    """A caller function that needs no thread: a token is a name."""
    return token


def who(token: str, request: Any) -> Any:
    """A token is a name; "NAME until TIME" expires; "NAME while FILE" is valid while that file
    exists. Without a token, the name comes from the `user` cookie."""
    match (token or request.cookies.get("user", "")).split(" "):
        case [name, "until", seconds]:
            return name, float(seconds)
        case [name, "while", file]:
            return name if Path(file).exists() else None
        case [name, "after", file]:
            while not Path(file).exists():
                time.sleep(0.01)
            return name
        case [name, "hangs", file]:
            Path(file).touch()
            threading.Event().wait()
        case [name, "reading", file]:
            return Path(file).read_text() and name
        case words:
            return words[0]
