"""An app for quiet subscribers and idle pages: rare events among many others, and guests."""

from leftfold import Actor, App, Guest, command, event, query


@event
class Flashed:
    pass


@event(web=True, needs_key=False)
class Sounded:
    why: str


class Lamp(Actor[str], emits=[Flashed], allow="anyone"):
    @command
    def flash(self, count: int) -> None:
        for _ in range(count):
            self.context.emit(Flashed())


class Horn(Actor[str], emits=[Sounded], allow="anyone"):
    @command(web=True)
    def sound(self, why: str) -> None:
        self.context.emit(Sounded(why))


class Logbook(Actor[str], allow="anyone"):
    lines: list[str] = []  # noqa: RUF012

    @command(web=True)
    def write(self, line: str) -> None:
        self.lines.append(line)

    @command(web=True)
    def leave(self) -> None:
        self.lines.append("left")

    @query(web=True)
    def read(self) -> list[str]:
        return self.lines


app = App(actors=[Lamp, Horn, Logbook], name="lighthouse")


def who(token: str) -> object:
    """A token is a name, and anyone without one is a guest."""
    return token or Guest()
