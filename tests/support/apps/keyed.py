"""An app whose actors have integers and bytes as their keys."""

from leftfold import App, Command, Context, actor, handler, message


@message(id=1)
class Touch(Command[None]):
    """Creates a Numbered."""


@message(id=2)
class Poke(Command[None]):
    """Creates a Raw."""


@actor(id=1, key=int)
class Numbered:
    touched: int = 0

    @handler
    def touch(self, command: Touch, context: Context) -> None:
        self.touched += 1


@actor(id=2, key=bytes)
class Raw:
    poked: int = 0

    @handler
    def poke(self, command: Poke, context: Context) -> None:
        self.poked += 1


app = App(actors=[Numbered, Raw])
