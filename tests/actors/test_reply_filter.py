"""From cluster version 13 on, the bytes of a reply hold no field that its type does not declare."""

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import Folded, Rejected
from leftfold.actors.replies import reply_filter

# ruff: noqa: F811 (tests take that fixture)


APP = """
import attrs
from collections import defaultdict, deque
from datetime import UTC, datetime
from functools import cached_property, reduce
from typing import Annotated, NamedTuple, NewType, NotRequired, TypedDict
from leftfold import Rejected, Was, message, query

RUNS = []

@dataclass(frozen=True)
class Profile:
    name: str = "ann"
    age: int = 0

@dataclass(frozen=True)
class Full(Profile):
    salary: str = "secret"

Member = NewType("Member", Profile)

@dataclass
class Team:
    lead: Profile

@attrs.frozen
class Key:
    name: str

@attrs.frozen
class FullKey(Key):
    salary: str = "secret"

@attrs.define
class Cached:
    name: str

    @cached_property
    def salary(self):
        return "secret"

@dataclass
class Renamed:
    head: Annotated[Profile, Was("chief", "boss")]

@dataclass
class Chain:
    rest: "Chain | None" = None

@dataclass
class Hooked:
    number: int = field(default_factory=lambda: RUNS.append("default") or 1)

    def __post_init__(self):
        RUNS.append("hook")

@attrs.define(slots=False)
class Open:
    name: str

    def __attrs_post_init__(self):
        if self.name:
            self.salary = "secret"

@attrs.define
class Private:
    _lead: Profile

class Row(TypedDict):
    lead: Profile
    note: NotRequired[str]

class Pair(NamedTuple):
    number: int
    lead: Profile

@message
class Found:
    row: Row

class Refused(Rejected):
    value: HINT

class Account(Actor[str]):
    name: str = "ann"
    salary: str = "secret"
    friends: list[Profile] = [Profile()] * 500

    @command
    def give(self) -> HINT:
        return VALUE

    @query
    def show(self) -> HINT:
        return VALUE

    @command
    def refuse(self) -> None:
        raise Refused("no", value=VALUE)
"""
WIDER = [
    ("Profile", "self"),
    ("Profile", "Full(age=1 << 70)"),
    ("Profile", "{'salary': 'secret'}"),
    ("Profile", "dict.fromkeys('abcdefghijklmnopq', 'secret')"),
    ("Profile", "{'age': 3, 'salaries': {Full(): 1}}"),
    ("Member", "Full()"),
    ("list[Profile | None]", "[None, *self.friends, Full()]"),
    ("list[Profile | list[Team] | int]", "[1, Full(), [Team(Full())]]"),
    ("tuple[datetime, Profile]", "(datetime(2020, 1, 1, tzinfo=UTC), Full())"),
    ("tuple[Profile, ...]", "[Full()]"),
    ("frozenset[Profile]", "frozenset([Full('a'), Full('b')])"),
    ("deque[Profile]", "deque([Full()])"),
    ("defaultdict[str, list[Profile]]", "defaultdict(list, a=[Full()])"),
    ("dict[int, Profile]", "dict.fromkeys(range(20), Full())"),
    ("dict[Key, int]", "{FullKey('ann'): 1}"),
    ("dict[str, Profile]", "Team(Full())"),
    ("Profile | Team", "Team(Full())"),
    ("Profile | Team", "{'name': 'secret', 'lead': {}, '$type': 'Team'}"),
    ("Renamed", "Renamed(Full())"),
    ("Renamed", "{'chief': Full()}"),
    ("Chain", "{'rest': Chain({'salary': 'secret'})}"),
    ("Hooked", "{'salary': 'secret'}"),
    ("Open", "Open('ann')"),
    ("Private", "Private(Full())"),
    ("Row", "{'lead': Full()}"),
    ("Pair", "Pair(1, Full())"),
    ("Found", "Found({'lead': Profile(), 'salary': 'secret'})"),
]
EXACT = [
    ("list[Profile]", "self.friends"),
    ("list[Profile | Team | None]", "[Profile(), Team(Profile()), None]"),
    ("dict[str, Pair]", "{'a': Pair(1, Profile())}"),
    ("Hooked", "Hooked()"),
    ("list[Open]", "[Open('')]"),
    ("Found", "Found({'lead': Profile()})"),
]


def returning(release, hint, value):
    return release(APP.replace("HINT", hint).replace("VALUE", value))


def outcomes(module, rules, strict=False):
    """The bytes of a reply, an answer and a rejection, and what a client makes of them."""
    fold = Folded(module.app, rules=rules, strict=strict)
    account = fold.at(module.Account, "a")
    module.RUNS.clear()
    reply = account.give()
    with pytest.raises(Rejected) as refusal:
        account.refuse()
    with fold._turn():
        answer = fold.machine.query(fold.slot("a", module.Account.show()), fold.machine.state.index)
    sent = [bytes(answer), *(entry.egress for entry in fold.log[-2:])]
    return sent, (reply, account.show(), refusal.value.value, [*module.RUNS])


@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize(("hint", "value"), WIDER)
def test_only_the_undeclared_fields_are_lost(release, hint, value, strict):
    module = returning(release, hint, value)
    old_bytes, old_values = outcomes(module, 12, strict)
    new_bytes, new_values = outcomes(module, 13, strict)

    assert all(b"secret" in sent for sent in old_bytes)
    assert not any(b"secret" in sent for sent in new_bytes)
    assert new_values == old_values


MODELS = """
from pydantic import BaseModel

class Card(BaseModel):
    name: str = ""
    age: int = 0

class FullCard(Card):
    secret: bool = False
"""


@pytest.mark.parametrize(
    "value",
    [
        "{'name': 'ann', '__given__': 'secret'}",
        "{'name': 'ann', '__given__': ['secret']}",
        "FullCard(name='ann', secret=True)",
    ],
)
def test_the_set_of_a_models_given_fields_carries_nothing_else(release, value):
    source = MODELS + APP.replace("-> HINT", "-> Card")
    module = release(source.replace("HINT", "int").replace("VALUE", value))
    fold = Folded(module.app)
    reply = fold.at(module.Account, "a").give()

    assert b"ann" in fold.log[-1].egress and b"secret" not in fold.log[-1].egress
    assert reply.model_dump(exclude_unset=True) == {"name": "ann"}


@pytest.mark.later_cases_long
@pytest.mark.parametrize(("hint", "value"), EXACT)
def test_an_exact_reply_is_not_opened(release, monkeypatch, hint, value):
    module = returning(release, hint, value)
    monkeypatch.delattr(reply_filter, "_opened")

    assert outcomes(module, 13)[1] == outcomes(module, 12)[1]


@pytest.mark.later_cases_long
@pytest.mark.parametrize(("hint", "value"), EXACT)
def test_opening_it_would_change_no_byte(release, monkeypatch, hint, value):
    module = returning(release, hint, value)
    with_shortcut = outcomes(module, 13)
    reply_filter.filter_for.cache_clear()
    monkeypatch.setattr(reply_filter, "message_shape", lambda _: None)

    assert outcomes(module, 13) == with_shortcut


def test_a_deep_reply_is_filtered_to_its_end(release):
    value = "reduce(lambda rest, _: Chain(rest), range(600), {'salary': 'secret'})"
    sent, _ = outcomes(returning(release, "Chain", value), 13)

    assert [(each.count(b"rest"), b"secret" in each) for each in sent] == [(600, False)] * 3


@pytest.mark.parametrize("rules", [12, 13])
def test_a_cached_property_is_not_a_field(release, rules):
    value = "[each for each in [Cached('ann')] if each.salary]"
    sent, _ = outcomes(returning(release, "list[Cached]", value), rules)

    assert any(b"secret" in each for each in sent) == (rules == 12)
