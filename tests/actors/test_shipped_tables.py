"""The exchange and the cache produce the same bytes with Tables as with dicts."""

from contextlib import suppress
from random import Random

import pytest
from samples.domain_logs import flow_steps

from leftfold import App, Command, Context, Folded, Rejected, Table, actor, handler, message
from leftfold.actors import cache, exchange
from leftfold.actors.cache.keyspace import Keyspace
from leftfold.actors.codec.message_codec import table_paths
from leftfold.actors.exchange.order_book import Book
from leftfold.actors.schema.routes import encode_body
from leftfold.tools.demo_traffic.order_flow import generate

LINES = (
    *(
        "SET # v",
        "SET # 9223372036854775000",
        "SET # v PX 5",
        "INCR #",
        "DEL #",
        "GET #",
        "HSET # f v",
    ),
    *(
        "RENAME # 7",
        "APPEND # 1",
        "KEYS *1",
        "SCAN 0",
        "RANDOMKEY",
        "DBSIZE",
        "SET a-key-of-more-than-23-bytes-# v",
    ),
)


@pytest.mark.long
def test_the_exchange_has_the_same_replies_and_state():
    tables, dicts = folds = [Folded(exchange.app, strict=False) for _ in range(2)]
    for fold in folds:
        fold.ask("A", exchange.Market(order_id=0, side="buy", quantity=1))
    books = [fold.machine.instance(exchange.OrderBook, "A") for fold in folds]
    books[1].book = Book()
    for _, _, command in flow_steps(generate(3, 3_000)):
        for fold in folds:
            with suppress(Rejected):
                fold.ask("A", command)
    assert type(books[0].book.ranks) is type(books[0].book.buys.levels) is Table
    assert books[0].book.ranks
    assert tables.machine.digest == dicts.machine.digest
    assert encode_body(books[0]) == encode_body(books[1])


@pytest.mark.later_cases_long
@pytest.mark.parametrize("keys", [30, 20_000])
def test_the_cache_has_the_same_replies_and_state(keys):
    folds = [Folded(cache.app, strict=False) for _ in range(2)]
    for fold in folds:
        fold.ask(0, cache.Execute([]))
    stores = [fold.machine.instance(cache.Cache, 0) for fold in folds]
    stores[1].keyspace = Keyspace()
    rng = Random(keys)
    lines = [f"SET {key} 1" for key in range(keys)]
    choices = LINES if keys < 100 else LINES[:9]
    lines += [rng.choice(choices).replace("#", str(rng.randrange(keys))) for _ in range(3_000)]
    for at in range(0, len(lines), 37):
        command = cache.Execute([line.encode().split() for line in lines[at : at + 37]])
        assert folds[0].ask(0, command) == folds[1].ask(0, command)
    assert encode_body(stores[0]) == encode_body(stores[1])
    stores[0].keyspace.clear()
    assert type(stores[0].keyspace.values) is Table


def test_tables_in_nested_state_objects_are_prefetched():
    paths = [".".join(step[-1] for step in path) for path in table_paths(exchange.OrderBook)]
    assert paths == ["book.ranks", "book.buys.levels", "book.sells.levels"]


@message(id=901)
class Shown:
    book: Book
    keys: Keyspace


@message(id=900)
class Show(Command[Shown]):
    pass


@actor(id=90, key=str)
class Own:
    @handler
    def show(self, command: Show, context: Context) -> Shown:
        return Shown(Book(ranks={1: 2}), Keyspace({b"a": 1}))


def test_an_app_may_use_book_and_keyspace_alongside_the_bundled_actors():
    app = App(actors=[Own, exchange.OrderBook, cache.Cache])
    assert Folded(app).ask("a", Show()).book.ranks == {1: 2}
    assert not [name for name in app.schema()["classes"] if "~" in name]
    assert Book() == exchange.OrderBook().book != Book(ranks={1: 2})
    assert Keyspace() == cache.Cache().keyspace != Keyspace({b"a": 1})
