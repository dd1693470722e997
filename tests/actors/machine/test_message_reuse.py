"""The machine reuses messages, buffers events and prefetches table records, all invisibly to
handlers."""

from contextlib import suppress

import pytest
from attrs import Factory
from samples.domain_logs import entries, fold

from leftfold import (
    Actor,
    App,
    Command,
    Context,
    Folded,
    Rejected,
    Table,
    actor,
    command,
    event,
    handler,
    message,
    state,
    timer,
)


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
    hits: int = 0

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
        self.hits += self.part.items.pop(command.key, "") == "value"


APP = App(actors=[Keeper])


def keeper_after(commands):
    machine, _ = fold(APP, entries(APP, ((0, "a", command) for command in commands), 50))
    return machine.instance(Keeper, "a")


def test_a_message_that_an_actor_keeps_is_not_reused():
    keeper = keeper_after(map(Note, range(100)))
    assert [kept.number for kept in keeper.notes] == [*range(0, 100, 3)]
    assert [kept.number for kept in keeper.replies] == [*range(0, 100, 4)]


@event
class Counted:
    number: int


class Sender(Actor[str]):
    emitted: list[Counted] = Factory(list)
    received: list[int] = Factory(list)

    @command
    def count(self, number: int) -> None:
        message, counted = Sender.receive(number), Counted(number)
        self.context.send(self.key, message)
        self.context.emit(counted)
        message.number = -1
        if number % 2:
            self.emitted.append(counted)

    @command
    def receive(self, number: int) -> None:
        self.received.append(number)


def test_sent_and_emitted_messages_are_not_changed_later():
    folded = Folded(App(actors=[Sender]), strict=False)
    for number in range(10):
        folded.at(Sender, "a").count(number)
    sender = folded.actor(Sender, "a")
    assert sender.received == [event.message.number for event in folded.events] == [*range(10)]
    assert sender.emitted == [*map(Counted, range(1, 10, 2))]


class Emitter(Actor[str]):
    @command
    def emit(self, steps: str) -> None:
        """A digit is an event, `t` a timer, `!` a rejection; the steps after `(` are a nested call."""
        outer, _, inner = steps.partition("(")
        for step in outer:
            if step == "!":
                raise Rejected("on purpose")
            if step == "t":
                self.context.set_timer(Emitter.ring(), after_ns=10**12)
            else:
                self.context.emit(Counted(int(step)))
        if inner:
            with suppress(Rejected):
                Emitter.at("other").emit(inner)
            self.context.emit(Counted(9))

    @timer
    def ring(self) -> None: ...


@pytest.mark.parametrize("strict", [False, True])
def test_buffered_events_keep_their_order_among_other_outputs_and_roll_back(strict):
    folded = Folded(App(actors=[Emitter]), strict=strict)
    emitter = folded.at(Emitter, "a")
    cases = {"12": "12", "1t2": "12", "1(2": "129", "1(2!": "19", "1(2t3!": "19", "1t(2!": "19"}
    for steps, expected in cases.items():
        with pytest.raises(Rejected):
            emitter.emit("8!")
        before = len(folded.events)
        emitter.emit(steps)
        assert "".join(str(event.message.number) for event in folded.events[before:]) == expected
    folded.check_replay()


def test_a_table_may_be_freed_while_its_records_are_being_prefetched():
    assert keeper_after(map(Churn, range(200))).hits == 200


def test_a_replaced_init_is_called(monkeypatch):
    monkeypatch.setattr(Noted, "__init__", lambda self, number: setattr(self, "number", -number))
    assert Noted(4).number == -4
