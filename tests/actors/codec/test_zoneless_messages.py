"""Only a message that may hold a datetime is searched for one, and no such message is overlooked."""

from collections import defaultdict, deque
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from typing import Annotated, Any, NamedTuple, NewType, TypedDict

import pytest
from pydantic import BaseModel

from leftfold import (
    Actor,
    App,
    Effect,
    Folded,
    GaveUp,
    command,
    effect,
    event,
    message,
    on_result,
)
from leftfold.actors.codec.declared_types import may_hold_datetimes
from leftfold.actors.codec.integers import decoder, encode_zoneless, sender_encoder
from leftfold.actors.declared.sent_values import request_encoder
from leftfold.actors.testing import CommandFailed

LOCAL = datetime(2030, 1, 31, 23, tzinfo=timezone(timedelta(hours=-5)))
Deadline = NewType("Deadline", datetime)


@dataclass
class Chain:
    next: Chain | None = None


@dataclass
class Visit:
    next: Visit | None
    at: datetime


class Span(NamedTuple):
    start: datetime


class Entry(TypedDict):
    at: datetime


class Form(BaseModel):
    at: datetime


def message_of(hint):
    return message(type("Held", (), {"__annotations__": {"value": hint}, "__module__": __name__}))


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (datetime, LOCAL),
        (Deadline, LOCAL),
        (Annotated[datetime, "note"] | None, LOCAL),
        (Any, LOCAL),
        (dict[datetime, int], {LOCAL: 1}),
        (defaultdict[str, list[datetime]], defaultdict(list, a=[LOCAL])),
        (deque[datetime], deque([LOCAL])),
        (tuple[Chain, Chain, Visit], (Chain(), Chain(), Visit(None, LOCAL))),
        (Chain | Visit, Visit(None, LOCAL)),
        (Span, Span(LOCAL)),
        (Entry, {"at": LOCAL}),
        (Form, Form(at=LOCAL)),
    ],
)
def test_a_local_time_arrives_from_any_place(hint, value):
    cls = message_of(hint)
    for encode in sender_encoder(cls), request_encoder(cls):
        assert repr(decoder(cls)(encode(cls(value))).value) == repr(value)


@pytest.mark.parametrize("hint", [int, date, list[int] | str, Chain, dict[str, deque[Chain]]])
def test_other_messages_are_not_searched(hint):
    cls = message_of(hint)
    assert not may_hold_datetimes(cls)
    assert sender_encoder(cls) is encode_zoneless


@event
class Named:
    names: set[str]


@effect
class Remind(Effect[None]):
    visit: Visit


class Desk(Actor[str]):
    @command
    def name(self) -> None:
        self.context.emit(Named({LOCAL}))

    @command
    def remind(self, at: datetime) -> None:
        self.context.start(Remind(Visit(None, at)))

    @on_result
    def reminded(self, remind: Remind, result: GaveUp | None) -> None: ...


def test_a_local_time_does_not_pass_for_text():
    with pytest.raises(CommandFailed, match="Named has a wrong value"):
        Folded(App(actors=[Desk])).at(Desk, "a").name()


def test_an_effect_keeps_its_offset_whether_or_not_it_is_exact():
    fold = Folded(App(actors=[Desk]))
    moments = [LOCAL.astimezone(UTC), LOCAL]
    for moment in moments:
        fold.at(Desk, "a").remind(moment)
    assert [repr(each.visit.at) for each in fold.effects] == [*map(repr, moments)]
