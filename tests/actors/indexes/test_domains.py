"""A lookup by a value that its field cannot hold fails, with or without an index."""

from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum, IntFlag
from typing import Literal
from uuid import UUID

import pytest

from leftfold import Actor, ActorFailed, App, Folded, command, index


class Status(Enum):
    ACTIVE = "active"
    DONE = "done"


class Extras(IntFlag):
    LOCK = 1
    BELL = 2


class Rental(Actor[str]):
    status: Status = index(Status.ACTIVE)
    former: Status | None = None
    size: Literal["S", "L"] = "S"
    user: UUID = UUID(int=1)
    hours: int = 1
    price: Decimal = index(Decimal("1.5"), ordered=True)
    extras: Extras = Extras.LOCK
    riders: tuple[UUID, ...] = index(())
    tags: frozenset[str] = frozenset()
    spot: tuple[str, int] = ("a", 1)
    since: datetime = datetime(2027, 1, 1, tzinfo=UTC)

    @command
    def look_up(self, call: str, conditions: str) -> int:
        found = eval(f"Rental.{call}({conditions})")
        return found if call == "count" else len(found)


app = App(actors=[Rental])
pytestmark = pytest.mark.parametrize("call", ["find", "count"])


@pytest.mark.parametrize(
    ("conditions", "count"),
    [
        ("status='ACTIVE'", 0),
        ("status__in=['active', 'don']", 1),
        ("former='DONE'", 0),
        ("size='M'", 0),
        ("user=str(UUID(int=1))", 0),
        ("hours='1'", 0),
        ("size=self", 0),
        ("hours=[1]", 0),
        ("riders__contains=str(UUID(int=1))", 0),
        ("tags__contains=1", 0),
        ("spot=['a', 1]", 0),
        ("spot=('a', '1')", 0),
        ("since=self.since.date()", 0),
        ("price=0.1", 0),
    ],
)
@pytest.mark.parametrize("strict", [True, False])
def test_an_impossible_value_fails_the_command(call, conditions, count, strict):
    with pytest.raises(ActorFailed, match=r"find: .*Rental\.\w+ never equals .*: pass "):
        Folded(app, strict=strict).at(Rental, "r").look_up(call, conditions)
    if "riders" not in conditions:  # An index converts the text.
        assert Folded(app, rules=15).at(Rental, "r").look_up(call, conditions) == count


@pytest.mark.parametrize(
    ("conditions", "count"),
    [
        ("status='done'", 0),
        ("status__in=[Status.ACTIVE, 'done']", 1),
        ("former=None", 1),
        ("former=Decimal('sNaN')", 0),
        ("hours=1.0", 1),
        ("user=None", 0),
        ("price=1.5", 1),
        ("riders__contains=UUID(int=1)", 0),
        ("tags=set()", 1),
        ("spot=('a', 1)", 1),
        ("since=self.since", 1),
        ("price__lte=1.5", 1),
        ("extras__in=[Extras.LOCK | Extras.BELL]", 0),
    ],
)
def test_other_values_are_looked_up(call, conditions, count):
    assert Folded(app).at(Rental, "r").look_up(call, conditions) == count
