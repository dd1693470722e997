"""Guest books, each owned by its first signer."""

import attrs

from leftfold import App, Command, Context, Rejected, actor, handler, message, on_timer, query


@message(id=1)
class Names:
    names: list[str | None]


@message(id=2)
class Sign(Command[None]):
    forward: str = ""


@message(id=3)
class NamesOf(Command[Names]):
    pass


@message(id=4)
class Later:
    pass


@actor(id=1, key=str, allow="anyone")
class Book:
    names: list[str | None] = attrs.field(factory=list)

    @handler
    def sign(self, command: Sign, context: Context) -> None:
        if self.names and self.names[0] != context.caller:
            raise Rejected(f"this is the book of {self.names[0]}")
        self.names.append(context.caller)
        context.set_timer(Later(), after_ns=1_000_000_000)
        if command.forward:
            context.send(command.forward, Sign())

    @on_timer
    def later(self, timer: Later, context: Context) -> None:
        self.names.append(context.caller)

    @query
    def names_of(self, query: NamesOf, context: Context) -> Names:
        return Names([context.caller, *self.names])


app = App(actors=[Book], web=[Sign, NamesOf])


def who(token: str) -> str | None:
    """The name in a test token."""
    return token.removeprefix("I am ") if token.startswith("I am ") else None
