"""A sink gets only the fields that an event's classes declare, whatever their hooks put there."""

import asyncio
import json

import pytest
from samples.releases import release  # noqa: F401 (a fixture)
from services.external_services import FoldedCluster

from leftfold.runtime.streams.exporter import Exporter
from leftfold.runtime.streams.json_lines import JsonLines
from leftfold.runtime.streams.records import EventRecords
from leftfold.runtime.web.messages.exposure import Exposure

# ruff: noqa: F811 (tests take that fixture)

SOURCE = """
import collections, typing

@dataclass(frozen=True)
class User:
    name: str

@dataclass(frozen=True)
class Admin(User):
    password: str = "SECRET"

@dataclass(frozen=True)
class Robot: ...

class Row(typing.TypedDict):
    name: str

class Pair(typing.NamedTuple):
    user: User
    rank: int

@dataclass
class Seat:
    owner: {hint} | None = None

    def __post_init__(self):
        self.owner = {value}

@event
class Taken:
    seat: Seat

@event
class Freed:
    owner: {hint} | None = None

    def __attrs_post_init__(self):
        object.__setattr__(self, "owner", {value})

class Account(Actor[str], allow="anyone"):
    @command(web=True)
    def take(self) -> None:
        self.context.emit(Taken(Seat()))
        self.context.emit(Freed())
"""


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        ("User", "Admin('ann')"),
        ("tuple[User | Robot, Row]", "(Robot(), {'name': 'ann', 'password': 'SECRET'})"),
        ("dict[int, list[User]]", "{1: [Admin('ann')]}"),
        ("collections.deque[Pair]", "collections.deque([Pair(Admin('ann'), 1)])"),
        ("Row", "{'name': 'ann', 'password': 'SECRET'}"),
    ],
)
def test_what_a_hook_puts_into_an_event_is_exported_as_declared(release, tmp_path, hint, value):
    module = release(SOURCE.format(hint=hint, value=value))
    cluster = FoldedCluster(module.app)
    cluster.fold.at(module.Account, "a").take()
    exposure = Exposure(module.app)
    shown = [
        json.loads(exposure.json_of(event.message_id, event.version, event.body))
        for event in cluster.fold.events
    ]
    assert str(shown).count("ann") == 2 and "SECRET" not in str(shown)

    for name, format in {"plain": None, "formatted": lambda event: event.message}.items():
        path, records = tmp_path / name, EventRecords(module.app, format)
        asyncio.run(Exporter(cluster, JsonLines(str(path), ""), records, name, once=True).run())
        assert [json.loads(line)["fields"] for line in path.read_text().splitlines()] == shown


@pytest.mark.parametrize("hint", ["list[float | None]", "list[User | Robot | float | None]"])
def test_nan_and_the_infinities_are_not_taken_for_none(release, tmp_path, hint):
    module = release(SOURCE.format(hint=hint, value="[None, *map(float, ['nan', '-inf', 1])]"))
    cluster = FoldedCluster(module.app)
    cluster.fold.at(module.Account, "a").take()
    event, expected = cluster.fold.events[-1], {"owner": [None, "nan", "-inf", 1.0]}

    shown = Exposure(module.app).json_of(event.message_id, event.version, event.body)
    assert json.loads(shown) == expected
    for name, format in {"plain": None, "formatted": lambda event: event.message}.items():
        path, records = tmp_path / name, EventRecords(module.app, format)
        asyncio.run(Exporter(cluster, JsonLines(str(path), ""), records, name, once=True).run())
        assert json.loads(path.read_text().splitlines()[-1])["fields"] == expected


@pytest.mark.campaign
def test_a_format_function_gets_lists_and_named_tuples(release, tmp_path):
    module = release(SOURCE.format(hint="list[Pair]", value="[Pair(Admin('ann'), 1)]"))
    cluster, events = FoldedCluster(module.app), []
    cluster.fold.at(module.Account, "a").take()
    sink, records = JsonLines(str(tmp_path / "sink"), ""), EventRecords(module.app, events.append)
    asyncio.run(Exporter(cluster, sink, records, "sink", once=True).run())

    assert repr(events[-1].message.owner) == "[Pair(user=User(name='ann'), rank=1)]"
