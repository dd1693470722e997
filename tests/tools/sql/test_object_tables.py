"""SQL has a table for each stored class, and for each container in one."""

import re

import pytest
from harnesses.sql_in_process import answer_of
from object_book import Shelf, Venue, app
from paths import APPS, ROOT
from processes.console_server import save_log

from leftfold import Folded

GUIDE = (ROOT / "docs/guides/sql.md").read_text()


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    fold = Folded(app)
    venue = fold.at(Venue, "ACME")
    for name, price in ("a", 100), ("b", 101), ("c", 102), ("d", 102):
        venue.offer(name, price, 5)
    venue.buy(7)
    venue.assign("c", "tag", 1)
    venue.assign("d", "tag", "one")
    fold.at(Venue, "ZED").offer("z", 7, 1)
    fold.at(Shelf, "shared").share()
    fold.at(Shelf, "apart").grow()
    return save_log(fold, "object_book:app", tmp_path_factory.mktemp("objects") / "data")


@pytest.fixture
def query(directory, monkeypatch):
    monkeypatch.chdir(APPS)
    return lambda statement: answer_of(directory, statement).rows


def test_the_guides_queries(query):
    per_price, queue = re.findall(r"```sql\n(.*?)```", GUIDE.partition("## Objects")[2], re.DOTALL)
    assert query(per_price) == [(101, 3), (102, 10)]
    assert query(queue) == [(7, 0, "z"), (101, 0, "b"), (102, 0, "c"), (102, 1, "d")]


def test_a_constant_has_its_name_and_mixed_values_are_json(query):
    rows = query("""select name, side, tag from "Order" where _key = 'ACME' order by name""")
    assert rows == [("b", "SELL", None), ("c", "SELL", 1), ("d", "SELL", "one")]


def test_an_actors_field_joins_to_its_object(query):
    joined = "_Venue v join OrderBook_orders on _holder = v.book"
    assert query(f"select v._key, count(*) from {joined} group by 1 order by 1") == [
        ("ACME", 3),
        ("ZED", 1),
    ]


def test_an_object_in_two_fields_is_one_row(query):
    boxes = (
        """select _key, count(*), any_value("left" = "right") from Box join _Shelf using (_key)"""
    )
    assert query(f"{boxes} group by 1 order by 1") == [("apart", 2, False), ("shared", 1, True)]


def test_a_class_without_objects_has_an_empty_table(query):
    assert query("select count(text) from Note") == [(0,)]


def test_the_listing_has_the_classes_that_are_stored(query):
    rows = query(None)
    assert ("Order", "size", "BIGINT") in rows
    assert {"OrderBook_levels", "Note", "Order_size"} & {row[0] for row in rows} == {
        "OrderBook_levels"
    }
