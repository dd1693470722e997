"""Events with an audience: what is stored, and who receives it."""

import socket
from typing import Any

import pytest
from harnesses.gateway_thread import Fold, RunningGateway
from samples.audiences import COMMANDS, VISIBLE
from whispers import Diary, Room, Said, Say, app

from leftfold import BlockingClient, DefinitionError, Folded, audience
from leftfold.actors.access.private_events import AudienceRule, decode_audience, encode_audience
from leftfold.actors.errors import ContextMisuse
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind, events_of
from leftfold.actors.system_messages.system_requests import ReadEvents
from leftfold.actors.testing import CommandFailed, slots_of
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.streams.records import EventRecords


def folded() -> Folded:
    fold = Folded(app)
    for key, command in COMMANDS:
        fold.ask(key, command)
    return fold


def backend() -> Fold:
    fold = Fold(app)
    fold.machine.name_build(BuildRecord("", NEWEST))
    return fold


def retained(machine: Machine, *subscription: Any, **options: Any) -> list[str]:
    run = machine.subscribe(frames.subscribe(b"s" * 16, 1, (0, 0, 0), *subscription, **options))
    events = events_of(b"".join(slots_of(run)[1:]))
    return [app.decode(event.message_id, event.body).text for event in events]


def test_folded_exposes_the_audience_of_each_event() -> None:
    fold = folded()

    assert [event.to for event in fold.events] == [
        None,
        ("ann",),
        ("ann", "bob"),
        (),
        ("ann",),
        None,
    ]
    fold.check_replay()


@pytest.mark.parametrize("caller", VISIBLE)
def test_retained_events_keep_their_audience_in_a_snapshot(caller: str) -> None:
    original = folded().machine
    machine = Machine.restore(app, original.limits, original.seed, list(original.snapshot()))

    assert retained(machine, caller=caller.encode()) == VISIBLE[caller]
    assert retained(machine, 2, b"ann", caller=caller.encode()) == ["ann's diary"] * (
        caller == "ann"
    )
    assert len(retained(machine, all_private=True)) == len(COMMANDS)


@pytest.mark.parametrize("caller", VISIBLE)
def test_the_gateway_sends_a_new_event_to_its_audience_only(caller: str) -> None:
    with (
        RunningGateway(backend()) as gateway,
        BlockingClient("127.0.0.1", gateway.port) as speaker,
        socket.create_connection(("127.0.0.1", gateway.port), 30) as listener,
    ):
        decoder, received = frames.Decoder(), list[frames.Frame]()
        subscribe = frames.subscribe(b"s" * 16, 1, None, caller=caller.encode())
        listener.sendall(frames.hello() + subscribe)
        while len(received) < 2:
            received += decoder.receive(listener.recv(4096))
        speaker.ask_many(COMMANDS)
        texts: list[str] = []
        while "end" not in texts:
            for event in decoder.receive(listener.recv(4096)):
                assert isinstance(event, frames.EventFrame)
                texts.append(app.decode(event.message_id, event.body).text)

    assert texts == VISIBLE[caller]


def test_each_subscription_of_a_client_gets_what_it_asked_for() -> None:
    with (
        RunningGateway(backend()) as gateway,
        BlockingClient("127.0.0.1", gateway.port, caller="bob") as client,
    ):
        own = client.events(message=Said, actor=Room, after=None, silence_s=30)
        every = client.events(message=Said, actor=Diary, after=None, all_private=True, silence_s=30)
        diaries = client.events(message=Said, after=None, silence_s=30)
        client.ask_many(COMMANDS)

        assert [next(own).message.text for _ in VISIBLE["bob"]] == VISIBLE["bob"]
        assert [next(diaries).message.text for _ in VISIBLE["bob"]] == VISIBLE["bob"]
        assert next(every).message.text == "ann's diary"


def test_an_exporter_gets_private_events_if_it_asks_for_them() -> None:
    fold = folded()
    run = fold.ask_system(ReadEvents((0, 0, 0), private=True)).run
    records = [EventRecords(app)(event) for event in events_of(run)]

    assert len(records) == len(COMMANDS)
    assert records[2] is not None
    assert records[2].line.endswith(b'"fields":{"text":"for both"},"to":["ann","bob"]}')
    assert len([*events_of(fold.ask_system(ReadEvents((0, 0, 0))).run)]) == 2


def test_an_older_cluster_version_never_publishes_a_private_event() -> None:
    fold = Folded(app)
    fold.apply(EntryKind.UPGRADE, BuildRecord("", 5).encode())

    with pytest.raises(CommandFailed, match="unexpected keyword argument 'to'"):
        fold.ask("hall", Say("secret", ["ann"]))
    assert fold.events == []


def test_an_audience_is_sorted_and_leaves_out_anonymous_clients() -> None:
    assert decode_audience(encode_audience({"bob", None, "", "änn"})) == ("bob", "änn")
    for wrong in ("ann", [7], None):
        with pytest.raises(ContextMisuse):
            encode_audience(wrong)


def test_a_class_has_one_audience() -> None:
    class Twice:
        @audience
        def one(self) -> list[str]:
            return []

        @audience
        def two(self) -> list[str]:
            return []

    with pytest.raises(DefinitionError, match="one and two are marked @audience"):
        AudienceRule.of(Twice)
