"""The upcaster from euros.py converts the total and forgets the payments."""

from leftfold import App, Command, Context, Fields, actor, handler, invariant, message, upcast


@message(id=1, version=1)
class Save(Command[None]):
    cents: int

    @upcast(from_version=0, drops=["euros"])
    @staticmethod
    def from_euros(fields: Fields) -> Fields:
        return {"cents": 100 * fields["euros"]}


@actor(id=1, key=str, version=1)
class Jar:
    cents: int = 0
    payments: list[int] = []  # noqa: RUF012

    @upcast(from_version=0, drops=["euros"])
    @staticmethod
    def from_euros(fields: Fields) -> Fields:
        return {"cents": 100 * fields["euros"], "payments": fields["payments"]}

    @handler
    def save(self, command: Save, context: Context) -> None:
        self.cents += command.cents
        self.payments.append(command.cents)

    @invariant
    def adds_up(self) -> bool:
        return self.cents == sum(self.payments)


app = App(actors=[Jar])
