"""Rooms with public and private events, a guard, a rejection and a bug."""

from leftfold import Actor, App, Rejected, UsualAudience, command, event, query


@event
class Said:
    text: str


class Room(Actor[str]):
    lines: int = 0

    @command(allow="users")
    def say(self, text: str, to: list[str] | None = None) -> int:
        if not text:
            raise Rejected("say something")
        assert text != "bug"
        self.context.emit(Said(text), to=UsualAudience if to is None else to)
        self.lines += 1
        return self.lines

    @query
    def length(self) -> int:
        return self.lines


@command
def announce(text: str) -> int:
    return Room.at("hall").say(text)


app = App(actors=[Room])
