"""A wrong value fails the command that produces it, in every kind of message, on every machine."""

from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from typing import Annotated, Any, Literal, NamedTuple, TypedDict
from uuid import UUID

import attrs
import msgspec
import pytest

from leftfold import (
    Actor,
    App,
    Command,
    Effect,
    Folded,
    GaveUp,
    Returned,
    command,
    effect,
    event,
    message,
    on_result,
    query,
    returned,
    timer,
)
from leftfold.actors.codec.integers import decoder, encode
from leftfold.actors.codec.message_codec import codec_for
from leftfold.actors.declared.shapes import message_shape
from leftfold.testing import CommandFailed


class Side(Enum):
    BUY = "buy"


class Level(IntEnum):
    LOW = 1


@attrs.define
class Point:
    x: int


@dataclass
class Span:
    days: int

    def __post_init__(self):
        if self.days < 0:
            raise ArithmeticError("it ends before it begins")


@attrs.frozen
class Age:
    days: int = attrs.field(validator=attrs.validators.ge(0))


class Pair(NamedTuple):
    name: str


class Entry(TypedDict):
    name: str


def negative(cls):
    value = cls(1)
    object.__setattr__(value, "days", -1)
    return value


NOON = datetime(2026, 1, 2, 12, tzinfo=UTC)
CASES = {
    # A type, values that fit it, and values that do not.
    "str": (str, ["a", "a" * 600], [None, 1, b"a", ["a"], "\ud800", object()]),
    "int": (int, [1, 1 << 70], [None, 1.5, 2.0, True, "1", Decimal(1)]),
    "float": (float, [1.5, 1], [None, "1", True]),
    "bool": (bool, [True], [None, 1]),
    "bytes": (bytes, [b"a"], [None, "a"]),
    "optional": (int | None, [None, 1], ["1"]),
    "union": (int | str, [1, "a"], [None, 1.5]),
    "decimal": (Decimal, [Decimal(1), 1], [None, "one", True]),
    "enum": (Side, [Side.BUY, "buy"], [None, "sell", 1, Level.LOW]),
    "int enum": (Level, [Level.LOW, 1], [2, True, 1.0]),
    "literal": (Literal["a", "b"], ["a"], [None, "c"]),
    "datetime": (datetime, [NOON], [None, 7, "noon"]),
    "date": (date, [NOON.date()], [NOON, "today"]),
    "timedelta": (timedelta, [timedelta(1)], [1]),
    "uuid": (UUID, [UUID(int=1)], [1, "a"]),
    "list": (list[int], [[1], (1,)], [None, 1, [None], [[1]], [1] * 600 + ["a"]]),
    "nested list": (list[list[str]], [[["a"]]], [["a"], [[1]]]),
    "tuple": (tuple[int, str], [(1, "a")], [(1,), ("a", 1)]),
    "set": (set[int], [{1}], [{"a"}]),
    "dict": (dict[str, int], [{"a": 1}], [{"a": None}, {1: 1}, [1]]),
    "record": (Point, [Point(1)], [None, 1, Point(None), Span(1)]),
    "records": (list[Point], [[Point(1)]], [[Point("a")], [None]]),
    "hook": (Span, [Span(1)], [negative(Span)]),
    "validator": (Age, [Age(1)], [negative(Age)]),
    "named tuple": (Pair, [Pair("a")], [Pair(None)]),
    "typed dict": (Entry, [{"name": "a"}], [{}, {"name": None}]),
    "literals by key": (dict[str, Literal["a"]], [{"a": "a"}], [{"a": "b"}]),
    "length": (Annotated[list[int], msgspec.Meta(max_length=1)], [[1]], [[1, 2]]),
    "constraint": (Annotated[int, msgspec.Meta(ge=0)], [0], [-1]),
}
MINUTE = timedelta(minutes=1)


def app_for(hint: Any, values: list[Any]):
    """An app, and the calls that put one of the values, by its number, into each kind of message."""

    @event
    class Noted:
        value: hint

    @effect
    class Work(Effect[None]):
        value: hint

    @message(id=900)
    class Reply:
        value: hint

    class Taker(Actor[str]):
        @command
        def take(self, value: hint) -> None: ...

        @query
        def look(self, value: hint) -> None: ...

    outputs = {
        "event": lambda context, value: context.emit(Noted(value)),
        "private event": lambda context, value: context.emit(Noted(value), to=["ann"]),
        "delay": lambda context, value: context.set_timer(Maker.ring(value), after=MINUTE),
        "deadline": lambda context, value: context.set_timer(Maker.ring(value), at=NOON),
        "schedule": lambda context, value: context.schedule(Maker.ring(value), every=MINUTE),
        "send": lambda context, value: context.send("a", Taker.take(value)),
        "ask": lambda context, value: context.ask("a", Taker.take(value)),
        "query": lambda context, value: context.query("a", Taker.look(value)),
        "effect": lambda context, value: context.start(Work(value)),
        "post": lambda context, value: context.post("other", "a", Taker.take(value)),
        "job": lambda context, value: context.for_each(Taker.take(value)),
        "final method": lambda context, value: context.for_each(
            Taker.take(values[0]), then=Maker.ring(value)
        ),
    }

    class Maker(Actor[str], emits=[Noted]):
        count: int = 0

        @command
        def output(self, kind: str, number: int) -> None:
            self.count += 1
            outputs[kind](self.context, values[number])

        @command
        def reply(self, number: int) -> hint:
            self.count += 1
            return values[number]

        @command
        def reply_in_class(self, number: int) -> Reply:
            self.count += 1
            return Reply(values[number])

        @query
        def answer(self, number: int) -> hint:
            return values[number]

        @query
        def answer_in_class(self, number: int) -> Reply:
            return Reply(values[number])

        @timer
        def ring(self, value: hint) -> None: ...

        @on_result
        def done(self, work: Work, result: GaveUp | None) -> None: ...

        @returned(Taker.take)
        def came_back(self, command: Any, returned: Returned) -> None: ...

    class Owned(Actor[str], emits=[Noted], allow="owner"):
        @command
        def tell(self, number: int) -> None:
            self.context.emit(Noted(values[number]))

    def calls(number: int) -> dict[str, Command[Any]]:
        methods = Maker.reply, Maker.reply_in_class, Maker.answer, Maker.answer_in_class, Owned.tell
        return {kind: Maker.output(kind, number) for kind in outputs} | {
            repr(method): method(number) for method in methods
        }

    return App(actors=[Maker, Owned, Taker]), calls, Maker, Taker


def effects_of(fold: Folded, maker: type):
    state = fold.machine.state
    outputs = fold.events, fold.posts, fold.jobs, state.timers.by_id
    return fold.actor(maker, "a").count, *map(len, outputs)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("name", CASES)
def test_each_wrong_value_fails_each_kind_of_message(name):
    hint, right, wrong = CASES[name]
    app, calls, maker, taker = app_for(hint, [*right, *wrong])
    # Without strict mode, the machine is that of a replica, and runs the commands in C.
    folds = Folded(app), Folded(app, strict=False)
    for fold in folds:
        fold.ask("a", taker.take(right[0]))
        for number in range(len(right)):
            for call in calls(number).values():
                fold.ask("a", call, caller="a")
        before = effects_of(fold, maker)
        for number, value in enumerate(wrong, len(right)):
            for kind, call in calls(number).items():
                with suppress(CommandFailed):
                    fold.ask("a", call, caller="a")
                    pytest.fail(f"{kind} has accepted {value!r}")
        assert effects_of(fold, maker) == before
    assert folds[0].log == folds[1].log


@pytest.mark.parametrize("name", CASES)
def test_whatever_c_accepts_can_be_decoded(name):
    cls = message(id=900)(type("Sent", (), {"__annotations__": {"value": CASES[name][0]}}))
    codec, decode = codec_for(cls), decoder(cls)
    for _, right, wrong in CASES.values():
        for value in (*right, *wrong):
            if codec and (body := codec.encode(cls(value))):
                assert body == encode(cls(value))
                decode(body)
            if message_shape(cls).fits(cls(value)):
                body = encode(cls(value))
                decoded = decode(body)
                assert isinstance(value, set | frozenset) or encode(decoded) == body


def test_the_failure_names_the_message_and_the_field():
    app, calls, _, _ = app_for(str, [None])
    with pytest.raises(CommandFailed, match=r"A105 .*Noted has a wrong value: .*got .*\$\.value"):
        Folded(app).ask("a", calls(0)["event"])
    with pytest.raises(CommandFailed, match=r"A104 .*Reply has a wrong value"):
        Folded(app).ask("a", calls(0)["Maker.reply_in_class"])


def test_an_older_cluster_version_commits_the_value():
    app, calls, maker, _ = app_for(str, [None])
    fold = Folded(app, rules=10, strict=False)
    fold.ask("a", calls(0)["delay"])
    fold.ask("a", calls(0)["event"])
    with pytest.raises(msgspec.ValidationError):  # The test is the receiver.
        fold.ask("a", calls(0)["Maker.reply_in_class"])
    assert fold.actor(maker, "a").count == 3
    assert len(fold.machine.state.timers.by_id) == 1
