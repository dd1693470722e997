"""The mirror's tables of objects, beside a real replica and with a real PostgreSQL."""

import re

import pytest
from object_book import Venue
from paths import APPS, ROOT
from processes.command import NO_BYTECODE, leftfold
from processes.replica import replica
from services.external_services import Postgresql
from services.mirror_site import Site

from leftfold import BlockingClient

pytestmark = pytest.mark.long
GUIDE = (ROOT / "docs/guides/sql.md").read_text().partition("## Objects")[2]
PER_PRICE, QUEUES = (
    query.replace('"Order"', '"order"').replace("on _id", 'on "order"._id')
    for query in re.findall(r"```sql\n(.*?)```", GUIDE, re.DOTALL)
)
OPTIONS = "Venue", "OrderBook", "Order", "Note", "--references", "--omit", "Order.note"
OLD = (APPS / "object_book.py").read_text()
NEW = OLD.replace(".note", ".remark").replace(
    "Shelf])", 'Shelf], renamed={"Order.note": "remark"})'
)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with Postgresql(tmp_path_factory.mktemp("postgresql")) as server:
        yield server


@pytest.fixture
def site(server, tmp_path):
    with Site(server, tmp_path) as site:
        yield site


def sources(site, name, text):
    site.cwd = site.folder / name
    site.cwd.mkdir()
    (site.cwd / "object_book.py").write_text(text)
    return replica(site.directory, "object_book:app", app_directory=str(site.cwd))


def upgrade(site, *words):
    done = leftfold("upgrade", "-d", site.directory, *words, cwd=site.cwd, variables=NO_BYTECODE)
    assert done.returncode == 0, done.stdout + done.stderr


def shows_the_book(site, *sizes):
    site.shows(PER_PRICE, *sizes)
    site.shows("SELECT _id, name FROM \"order\" WHERE name = 'd'", ("Venue/ACME#6", "d"))
    assert "private" not in repr(site.sql('SELECT * FROM "order", venue'))
    assert site.sql("SELECT * FROM note") == []


def test_the_guides_queries_hold_through_a_kill_a_release_and_a_rollback(site):
    with sources(site, "old", OLD) as running, BlockingClient("127.0.0.1", running.port) as client:
        venue = client.at(Venue, "ACME")
        mirror = site.start(*OPTIONS)
        site.shows('SELECT count(*) FROM "order"', (0,))
        for name, price in ("a", 100), ("b", 101), ("c", 102):
            venue.offer(name, price, 5)
        venue.annotate("c", "private")
        venue.offer("d", 102, 5)
        shows_the_book(site, (100, 5), (101, 5), (102, 10))
        venue.buy(7)
        site.shows(QUEUES, (101, 0, "b"), (102, 0, "c"), (102, 1, "d"))
        site.shows("SELECT key FROM venue JOIN orderbook ON _id = book", ("ACME",))
        mirror.kill()
        venue.buy(4)
    with sources(site, "new", NEW) as running, BlockingClient("127.0.0.1", running.port) as client:
        site.start(*OPTIONS)
        shows_the_book(site, (102, 9))
        upgrade(site, "--wait", "object_book:app")
        client.at(Venue, "ACME").buy(1)
        shows_the_book(site, (102, 8))
        upgrade(site, "--back")
        client.at(Venue, "ACME").buy(1)
        shows_the_book(site, (102, 7))


def test_a_value_of_another_type_never_stops_the_copy(site):
    with sources(site, "old", OLD) as running, BlockingClient("127.0.0.1", running.port) as client:
        venue = client.at(Venue, "ACME")
        venue.offer("a", 100, 5)
        venue.offer("b", 101, 5)
        site.start(*OPTIONS)
        site.shows(PER_PRICE, (100, 5), (101, 5))
        venue.assign("a", "name", 1.5)
        site.shows('SELECT name FROM "order" ORDER BY price', (1.5,), ("b",))
        site.sql('CREATE VIEW total AS SELECT sum(size) FROM "order"')
        venue.assign("a", "size", "many")
        site.shows('SELECT _other FROM "order" WHERE size IS NULL', ({"size": "many"},))
        site.says("warning", "Order.size is NULL where")
        venue.assign("b", "size", 0.5)
        site.shows("SELECT sum::float FROM total", (0.5,))
