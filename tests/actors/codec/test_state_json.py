"""Keys that look alike as names are read back as what they were."""

from dataclasses import make_dataclass
from decimal import Decimal
from enum import IntEnum
from typing import Literal, NamedTuple, TypedDict

import msgspec
import pytest

from leftfold.actors.codec.json_input import decode_exactly, from_plain, type_info
from leftfold.actors.codec.state_json import to_state

Level = IntEnum("Level", ["LOW"])
Mixed = dict[int | str, int]
Record = make_dataclass("Record", [("counts", Mixed | None)])


class Row(NamedTuple):
    counts: Mixed


class Fields(TypedDict):
    counts: Mixed


def assert_read_back(value, hint):
    printed = msgspec.json.encode(to_state(value, type_info(hint)))
    assert repr(from_plain(decode_exactly(printed), hint, is_typed=True)) == repr(value)


@pytest.mark.parametrize(
    ("hint", "keys"),
    [
        (int | str, [1, "1"]),
        (bool | str, [True, "True"]),
        (float | str, [1.5, "1.5", "inf"]),
        (int | float, [1, 1.0, 1e22, float("inf")]),
        (int | bytes, [12, b"\x12"]),
        (float | bytes, [12.0, b"\x12", b"\x1e\x10"]),
        (int | Decimal, [1, Decimal(1), Decimal("1.0")]),
        (Level | str, [Level.LOW, "1", "LOW"]),
        (Literal[1, "1"], [1, "1"]),
        (str | None, [None, "None", "null"]),
    ],
)
def test_each_key_keeps_its_type(hint, keys):
    for key in keys:
        assert_read_back({key: 0}, dict[hint, int])


@pytest.mark.parametrize("cls", [Record, Row, Fields])
def test_the_dict_may_be_nested(cls):
    assert_read_back({"a": [cls(counts={1: 0}), cls(counts={"1": 0})]}, dict[str, list[cls]])


def test_keys_of_one_type_stay_names():
    assert to_state({1: 0}, type_info(dict[int, int])) == {"1": 0}
    assert to_state({1.0: 0}, type_info(dict[float, int])) == {"1.0": 0}
