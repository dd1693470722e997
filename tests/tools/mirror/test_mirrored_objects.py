"""The tables of objects beside a real replica: in a real PostgreSQL, and in `leftfold sql`."""

import json
import re

import pytest
from object_book import OrderBook, Venue
from paths import APPS, ROOT
from processes.command import NO_BYTECODE, leftfold
from processes.replica import replica
from services.external_services import Postgresql
from services.mirror_site import Site

from leftfold import BlockingClient
from leftfold.tools.history.log_reader import open_history

pytestmark = pytest.mark.long
GUIDE = (ROOT / "docs/guides/sql.md").read_text().partition("## Objects")[2]
QUERIES = (
    *re.findall(r"```sql\n(.*?)```", GUIDE, re.DOTALL),
    """select _id from "Order" where name = 'd'""",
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


def for_postgresql(query):
    return query.replace('"Order"', '"order"').replace("on _id", 'on "order"._id')


def sources(site, name, text):
    site.cwd = site.folder / name
    site.cwd.mkdir()
    (site.cwd / "object_book.py").write_text(text)
    return replica(site.directory, "object_book:app", app_directory=str(site.cwd))


def upgrade(site, *words):
    done = leftfold("upgrade", "-d", site.directory, *words, cwd=site.cwd, variables=NO_BYTECODE)
    assert done.returncode == 0, done.stdout + done.stderr


class Books:
    """The same calls on a replica's book and on a plain one."""

    def __init__(self, site):
        self.site, self.plain, self.venue = site, OrderBook(), None

    def call(self, method, *arguments):
        getattr(self.plain, method)(*arguments)
        getattr(self.venue, method)(*arguments)

    def answers(self):
        """Return plain Python's answers to the guide's queries, and to one for an id."""
        levels = sorted(self.plain.levels.items())
        per_price = [(price, sum(order.size for order in queue)) for price, queue in levels]
        queues = [(price, at, it.name) for price, queue in levels for at, it in enumerate(queue)]
        return per_price, queues, [("Venue/ACME#6",)]

    def sql(self, *options):
        """Return the answers of `leftfold sql`."""
        words = "--dir", self.site.directory, "--json", *options
        outputs = [leftfold("sql", query, *words, cwd=self.site.cwd) for query in QUERIES]
        assert not any(done.returncode for done in outputs), [done.stderr for done in outputs]
        return tuple([(*row.values(),) for row in json.loads(done.stdout)] for done in outputs)

    def check(self):
        assert self.sql() == self.answers()
        for query, rows in zip(QUERIES, self.answers(), strict=True):
            self.site.shows(for_postgresql(query), *rows)
        assert "private" not in repr(self.site.sql('SELECT * FROM "order", venue'))
        assert self.site.sql("SELECT * FROM note") == []

    def notes(self, attribute):
        statement = f'select text from "Order" o join Note n on n._id = o.{attribute}'
        return leftfold("sql", statement, "--dir", self.site.directory, cwd=self.site.cwd).stdout


def test_the_guides_queries_hold_through_a_kill_a_release_and_a_rollback(site):
    books = Books(site)
    with sources(site, "old", OLD) as running, BlockingClient("127.0.0.1", running.port) as client:
        books.venue = client.at(Venue, "ACME")
        mirror = site.start(*OPTIONS)
        site.shows('SELECT count(*) FROM "order"', (0,))
        for name, price in ("a", 100), ("b", 101), ("c", 102):
            books.call("offer", name, price, 5)
        books.venue.annotate("c", "private")
        books.call("offer", "d", 102, 5)
        books.call("buy", 7)
        books.check()
        site.shows("SELECT key FROM venue JOIN orderbook ON _id = book", ("ACME",))
        mirror.kill()
        books.call("buy", 4)
        client.close()
        running.end()
    with sources(site, "new", NEW) as running, BlockingClient("127.0.0.1", running.port) as client:
        books.venue = client.at(Venue, "ACME")
        site.start(*OPTIONS)
        books.check()
        upgrade(site, "--wait", "object_book:app")
        books.call("offer", "e", 99, 3)
        books.call("buy", 1)
        books.check()
        assert "private" in books.notes("remark")
        released_index, released_answers = open_history(site.directory).last, books.answers()
        upgrade(site, "--back")
        books.call("buy", 3)
        books.check()
        assert "private" in books.notes("note")
        assert books.sql("--at", released_index) == released_answers


def test_a_value_of_another_type_never_stops_the_copy(site):
    with sources(site, "old", OLD) as running, BlockingClient("127.0.0.1", running.port) as client:
        venue = client.at(Venue, "ACME")
        venue.offer("a", 100, 5)
        venue.offer("b", 101, 5)
        site.start(*OPTIONS)
        site.shows(for_postgresql(QUERIES[0]), (100, 5), (101, 5))
        venue.assign("a", "name", 1.5)
        site.shows('SELECT name FROM "order" ORDER BY price', (1.5,), ("b",))
        site.sql('CREATE VIEW total AS SELECT sum(size) FROM "order"')
        venue.assign("a", "size", "many")
        site.shows('SELECT _other FROM "order" WHERE size IS NULL', ({"size": "many"},))
        site.says("warning", "Order.size is NULL where")
        venue.assign("b", "size", 0.5)
        site.shows("SELECT sum::float FROM total", (0.5,))
