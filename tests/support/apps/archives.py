"""An app whose actors are archived as the manual describes it."""

from leftfold import Actor, App, command, event


@event
class Archived:
    tiles: list[bytes]


class Photo(Actor[int]):
    tiles: tuple[bytes, ...] = ()

    @command
    def store(self, size: int) -> None:
        """Small objects, whose holes only other small objects can use."""
        self.tiles = tuple(bytes([number % 251]) * 400 for number in range(size // 400))

    @command(frees=True)
    def archive(self) -> None:
        self.context.emit(Archived([*self.tiles]))
        self.context.delete()


app = App(actors=[Photo], name="archives")
