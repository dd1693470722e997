"""A handler gets what a FastAPI route gets for the same body, or both refuse it.

Each seed writes models from pydantic's documented features, and bodies for them, of which most are then
damaged. The validators note their inputs, so the two sides must also make the same calls.
test_validated_requests.py has a case for each difference that the manual lists.
"""

import asyncio
import json
import math
import sys
from dataclasses import is_dataclass
from datetime import datetime, time
from enum import Enum
from random import Random
from types import ModuleType

import pytest
from campaign_length import fresh_seeds, rounds
from fastapi import Body, FastAPI
from pydantic import BaseModel, SecretStr
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold.actors.schema.extreme_numbers import extreme_number
from leftfold.actors.schema.routes import encode_body
from leftfold.runtime.web.http.json_requests import Problem, message_of_body

# ruff: noqa: F811 (tests take that fixture)

HEAD = """
import collections, dataclasses, enum, typing, pydantic
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal
from uuid import UUID
from pydantic import *
from pydantic.alias_generators import to_camel

CALLS = []

def noted(value):
    CALLS.append(repr(value))
    return value

def doubled(value):
    return 2 * noted(value)

def split(value):
    return value.split(",") if isinstance(noted(value), str) else value

def or_zero(value, handler):
    try:
        return handler(noted(value))
    except ValidationError:
        return 0

def kind_of(value):
    return "cat" if isinstance(value, dict) and "lives" in value else "dog"

class Color(enum.Enum):
    RED = "red"
    BLUE = "blue"

class Level(enum.IntEnum):
    LOW = 1
    HIGH = 7

class Cat(BaseModel):
    kind: Literal["cat"]
    lives: Annotated[int, AfterValidator(doubled)]

class Dog(BaseModel):
    kind: Literal["dog"]
    name: str

class Tree(BaseModel):
    size: Annotated[int, AfterValidator(doubled)]
    children: list[Tree] = []

class Page[T](BaseModel):
    items: list[T]

class Point(typing.NamedTuple):
    x: int
    y: float = 0.0

class Row(typing.TypedDict):
    count: Annotated[int, AfterValidator(doubled)]
    note: typing.NotRequired[str]

@dataclasses.dataclass
class Link:
    url: Annotated[str, AfterValidator(doubled)]
    clicks: int = 0
"""
PETS = [{"kind": "cat", "lives": 9}, {"kind": "dog", "name": "Rex"}]
LEAVES = {
    "int": [0, "12", 3.0, 2**70],
    "float": [1.5, 2, "2.5", "inf"],
    "bool": [True, "yes", 0],
    "str": ["", " Ann ", "é"],
    "Decimal": ["1.10", 0.25, 3],
    "UUID": ["12345678-1234-5678-1234-567812345678"],
    "date": ["2026-12-24", "2026-12-24T00:00:00", 86400],
    "datetime": ["2026-01-01T10:00", "2026-12-31T23:59:59.9999999Z", "2026-07-01 10:00:00+02:00"],
    "AwareDatetime": ["2026-07-01T10:00:00-05:00", 1_700_000_000],
    "time": ["10:00", "23:59:59.5"],
    "timedelta": ["PT1.5S", 90, "01:00:00"],
    "Color": ["red"],
    "Level": [1, "7"],
    "Literal['a', 7]": ["a", 7],
    "Any": [None, 0.1, {"a": [1, "2", 2.5]}],
    "JsonValue": [[{"a": None}], 1e30],
    "int | str": [1, "1", "0x10"],
    "float | int": [1, 1.0],
    "list[int] | dict[str, int]": [[], [1], {"a": 1}],
    "StrictInt": [1],
    "PositiveInt": [1, "2"],
    "HttpUrl": ["https://example.com"],
    "SecretStr": ["hush"],
    "Base64Bytes": ["aGk="],
    "Json[list[int]]": ["[1, 2]"],
    "Annotated[str, StringConstraints(to_upper=True, max_length=4)]": ["abc"],
    "Annotated[Decimal, Field(max_digits=4, decimal_places=2)]": [10.25, "1.5"],
    "Annotated[int, AfterValidator(doubled)]": [2],
    "Annotated[float, BeforeValidator(noted)]": [0.1, "3"],
    "Annotated[date, BeforeValidator(noted)]": ["2026-12-24"],
    "Annotated[list[int], BeforeValidator(split)]": ["1,2", [3]],
    "Annotated[int, WrapValidator(or_zero)]": [5, "five"],
    "Annotated[str, PlainValidator(lambda value: repr(noted(value)))]": [1.5, [1]],
    "set[int]": [[2, 1, 2]],
    "dict[int, Color]": [{"1": "blue"}],
    "collections.Counter[str]": [{"a": 2}],
    "tuple[int, str]": [[1, "a"]],
    "Point": [[1, 2.5], [1], {"x": 1}],
    "Row": [{"count": 1}, {"count": 2, "note": "a"}],
    "Link": [{"url": "a"}, {"url": "b", "clicks": "2"}],
    "Tree": [{"size": 1, "children": [{"size": 2}]}],
    "Page[Cat]": [{"items": PETS[:1]}],
    "Cat | Dog": PETS,
    "Annotated[Cat | Dog, Field(discriminator='kind')]": PETS,
    (
        "Annotated[Annotated[Cat, Tag('cat')] | Annotated[Dog, Tag('dog')], Discriminator(kind_of)]"
    ): PETS,
}
CONTAINERS = {
    "{}": lambda draw: draw(),
    "list[{}]": lambda draw: [draw(), draw()],
    "tuple[{}, ...]": lambda draw: [draw()],
    "dict[str, {}]": lambda draw: {"key": draw()},
    "collections.deque[{}]": lambda draw: [draw()],
}
CONFIGS = (
    *("", "", "str_strip_whitespace=True", "str_max_length=4", "extra='forbid'", "frozen=True"),
    *("use_enum_values=True", "coerce_numbers_to_str=True", "revalidate_instances='always'"),
    *("alias_generator=to_camel", "alias_generator=to_camel, validate_by_name=True"),
)
ALIASES = {
    "alias='{}_sent'": "{}_sent",
    "validation_alias=AliasChoices('{0}_first', '{0}_second')": "{}_second",
}
MEMBERS = (
    "@model_validator(mode='before')\n@classmethod\ndef first(cls, data):\n    return noted(data)",
    "@model_validator(mode='after')\ndef last(self):\n    noted('after')\n    return self",
    (
        "@model_validator(mode='wrap')\n@classmethod\ndef around(cls, data, handler):\n"
        "    return handler(noted(data))"
    ),
    "@field_validator('*', mode='before')\n@classmethod\ndef each(cls, value):\n    return noted(value)",
    "@computed_field\n@property\ndef total(self) -> int:\n    return 1",
)
DAMAGE = (None, "abc", "7", 7, -1, 2.5, True, [1], {})
BODIES = 25


def write_model(random, name, inner):
    """Returns the source of a class, and a function that draws a right body for it."""
    config, lines, draws = random.choice(CONFIGS), [], {}
    for number in range(random.randint(2, 5)):
        hint, samples = random.choice([*LEAVES.items()])
        draw = lambda samples=samples: random.choice(samples)
        if inner and number == 0:
            hint, draw = inner
        container, fill = random.choice([*CONTAINERS.items()])
        hint, field, options = container.format(hint), f"field_{number}", []
        key = f"field{number}" if "to_camel" in config else field
        if random.random() < 0.3:
            option, key = (each.format(field) for each in random.choice([*ALIASES.items()]))
            options.append(option)
        if random.random() < 0.3:
            hint, options = f"{hint} | None", ["None", *options]
        lines.append(f"{field}: {hint} = Field({', '.join(options)})")
        draws[key] = lambda fill=fill, draw=draw: fill(draw)
    lines += "\n".join(random.sample(MEMBERS, random.randint(0, 2))).splitlines()
    head = f"class {name}(BaseModel):\n    model_config = ConfigDict({config})\n"
    source = head + "".join(f"    {line}\n" for line in lines)
    return source, lambda: {key: draw() for key, draw in draws.items()}


def damaged(random, value):
    """A copy in which one part is missing, or is replaced."""
    if type(value) not in (dict, list) or not value or random.random() < 0.1:
        return random.choice(DAMAGE)
    copy = value.copy()
    at = random.choice([*copy] if type(copy) is dict else range(len(copy)))
    if random.random() < 0.25:
        del copy[at]
    else:
        copy[at] = damaged(random, copy[at])
    return copy


def described(value):
    """All that a handler can tell of a value. It raises for those that the manual says are refused."""
    name = type(value).__name__
    if isinstance(value, BaseModel):
        return name, described(vars(value)), value.model_fields_set
    if is_dataclass(value):
        return name, described(vars(value))
    if isinstance(value, dict):
        return name, [(described(key), described(item)) for key, item in value.items()]
    if isinstance(value, Enum | SecretStr):
        return name, getattr(value, "name", None) or value.get_secret_value()
    if name in ("list", "tuple", "deque", "Point"):
        return name, [*map(described, value)]
    if (name == "float" and not math.isfinite(value)) or (isinstance(value, time) and value.tzinfo):
        raise OverflowError
    return name, value.isoformat() if isinstance(value, datetime) else value


def fastapi_route(module):
    """Returns a function that gives what a route gets for a body, or None."""
    api, received = FastAPI(), []

    @api.post("/")
    async def take(body: module.Outer = Body(embed=True)):  # noqa: B008
        received.append(body)

    async def post(text):
        async def receive():
            return {"type": "http.request", "body": text}

        async def send(_):
            pass

        headers = [(b"content-type", b"application/json")]
        scope = {"type": "http", "method": "POST", "path": "/", "query_string": b""}
        await api(scope | {"headers": headers}, receive, send)
        try:
            return described(received.pop()) if received else None
        except OverflowError:
            return None

    return post


def from_leftfold(route, text):
    try:
        message, _ = message_of_body(route.message, text)
    except Problem:
        return None
    return None if extreme_number(message) else described(route.decode(encode_body(message)).body)


def compare(release, monkeypatch, seed):
    random = Random(seed)
    inner, draw_inner = write_model(random, "Inner", None)
    outer, draw = write_model(random, "Outer", ("Inner", draw_inner))
    source = HEAD + inner + outer
    theirs = ModuleType("fastapi_models")
    monkeypatch.setitem(sys.modules, theirs.__name__, theirs)
    exec(source, vars(theirs))  # noqa: S102
    actor = (
        "class Account(Actor[str]):\n    @command\n    def take(self, body: Outer) -> None: ...\n"
    )
    ours = release(source + actor)
    (route,), post = ours.app.commands.values(), fastapi_route(theirs)
    accepted = 0
    with asyncio.Runner() as runner:
        for number in range(BODIES):
            body = damaged(random, draw()) if number % 3 else draw()
            text = json.dumps({"body": body}).encode()
            theirs.CALLS.clear(), ours.CALLS.clear()
            expected, where = runner.run(post(text)), f"{inner}{outer}{text}"
            assert from_leftfold(route, text) == expected, where
            assert expected is None or ours.CALLS == theirs.CALLS, where
            accepted += expected is not None
    return accepted


@pytest.mark.parametrize("seed", range(20))
def test_a_handler_gets_what_a_route_gets(release, monkeypatch, seed):
    assert compare(release, monkeypatch, seed) < BODIES


@pytest.mark.long
def test_the_same_holds_for_fresh_models(release, monkeypatch):
    accepted = [compare(release, monkeypatch, seed) for seed in fresh_seeds(rounds(1_000))]
    assert sum(accepted) > len(accepted) * BODIES / 5
