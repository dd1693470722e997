"""The version before cents.py, which has the bug."""

from leftfold import App, Command, Context, actor, handler, message


@message(id=1)
class Save(Command[None]):
    euros: int


@actor(id=1, key=str)
class Jar:
    euros: int = 0
    payments: list[int] = []  # noqa: RUF012

    @handler
    def save(self, command: Save, context: Context) -> None:
        self.euros += command.euros
        self.payments.append(command.euros)


app = App(actors=[Jar])
