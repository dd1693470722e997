"""A reader gets an event only if one build allows it, however late a web server loads an activation."""

import asyncio
import json
import re
from contextlib import contextmanager
from unittest import mock

import pytest
from access_model.wire import Site, WebSocket
from simulated_cluster import Cluster
from simulated_cluster.builds import Loader

from leftfold.actors.system_messages.access_requests import ReadAccessRules
from leftfold.actors.system_messages.web_requests import ReadBuild, ReadChanges
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.web import process
from leftfold.runtime.web.cluster.active_build import ActiveBuild
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.wire import browser_protocol as protocol

APP = """
from leftfold import Actor, App, command, event


@event({options})
class Said:
    text: str


class Room(Actor[str], allow=lambda room: {readers}{audience}):
    @command(web=True, allow="anyone")
    def say(self, text: str) -> None:
        self.context.emit(Said(text))


app = App(actors=[Room])
"""
STAFF, WITH_EVE = ["staff"], ["staff", "eve"]
CURRENT = ', audience="current"'
PEER = "127.0.0.1"


def source(readers, options="web=True", audience=""):
    return APP.format(readers=readers, options=options, audience=audience)


FOR_STAFF = source(STAFF)
FOR_EVES_BACK_END = source(WITH_EVE, "web=False")
CHECKED_BUILDS = source(STAFF, audience=CURRENT), source(WITH_EVE, audience=CURRENT)
"""Their policies are equal, and a replica checks the readers of each event."""


class Chat(Site):
    """A web server whose cluster switches between two builds without dropping its connection."""

    def serve(self, build):
        async def caller_of(token):
            return token

        entry_bytes_max = self.cluster[1].config.limits.entry_bytes_max
        config = WebConfig(
            app=build.name,
            connect=self.cluster.leader().address,
            app_build=Loader(build, entry_bytes_max, {}).offered.names,
            app_directory=build.directory,
            caller_of=caller_of,
        )
        run = process.WebServer.run
        with mock.patch.object(process.WebServer, "run", autospec=True, side_effect=run) as spy:
            self.start(config, build.app)
        self.server = spy.call_args.args[0]
        self.cluster.run_until(lambda: self.server.gate.is_open)

    def switch_build(self):
        leader = self.cluster.leader()
        former = leader.machine.state.build
        operation = "now" if leader.machine.state.withdrawn_build else "back"
        self.cluster.control(leader, "upgrade", operation=operation)
        self.cluster.run_until(lambda: leader.machine.state.build != former)

    def say(self, number):
        self.cluster.ask("a", self.cluster.build.Room.say(f"secret {number}"))

    @contextmanager
    def holding_answers(self, request_class):
        """Delay the web server after the answer to such a query. Yields a wait for that answer."""
        ask = type(self.server.calls).system_query
        is_held, may_continue = asyncio.Event(), asyncio.Event()

        async def ask_slowly(calls, request):
            answer = await ask(calls, request)
            if isinstance(request, request_class):
                is_held.set()
                await may_continue.wait()
            return answer

        with mock.patch.object(type(self.server.calls), "system_query", ask_slowly):
            yield lambda: self.cluster.run_until(is_held.is_set)
        self.cluster.loop.call_soon(may_continue.set)

    @contextmanager
    def late(self):
        """The web server polls, and continues with that answer only after the block."""
        with self.holding_answers(ReadChanges) as wait:
            wait()
            yield
            self.cluster.run(0.1)
        self.cluster.run(1)


@contextmanager
def chat_between(first, second, *, is_rollback=False):
    older, newer = (second, first) if is_rollback else (first, second)
    with Cluster(older, size=3) as cluster:
        chat, older_build = Chat(cluster), cluster.build
        newer_build = cluster.upgrade(newer)
        if not is_rollback:
            chat.switch_build()
        with chat.installed():
            chat.serve(newer_build if is_rollback else older_build)
            yield chat


def over_websocket(chat, caller, key, receive):
    actor, message = chat.server.gate.exposure.events["Room", "Said"]
    session = chat.cluster.rng.randbytes(16).hex()
    hello = {"version": protocol.VERSION, "session": session, "token": caller}
    topic = {"actor": actor, "message": message, "key": key and key.encode().hex()}
    socket = WebSocket(chat, PEER, {}, receive)
    socket.send(json.dumps({"type": "hello", **hello}))
    socket.send(json.dumps({"type": "subscribe", "number": 1, "after": [0, 0, 0], **topic}))


def over_http(chat, caller, key, receive):
    path = f"/events/Room/{key}/Said" if key else "/events/Room/Said"
    start = f"{chat.server.link.cluster[:8]}:0.0.0"
    headers = {"Authorization": f"Bearer {caller}", "Last-Event-ID": start}
    chat.idle_connection(PEER).send(path, headers, "", lambda _, part: receive(part))


@pytest.fixture(params=[over_websocket, over_http])
def follow(request):
    def follow(chat, caller, key=None):
        """A list that fills with the numbers of the events, from the oldest on."""
        numbers = []

        def receive(data):
            numbers.extend(map(int, re.findall(r"secret (\d)", str(data))))

        request.param(chat, caller, key, receive)
        chat.cluster.run(0.1)
        return numbers

    return follow


both_directions = pytest.mark.parametrize("is_rollback", [False, True], ids=["release", "rollback"])


@pytest.mark.campaign
@pytest.mark.later_cases_long
@both_directions
@pytest.mark.parametrize("options", ["web=False", "web=True, needs_key=True"])
def test_a_new_audience_does_not_meet_the_old_exposure(follow, options, is_rollback):
    with chat_between(FOR_STAFF, source(WITH_EVE, options), is_rollback=is_rollback) as chat:
        staff, eve = follow(chat, "staff"), follow(chat, "eve")
        chat.say(1)
        with chat.late():
            chat.switch_build()
            chat.say(2)

        assert (staff, eve) == ([1], [])


@pytest.mark.campaign
@pytest.mark.later_cases_long
@both_directions
def test_a_new_audience_does_not_get_the_history_of_a_withdrawn_event(follow, is_rollback):
    builds = source(STAFF, audience=CURRENT), source(WITH_EVE, "web=False", CURRENT)
    with chat_between(*builds, is_rollback=is_rollback) as chat:
        chat.say(1)
        staff = follow(chat, "staff", "a")
        with chat.late():
            chat.switch_build()
            eve = follow(chat, "eve", "a")

        assert (staff, eve) == ([1], [])


@pytest.mark.campaign
@pytest.mark.later_cases_long
@both_directions
@pytest.mark.parametrize("can_import", [True, False])
def test_readers_continue_under_an_equal_policy(follow, is_rollback, can_import, monkeypatch):
    with chat_between(*CHECKED_BUILDS, is_rollback=is_rollback) as chat:
        if not can_import:
            monkeypatch.setattr(ActiveBuild, "load", mock.AsyncMock(side_effect=OperatorError("")))
        staff = follow(chat, "staff", "a")
        chat.say(1)
        with chat.late():
            chat.switch_build()
            eve = follow(chat, "eve", "a")
            chat.say(2)
        chat.say(3)
        chat.cluster.run(0.1)

        assert staff == eve == [1, 2, 3]


@pytest.mark.campaign
@pytest.mark.later_cases_long
def test_a_build_may_come_and_go_between_two_polls(follow):
    with chat_between(FOR_STAFF, FOR_EVES_BACK_END) as chat:
        staff, eve = follow(chat, "staff"), follow(chat, "eve")
        with chat.late():
            for number in (1, 2):
                chat.switch_build()
                chat.say(number)

        assert (staff, eve) == ([1, 2], [])


@pytest.mark.campaign
@pytest.mark.parametrize("reconnects", [True, False])
def test_a_poll_from_before_an_activation_does_not_resume_the_events(reconnects):
    with chat_between(FOR_EVES_BACK_END, FOR_STAFF) as chat:
        cluster, server = chat.cluster, chat.server
        with chat.holding_answers(ReadAccessRules) as wait:
            chat.switch_build()
            wait()
            chat.switch_build()
            chat.say(1)
            if reconnects:
                welcome = server.welcome
                server.link._connection.transport.abort()
                cluster.run_until(lambda: server.welcome is not welcome)
        with chat.late():
            (stream,) = server.feed.streams.values()

        assert stream.end == 0


@pytest.mark.campaign
def test_readers_continue_if_the_rules_were_read_from_a_passing_build(follow):
    with chat_between(*CHECKED_BUILDS) as chat:
        staff = follow(chat, "staff", "a")
        with chat.holding_answers(ReadBuild) as wait:
            chat.switch_build()
            wait()
            chat.switch_build()
        with chat.holding_answers(ReadAccessRules) as wait:
            wait()
            chat.switch_build()
        chat.say(1)
        chat.cluster.run(1)

        assert staff == [1]
