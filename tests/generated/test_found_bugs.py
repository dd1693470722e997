"""Bugs that generated apps have found, each as the smallest app that shows it."""

from dataclasses import dataclass
from decimal import Decimal
from math import isnan, nan
from typing import Annotated, TypedDict
from uuid import UUID

import pytest
from msgspec.inspect import type_info

from leftfold import (
    Actor,
    App,
    Effect,
    Folded,
    GaveUp,
    Unbounded,
    command,
    effect,
    event,
    on_result,
    state,
)
from leftfold.actors.codec.integers import encode
from leftfold.actors.codec.json_input import from_plain
from leftfold.actors.codec.unions import expanded
from leftfold.runtime.client.codec import EventFilter
from leftfold.runtime.protocol.client_frames import EventFrame
from leftfold.tools.console import values
from leftfold.tools.sql.actor_rows import load_table
from leftfold.tools.sql.actor_tables import actor_tables
from leftfold.tools.sql.columns import Converter


@state
class Blank:
    nothing: None = None


@event(id=1)
class Cleared:
    nothing: None


@effect
class Measure(Effect[float]):
    guess: float


@dataclass
class Cash:
    cents: int


@dataclass
class Voucher:
    cents: int


class Probe(Actor[UUID]):
    nothing: None = None
    blank: Blank = Blank()
    reading: float = 0.0
    payment: Cash | Voucher | None = None

    @command
    def clear(self, nothing: None) -> Blank:
        self.nothing = nothing
        self.context.emit(Cleared(nothing))
        return self.blank

    @command
    def measure(self, guess: Annotated[float, Unbounded]) -> None:
        self.context.start(Measure(guess))

    @on_result
    def measured(self, measure: Measure, result: float | GaveUp) -> None:
        self.reading = result


app = App(actors=[Probe])
KEY = UUID(int=7)


def test_none_is_an_annotation():
    fold = Folded(app)
    assert fold.at(Probe, KEY).clear(None) == Blank()
    assert [event.message for event in fold.events] == [Cleared(None)]
    fold.check_replay()


def test_an_effect_that_holds_nan_can_be_finished():
    fold = Folded(app)
    fold.at(Probe, KEY).measure(nan)
    fold.finish(fold.effects[0], nan)
    assert isnan(fold.actor(Probe, KEY).reading) and not fold.effects


def test_a_subscriber_gets_a_uuid_key_as_a_uuid():
    wanted = EventFilter.of(Probe, None)
    frame = EventFrame(1, (1, 0, 1), 1, 0, KEY.bytes, encode(Cleared(None)))
    (from_c,) = wanted.events([frame])
    assert from_c.key == wanted.event(frame).key == KEY


def test_the_console_tells_the_classes_of_a_union_apart():
    cash, voucher = values.fingerprint(Cash(5)), values.fingerprint(Voucher(5))
    assert cash != voucher
    for value in (Cash(5), values.decoded(cash)):
        assert values.text_of(value) == '{$type: "Cash", cents: 5}'


def test_a_decimal_in_a_query_string_keeps_the_sign_of_zero():
    assert str(from_plain("-0", Decimal, strict=False)) == "-0"


def test_sql_lists_fields_without_a_default_where_they_are_declared():
    class Lot(Actor[str]):
        cents: int = 0
        owner: str

        @command(creates=True)
        def open(self, owner: str) -> None:
            self.owner = owner

    converter = Converter()
    (table,) = actor_tables(App(actors=[Lot]), converter.names()).values()
    assert load_table(table, {}, converter).column_names == ["key", "cents", "owner"]


def test_the_keys_of_a_typed_dict_are_described_in_their_declared_order():
    class Sized(TypedDict):
        width: int

    class Box(Sized, total=False):
        height: int

    assert [field.name for field in expanded(type_info(Box)).fields] == ["width", "height"]


@state
class Warning:
    causes: tuple["Warning", ...] = ()


@pytest.mark.campaign
def test_a_class_with_a_built_in_name_holds_itself():
    class Alarm(Actor[str]):
        last: Warning = Warning()

        @command
        def escalate(self) -> Warning:
            self.last = Warning((self.last,))
            return self.last

    fold = Folded(App(actors=[Alarm]))
    assert fold.at(Alarm, "a").escalate() == Warning((Warning(),))
    fold.check_replay()
