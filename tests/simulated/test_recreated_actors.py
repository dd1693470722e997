"""An event that stores no callers never reaches the audience of a later actor with the same key."""

import json
import re

import pytest
from access_model.wire import Site, WebSocket
from simulated_cluster import Cluster
from simulated_cluster.builds import Loader

from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.messages.exposure import Exposure
from leftfold.runtime.web.wire import browser_protocol as protocol

APP = """
from leftfold import Actor, App, command, event


@event(web=True, needs_key=False)
class Said:
    text: str


class Room(Actor[str], {options}):
    members: list[str] = {default}

    @command(web=True, allow="anyone")
    def open(self, member: str) -> None:
        self.members = [member]

    @command(allow="anyone")
    def say(self, text: str) -> None:
        self.context.emit(Said(f"<<{{text}}>>"))

    @command(allow="anyone")
    def close(self, farewell: str = "") -> None:
        self.context.delete()
        if farewell:
            self.context.emit(Said(f"<<{{farewell}}>>"))


class Desk(Actor[str]):
    @command
    def hand_over(self) -> None:
        Room.at("a").say("before")
        Room.at("a").close("farewell")
        Room.at("a").open("eve")
        Room.at("a").say("new")


app = App(actors=[Room, Desk])
"""
STORED = "allow=lambda room: room.members"
CURRENT = f'{STORED}, audience="current"'
OPEN = 'allow="anyone"'
PEER = "127.0.0.1"


def source(options, default=()):
    return APP.format(options=options, default=[*default])


def ask(cluster, method, *arguments):
    cluster.ask("a", getattr(cluster.build.Room, method)(*arguments))


@pytest.fixture
def cluster():
    with Cluster(source(CURRENT), size=1) as cluster:
        ask(cluster, "open", "ann")
        ask(cluster, "say", "old")
        yield cluster


def serve(site):
    async def caller_of(token):
        return token

    build, replica = site.cluster.build, site.cluster[1]
    config = WebConfig(
        app=build.name,
        connect=replica.address,
        app_build=Loader(build, replica.config.limits.entry_bytes_max, {}).offered.names,
        app_directory=build.directory,
        caller_of=caller_of,
    )
    site.start(config, build.app)
    site.cluster.run(1)


def page_history(site, caller, **start):
    received = []
    actor, message = Exposure(site.cluster[1].machine.app).events["Room", "Said"]
    session = site.cluster.rng.randbytes(16).hex()
    hello = {"version": protocol.VERSION, "session": session, "token": caller}
    topic = {"actor": actor, "message": message, "key": b"a".hex()}
    socket = WebSocket(site, PEER, {}, received.append)
    socket.send(json.dumps({"type": "hello", **hello}))
    socket.send(json.dumps({"type": "subscribe", "number": 1, **topic, **start}))
    site.cluster.run(1)
    return re.findall(r"<<(\w+)>>", str(received))


def history(cluster, caller):
    site = Site(cluster)
    with site.installed():
        serve(site)
        texts = page_history(site, caller, after=[0, 0, 0])
        assert page_history(site, caller, last=9) == texts
    return texts


def restart_from_snapshot(cluster):
    cluster.snapshot(cluster[1])
    cluster.restart(cluster[1])


@pytest.mark.long
def test_a_new_member_of_the_same_actor_gets_its_history(cluster):
    cluster.upgrade(source(STORED))
    restart_from_snapshot(cluster)
    ask(cluster, "open", "eve")

    assert history(cluster, "eve") == ["old"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("deleting", "creating", "reading"),
    [
        (CURRENT, CURRENT, CURRENT),
        (STORED, STORED, STORED),
        (STORED, CURRENT, CURRENT),
        (CURRENT, STORED, CURRENT),
        (OPEN, OPEN, CURRENT),
    ],
)
def test_a_new_actor_has_only_its_own_history_in_any_build(cluster, deleting, creating, reading):
    cluster.upgrade(source(deleting))
    ask(cluster, "close")
    assert not cluster[1].machine.state.first_events.table

    cluster.upgrade(source(creating) + "RELEASE = 2")
    ask(cluster, "open", "eve")
    cluster.upgrade(source(reading) + "RELEASE = 3")
    ask(cluster, "say", "new")
    restart_from_snapshot(cluster)

    assert history(cluster, "eve") == ["new"]


def test_one_command_may_delete_an_actor_and_create_the_next(cluster):
    cluster.ask("desk", cluster.build.Desk.hand_over())

    assert history(cluster, "eve") == ["new"]


@pytest.mark.campaign
def test_the_defaults_of_a_missing_actor_admit_nobody_to_its_history(cluster):
    ask(cluster, "close")
    cluster.upgrade(source(CURRENT, default=["eve"]))

    assert history(cluster, "eve") == []
