"""The application of test_mixed_web.py, and its caller function."""

from leftfold import Actor, App, Guest, command, query


class Logbook(Actor[str], allow="anyone"):
    lines: list[tuple[str, int]] = []  # noqa: RUF012

    @command(web=True)
    def write(self, number: int) -> None:
        self.lines.append((self.context.caller or "", number))

    @query
    def read(self) -> list[tuple[str, int]]:
        return self.lines


app = App(actors=[Logbook], name="logbook")


def who(token: str) -> str | Guest:
    return token or Guest()
