"""A lookup by a value that its field cannot hold gets a warning, with or without an index."""

from decimal import Decimal
from enum import Enum, IntFlag
from typing import Literal
from uuid import UUID

import pytest

from leftfold import Actor, App, Folded, command, index
from leftfold.testing import AppWarning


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
    ],
)
def test_an_impossible_value_gets_one_warning(call, conditions, count):
    with pytest.warns(AppWarning, match=r"W208 A lookup compares Rental\.\w+ with '") as caught:
        assert Folded(app).at(Rental, "r").look_up(call, conditions) == count

    assert len(caught) == 1


@pytest.mark.parametrize(
    ("conditions", "count"),
    [
        ("status='done'", 0),
        ("status__in=[Status.ACTIVE, 'done']", 1),
        ("former=None", 1),
        ("former=Decimal('sNaN')", 0),
        ("hours=1.0", 1),
        ("price__lte=1.5", 1),
        ("extras__in=[Extras.LOCK | Extras.BELL]", 0),
    ],
)
def test_other_values_get_none(call, conditions, count):
    assert Folded(app).at(Rental, "r").look_up(call, conditions) == count
