"""A field may have a name like `x__gt`, which older cluster versions mostly took for a condition."""

from enum import Enum

import pytest

from leftfold import Actor, ActorFailed, App, Folded, Index, command, index


class Size(Enum):
    SMALL = "small"


class Row(Actor[int], indexes=[Index(name, "rank") for name in ("a__gt", "b__lt", "size__lt")]):
    a__gt: int = index(1)
    b: int = 5
    b__lt: int = index(9)
    size__lt: Size = Size.SMALL
    note__gte: str | None = index(None)
    key__gt: int = index(0)
    rank: int = 0

    @command
    def look_up(self, source: str) -> int:
        found = eval(source)
        return found if isinstance(found, int) else len(found)


app = App(actors=[Row])
FAILS = None
LOOKUPS = {
    "Row.find(a__gt=1)": (1, 1),
    "Row.find(a__gt=2)": (0, 0),
    "Row.find(a__gt=1.0)": (FAILS, 1),
    "Row.find(a__gt=1, order_by='key')": (FAILS, 1),
    "Row.find(a__gt=1, order_by='-rank')": (1, 1),
    "Row.find(a__gt=2, order_by='-rank')": (FAILS, 0),
    "Row.find(a__gt=2, order_by=['rank'])": (FAILS, 0),
    "Row.find(a__gt=1, rank=0)": (FAILS, 1),
    "Row.find(a__gt=1, after=-1)": (FAILS, 1),
    "Row.count(a__gt=1)": (FAILS, 1),
    "Row.count(a__gt__gt=0)": (1, 1),
    "Row.find(size__lt=Size.SMALL)": (FAILS, 1),
    "Row.find(size__lt=Size.SMALL, order_by='rank')": (1, 1),
    "Row.find(size__lt=Size.SMALL, rank=0)": (FAILS, 1),
    "Row.find(note__gte=None)": (FAILS, 1),
    "Row.find(b__lt=7)": (0, 0),
    "Row.find(b__lt=7, rank=0)": (0, 0),
    "Row.find(rank=0, b__lt=7)": (1, 0),
    "Row.count(b__lt=7)": (1, 0),
    "Row.find(key__gt=0)": (1, 1),
    "Row.count(key__gt=0)": (0, 1),
}
"""How many actors each finds: in release 0.4.0, and from cluster version 10 on."""


def outcome(source, rules):
    try:
        return Folded(app, strict=False, rules=rules).at(Row, 0).look_up(source)
    except ActorFailed as failure:
        assert "ContextMisuse" in str(failure)
        return FAILS


@pytest.mark.parametrize("source", LOOKUPS)
def test_older_entries_keep_their_outcome(source):
    assert outcome(source, 9) == LOOKUPS[source][0]


@pytest.mark.parametrize("source", LOOKUPS)
def test_the_name_means_the_field(source):
    assert outcome(source, 10) == LOOKUPS[source][1]
