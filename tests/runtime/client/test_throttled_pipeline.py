"""What a session may give up after a recall, and what that leaves behind. No sockets."""

from leftfold import Overloaded
from leftfold.actors.ledger import Deposit
from leftfold.actors.protocol.slot_layout import SlotType, Status
from leftfold.runtime.client.batch import Batch
from leftfold.runtime.client.errors import overloaded
from leftfold.runtime.client.refusals import OVERLOADED
from leftfold.runtime.client.request import Request
from leftfold.runtime.client.session import Session
from leftfold.runtime.client.throttle import QUIET_S
from leftfold.runtime.protocol import client_frames as frames

WELCOME = frames.Welcome(1, bytes(16), 65536, 16, 1)


class Recalled:
    """A session that has just recalled two commands with one deadline, as those of a list have."""

    def __init__(self):
        self.session, self.errors = Session(), []
        self.session.connected(WELCOME)
        self.session.receive(frames.Reply(0, self.session.id, 0, 1, 0, 0, bytes(8)))
        for _ in range(2):
            command = Request(7, b"k", b"", lambda _, error: self.errors.append(type(error)))
            command.deadline_s = 1.1
            self.session.submit(command)
        self.session.outgoing()
        self.session.take_queued(frames.Queued(self.session.id, 900, 50, 900, False), 1)
        self.session.pace(1)
        assert self.session.outgoing() == frames.recall(SlotType.COMMAND, self.session.id, 1)

    def refuse(self, number):
        session = self.session
        session.receive(frames.Refused(OVERLOADED, SlotType.COMMAND, session.id, number, ""))
        session.pace(1)


def test_no_command_of_a_list_fails_while_a_later_one_may_still_run():
    client = Recalled()
    client.refuse(1)
    client.session.disconnected()
    client.session.pace(1.05)
    assert client.errors == []


def test_a_session_can_be_closed_as_soon_as_its_commands_are_given_up():
    client = Recalled()
    client.refuse(1)
    assert not client.session.is_settled
    client.refuse(2)
    assert client.errors == [Overloaded, Overloaded]
    assert client.session.is_settled


def test_a_lists_command_far_back_in_the_backlog_fails_with_the_earlier_ones():
    client = Recalled()
    *patient, last = [Request(7, b"k", b"") for _ in range(3 * WELCOME.window)]
    last.deadline_s = 1.1
    for command in (*patient, last):
        client.session.submit(command)
    client.refuse(1)
    client.refuse(2)

    assert client.errors == [Overloaded, Overloaded]
    assert last.settled and not any(command.settled for command in patient)


def test_a_lists_command_that_was_sent_after_the_recall_fails_with_the_earlier_ones():
    client = Recalled()
    session, last = client.session, Request(7, b"k", b"last")
    last.deadline_s = 1.1
    session.submit(last)
    assert b"last" in session.outgoing()
    client.refuse(1)
    client.refuse(2)
    session.receive(frames.Reply(0, session.id, 3, 2, 0, Status.OUT_OF_ORDER, b""))
    session.pace(1)

    assert client.errors == [Overloaded, Overloaded]
    assert last.settled and b"last" not in session.outgoing()


def test_a_list_submits_no_more_once_a_command_has_timed_out_in_the_backlog():
    def overdue(request):
        raise overloaded(is_query=False)

    batch = Batch(Session(), lambda *_: Request(7, b"k", b""), overdue, None, {})
    batch.deadline_s, pairs = 1.1, [("bank", Deposit("a", 1))]
    batch.add(pairs, 1)[0].time_out()
    batch.take()
    batch.add(pairs, 1)
    batch.take()

    assert [*map(type, batch.outcomes)] == [Overloaded, Overloaded]


def test_an_interrupt_as_the_throttle_ends_leaves_no_limit():
    session = Recalled().session
    session.limit = 1
    session.throttle.update(1 + QUIET_S, 0)  # The first step of `pace`.
    session.disconnected()

    assert session.room == WELCOME.window - 2
