"""An app with public and private events, and a login function that trusts every token."""

from leftfold import App, Command, Context, actor, audience, handler, message, query


@message(id=1)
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


@actor(id=1, key=str, emits=(Said,))
class Room:
    said: int = 0

    @handler
    def say(self, command: Say, context: Context) -> None:
        self.said += 1
        context.emit(Said(command.text), to=command.to)

    @query
    def count(self, query: CountOf, context: Context) -> Count:
        return Count(self.said, context.caller or "")


@actor(id=2, key=str, emits=(Said,))
class Diary:
    @audience
    def owner(self, context: Context) -> list[str]:
        return [str(context.key)]

    @handler
    def note(self, command: Note, context: Context) -> None:
        context.emit(Said(command.text))


app = App(actors=[Room, Diary], name="whispers", web=[Say, Note, CountOf, Said])
