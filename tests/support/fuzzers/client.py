"""A client's session: any bytes from a replica give outcomes, events or leftfold's own errors."""

from contextlib import nullcontext, suppress

from harnesses.gateway_thread import Fold, slots_of
from harnesses.socketless_connections import WELCOME, SocketlessConnections, reply

from fuzzers.sample_app import MESSAGES, Account, app, folded
from leftfold import Rejected
from leftfold.runtime._native import lib
from leftfold.runtime.client.codec import Codec, EventFilter
from leftfold.runtime.client.session import Session
from leftfold.runtime.client.session_renewal import LogReplaced
from leftfold.runtime.errors import LeftfoldError
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol.answer_parts import split

SESSION = b"s" * 16
STEP_S = 0.2
IDS = folded().machine.state.ids
CODEC = Codec(ids=IDS)
FILTER = EventFilter.of(Account, None)
ACTOR_TYPE = FILTER.take_ids(IDS)


class WaitingClient:
    """A session that has subscribed to events, and has submitted each of the sample's messages."""

    def __init__(self):
        self.decoder, self.now_s = frames.Decoder(), 0
        self.session = Session(SESSION)
        self.session.connected(frames.decode(WELCOME))
        self.requests = [
            CODEC.request(key, message, app.is_query(type(message))) for key, message in MESSAGES
        ]
        for request in self.requests:
            request.deadline_s = 3 * STEP_S
            self.session.submit(request)
        self.subscription = self.session.subscribe(ACTOR_TYPE, b"", frames.BEFORE_ALL, lambda: None)

    def exchange(self, data):
        """Receive these bytes, and return those to send."""
        for frame in self.decoder.remaining(data, self.session.take):
            if isinstance(frame, frames.Queued):
                self.session.take_queued(frame, self.now_s)
            else:
                self.session.receive(frame)
        self.now_s += STEP_S
        if self.session.throttle.is_active:
            self.session.pace(self.now_s)
        return self.session.outgoing()


def conversation():
    """Yield what the client sends and what a real gateway and machine answer, for each round."""
    gateway = SocketlessConnections()
    connection = gateway.open()
    fold = Fold(app)
    fold.start_term()
    client = WaitingClient()
    answers = b""
    while requests := client.exchange(answers):
        gateway.deliver(fold.answer(slots_of(gateway.feed(connection, requests))))
        answers = gateway.take(connection)
        yield bytes(requests), answers


def seeds():
    answers = [answers for _, answers in conversation()]
    yield b"".join(answers)
    opened = answers[0]
    yield opened + split(reply(SESSION, 1, bytes(152), lib.WIRE_ANSWER), 80)
    yield opened + frames.Roster(2, 1, 300, {1: "", 2: "127.0.0.1:1"}).encode(200)
    queued = frames.QUEUED.pack(frames.QUEUED.size, lib.WIRE_QUEUED, 0, SESSION, 60, 50, 900, 0)
    for kind in (lib.WIRE_COMMAND, lib.WIRE_QUERY):
        for reason in range(1, 9):
            header = (frames.REFUSED.size, lib.WIRE_REFUSED, kind << 8 | reason)
            yield opened + frames.REFUSED.pack(*header, SESSION, 1)
            yield opened + queued + frames.REFUSED.pack(*header, SESSION, 1)


def checker():
    return nullcontext(check)


def check(data):
    client = WaitingClient()
    with suppress(frames.ProtocolError, LogReplaced):  # A real client handles both.
        # The client sends its commands after the first frame, which opens its session.
        for piece in (b"", data[:56], data[56:99], data[99:]):
            client.exchange(piece)
    for request in client.requests:
        if request.settled:
            with suppress(LeftfoldError, Rejected):
                request.outcome()
    with suppress(LeftfoldError, Rejected):
        list(FILTER.events(client.session.subscriptions.next_events(client.subscription)))
