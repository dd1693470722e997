"""Posts of a plain method, from an actor of the same class."""

from leftfold import Actor, App, Folded, Rejected, Returned, command, returned
from leftfold.actors import ledger
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine.requests.system import inner_command
from leftfold.actors.message import message_version
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.system_requests import SYSTEM, ImportMessage
from leftfold.actors.testing import carry


class Account(Actor[str]):
    refunds: list[int] = []  # noqa: RUF012

    @command
    def credit(self, cents: int) -> None:
        raise Rejected("closed")

    @command
    def wire(self, cents: int) -> None:
        self.context.post("west", "bob", Account.credit(cents))

    @command
    def close(self) -> None:
        self.context.delete()

    @returned(credit)
    def refund(self, command: object, returned: Returned) -> None:
        self.refunds.append(command.cents)


app = App(actors=[Account])


def test_a_returned_post_for_a_deleted_actor_stays_parked():
    east = Folded(app)
    ann = east.at(Account, "ann")
    ann.wire(1)
    ann.close()
    carry({"east": east, "west": Folded(app)})
    east.machine = Machine.restore(app, None, east.machine.seed, east.machine.snapshot())
    ann.wire(2)
    [id] = east.machine.state.timers.parked
    east.machine.state.timers.unpark(id)
    east.advance()

    assert len(east.machine.state.timers.parked) == 1
    assert east.actor(Account, "ann").refunds == []


def test_an_older_cluster_returns_a_post_that_it_does_not_know():
    east, west = Folded(app), Folded(ledger.app, rules=5)
    east.at(Account, "ann").wire(1)
    carry({"east": east, "west": west})

    assert east.actor(Account, "ann").refunds == [1]


def test_tools_find_the_method_within_an_imported_post():
    east = Folded(app)
    east.at(Account, "ann").wire(1)
    body = encode_body(ImportMessage("east", "", "1", 0, post=east.posts[0], sender="east"))
    inner = inner_command(SYSTEM, message_version(ImportMessage), body, east.machine.state.ids)

    assert east.app.decode(inner.message_id, inner.body) == Account.credit(1)
