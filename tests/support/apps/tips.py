"""Plain actors for browsers."""

from leftfold import Actor, App, Rejected, audience, command, event, index, query


@event(web=True)
class Tipped:
    cents: int


class Jar(Actor[str], allow="anyone"):
    cents: int = index(0, ordered=True)

    @audience
    def owner(self) -> list[str]:
        return [self.key]

    @command(web=True)
    def tip(self, cents: int = 1) -> int:
        self.cents += cents
        self.context.emit(Tipped(cents))
        return self.cents

    @command(web=True)
    def share(self, jars: list[str]) -> None:
        for jar in jars:
            if not jar:
                raise Rejected("a jar needs a name")
            Jar.at(jar).tip()

    @command
    def empty(self) -> None:
        self.cents = 0

    @command(web=True)
    def delete(self) -> None:
        self.context.delete()

    @query(web=True)
    def total(self) -> int:
        return self.cents


@query(web=True, allow="anyone")
def fullest() -> list[tuple[str, int]]:
    return [(jar.key, jar.cents) for jar in Jar.find(order_by="-cents", limit=2)]


app = App(actors=[Jar], name="tips")
