"""Teams whose members come and go, with each kind of audience."""

from leftfold import Actor, App, Guest, command, event


@event(web=True, needs_key=False)
class Posted:
    text: str


@event(web=True, needs_key=True)
class Edited:
    text: str


class Crew(Actor[str], allow=lambda crew: crew.members):
    members: set[str] = set()  # noqa: RUF012

    @command(web=True, allow="users")
    def add(self, users: list[str]) -> None:
        self.members.update(users)

    @command(web=True)
    def remove(self, user: str) -> None:
        self.members.remove(user)
        self.context.emit(Posted("removed"), to=[user])

    @command(web=True)
    def post(self, text: str) -> None:
        self.context.emit(Posted(text))

    @command(web=True)
    def disband(self) -> None:
        self.context.delete()


class Fleet(Crew, audience="current"):
    pass


class Chart(Actor[str], allow="anyone"):
    @command(web=True)
    def edit(self, text: str) -> None:
        self.context.emit(Edited(text))
        self.context.emit(Posted(text))


def who(token: str) -> str | Guest:
    return token or Guest()


app = App(actors=[Crew, Fleet, Chart])
