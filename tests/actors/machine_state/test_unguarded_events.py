"""Who gets the events that a class emitted before an upgrade gave it a guard."""

from typing import Any
from uuid import UUID

import pytest

from leftfold import BEFORE_ALL, OLDEST_RETAINED, Actor, App, EventsLost, Folded, command, event
from leftfold.actors.machine_state import retained_events
from leftfold.actors.testing import slots_of
from leftfold.runtime.client.subscriptions import Subscriptions
from leftfold.runtime.protocol import client_frames as frames


@event
class Wrote:
    text: str


class Square(Actor[str]):
    @command
    def shout(self, text: str) -> None:
        self.context.emit(Wrote(text))


def journals(allow: Any, key: type = str) -> tuple[App, Any]:
    class Journal(Actor[key], allow=allow):
        @command(allow="anyone")
        def write(self, text: str) -> None:
            self.context.emit(Wrote(text))

    return App(actors=[Journal, Square]), Journal


def subscribed(fold: Folded, after=(0, 0, 0), **options: Any) -> tuple[Any, list[str]]:
    """The floor, if events are lost, and the texts of those that follow."""
    run = fold.machine.subscribe(frames.subscribe(b"s" * 16, 1, after, **options))
    first, *_ = answer = [frames.decode(bytes(slot)) for slot in slots_of(run)]
    events = [frame for frame in answer if isinstance(frame, frames.EventFrame)]
    texts = [fold.machine.app.decode(each.message_id, each.body).text for each in events]
    return first.floor if isinstance(first, frames.Lost) else None, texts


def guarded_later(allow: Any, keys: tuple = ("ann", "bob")) -> Folded:
    """Each actor has one event from before the guard, and one from after it."""
    (old, before), (new, after) = (journals(each, type(keys[0])) for each in (None, allow))
    fold = Folded(old)
    for key in keys:
        fold.ask(key, before.write(f"old {key}"))
    assert len(subscribed(fold)[1]) == len(keys)
    fold.upgrade(new)
    for key in keys:
        fold.ask(key, after.write(f"new {key}"))
    return fold


@pytest.mark.parametrize("keys", [("ann", "bob"), (7, 8), (UUID(int=7), UUID(int=8))])
def test_events_from_before_an_owner_guard_go_to_the_owner(keys: tuple) -> None:
    fold = guarded_later("owner", keys)

    for key in keys:
        assert subscribed(fold, caller=str(key).encode()) == (None, [f"old {key}", f"new {key}"])
    for stranger in (b"", b"an", b"07", b"9" * 30, b"\xfe"):
        assert subscribed(fold, caller=stranger) == (None, [])
    assert len(subscribed(fold, all_private=True)[1]) == 4


def test_events_from_before_a_guard_function_count_as_lost() -> None:
    fold = guarded_later(lambda: ["ann"])
    floor, new = fold.events[1].position, ["new ann", "new bob"]

    assert subscribed(fold, caller=b"ann") == (floor, new)
    assert subscribed(fold, caller=b"bob") == (floor, [])
    assert subscribed(fold, floor, caller=b"ann") == (None, new)
    assert subscribed(fold, all_private=True) == (None, ["old ann", "old bob", *new])

    fold.upgrade(journals(None)[0])
    assert subscribed(fold) == (None, ["old ann", "old bob"])


class Reader:
    """A client's subscription to all classes, which resumes from the floor of EventsLost."""

    def __init__(self, fold: Folded, after: Any) -> None:
        self.fold, self.client = fold, Subscriptions(b"s" * 16, [])
        self.client.start()
        self.subscribe(after)

    def subscribe(self, after: Any) -> None:
        self.subscription = self.client.subscribe(0, b"", after, lambda: None, caller=b"ann")

    def read(self) -> list[str]:
        texts, machine = [], self.fold.machine
        while True:
            try:
                while each := self.client.next_event(self.subscription):
                    texts.append(machine.app.decode(each.message_id, each.body).text)
            except EventsLost as lost:
                texts.append("lost")
                self.subscribe(lost.floor)
            if not self.client.out:
                return texts
            for slot in slots_of(machine.subscribe(self.client.out.pop())):
                self.take(frames.decode(slot))
            self.client.out.clear()

    def take(self, frame: Any) -> None:
        if isinstance(frame, frames.Lost):
            self.client.take_lost(frame)
        elif isinstance(frame, frames.Subscribed):
            self.client.take_subscribed(frame)
        else:
            self.client.take_events([frame])


def write_and_add_a_guard(fold: Folded, journal: Any) -> None:
    for text in "abc":
        fold.ask("main", Square.shout(text))
        fold.ask("ann", journal.write("secret"))
    fold.ask("main", Square.shout("d"))
    guarded, journal = journals(lambda: ["ann"])
    fold.upgrade(guarded)
    fold.ask("ann", journal.write("e"))


@pytest.mark.parametrize("page_bytes", [1, 10_000])
@pytest.mark.parametrize(
    ("after", "dropped", "expected"),
    [
        (BEFORE_ALL, 0, "a b c lost d e"),
        (BEFORE_ALL, 1, "lost b c lost d e"),
        (OLDEST_RETAINED, 0, "a b c d e"),
        (OLDEST_RETAINED, 1, "b c d e"),
    ],
)
def test_a_guard_function_withholds_no_events_of_other_classes(
    monkeypatch, page_bytes, after, dropped, expected
) -> None:
    monkeypatch.setattr(retained_events, "ANSWER_BYTES_MAX", page_bytes)
    app, journal = journals(None)
    fold = Folded(app)
    write_and_add_a_guard(fold, journal)
    if dropped:
        fold.machine.state.events.floor = fold.events[dropped - 1].position

    assert Reader(fold, after).read() == expected.split()


def test_a_subscriber_that_was_away_hears_of_the_events_that_it_missed() -> None:
    app, journal = journals(None)
    fold = Folded(app)
    reader = Reader(fold, OLDEST_RETAINED)
    assert reader.read() == []
    reader.client.stop()

    write_and_add_a_guard(fold, journal)
    reader.client.start()

    assert reader.read() == ["a", "b", "c", "lost", "d", "e"]
