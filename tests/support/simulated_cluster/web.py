"""A real web server on a simulated cluster. Only its sockets and its HTTP parser are left out."""

import asyncio
import json
from contextlib import contextmanager
from types import SimpleNamespace
from unittest import mock

from aiohttp import WSMsgType
from multidict import CIMultiDict

from leftfold.actors.protocol.guest_sessions import PAGE_MARK
from leftfold.actors.protocol.slot_layout import COMMAND, HEADER, REPLY, SlotType
from leftfold.actors.schema.routes import encode_key
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.access.logins import LoginRequest
from leftfold.runtime.web.cluster import cluster_calls
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.http_api import OVERLOADED
from leftfold.runtime.web.process import WebServer
from leftfold.runtime.web.wire.browser_protocol import LIVE, VERSION
from leftfold.runtime.web.wire.http_messages import Problem, Request


class Web:
    """The server. Every request goes to the actor with the key 0."""

    def __init__(self, cluster, app):
        addresses = ",".join(replica.address for replica in cluster)
        self.cluster = cluster
        self.server = WebServer(WebConfig(app="own:app", app_build="own", connect=addresses), app)
        self.server.link.addresses.rng.seed(cluster.rng.random())

    async def http(self, verb, method, *, remote="crowd", key="", query="", **fields):
        """The response to a request for a method such as "Show.hold"."""
        headers, body = CIMultiDict({"Idempotency-Key": key}), json.dumps(fields).encode()
        request = Request(
            None, "POST" if verb == "ask" else "GET", "", query, headers, remote, body=body
        )
        if not self.server.overload.let_in(remote):
            return OVERLOADED
        actor, name = method.split(".")
        try:
            return await self.server.api.call(request, verb, [actor, "0", name])
        except Problem as problem:
            return problem.response()

    def pages(self, count):
        """Pages whose sessions are open."""
        pages = [Page(self) for _ in range(count)]
        self.cluster.run_until(lambda: not any(page.unanswered for page in pages))
        return pages


class Page:
    """A page, which is also the server's WebSocket. It resends its commands after each Welcome."""

    draining = None

    def __init__(self, web, session=None):
        self._server = web.server
        self._session = session or PAGE_MARK + web.cluster.rng.randbytes(12)
        self._messages = asyncio.Queue()
        self._last_number = 0
        self.unanswered = {0: frames.open_session(self._session)}
        self.behind = []
        """What each Behind message has said."""
        self.live_answers = 0
        self.welcome_indexes = []
        hello = {"type": "hello", "version": VERSION, "session": self._session.hex()}
        self._messages.put_nowait(json.dumps(hello))
        web.cluster.spawn(web.server.new_page(self, LoginRequest({}, {})).serve())

    def ask(self, command):
        number = self._last_number = self._last_number + 1
        self.unanswered[number] = self._frame(SlotType.COMMAND, number, number, command)
        self._messages.put_nowait(self.unanswered[number])

    def watch(self, number, query):
        self._messages.put_nowait(self._frame(LIVE, number, 0, query))

    def leave(self):
        self._messages.put_nowait(None)

    def _frame(self, kind, number, unanswered, message):
        id, body = self._server.gate.exposure.app.encode(message)
        key = encode_key(int, 0)
        size = COMMAND.size + len(key) + len(body)
        head = COMMAND.pack(size, kind, id, self._session, number, unanswered, len(key), 0)
        return head + key + body

    # What the server calls

    async def receive(self):
        return await self._messages.get()

    def send(self, kind, data):
        if kind == WSMsgType.TEXT:
            message = json.loads(data)
            if message["type"] == "behind":
                self.behind.append(message["behind"])
            elif message["type"] == "welcome":
                self.welcome_indexes.append(message["index"])
                self._messages.put_nowait(b"".join(self.unanswered.values()))
            return
        while data:
            size, kind, _ = HEADER.unpack_from(data)
            self.live_answers += kind == LIVE
            if kind == SlotType.REPLY:
                *_, number, _, _, status, _ = REPLY.unpack_from(data)
                if not status:
                    self.unanswered.pop(number, None)
            data = data[size:]

    def cork(self):
        pass

    uncork = cork

    async def close(self, code, reason):
        assert not reason


@contextmanager
def web_server(cluster, app):
    """A web server that has reached the leader."""
    with mock.patch.object(cluster_calls, "time", SimpleNamespace(time=cluster.loop.time)):
        web = Web(cluster, app)
        cluster.spawn(web.server.link.run())
        cluster.spawn(web.server._follow_changes())
        cluster.complete(web.server.replies.check_build(1))
        yield web
