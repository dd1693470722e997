"""An app whose actor, methods, function and event have all been renamed."""

from leftfold import Actor, App, command, event, query


@event(web=True, was="Noted")
class Wrote:
    text: str


class Diary(Actor[str], allow="owner", was="Notes"):
    text: str = ""

    @command(web=True, was=["note", "jot"])
    def write(self, text: str) -> None:
        self.text = text
        self.context.emit(Wrote(text))

    @query(web=True, was="latest")
    def read(self) -> str:
        return self.text

    @command(was="wipe")
    def erase(self) -> None:
        self.text = ""


@query(web=True, allow="users", was="hello")
def greeting() -> str:
    return "welcome"


def who(token: str) -> str:
    return token


app = App(actors=[Diary])
