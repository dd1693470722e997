"""A lookup by an enum agrees with Python's comparison or fails, and C serves it inside a tuple too."""

from datetime import date
from enum import Enum, IntEnum, StrEnum
from functools import total_ordering
from unittest import mock
from uuid import UUID

import pytest

from leftfold import Actor, ActorFailed, App, Folded, Index, command, index
from leftfold.actors.indexes.criteria import Condition
from leftfold.actors.indexes.lookups import Lookup


@total_ordering
class Priority(Enum):
    LOW = "low"
    MEDIUM = "medium"
    HIGH = "high"

    def __lt__(self, other):
        return list(Priority).index(self) < list(Priority).index(other)


@total_ordering
class Grade(Enum):
    B = 2
    A = 1

    def __lt__(self, other):
        return self.value < other.value


Side = StrEnum("Side", "BUY SELL")
Level = IntEnum("Level", "LOW HIGH")
Mood = Enum("Mood", {"GLOOMY": "low"})
DAY, USER = date(2027, 1, 1), UUID(int=1)


class Ticket(Actor[int], indexes=[Index("book", "rank")]):
    priority: Priority = index(Priority.LOW, ordered=True)
    plain: Priority = Priority.LOW
    queue: tuple[str, Priority] = index(("a", Priority.LOW), ordered=True)
    grade: Grade = index(Grade.A, ordered=True)
    book: tuple[str, Side] = ("a", Side.BUY)
    rank: int = 0
    slot: tuple[UUID, date, Level] = index((USER, DAY, Level.LOW), ordered=True)
    spots: frozenset[tuple[int, Grade]] = index(frozenset())

    @command
    def change(self) -> None:
        self.priority, self.grade, self.book = Priority.HIGH, Grade.B, ("a", Side.SELL)
        self.slot, self.spots = (USER, DAY, Level.HIGH), frozenset({(1, Grade.B)})

    @command
    def look_up(self, conditions: str) -> list[int]:
        return [ticket.key for ticket in eval(f"Ticket.find({conditions})")]


app = App(actors=[Ticket])


def tickets(**options):
    """Ticket 1 has the defaults, and ticket 2 has been changed."""
    fold = Folded(app, **options)
    fold.at(Ticket, 2).change()
    return fold.at(Ticket, 1)


@pytest.mark.parametrize(
    "conditions",
    [
        "priority__gte=Priority.MEDIUM",
        "plain__lt=Priority.MEDIUM",
        "queue__gt=('a', Priority.LOW)",
        "order_by='-priority'",
        "order_by=['rank', 'queue']",
    ],
)
def test_a_range_or_an_order_that_would_ignore_the_enums_own_fails(conditions):
    with pytest.raises(ActorFailed, match=r"Priority has an order of its own.* IntEnum"):
        tickets().look_up(conditions)

    tickets(rules=16).look_up(conditions)


@pytest.mark.parametrize(
    "conditions",
    [
        "priority=Mood.GLOOMY",
        "plain__in=[Priority.HIGH, Mood.GLOOMY]",
        "queue=('a', Mood.GLOOMY)",
        "grade__lte=Level.LOW",
        "spots__contains=(1, Level.HIGH)",
    ],
)
def test_a_member_of_another_enum_fails(conditions):
    with pytest.raises(ActorFailed, match=r"holds a \w+, and (Mood|Level)\.\w+ is none"):
        tickets().look_up(conditions)

    assert tickets(rules=16).look_up(conditions)


@pytest.mark.parametrize(
    ("conditions", "keys"),
    [
        ("priority=Priority.HIGH", [2]),
        ("priority__in=[each for each in Priority if each >= Priority.MEDIUM]", [2]),
        ("grade__gt=Grade.A, order_by='grade'", [2]),
        ("book=('a', Side.SELL)", [2]),
        ("book=('a', Side.BUY), rank__gte=0, order_by='rank'", [1]),
        ("book__in=[('a', Side.BUY), ('b', Side.SELL)]", [1]),
        ("grade=Grade.A, book=('a', Side.SELL)", []),
        ("queue=('a', Priority.LOW)", [1, 2]),
        ("slot=(USER, DAY, Level.HIGH)", [2]),
        ("slot__lt=(USER, DAY, Level.HIGH), order_by='slot'", [1]),
        ("spots__contains=(1, Grade.B)", [2]),
    ],
)
def test_other_lookups_need_no_python(conditions, keys):
    ticket = tickets(strict=False)

    with (
        mock.patch.object(Lookup, "_conditions", side_effect=AssertionError),
        mock.patch.object(Condition, "holds_for", side_effect=AssertionError),
    ):
        assert ticket.look_up(conditions) == keys


def test_a_value_still_stands_for_a_member_in_a_tuple():
    assert tickets().look_up("book=('a', 'sell')") == [2]
