"""A page, which speaks the protocol of runtime/web/wire/browser_protocol.py and tells the judge all that
it receives. Like the script, it reconnects, resends its requests and resumes its subscriptions.

Unlike the script, it confirms no reply, may claim to be another user, and may not wait for Welcome.
"""

import json
from itertools import count
from math import inf

import msgspec
from attrs import evolve

from leftfold.actors.protocol.slot_layout import COMMAND, EVENT, HEADER, REPLY, SlotType, Status
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.messages.replies import UNAVAILABLE
from leftfold.runtime.web.wire import browser_protocol as protocol

from .judge import MISSING, REFUSED, Subscription, require
from .wire import WebSocket

FRAME_KINDS = {
    "command": SlotType.COMMAND,
    "query": SlotType.QUERY,
    "live": protocol.LIVE,
    "will": protocol.WILL,
    "presence": protocol.PRESENT,
    "absence": protocol.ABSENT,
}
OUTCOMES = {
    Status.FORBIDDEN: REFUSED,
    Status.UNKNOWN_MESSAGE: REFUSED,
    protocol.TOO_MANY_REQUESTS: REFUSED,
    Status.NO_SUCH_ACTOR: MISSING,
}
RETRY_S = 0.05
TRANSIT_S = 0.005
"""More than a message takes between a client and the web server."""


def split(data):
    """Yield the kind and the bytes of each frame."""
    while data:
        size, kind, _ = HEADER.unpack_from(data)
        yield kind, data[:size]
        data = data[size:]


class Page:
    def __init__(self, stage, visitor, session):
        self.stage = stage
        self.judge = stage.judge
        self.visitor = visitor
        self.session = session
        self.addresses = {}
        """The sessions that replies have named, as keys."""
        self.commands = {}
        """By number, as are the next three."""
        self.unanswered = {}
        self.queries = {}
        self.subscriptions = {}
        self.is_closed = False
        self.is_deaf = False
        """While set, all that arrives is lost."""
        self.may_be_dropped = False
        """Whether it has given the web server a reason to close this connection."""
        self.is_welcome = False
        self.claimed_caller = stage.rng.choice((b"", b"ann"))
        self._is_eager = stage.rng.random() < 0.3
        self._numbers = count(1)
        self._retry = None
        self._socket = None
        self._cluster = None
        self._connected_s = inf
        self.connect()

    def __repr__(self):
        return f"page {self.session.hex()[-4:]} of {self.login}"

    # The connection

    def connect(self):
        """Drop any connection, and open one with the visitor's current login."""
        self.close()
        if self._cluster is None and self._connected_s < self.judge.restored_s:
            self._miss_restore()
        logins = self.stage.logins
        self.login = self.visitor.login
        self.is_closed = self.is_deaf = self.may_be_dropped = self._has_begun = False
        self._connected_s = self.judge.now_s
        headers = logins.headers(self.visitor)
        self._socket = WebSocket(self.stage.site, self.visitor.peer, headers, self._receive)
        token = logins.token(self.login)
        self.send_text("hello", version=protocol.VERSION, session=self.session.hex(), token=token)
        if self._is_eager and self._cluster is None:
            self._begin()

    def close(self):
        if self._socket is not None:
            self._socket.close()
        self._socket = None
        self.is_closed = True
        self.is_welcome = False

    def renew(self, login):
        self.send_text("token", token=self.stage.logins.token(login, is_fresh=True))

    def _reconnect(self):
        if self._socket is None and not self.is_closed:
            self.connect()

    def _dropped(self, refusal):
        is_logged_out = not self.login.is_valid(self.judge.now_s)
        has_reason = is_logged_out or self.may_be_dropped or self.judge.is_disrupted
        require(has_reason, "a connection was closed without a reason", (refusal, self))
        self.judge.seen["page logged out"] += is_logged_out
        self.close()
        if refusal.get("login"):
            require(is_logged_out, "a valid login was refused", self)
        else:
            self.is_closed = False
            self.stage.cluster.loop.call_later(RETRY_S, self._reconnect)

    def _check_login(self):
        end_s = self.login.connections_end_s(self.stage.logins.check_s) + TRANSIT_S
        is_valid = self.login.may_be_accepted(self._connected_s) and self.judge.now_s <= end_s
        require(is_valid, "a connection has outlived its login", self)

    def awaited(self):
        """Yield what the web server still owes it."""
        if self.is_closed:
            return
        if not self.is_welcome:
            yield "Welcome", self
            return
        self._check_login()
        yield from self.unanswered.values()
        for query in self.queries.values():
            if query.kind == "query" or query.outcome != self.judge.current_answer(query):
                yield query
        for subscription in self.subscriptions.values():
            yield from self.judge.awaited_by(subscription)

    # Sending

    def send(self, message):
        if self._socket is not None:
            self._socket.send(message)

    def send_text(self, type, **fields):
        self.send(json.dumps({"type": type, **fields}))

    def request(self, kind, room, method, **fields):
        request = self.judge.request(kind, self.login, room, method, **fields)
        self._submit(request)
        return request

    def end_presence(self, presence):
        self._submit(evolve(presence, kind="absence", outcome=None))

    def _submit(self, request):
        if request.text:
            number = len(self.commands) + 1
            self.commands[number] = self.unanswered[number] = request
        else:
            number = next(self._numbers)
            self.queries[number] = request
        if self._has_begun:
            self._send_request(number, request)

    def repeat_commands(self):
        """Send all commands again, as if their replies had been lost."""
        self.unanswered = dict(self.commands)
        self._resend()

    def subscribe(self, room, *, has_history):
        number = next(self._numbers)
        subscription = Subscription(self.login.caller, room, has_history, self.judge.now_s)
        self.subscriptions[number] = subscription
        if self._has_begun:
            self._send_subscription(number, subscription)
        return subscription

    def _begin(self):
        self._has_begun = True
        self.send_text("page", id=self.session.hex())
        for number, subscription in self.subscriptions.items():
            self._send_subscription(number, subscription)
        for number, query in self.queries.items():
            if query.kind != "query":
                query.sent_s, query.outcome = self.judge.now_s, None
                self._send_request(number, query)
        self._resend()

    def _resend(self):
        if not self._has_begun:
            return
        self.send(frames.open_session(self.session, self.claimed_caller))
        for number, request in (*self.unanswered.items(), *self.queries.items()):
            if request.kind not in ("live", "access"):
                self._send_request(number, request)

    def _send_request(self, number, request):
        room, ids = request.room, self.stage.ids
        if request.kind == "access":
            id, key = ids[room.cls, request.method], room.key.encode().hex()
            guarded = {"message": 0, "event": id} if request.method == "Said" else {"message": id}
            self.send_text("access", number=number, actor=ids[room.cls], key=key, **guarded)
        else:
            self.send(request_frame(ids, self.session, number, request))

    def _send_subscription(self, number, subscription):
        room, ids = subscription.room, self.stage.ids
        subscription.send(self.judge.now_s)
        self.send_text(
            "subscribe",
            number=number,
            actor=ids[room.cls],
            message=ids[room.cls, "Said"],
            key=room.key and room.key.encode().hex(),
            after=subscription.position,
            last=1_000 if subscription.has_history else 0,
        )

    # Receiving

    def _receive(self, message):
        if self.is_deaf:
            return
        if message is None:
            self._dropped({})
        elif isinstance(message, str):
            self._take_text(json.loads(message))
        else:
            self._check_login()
            for kind, frame in split(message):
                self._take_frame(kind, frame)

    def _take_text(self, message):
        match message["type"]:
            case "refused":
                self._dropped(message)
            case "welcome":
                self._take_welcome(message)
            case "failed":
                self.judge.subscribed(self.subscriptions.pop(message["number"]), is_accepted=False)
            case "subscribed":
                subscription = self.subscriptions[message["number"]]
                subscription.position = message["after"]
                self.judge.subscribed(subscription, is_accepted=True)
                if message["gap"] or subscription.has_history:  # `last` reports no gap.
                    self.judge.told_of_gap(subscription)

    def _take_welcome(self, welcome):
        self._check_login()
        require(welcome["caller"] == self.login.caller, "a page got another's name", self)
        self.is_welcome = True
        if self._cluster not in (None, welcome["cluster"]):
            self._follow_restore()
            return
        self._cluster = welcome["cluster"]
        if self._has_begun:
            self._resend()
        else:
            self._begin()

    def _follow_restore(self):
        self._cluster = None
        self.session = self.stage.new_session()
        self.commands, self.unanswered = {}, {}
        self._start_subscriptions_over()
        self.connect()

    def _miss_restore(self):
        """No Welcome has named the former cluster, so all its requests are new to the restored one."""
        for request in self.unanswered.values():
            request.addressed_s = self.judge.now_s
        self._start_subscriptions_over()  # One that did not wait for Welcome may have a position.

    def _start_subscriptions_over(self):
        for number, former in self.subscriptions.items():
            fresh = Subscription(former.caller, former.room, former.has_history, self.judge.now_s)
            self.subscriptions[number] = fresh

    def _take_frame(self, kind, frame):
        if kind == protocol.EVENTS:
            *_, number, _ = protocol.EVENTS_HEAD.unpack_from(frame)
            subscription = self.subscriptions[number]
            for _, event in split(frame[protocol.EVENTS_HEAD.size :]):
                _, _, _, *subscription.position, _, key_bytes, _, _ = EVENT.unpack_from(event)
                # This fails if an audience follows the body.
                fields = msgspec.msgpack.decode(event[EVENT.size + key_bytes :])
                self.judge.received(subscription, fields["text"])
        elif kind == SlotType.REFUSED:
            self._resend_later()
        elif kind in (SlotType.REPLY, SlotType.ANSWER, protocol.LIVE):
            self._take_reply(kind, frame)

    def _resend_later(self):
        if self._retry is not None:
            self._retry.cancel()
        self._retry = self.stage.cluster.loop.call_later(RETRY_S, self._resend)

    def _take_reply(self, kind, frame):
        _, _, _, address, number, _, _, status, _ = REPLY.unpack_from(frame)
        if any(address):
            self.addresses[address] = None
        if kind == SlotType.REPLY and number == 0:
            require(status != Status.SESSION_EXPIRED, "another caller has taken a session", self)
        waiting = self.unanswered if kind == SlotType.REPLY else self.queries
        if (request := waiting.get(number)) is None:
            return
        if status in (Status.OUT_OF_ORDER, Status.SESSION_EXPIRED):
            self._resend_later()  # An earlier frame was lost while there was no leader.
            return
        if kind != protocol.LIVE:
            del waiting[number]
        if request.kind == "absence":
            return  # What counts is whether the presence's command runs.
        body = frame[REPLY.size :]
        request.is_over_limit = status == protocol.TOO_MANY_REQUESTS
        if status == UNAVAILABLE:
            self.judge.undecided(request)
        elif status:
            require(status in OUTCOMES, f"a request failed with {status} {body}", request)
            self.judge.answered(request, OUTCOMES[status])
        elif request.kind in ("command", "query", "live"):
            self.judge.answered(request, msgspec.msgpack.decode(body)["value"])
        else:
            self.judge.answered(request, "")


def request_frame(ids, session, number, request):
    id = ids[request.room.cls, request.method]
    key, body = request.room.key.encode(), msgspec.msgpack.encode(request.fields)
    unanswered = number if request.text else 0
    size = COMMAND.size + len(key) + len(body)
    head = size, FRAME_KINDS[request.kind], id, session, number, unanswered, len(key), 0
    return COMMAND.pack(*head) + key + body
