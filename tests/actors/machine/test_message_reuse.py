"""The machine reuses messages and fetches from tables ahead; no handler can tell."""

from attrs import Factory
from domain_logs import entries, fold

from leftfold import App, Command, Context, Table, actor, handler, message, state


@message(id=2)
class Noted:
    number: int


@message(id=1)
class Note(Command[Noted]):
    number: int


@message(id=3)
class Churn(Command[None]):
    key: int


@state
class Part:
    items: Table[int, str] = Table()


@actor(id=1, key=str)
class Keeper:
    notes: list[Note] = Factory(list)
    replies: list[Noted] = Factory(list)
    part: Part = Part()
    found: int = 0

    @handler
    def note(self, command: Note, context: Context) -> Noted:
        reply = Noted(command.number)
        if command.number % 3 == 0:
            self.notes.append(command)
        if command.number % 4 == 0:
            self.replies.append(reply)
        return reply

    @handler
    def churn(self, command: Churn, context: Context) -> None:
        if command.key == 0:
            self.part.items.extend(range(20_000), ["value"] * 20_000)
        elif command.key % 7 == 0:
            self.part = Part(self.part.items.copy())
        self.found += self.part.items.pop(command.key, "") == "value"


APP = App(actors=[Keeper])


def keeper_after(commands):
    machine, _ = fold(APP, entries(APP, ((0, "a", command) for command in commands), 50))
    return machine.instance(Keeper, "a")


def test_a_message_that_an_actor_keeps_stays_as_it_was():
    keeper = keeper_after(map(Note, range(100)))
    assert [one.number for one in keeper.notes] == [*range(0, 100, 3)]
    assert [one.number for one in keeper.replies] == [*range(0, 100, 4)]


def test_a_table_may_be_freed_while_its_records_are_being_fetched():
    assert keeper_after(map(Churn, range(200))).found == 200


def test_a_replaced_init_is_called(monkeypatch):
    monkeypatch.setattr(Noted, "__init__", lambda self, number: setattr(self, "number", -number))
    assert Noted(4).number == -4
