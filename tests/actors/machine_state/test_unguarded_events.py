"""Who gets the events that a class emitted before an upgrade gave it a guard."""

from typing import Any
from uuid import UUID

import pytest

from leftfold import Actor, App, Folded, command, event
from leftfold.actors.testing import slots_of
from leftfold.runtime.protocol import client_frames as frames


@event
class Wrote:
    text: str


def journals(allow: Any, key: type = str) -> tuple[App, Any]:
    class Journal(Actor[key], allow=allow):
        @command(allow="anyone")
        def write(self, text: str) -> None:
            self.context.emit(Wrote(text))

    return App(actors=[Journal]), Journal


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
