"""Frames that the script would never send. The web server may answer them or hang up, but they must
neither run as another user nor bring back anything of one."""

import json
import re
from hashlib import blake2b

from leftfold.actors.protocol.slot_layout import HEADER
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.wire import browser_protocol as protocol

from .judge import require
from .model import GUEST, may_affect_session
from .pages import Page, request_frame
from .stage import ROOMS
from .wire import WebSocket

STRANGER = "eve"
"""A user whom no rule lists."""
WAIT_S = 0.01


class Forger:
    """A connection that sends whatever it is given."""

    def __init__(self, stage, caller, session):
        self._stage = stage
        self._received = b""
        visitor = stage.logins.visitor(caller)
        self.login = visitor.login
        self.socket = WebSocket(stage.site, visitor.peer, stage.logins.headers(visitor), self._take)
        token = stage.logins.token(self.login)
        self.send_text("hello", version=protocol.VERSION, session=session.hex(), token=token)

    def _take(self, message):
        if isinstance(message, bytes):
            self._received += message

    def send_text(self, type, **fields):
        self.socket.send(json.dumps({"type": type, **fields}))

    def command(self, session, number):
        """The judge finds out from the ledger as whom it has run."""
        stage = self._stage
        kind = stage.rng.choice(("command", "command", "will"))
        request = stage.judge.request(kind, self.login, stage.rng.choice(ROOMS), "say")
        return request_frame(stage.ids, session, number, request)

    def finish(self):
        self._stage.cluster.run(self._stage.logins.check_s + WAIT_S)
        self.socket.close()
        self._stage.cluster.run(WAIT_S)
        for text in re.findall(rb"text-\d+;", self._received):
            request = self._stage.judge.commands[text.decode()]
            is_own = request.login is not None and request.login.caller == self.login.caller
            require(is_own, "a forged frame got another's data", request)


def reuse_session(stage, page):
    """Continue a page's session under other logins, by each id that the page has seen."""
    for session in dict.fromkeys((page.session, *page.addresses)):
        for caller in (GUEST, STRANGER):
            if not may_affect_session(caller, page.login.caller):
                _continue_session(stage, page, caller, session)


def _continue_session(stage, page, caller, session):
    rng = stage.rng
    stage.note(f"{caller!r} uses the session {session.hex()} of {page}")
    if rng.random() < 0.5:
        forger = Forger(stage, caller, session)
    else:
        own = stage.new_session()
        forger = Forger(stage, caller, own)
        forger.socket.send(frames.open_session(own) + forger.command(own, 1))
        forger.send_text("session", id=session.hex())
    if rng.random() < 0.5:
        forger.socket.send(frames.open_session(session, page.login.caller.encode()))
    numbers = range(1, len(page.commands) + 2)
    forger.socket.send(b"".join(forger.command(session, number) for number in numbers))
    if rng.random() < 0.3:
        forger.socket.send(frames.close_session(session))
    forger.finish()


def anticipate_session(stage, visitor):
    """As a guest, open or close the session of a user's next page, just before that page opens it.
    The judge finds out whether the page is served as its user."""
    rng, session, caller = stage.rng, stage.new_session(), visitor.login.caller
    if may_affect_session(GUEST, caller):
        return
    address = blake2b(session + caller.encode(), digest_size=16).digest()
    stage.note(f"a guest uses the session {address.hex()} before {caller!r}")
    forger = Forger(stage, GUEST, address)
    forger.socket.send(rng.choice((frames.open_session, frames.close_session))(address))
    stage.cluster.run(rng.uniform(0, WAIT_S))
    page = Page(stage, visitor, session)
    stage.pages.append(page)
    page.request("command", rng.choice(ROOMS), "say")
    stage.settle()
    forger.finish()


def occupy_key(stage, call):
    """Use the session that a user's next idempotency key stood for before cluster version 6."""
    name = f"{call.key}\0{call.visitor.login.caller}"
    session = blake2b(name.encode(), digest_size=16).digest()
    forger = Forger(stage, GUEST, session)
    forger.socket.send(frames.open_session(session) + forger.command(session, 1))
    forger.finish()


def forge_frames(stage, page):
    """Send what only a web server may send to a replica."""
    rng, session = stage.rng, stage.new_session()
    forger = Forger(stage, rng.choice((GUEST, STRANGER)), session)
    foreign = rng.choice([page.session, *page.addresses])
    choices = [
        frames.subscribe(session, 1, frames.BEFORE_ALL, all_private=True),
        frames.subscribe(session, 1, frames.BEFORE_ALL, caller=b"ann"),
        forger.command(foreign, len(page.commands) + 1),
        frames.close_session(foreign),
        frames.detach(foreign),
    ]
    for room in ROOMS:
        if not stage.judge.world.may_call(forger.login, room, "read"):
            id, key = stage.ids[room.cls, "read"], room.key.encode()
            query = frames.query(id, session, 1, key, b"\x80", caller=key)
            choices += query, HEADER.pack(len(query), protocol.LIVE, id) + query[HEADER.size :]
    forger.socket.send(frames.open_session(session, b"ann") + forger.command(session, 1))
    forger.socket.send(rng.choice(choices))
    forger.finish()
