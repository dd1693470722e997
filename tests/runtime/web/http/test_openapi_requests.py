"""The OpenAPI document and the server accept the same requests."""

import json
from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated, Literal, NamedTuple, TypedDict

import msgspec
import pytest
from jsonschema import Draft202012Validator

from leftfold import Actor, App, Unbounded, command
from leftfold.actors.codec.json_input import from_plain
from leftfold.actors.schema.extreme_numbers import EXPONENT_MAX, extreme_number
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.json_requests import Problem, message_of_body
from leftfold.runtime.web.http.openapi import openapi
from leftfold.runtime.web.messages.exposure import Exposure


@dataclass
class Line:
    price: Decimal = Decimal(0)
    grams: float = 0.0
    count: int = 0


@dataclass
class Basket:
    lines: list[Line]

    def __post_init__(self):
        self.lines.reverse()


class Range(NamedTuple):
    low: Decimal
    high: Annotated[Decimal, Unbounded]


class Limits(TypedDict):
    high: Annotated[Decimal, Unbounded]


class Echo:
    """A command that takes and returns one type."""

    def __init__(self, hint):
        class Shop(Actor[str], allow="anyone"):
            @command(web=True)
            def echo(self, value: hint) -> hint: ...

        app = App(actors=[Shop])
        (self.route,) = app.commands.values()
        self.document = openapi(Exposure(app), WebConfig(app="shop:app"))
        self.operation = self.document["paths"]["/ask/Shop/{key}/echo"]["post"]

    def read(self, text):
        return message_of_body(self.route.message, f'{{"value": {text}}}'.encode())[0]

    def allows(self, part, value):
        schema = part["content"]["application/json"]["schema"]
        return Draft202012Validator(self.document | schema).is_valid(value)

    def verdicts(self, value):
        """Whether the document allows it, and whether the server does."""
        is_described = self.allows(self.operation["requestBody"], {"value": value})
        try:
            return is_described, extreme_number(self.read(json.dumps(value))) is None
        except Problem:
            return is_described, False


@pytest.mark.parametrize(
    ("hint", "text", "expected"),
    [
        (list[int | None], "[1.0, -0.0, 1e3]", [1, 0, 1000]),
        (Literal[1, 2], "2.0", 2),
        (tuple[int, int | float, int | Decimal], "[1.0, 1.0, 1.00]", (1, 1.0, Decimal("1.00"))),
        (Basket, '{"lines": [{"count": 2.0}]}', Basket([Line(count=2)])),
    ],
)
def test_a_whole_number_is_an_integer_where_it_must_be(hint, text, expected):
    assert repr(Echo(hint).read(text).value) == repr(expected)


@pytest.mark.parametrize("hint", [int, Literal[0, 1]])
def test_no_number_is_rounded_to_an_integer(hint):
    echo = Echo(hint)
    for text in "1.5", "1.0000000000000000001", "1e-400", "1e999999999":
        with pytest.raises(Problem):
            echo.read(text)


def test_replicas_take_no_fraction_for_an_integer():
    with pytest.raises(msgspec.ValidationError):
        from_plain([Decimal("1.0")], list[int], is_typed=True)


def test_extreme_decimals_need_an_unbounded_field():
    bounded, unbounded = Echo(Decimal), Echo(Annotated[Decimal, Unbounded])
    longest = f"9{'9' * EXPONENT_MAX}.{'9' * EXPONENT_MAX}"

    for fine in "1.10", "-1E+30", "1e-07", longest, 0, -1.5, 1e100, 1e-100:
        assert bounded.verdicts(fine) == (True, True)
    for extreme in "-Infinity", "NaN", "1E+101", f"9{longest}", f"{longest}9", 1e101, -1e-101:
        assert bounded.verdicts(extreme) == (False, False)
        assert unbounded.verdicts(extreme) == (True, True)


@pytest.mark.parametrize(
    ("hint", "fine", "only_in_replies"),
    [
        (Line, {}, {"tip": 1}),
        (Line | Basket, {"$type": "Line"}, {"$type": "Line", "tip": 1}),
        (Basket, {"lines": [{}]}, {"lines": [{"tip": 1}]}),
        (Basket, {"lines": [{"price": "1"}]}, {"lines": [{"price": "NaN"}]}),
        (dict[str, Line], {"a": {"grams": 1.5}}, {"a": {"grams": "inf"}}),
        (Annotated[Line, Unbounded], {"price": "NaN"}, {"tip": 1}),
        (Range, ["0", "Infinity"], ["-Infinity", "0"]),
        (Limits, {"high": "Infinity"}, {"high": "1", "tip": 1}),
    ],
)
def test_a_shared_class_is_strict_only_in_requests(hint, fine, only_in_replies):
    echo = Echo(hint)

    assert echo.verdicts(fine) == (True, True)
    assert echo.verdicts(only_in_replies) == (False, False)
    assert echo.allows(echo.operation["responses"]["200"], only_in_replies)
