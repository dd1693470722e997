"""A session that has expired is replaced, and no command runs twice or overtakes another (I9).

The session is tested without sockets.
"""

import struct

import pytest

from leftfold.actors.ledger import Deposit
from leftfold.actors.protocol.slot_layout import SlotType, Status
from leftfold.runtime.client.batch import Batch
from leftfold.runtime.client.errors import DiskFull, SessionExpired, TooManySessions
from leftfold.runtime.client.refusals import DISK_FULL, NOT_READY
from leftfold.runtime.client.request import Request
from leftfold.runtime.client.session import Session
from leftfold.runtime.client.session_renewal import QUIET_S, Idleness, LogReplaced
from leftfold.runtime.client.session_resume import PROBE
from leftfold.runtime.protocol import client_frames as frames

WELCOME = frames.Welcome(1, bytes(16), 65536, 4, 1)
COMMAND, QUERY, OPEN, CLOSE = SlotType.COMMAND, SlotType.QUERY, SlotType.OPEN, SlotType.CLOSE


def answer(session, request, status=Status.OK, index=9):
    body = bytes(8) if request == 0 else b""
    session.receive(frames.Reply(0, session.id, request, index, 0, status, body))


def sent(session):
    """The type and the number of each frame that the session sends now."""
    found, data = [], session.outgoing()
    while data:
        length, kind, _, _, request = struct.unpack_from("<IHH16sQ", data)
        found.append((kind, request))
        data = data[length:]
    return found


def submit(session, *, is_query=False):
    request = Request(7, b"k", b"", is_query=is_query)
    session.submit(request)
    return request


def error_of(request):
    with pytest.raises(Exception) as raised:
        request.outcome()
    return raised.type


def reconnect(session):
    session.disconnected()
    session.connected(WELCOME)


def refuse_open(session, error):
    if error is DiskFull:
        session.receive(frames.Refused(DISK_FULL, OPEN, session.id, 0, ""))
    else:
        answer(session, 0, Status.TOO_MANY_SESSIONS)


def new_stream(session):
    return Batch(session, lambda *_: Request(7, b"k", b""), Request.outcome, None, {})


def add_to(stream):
    (request,) = stream.add([("bank", Deposit("alice", 1))], 1)
    return request


def expire_in_doubt(session):
    """The commands that wait are sent twice, and then the session is gone."""
    sent(session)
    reconnect(session)
    sent(session)
    answer(session, session.answered + 1, Status.SESSION_EXPIRED)


@pytest.fixture
def session():
    """It is open, and has had one command answered."""
    session = Session()
    session.connected(WELCOME)
    answer(session, 0)
    submit(session)
    sent(session)
    answer(session, 1)
    return session


def test_commands_that_were_sent_once_go_into_a_new_session_in_order(session):
    old, requests = session.id, [submit(session), submit(session)]
    sent(session)
    answer(session, 2, Status.SESSION_EXPIRED)
    session.receive(frames.Reply(0, old, 3, 9, 1, Status.SESSION_EXPIRED, b""))

    assert session.id != old and sent(session) == [(OPEN, 0)]
    answer(session, 0)
    assert sent(session) == [(COMMAND, 1), (COMMAND, 2)]
    assert [(each.number, each.settled) for each in requests] == [(1, False), (2, False)]


def test_a_command_that_may_have_run_fails_with_all_behind_it(session):
    requests = [submit(session)]
    sent(session)
    reconnect(session)
    requests += [submit(session) for _ in range(5)]  # The last two wait for room.
    query = submit(session, is_query=True)
    sent(session)
    answer(session, 2, Status.SESSION_EXPIRED)

    assert [error_of(request) for request in requests] == [SessionExpired] * 6
    assert not query.settled and sent(session) == []
    submit(session)
    assert sent(session) == [(OPEN, 0)]
    answer(session, 0)
    assert sent(session) == [(COMMAND, 1)]


def test_an_idle_stream_goes_on_after_another_callers_command_in_doubt(session):
    stream = new_stream(session)
    add_to(stream)
    sent(session)
    answer(session, 2)
    other = submit(session)
    expire_in_doubt(session)
    later = add_to(stream)

    assert error_of(other) is SessionExpired and not later.settled
    assert sent(session) == [(OPEN, 0)]
    answer(session, 0)
    assert sent(session) == [(COMMAND, 1)]


@pytest.mark.parametrize("is_behind_another", [False, True])
@pytest.mark.parametrize("is_outcome_taken", [False, True])
def test_a_stream_that_has_lost_a_command_sends_no_more(
    session, is_behind_another, is_outcome_taken
):
    stream = new_stream(session)
    if is_behind_another:
        submit(session)
    add_to(stream)
    expire_in_doubt(session)
    if is_outcome_taken:
        stream.take()

    assert [error_of(add_to(stream)) for _ in range(2)] == [SessionExpired] * 2
    assert sent(session) == []


def test_a_command_waits_for_the_probe_but_a_query_does_not(session):
    old = session.id
    session.doubt()
    command = submit(session)
    submit(session, is_query=True)
    assert sent(session) == [(COMMAND, PROBE), (QUERY, 1)] and not command.number

    answer(session, PROBE, Status.OUT_OF_ORDER)
    assert sent(session) == [(COMMAND, 2)] and session.id == old


def test_a_dead_connection_puts_no_command_in_doubt_after_a_quiet_period(session):
    session.doubt()
    command = submit(session)
    sent(session)
    assert session.is_waiting
    reconnect(session)
    assert sent(session) == [(COMMAND, PROBE)]
    answer(session, PROBE, Status.SESSION_EXPIRED)
    assert sent(session) == [(OPEN, 0)]
    reconnect(session)
    assert sent(session) == [(OPEN, 0)]
    answer(session, 0)

    assert sent(session) == [(COMMAND, 1)] and not command.settled


def test_last_nights_unknown_command_does_not_fail_the_mornings_first(session):
    evening = submit(session)
    sent(session)
    session.pin(evening.number, evening)
    session.doubt()
    morning = submit(session)
    sent(session)
    answer(session, PROBE, Status.SESSION_EXPIRED)

    assert error_of(evening) is SessionExpired and not morning.settled
    assert session.gaps == 0


@pytest.mark.parametrize("error", [DiskFull, TooManySessions])
def test_a_renewal_that_finds_no_room_fails_only_the_waiting_commands(session, error):
    command = submit(session)
    sent(session)
    answer(session, 2, Status.SESSION_EXPIRED)
    sent(session)
    known_id = session.id
    refuse_open(session, error)

    assert error_of(command) is error
    assert session.id != known_id  # Number 1 of that session must not name another command.
    sent(session)
    submit(session, is_query=True)
    assert sent(session) == [(QUERY, 1)]
    submit(session)
    assert sent(session) == [(OPEN, 0)]
    answer(session, 0)
    assert sent(session) == [(COMMAND, 1)]


@pytest.mark.parametrize("error", [DiskFull, TooManySessions])
def test_a_client_that_finds_no_room_keeps_asking_with_one_id(error):
    """Each id takes a route in the gateway. A full disk refuses the CLOSE that would free it, and
    otherwise CLOSE would cut off the answer to a long poll."""
    session = Session()
    session.connected(WELCOME)
    for _ in range(5):
        command = submit(session)
        assert sent(session) == [(OPEN, 0)]
        refuse_open(session, error)
        assert error_of(command) is error and session.id == session.first_id


def test_a_client_outlasts_a_first_open_that_finds_no_room():
    session = Session()
    command = submit(session)
    session.connected(WELCOME)
    sent(session)
    answer(session, 0, Status.TOO_MANY_SESSIONS)
    assert error_of(command) is TooManySessions and session.open_failure

    submit(session)
    assert sent(session) == [(OPEN, 0)]
    answer(session, 0)
    assert sent(session) == [(COMMAND, 1)] and session.open_failure is None


def test_a_new_client_can_read_while_the_disk_is_full():
    session = Session()
    command = submit(session)
    submit(session, is_query=True)
    session.connected(WELCOME)
    sent(session)
    session.receive(frames.Refused(DISK_FULL, OPEN, session.id, 0, ""))

    assert session.opened and error_of(command) is DiskFull
    assert sent(session) == [(QUERY, 1)]
    submit(session)
    assert sent(session) == [(OPEN, 0)]
    answer(session, 0)
    assert sent(session) == [(COMMAND, 1)]


def test_a_refused_probe_is_repeated(session):
    session.doubt()
    submit(session)
    sent(session)
    session.receive(frames.Refused(NOT_READY, COMMAND, session.id, PROBE, ""))
    session.retry()

    assert sent(session) == [(COMMAND, PROBE)]


def test_a_probe_that_finds_the_disk_full_fails_the_commands_unsent(session):
    """In a session that may be gone, a command would be in doubt if the connection broke."""
    session.doubt()
    command = submit(session)
    sent(session)
    session.receive(frames.Refused(DISK_FULL, COMMAND, session.id, PROBE, ""))

    assert error_of(command) is DiskFull
    submit(session, is_query=True)
    assert sent(session) == [(QUERY, 1)]
    submit(session)
    assert sent(session) == [(COMMAND, PROBE)]


def test_a_refusal_for_the_old_session_is_ignored(session):
    old = session.id
    submit(session)
    sent(session)
    answer(session, 2, Status.SESSION_EXPIRED)
    answer(session, 0)
    sent(session)
    session.receive(frames.Refused(NOT_READY, COMMAND, old, 1, ""))

    assert not session.held


def test_old_ids_are_closed_so_that_the_gateway_frees_their_routes(session):
    closed = 0
    for _ in range(10):
        session.doubt()
        answer(session, PROBE, Status.SESSION_EXPIRED)
        closed += sent(session).count((CLOSE, 0))
        answer(session, 0)

    assert closed == 8  # All but the one that subscriptions use, and the latest.


def test_a_log_that_has_gone_backwards_gets_no_new_session(session):
    submit(session)
    sent(session)
    with pytest.raises(LogReplaced):
        answer(session, 2, Status.SESSION_EXPIRED, index=3)


def test_starting_over_closes_the_session_and_opens_the_next_for_a_command(session):
    old = session.id
    session.disconnected()
    session.start_over(close=True)
    session.connected(WELCOME)

    assert old not in (session.id, session.subscriptions.session)
    assert session.outgoing() == frames.close_session(old)
    submit(session)
    assert sent(session) == [(OPEN, 0)]
    answer(session, 0)
    assert sent(session) == [(COMMAND, 1)]


def test_starting_over_notices_a_log_that_has_gone_backwards(session):
    session.disconnected()
    session.start_over(close=True)
    session.connected(WELCOME)
    submit(session)
    sent(session)
    with pytest.raises(LogReplaced):
        answer(session, 0, index=3)


def test_an_interrupt_while_the_session_opens_repeats_the_open(monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    session = Session()
    session.connected(WELCOME)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(Session, "_start_serving", interrupt)
        answer(session, 0)
    reconnect(session)

    assert sent(session) == [(OPEN, 0)]
    answer(session, 0)
    assert session.opened


def test_only_answers_end_a_quiet_period():
    idleness = Idleness(0.0, 0.0)

    def needs_probe(now_s, progress):
        is_needed = idleness.needs_probe(now_s, now_s, progress)
        idleness.note_check(now_s, now_s)
        return is_needed

    assert not any(needs_probe(now_s, now_s) for now_s in range(10, 1000, 10))
    assert needs_probe(1000 + QUIET_S, 1000)
    assert needs_probe(1001 + QUIET_S, 1000)
    assert not needs_probe(1002 + QUIET_S, 1001)


def test_even_a_short_suspension_calls_for_a_probe():
    idleness = Idleness(1000.0, 5.0)
    assert idleness.needs_probe(1010.0, 7.0, progress=1)
    assert idleness.needs_probe(1010.5, 7.5, progress=1)  # As after an interrupt.
    idleness.note_check(1010.5, 7.5)
    assert not idleness.needs_probe(1020.0, 17.0, progress=2)
