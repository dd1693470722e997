"""Cursors deliver history, and the events of large teams, only to those whom the machine admits now."""

import asyncio

import pytest
from attrs import evolve
from crews import Chart, Crew, Fleet, Posted, app

from leftfold import Actor, App, Folded, audience, command
from leftfold.actors.protocol.rules import SENDERS_STORED
from leftfold.actors.protocol.slot_layout import COMMAND, HEADER
from leftfold.actors.schema.routes import encode_body
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.access.policy import KEY_NEEDED, Policy
from leftfold.runtime.web.access.principal import Principal
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.events.event_feed import EventFeed
from leftfold.runtime.web.events.event_stream import Cursor
from leftfold.runtime.web.events.reader_checks import ReaderChecks
from leftfold.runtime.web.messages.exposure import Exposure


class Web:
    """The events of one class in a web server, with a machine in place of the cluster."""

    frame_bytes_max = 2048

    def __init__(self, cls, app=app, **options):
        self.fold, self.queries, self.warnings = Folded(app, **options), 0, []
        self.team = self.fold.at(cls, "a", caller="ann")
        self.policy = Policy.of(Exposure(self.fold.app))
        self.feed = EventFeed(self.policy, WebConfig(app=""), len, pytest.fail, lambda: None)
        actor_type, self.id = self.policy.exposure.events[cls.__name__, "Posted"]
        self.stream = self.feed.streams[actor_type]
        self.stream.live = True
        self.checks = ReaderChecks(self, self.warnings.append)

    async def system_query(self, request):
        assert COMMAND.size + len(encode_body(request)) <= self.frame_bytes_max
        self.queries += 1
        return 0, self.fold.ask_system(request)

    def receive(self):
        for slot in self.fold.machine.state.events.all():
            self.feed._keep(self.stream, frames.decode(slot[: HEADER.unpack_from(slot)[0]]))

    def cursor(self, caller, key=b"a"):
        return Cursor.after(self.stream, (self.id, key), (0, 0, 0), caller.encode(), self.checks)

    def read(self, *cursors):
        assert not any(cursor.skip_gap() for cursor in cursors)
        unchecked = [cursor.read(1 << 20)[0] for cursor in cursors]
        while self.checks._waiting:
            asyncio.run(self.checks._answer_oldest())
        self.gaps = [cursor.position if cursor.skip_gap() else None for cursor in cursors]
        runs = [run + each.read(1 << 20)[0] for run, each in zip(unchecked, cursors, strict=True)]
        events = [frames.Decoder().receive(run) for run in runs]
        return [[self.fold.app.decode(self.id, e.body).text for e in each] for each in events]


@pytest.mark.parametrize("is_live", [True, False])
def test_only_an_event_that_arrives_live_needs_no_check(is_live):
    web = Web(Crew)
    early, web.stream.live = web.cursor("rex"), is_live
    web.team.add(["ann", "rex"])
    web.team.post("salary")
    web.team.remove("rex")
    web.receive()

    assert web.read(early) == [["salary"] * is_live + ["removed"]]
    assert web.queries == (not is_live)
    late = web.cursor("rex"), web.cursor("rex", None), web.cursor("ann", None)
    assert web.read(*late) == [["removed"], ["removed"], ["salary"]]


def test_an_event_that_is_fetched_after_an_outage_is_history_only_for_new_readers():
    web = Web(Crew)
    early = web.cursor("rex")
    web.feed.note_contact()
    web.team.add(["ann", "rex"])
    web.team.post("salary")
    web.team.remove("rex")
    before_it_is_noticed = web.cursor("rex")
    web.stream.live = False
    web.feed.note_contact()
    during = web.cursor("rex")
    web.receive()

    assert web.read(early) == [["salary", "removed"]]
    assert web.read(before_it_is_noticed, during) == [["removed"], ["removed"]]


def test_a_reader_whose_audience_has_no_time_waits_and_delays_no_other(monkeypatch):
    web, ask = Web(Fleet), Folded.ask_system
    for key in ("a", "b"):
        web.fold.at(Fleet, key, caller="ann").add(["ann"])
        web.fold.at(Fleet, key, caller="ann").post(key)
    web.receive()
    waiting, other = web.cursor("ann"), web.cursor("ann", b"b")
    waiting.read(1 << 20), other.read(1 << 20)

    with monkeypatch.context() as patch:
        patch.setattr(
            Folded,
            "ask_system",
            lambda *args: evolve(ask(*args), undecided=(0,), obstacle="full"),
        )
        asyncio.run(web.checks._answer_oldest())

    assert (waiting.has_more, other.has_more) == (False, True)
    assert "full" in web.warnings[0]
    assert web.read(waiting, other) == [["a"], ["b"]]


def test_the_readers_of_a_large_team_share_their_queries():
    web, names = Web(Fleet), [f"user {number}" for number in range(300)]
    cursors = [web.cursor(name) for name in (*names, "eve", "")]
    web.team.add(["ann", *names])
    web.team.post("hello")
    web.team.remove(names[0])
    web.receive()

    assert web.read(*cursors) == [["removed"], *[["hello"]] * 299, [], []]
    assert web.queries <= 5


def test_the_last_events_of_a_large_team_have_no_position_for_a_stranger():
    web = Web(Fleet)
    web.team.add(["ann"])
    web.team.post("hello")
    web.receive()

    assert web.stream.serial_of_last(1, (web.id, b"a"), b"ann", first_event=(0, 0, 0)) == 0
    web.team.post("again")
    web.receive()
    starts = {web.stream.serial_of_last(1, (web.id, key), b"eve") for key in (b"a", b"missing")}
    assert len(starts) == 1


def test_a_lagging_reader_gets_no_event_of_an_earlier_actor_with_the_key():
    web = Web(Fleet)
    lagging = web.cursor("eve")
    web.team.add(["ann"])
    web.team.post("salary")
    web.team.disband()
    web.team.add(["ann", "eve"])
    web.team.post("hello")
    web.receive()

    assert web.read(lagging) == [["hello"]]


def test_events_are_withheld_if_the_leader_cannot_check_them(monkeypatch):
    web = Web(Fleet)
    web.team.add(["ann"])
    web.team.post("hello")
    web.receive()
    monkeypatch.setattr(Folded, "ask_system", lambda *_: None)
    member, stranger = web.cursor("ann"), web.cursor("eve")

    assert web.read(member, stranger) == [[], []]
    assert web.gaps == [None, None], "a gap would reveal the event"
    assert "withheld" in web.warnings[0]


def test_an_event_that_cannot_be_checked_is_a_gap_only_for_those_whom_it_names(monkeypatch):
    web = Web(Crew)
    web.team.add(["ann", "rex"])
    web.team.post("salary")
    web.team.remove("rex")
    web.receive()
    monkeypatch.setattr(Folded, "ask_system", lambda *_: None)
    wants_last = Cursor(web.stream, (web.id, b"a"), 0, caller=b"ann", checks=web.checks)
    readers = web.cursor("ann"), web.cursor("rex"), web.cursor("eve"), wants_last

    assert web.read(*readers) == [[], ["removed"], [], []]
    assert web.gaps == [(0, 0, 0), (0, 0, 0), None, None]
    assert not any(reader.skip_gap() or reader.has_more for reader in readers)


class Feed(Actor[str], emits=[Posted]):
    followers: dict[str, list[str]] = {"ann": ["cy", "rex"], "bob": ["rex"]}  # noqa: RUF012

    @audience
    def readers(self) -> list[str]:
        return self.followers.get(self.context.caller, [])

    @command
    def post(self, text: str) -> None:
        self.context.emit(Posted(text))

    @command
    def block(self, name: str) -> None:
        self.followers[self.context.caller].remove(name)


@pytest.mark.parametrize(
    ("rules", "texts", "gaps"),
    [
        (SENDERS_STORED, [["first"], ["second"], []], [None] * 3),
        (SENDERS_STORED - 1, [[], [], []], [(0, 0, 0), (0, 0, 0), None]),
    ],
)
def test_each_event_is_checked_with_its_own_sender(rules, texts, gaps):
    web = Web(Feed, App(actors=[Feed]), rules=rules)
    web.team.post("first")
    web.fold.at(Feed, "a", caller="bob").post("second")
    web.team.block("rex")
    web.receive()

    assert web.read(web.cursor("cy"), web.cursor("rex"), web.cursor("ann")) == texts
    assert (web.gaps, web.queries) == (gaps, 1)
    frames_for_pages, _, _ = web.stream.scan((web.id, b"a"), 0, 1 << 20).read(b"rex")
    assert b"first" in frames_for_pages and b"ann" not in frames_for_pages


def test_a_guard_that_fails_its_query_withholds_only_its_own_events(monkeypatch):
    web, ask = Web(Fleet), Folded.ask_system
    for key in ("a", "slow"):
        team = web.fold.at(Fleet, key, caller="ann")
        team.add(["ann"])
        team.post("hello")
    web.receive()

    def ask_within_budget(fold, request):
        return None if any(key == b"slow" for _, key, _ in request.actors) else ask(fold, request)

    monkeypatch.setattr(Folded, "ask_system", ask_within_budget)
    assert web.read(web.cursor("ann"), web.cursor("ann", b"slow")) == [["hello"], []]


def test_a_class_that_a_release_has_opened_admits_nobody_under_the_former_policy(monkeypatch):
    web = Web(Fleet)
    web.team.add(["ann"])
    web.team.post("salary")
    web.receive()
    # The cluster now has a class without a function under this id.
    web.stream.actor_type, _ = web.policy.exposure.events["Chart", "Posted"]
    monkeypatch.setattr("leftfold.runtime.web.events.reader_checks.RETRY_S", 0)
    cursor = web.cursor("eve")
    cursor.read(1 << 20)
    asyncio.run(web.checks._answer_oldest())

    assert cursor.read(1 << 20) == (b"", 0)
    assert cursor.serial == 0, "it resumes here under the new policy"


def test_which_events_need_a_key():
    policy, ann = Web(Chart).policy, Principal("ann")
    events = policy.exposure.events
    refused = {
        names: refusal.reason
        for names, ids in events.items()
        if (refusal := policy.check_subscription(ann, *ids, None))
    }

    borrowed = ("Crew", "Edited"), ("Fleet", "Edited")
    keyed = ("Chart", "Edited"), ("Fleet", "Posted"), *borrowed
    assert refused == dict.fromkeys(keyed, KEY_NEEDED)
    assert not any(policy.check_subscription(ann, *ids, b"a") for ids in events.values())
