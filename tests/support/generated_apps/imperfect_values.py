"""An app of random types, each a record inside some containers, and imperfect values for them.

On the way in, the record's class has code that decoding would skip. On the way out, the handler puts
something else in the record's place, with MARKER in each field that is not declared.
"""

import random

from attrs import frozen

MARKER = "NOT-DECLARED"
HEAD = f"""
import typing
from collections import deque
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cached_property
from typing import Annotated, NewType

import attrs
import pydantic
from annotated_types import Gt
from leftfold import Actor, App, Rejected, Was, command, event, query

MARKER = "{MARKER}"

@pydantic.dataclasses.dataclass(config=pydantic.ConfigDict(str_to_lower=True, str_max_length=5))
class Validated:
    name: str
    count: int = pydantic.Field(default=1, lt=50)

    @pydantic.field_validator("count")
    @classmethod
    def doubled(cls, count):
        assert count > 0
        return 2 * count

@dataclass
class Handwritten:
    name: str
    count: int
    paid: bool

    def __init__(self, name, count=1):
        if count < 0:
            raise ValueError("negative")
        self.name, self.count, self.paid = name + "!", count, False

@dataclass
class Computed:
    name: Annotated[str, Was("title")]
    count: int = 1
    paid: bool = field(default=False, init=False)

    def __post_init__(self):
        if self.count < 0:
            raise Rejected("negative")
        if self.count == 99:
            self.paid = True

@attrs.frozen
class Checked:
    name: str
    count: int = attrs.field(default=1, validator=attrs.validators.gt(0))

Count = NewType("Count", Annotated[int, Gt(0)])

@dataclass(slots=True)
class Constrained:
    name: str
    count: Count = 1

@dataclass
class Other:
    size: int

@dataclass
class Profile:
    name: str
    spent: Decimal = Decimal(0)

@dataclass
class Account(Profile):
    password: str = MARKER

@attrs.define
class Unrelated:
    name: str
    password: str = MARKER

@attrs.define(slots=False)
class Open:
    name: str
    spent: Decimal = Decimal(0)

    def __attrs_post_init__(self):
        self.password = MARKER

@attrs.define(slots=False)
class Inner(Open): ...

Wrapped = NewType("Wrapped", Inner)

@attrs.frozen
class Cached:
    name: str
    spent: Decimal = Decimal(0)

    @cached_property
    def password(self):
        return MARKER

    def __attrs_post_init__(self):
        assert self.password

class User(Actor[str], allow="anyone"):
    name: str = "ann"
    password: str = MARKER

    @command(web=True)
    def create(self) -> None: ...
"""
RECORDS = "Validated", "Handwritten", "Computed", "Checked", "Constrained"
WITH_PAID = "Handwritten", "Computed"
SENT = (
    {"name": "Ann", "count": 3},
    {"name": "Ann"},
    {"name": "Ann", "count": -400},
    {"name": "Ann", "count": 99},
    {"name": "Annabelle", "count": 3},
    {"name": 7, "count": 3},
    {"count": 3},
)
STAND_INS = (
    "Account('ann')",
    "Unrelated('ann')",
    "self",
    "{'name': 'ann', 'password': MARKER}",
    "Profile('ann', sum([]))",
)
"""Each is a `Profile("ann")` to whoever knows only the declared type."""
OPEN_VALUES = {"Open": "Open('ann')", "Wrapped": "Inner('ann')", "Cached": "Cached('ann')"}
"""By declared type. These have its class, and an attribute that is not a field."""
SHOWN = (*(("Profile", stand_in) for stand_in in STAND_INS), *OPEN_VALUES.items())


@frozen
class Wrapper:
    """Templates in which `%` is the inner type or value, and `@` the name of a new class."""

    hint: str
    value: str
    plain: str
    definition: str = ""


WRAPPERS = (
    Wrapper("list[%]", "[%, %]", "[%, %]"),
    Wrapper("deque[%]", "deque([%])", "[%]"),
    Wrapper("tuple[int, % | None]", "(2**70, %)", "[2**70, %]"),
    Wrapper("dict[str, %]", "{'k': %}", "{'k': %}"),
    Wrapper("@", "@(%)", "[%]", "class @(typing.NamedTuple):\n    held: %"),
    Wrapper("@", "{'held': %}", "{'held': %}", "class @(typing.TypedDict):\n    held: %"),
    Wrapper("@", "@(%)", "{'held': %}", "class @:\n    held: %\n@ = dataclass(@)"),
    Wrapper(
        "Other | @", "@(%)", "{'$type': '@', 'held': %}", "class @:\n    held: %\n@ = dataclass(@)"
    ),
)
ACTOR = """
@event(web=True, needs_key=False)
class Shown{number}:
    value: {shown}

class Refusal{number}(Rejected):
    value: {shown}

class Case{number}(User):
    @command(web=True)
    def take(self, value: {taken}) -> str:
        return repr(value)

    @query(web=True)
    def read(self, value: {taken}) -> str:
        return repr(value)

    @command(web=True)
    def give(self) -> {shown}:
        self.context.emit(Shown{number}({value}))
        return {value}

    @query(web=True)
    def show(self) -> {shown}:
        return {value}

    @command(web=True)
    def refuse(self) -> None:
        raise Refusal{number}(value={value})
"""


@frozen
class Nesting:
    """Wrappers, the innermost first."""

    name: str
    wrappers: tuple

    def around(self, inner, template):
        for depth, wrapper in enumerate(self.wrappers):
            inner = self._filled(getattr(wrapper, template), depth, inner)
        return inner

    def definitions(self, hint):
        for depth, wrapper in enumerate(self.wrappers):
            yield self._filled(wrapper.definition, depth, hint)
            hint = self._filled(wrapper.hint, depth, hint)

    def _filled(self, template, depth, inner):
        return template.replace("@", f"{self.name}_{depth}").replace("%", inner)


@frozen
class Case:
    number: int
    record: str
    inward: Nesting
    declared: str
    stand_in: str
    outward: Nesting

    @classmethod
    def draw(cls, seed):
        rng = random.Random(seed)
        inward, outward = (
            Nesting(f"{name}{seed}", tuple(rng.choices(WRAPPERS, k=rng.randint(0, 3))))
            for name in ("In", "Out")
        )
        record, shown = RECORDS[seed % len(RECORDS)], SHOWN[seed % len(SHOWN)]
        return cls(seed, record, inward, *shown, outward)

    def source(self):
        actor = ACTOR.format(
            number=self.number,
            taken=self.inward.around(self.record, "hint"),
            shown=self.outward.around(self.declared, "hint"),
            value=self.outward.around(self.stand_in, "value"),
        )
        classes = *self.inward.definitions(self.record), *self.outward.definitions(self.declared)
        return "\n".join([*classes, actor])


def app_source(cases):
    actors = ", ".join(f"Case{case.number}" for case in cases)
    return "\n".join([HEAD, *(case.source() for case in cases), f"app = App(actors=[{actors}])\n"])
