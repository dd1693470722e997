"""A session's table of transitions is sound, and an interrupt at any line leaves it usable."""

import sys
from itertools import count
from pathlib import Path

import pytest

from leftfold import Actor, App, command
from leftfold.actors.limits import Limits
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import HEADER, EntryKind
from leftfold.runtime import client
from leftfold.runtime.client.errors import NotApplied
from leftfold.runtime.client.request import Request
from leftfold.runtime.client.session import Session
from leftfold.runtime.client.session_resume import Resumption
from leftfold.runtime.client.session_states import AWAITS_OPEN, TRANSITIONS, State, Trigger
from leftfold.runtime.protocol import client_frames as frames

WINDOW = 3
WELCOME = frames.Welcome(1, bytes(16), 65536, WINDOW, 1)
FOLDER = str(Path(client.__file__).parent)


def reachable(*states, without=None):
    found = list(states)
    for state in found:
        found += {new for by, new in TRANSITIONS[state].items() if by is not without} - {*found}
    return set(found)


def test_every_state_is_reached_and_leads_to_an_open_session_unless_it_is_final():
    assert reachable(State.NEW, State.FINDING) == set(State)
    stuck = {state for state in State if State.OPEN not in reachable(state)}
    assert stuck == {State.FAILED, State.ENDED}


def test_an_id_that_has_carried_commands_is_never_opened_again():
    assert reachable(State.RESUMING, State.OPEN, without=Trigger.REPLACED).isdisjoint(AWAITS_OPEN)


class Tally(Actor[str]):
    total: int = 0

    @command
    def add(self) -> int:
        self.total += 1
        return self.total


app = App(actors=[Tally])


class Cluster:
    """A machine that answers each frame at once."""

    def __init__(self):
        self.machine = Machine(app, Limits(session_window=WINDOW), 0)
        self.machine.apply_entry(1, 0, EntryKind.TERM_START, BuildRecord("", NEWEST).encode())
        (self.add_id,) = self.machine.app.commands

    def submit(self, session, key):
        request = Request(self.add_id, key, b"\x80")
        session.submit(request)
        return request

    def total(self, key):
        actors = next(iter(self.machine.state.actors.values()), {})
        return actors[key].total if key in actors else 0

    def serve(self, session):
        session.disconnected()
        session.connected(WELCOME)
        while data := session.outgoing():
            while data:
                length, index = HEADER.unpack_from(data)[0], self.machine.state.index + 1
                slot, data = data[:length] + bytes(-length % 8), data[length:]
                reply = self.machine.apply_entry(index, 0, EntryKind.COMMANDS, slot)
                session.receive(frames.decode(reply[: HEADER.unpack_from(reply)[0]]))


def is_interrupted(line, action, *arguments):
    """Raise KeyboardInterrupt when the client reaches its nth line, if it gets that far."""
    lines = count(1)

    def trace(frame, kind, _):
        if not frame.f_code.co_filename.startswith(FOLDER):
            return None
        if kind == "line" and next(lines) == line:
            raise KeyboardInterrupt
        return trace

    sys.settrace(trace)
    try:
        action(*arguments)
    except KeyboardInterrupt:
        return True
    finally:
        sys.settrace(None)
    return False


@pytest.mark.later_cases_long
@pytest.mark.parametrize("case", ["new", "resumed", "quiet", "expired", "quiet and expired"])
def test_an_interrupt_at_any_line_leaves_a_usable_session(case):
    cluster = Cluster()
    for line in count(1):
        session, key = Session(), b"%d" % line
        if case != "new":
            for _ in range(2):
                cluster.submit(session, b"before " + key)
            cluster.serve(session)
        if case == "resumed":
            session = Session(session.id, resumption=Resumption())
        if "quiet" in case:
            session.doubt()
        if "expired" in case:
            cluster.machine.state.sessions.close(session.id)
        requests = [cluster.submit(session, key) for _ in range(2)]
        if not is_interrupted(line, cluster.serve, session):
            break
        requests.append(cluster.submit(session, key))  # A client submits before it repairs.
        cluster.serve(session)
        requests.append(cluster.submit(session, key))
        cluster.serve(session)

        assert session.state is State.OPEN and all(each.settled for each in requests), line
        totals = [each.reply.body[-1] for each in requests if each.reply]
        assert totals == list(range(1, cluster.total(key) + 1)), line
        # A command that was sent twice to a session that is gone fails, with those behind it.
        assert len(totals) in ((1, 4) if case == "expired" else (4,)), line
        if case == "resumed":
            assert [session.resumption.outcome(number).body[-1] for number in (1, 2)] == [1, 2]
            with pytest.raises(NotApplied):
                session.resumption.outcome(2 + WINDOW)
    assert line > 100
