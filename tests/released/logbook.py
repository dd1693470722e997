"""The application of test_mixed_web.py, and its caller function."""

from inspect import signature

from leftfold import Actor, App, Guest, command, event, query


@event(web=True, needs_key=False)
class Written:
    number: int


@event(web=True)
class Noted:
    number: int


class Diary(Actor[str], emits=[Noted], allow=lambda diary: ["ann"]):
    """The leader has to check who fetches its past events."""

    @command(internal=True)
    def note(self, number: int) -> None:
        self.context.emit(Noted(number))


class Logbook(Actor[str], emits=[Written], allow="anyone"):
    lines: list[tuple[str, int]] = []  # noqa: RUF012

    @command(web=True)
    def write(self, number: int) -> None:
        self.lines.append((self.context.caller or "", number))
        self.context.emit(Written(number))
        Diary.at(self.key).note(number)

    @query
    def read(self) -> list[tuple[str, int]]:
        return self.lines


# The latest release runs this file too, and lacks the option.
OPTIONS = {"scratch": []} if "scratch" in signature(App).parameters else {}
app = App(actors=[Logbook, Diary], name="logbook", **OPTIONS)


def who(token: str) -> str | Guest:
    return token or Guest()
