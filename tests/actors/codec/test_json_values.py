"""Every supported type, nested in every other, as JSON and back."""

import json
import math
from datetime import date
from decimal import Decimal
from typing import Any, Literal
from unittest.mock import Mock

import attrs
import msgspec
import pytest
from samples.edge_values import HUGE, SAMPLES, Cash, Point, Voucher, nestings

from leftfold import message
from leftfold.actors.actor import KEY_CLASSES
from leftfold.actors.codec import integers, json_values, set_order
from leftfold.actors.codec.field_types import FIELD_TYPES
from leftfold.actors.codec.json_input import decode_exactly, decode_json, from_plain, type_info
from leftfold.actors.codec.json_values import MESSAGES, STATE, encode_json, to_plain
from leftfold.actors.codec.state_json import to_state
from leftfold.actors.codec.unknown_fields import unknown_field
from leftfold.actors.machine.requests.terminal_queries import first_fitting
from leftfold.actors.protocol.entry_rules import RUNNING_ENTRY

each_sample = pytest.mark.parametrize("sample", SAMPLES, ids=lambda sample: sample.name)


@pytest.fixture(autouse=True)
def sorted_sets(monkeypatch):
    set_order.install()  # An App does this if it declares a set.
    monkeypatch.setattr(RUNNING_ENTRY, "sorts_sets", True)


def message_of(hint: Any) -> Any:
    return message(id=1)(type("Carrier", (), {"__annotations__": {"value": hint}}))


def test_the_samples_cover_the_table_of_types():
    in_messages = {row.name for row in FIELD_TYPES} - {"Table", "any", "SecretStr", "URL"}
    assert {sample.name for sample in SAMPLES} == in_messages
    assert {row.cls for row in FIELD_TYPES if row.can_be_actor_key} == set(KEY_CLASSES)


@each_sample
def test_every_value_is_written_as_strict_json(sample):
    for hint, value in nestings(sample):
        sent = message_of(hint)(value)
        for format in (STATE, MESSAGES):
            text = encode_json(sent, format)
            assert text == msgspec.json.encode(to_plain(sent, format)), hint
            json.loads(text, object_pairs_hook=without_duplicates, parse_constant=pytest.fail)


def without_duplicates(pairs):
    assert len(dict(pairs)) == len(pairs)


@each_sample
def test_what_is_written_is_read_back_exactly(sample):
    for hint, value in nestings(sample):
        cls = message_of(hint)
        text = encode_json(cls(value))
        assert integers.encode(decode_json(text, cls)) == integers.encode(cls(value)), hint
        assert unknown_field(json.loads(text), cls) is None


def assert_is_read_back(hint, value):
    """From a message in the exact way, and as `set` reads what `state` has printed."""
    cls = message_of(hint)
    (field,) = type_info(cls).fields
    printed = msgspec.json.encode(to_state(value, field.type))
    readings = iter([(decode_exactly(printed), True)])

    typed = cls(first_fitting(readings, field.type, "value"))
    sent = from_plain(decode_exactly(encode_json(cls(value))), cls)

    assert integers.encode(typed) == integers.encode(sent) == integers.encode(cls(value)), hint


@each_sample
def test_an_operator_can_type_back_what_state_prints(sample):
    for hint, value in nestings(sample):
        assert_is_read_back(hint, value)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        *((int | text, -HUGE) for text in (bytes, date, Decimal)),
        (dict[int | date, int], {HUGE: 1, date.min: 2}),
        (dict[bool | bytes, int], {False: 1}),
        (list[int] | dict[tuple[int, int], str], {(1, 2): "X"}),
        (list[int] | dict[tuple[int, int], str], []),
        (list[tuple[int, int]] | dict[int, int], [(1, 2)]),
    ],
    ids=range(8),
)
def test_a_member_of_a_union_is_not_taken_for_one_that_it_cannot_be(hint, value):
    assert_is_read_back(hint, value)


def test_text_stands_for_a_boolean_literal_where_it_does_for_a_bool():
    assert from_plain(["True"], list[Literal[True, "a"]], strict=False) == [True]


@pytest.mark.parametrize(
    ("value", "state", "messages"),
    [
        (b"\xff\xfe", "fffe", "//4="),
        ([None, -math.inf, 2**70], [None, "-inf", 2**70], [None, "-inf", 2**70]),
        ({(1, 2): b"\xff"}, [[[1, 2], "ff"]], [[[1, 2], "/w=="]]),
        ({None: 1}, [[None, 1]], [[None, 1]]),
        ({True: 1}, {"True": 1}, {"True": 1}),
        ({1e22: 1}, {"1e+22": 1}, {"1e22": 1}),
        ({"1": "text", 1: "int"}, [["1", "text"], [1, "int"]], [["1", "text"], [1, "int"]]),
        ([-HUGE], [hex(-HUGE)], [hex(-HUGE)]),
        ("a\udc80", "a\\udc80", "a\\udc80"),
    ],
    ids=range(9),
)
def test_the_two_formats(value, state, messages):
    assert json.loads(encode_json(value, STATE)) == state
    assert json.loads(encode_json(value)) == messages


def test_none_and_numbers_as_keys_need_no_conversion_in_python(monkeypatch):
    monkeypatch.delattr(json_values, "to_plain")

    text = encode_json([{1: 0.1, 2: 1e22}, {1: "é", 2: 2**70}])

    assert encode_json([None, 0.1]) == b"[null,0.1]"
    assert text.decode() == f'[{{"1":0.1,"2":1e22}},{{"1":"é","2":{2**70}}}]'


def test_fields_keep_the_order_that_each_format_was_released_with():
    @attrs.frozen
    class Deeper(Point):
        z: int
        a: int

    value = Deeper(1, b"", 2, 3)
    assert list(to_plain(value, STATE)) == ["y", "x", "z", "a"]
    assert list(to_plain(value)) == list(msgspec.to_builtins(value))


def test_a_member_of_a_union_has_its_tag_even_on_its_own():
    message_of(Cash | Voucher)
    assert to_plain(Cash(1), STATE) == to_plain(Cash(1)) == {"$type": "Cash", "cents": 1}


@pytest.mark.parametrize("rival", [bytes, date, Literal["none"], Literal["inf"]])
def test_an_infinity_is_read_beside_text_that_cannot_spell_it(rival):
    assert decode_json(b'{"value": "-inf"}', message_of(rival | float)).value == -math.inf


def test_a_constant_that_looks_like_an_infinity_stays_one():
    assert decode_json(
        b'{"value": ["inf", "-inf"]}', message_of(list[Literal["inf"] | float])
    ).value == ["inf", -math.inf]


def test_a_decimal_beside_pairs_keeps_all_its_digits():
    cls = message_of(dict[tuple[int], Decimal])
    read = decode_json(b'{"value": [[[1], 1.10000000000000000001]]}', cls)
    assert read.value == {(1,): Decimal("1.10000000000000000001")}


def test_a_decimal_in_a_union_of_classes_keeps_all_its_digits():
    cls = message_of(Cash | attrs.make_class("Quote", {"price": attrs.field(type=Decimal)}))
    read = decode_json(b'{"value": {"$type": "Quote", "price": 1.10000000000000000001}}', cls)
    assert str(read.value.price) == "1.10000000000000000001"


@pytest.mark.parametrize(
    ("hint", "text", "key"),
    [
        (int | Decimal, "250", Decimal(250)),
        (float | Decimal, "1.10", Decimal("1.10")),
        (int | bytes, "1234", b"\xd7m\xf8"),
        (int | Literal["5"], "5", "5"),
    ],
)
def test_text_in_a_pair_is_never_read_as_a_number(hint, text, key):
    read = decode_json(json.dumps({"value": [[text, 1]]}).encode(), message_of(dict[hint, int]))
    assert repr(read.value) == repr({key: 1})


@pytest.mark.parametrize(
    ("hint", "name", "key"),
    [
        (Decimal, "-0", Decimal("-0")),
        (int, "5", 5),
        (float, "1e3", 1000.0),
        (Literal[5], "5", 5),
        (int | date, "5", 5),
        (Literal[5] | Decimal, str(2**70), Decimal(2**70)),
        (int | Decimal, "5", 5),
        (int | Decimal, "1.0", Decimal("1.0")),
        (int | str, "5", "5"),
    ],
)
@pytest.mark.parametrize("beside", [{}, []], ids=["alone", "beside pairs"])
def test_a_name_is_read_in_the_same_way_whatever_is_beside_it(hint, name, key, beside):
    cls = message_of(tuple[dict[hint, int], dict[str, int]])
    read = decode_json(json.dumps({"value": [{name: 1}, beside]}).encode(), cls)
    assert repr(read.value[0]) == repr({key: 1})


@pytest.mark.parametrize(
    ("hint", "text", "error"),
    [
        (float, "null", "Expected `float`, got `null` - at `$.value`"),
        (float, '"1.5"', "Expected `float`, got `str` - at `$.value`"),
        (float, "1e999", "Number out of range"),
        (int, "1.5", "Expected `int`, got `float` - at `$.value`"),
        (dict[tuple[int, int], str], '[[[1], "a"]]', "Expected `array` of length 2"),
        (dict[tuple[int, int], str], '[[[1, 2], "a", 3]]', "Expected `object`, got `array`"),
        (dict[int, str], '[[[1], "a"]]', "A key of a dict is not of its declared type"),
        (dict[tuple[date], str], '[[["soon"], "a"]]', "Invalid RFC3339 encoded date"),
    ],
)
def test_a_wrong_value_is_refused(hint, text, error):
    with pytest.raises(msgspec.ValidationError) as raised:
        decode_json(f'{{"value": {text}}}'.encode(), message_of(hint))
    assert error in str(raised.value)


@pytest.mark.parametrize(
    ("hint", "data"),
    [
        (dict[tuple[int], Cash], [[[1], {"cents": 1, "tip": 2}]]),
        (dict[Point, int], [[{"x": "", "y": 1, "tip": 2}, 1]]),
        (set[Cash | Voucher], [{"$type": "Cash", "cents": 1, "tip": 2}]),
    ],
)
def test_an_unknown_field_is_found_anywhere(hint, data):
    assert unknown_field({"value": data}, message_of(hint)).name == "tip"


def test_a_union_is_not_inspected_again_for_each_item(monkeypatch):
    cls = message_of(list[Cash | Voucher])
    inspect_members = Mock(wraps=msgspec.inspect.multi_type_info)
    monkeypatch.setattr(msgspec.inspect, "multi_type_info", inspect_members)
    data = {"value": [{"$type": "Cash", "cents": 1}] * 100}

    assert unknown_field(data, cls) is None
    assert len(from_plain(data, cls).value) == 100
    assert inspect_members.call_count < 10
