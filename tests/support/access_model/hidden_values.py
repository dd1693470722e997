"""Handlers that try to give pages more than a declared class says: records, actors and secrets under
`Any`, and subclasses of a pydantic model. Each value goes out as a reply and as an event, over HTTP and
to a page. No byte that the web server sends may hold what is hidden."""

import json
from http import HTTPStatus
from types import SimpleNamespace

from leftfold.actors.protocol.slot_layout import REPLY, SlotType
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.wire import browser_protocol as protocol

from .judge import require
from .model import MODELS, UNTYPED_VALUES, Room, may_be_sent
from .pages import request_frame, split
from .slips import log_in_anew, post
from .vault import HIDDEN, SHOWN
from .wire import HttpConnection, WebSocket

VAULT = Room("Vault", "main")


def send_values(stage):
    stage.settle()
    stage.open_vault(VAULT.key)
    page, stream = RawPage(stage), _follow(stage)
    for kind, names in ("untyped", UNTYPED_VALUES), ("model", MODELS):
        for name in stage.rng.sample(names, 2):
            for verb in "reply", "emit":
                _send(stage, page, f"{verb}_{kind}", name)
    page.close()
    stream.close()
    before, leak, _ = stage.site.output.getvalue().partition(HIDDEN)
    require(not leak, "the output holds a hidden value", before[-80:] + leak)


def _send(stage, page, method, name):
    """An event reaches both the stream and the page."""
    shown = lambda: stage.site.output.getvalue().count(SHOWN)
    expected = shown() + may_be_sent(name) * (2 if method.startswith("emit") else 1)
    if stage.rng.random() < 0.5:
        has_run = page.ask(method, name)
    else:
        has_run = post(stage, f"{'/'.join(VAULT)}/{method}", {"name": name}, {}) == HTTPStatus.OK
    require(has_run == may_be_sent(name), f"{method} got the wrong verdict", name)
    stage.cluster.run_until(lambda: shown() >= expected, f"{name} arrives from {method}")
    stage.judge.seen["value sent" if has_run else "value kept back"] += 1


def _follow(stage):
    visitor, headers = log_in_anew(stage)
    connection, parts = HttpConnection(stage.site, visitor.peer), []
    connection.send("/events/Vault/VaultSaid", headers, "", lambda _, part: parts.append(part))
    stage.cluster.run_until(lambda: parts, "the stream begins")
    return connection


class RawPage:
    """A page that tells the judge nothing. It follows the vault's events."""

    def __init__(self, stage):
        self._stage, self._session = stage, stage.new_session()
        self._texts, self._statuses = [], []
        visitor, _ = log_in_anew(stage)
        headers, token = stage.logins.headers(visitor), stage.logins.token(visitor.login)
        self._socket = WebSocket(stage.site, visitor.peer, headers, self._receive)
        hello = {"version": protocol.VERSION, "session": self._session.hex(), "token": token}
        self._exchange("hello", "welcome", **hello)
        self._socket.send(frames.open_session(self._session, b""))
        topic = {"actor": stage.ids["Vault"], "message": stage.ids["Vault", "Said"], "key": None}
        self._exchange("subscribe", "subscribed", number=1, after=None, last=0, **topic)

    def _exchange(self, type, answer, **fields):
        self._socket.send(json.dumps({"type": type, **fields}))
        self._stage.cluster.run_until(lambda: answer in self._texts, f"a page gets {answer}")

    def _receive(self, message):
        if isinstance(message, str):
            self._texts.append(json.loads(message)["type"])
        for kind, frame in split(message) if isinstance(message, bytes) else ():
            if kind == SlotType.REPLY:
                _, _, _, _, number, _, _, status, _ = REPLY.unpack_from(frame)
                self._statuses += [status] * (number > 0)

    def ask(self, method, name):
        """Return whether the command has succeeded."""
        number = len(self._statuses) + 1
        fields = {"name": name}
        request = SimpleNamespace(
            kind="command", room=VAULT, method=method, fields=fields, text=name
        )
        self._socket.send(request_frame(self._stage.ids, self._session, number, request))
        self._stage.cluster.run_until(lambda: len(self._statuses) == number, "a page gets a reply")
        return not self._statuses[-1]

    def close(self):
        self._socket.close()
