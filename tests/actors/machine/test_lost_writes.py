"""A write that no commit would keep fails its command, and what a nested query returns can be changed."""

from collections import defaultdict, deque
from dataclasses import dataclass, field

import pytest

from leftfold import Actor, ActorFailed, App, Folded, Rejected, Table, command, index, query
from leftfold.actors.machine import lost_writes


@dataclass
class Shelf:
    count: int = 0
    labels: list[str] = field(default_factory=list)


class Shop(Actor[str]):
    name: str = index("corner shop")
    items: list[str] = ["pen and ink"]  # noqa: RUF012
    tags: set[str] = set()  # noqa: RUF012
    queue: deque[str] = deque()  # noqa: RUF012
    prices: Table[str, int] = Table()
    shelves: dict[str, Shelf] = {"top": Shelf()}  # noqa: RUF012
    carts: defaultdict[str, list[str]] = defaultdict(list)  # noqa: RUF012

    @command
    def open(self) -> None: ...

    @query
    def look(self, step: str) -> int:
        STEPS[step](self)
        return 1

    @command
    def use_query(self, step: str) -> None:
        self.look(step)

    @command
    def delete_and(self, step: str) -> None:
        self.context.delete()
        STEPS[step](self)

    @command
    def delete_and_reject(self) -> None:
        self.context.delete()
        raise Rejected("no")

    @command
    def survive(self) -> None:
        with pytest.raises(Rejected):
            self.delete_and_reject()
        self.items.append("cup")

    @command
    def run(self, step: str) -> None:
        STEPS[step](self)

    @query
    def cart(self, user: str) -> list[str]:
        return self.carts[user]

    @query
    def cart_through_query(self, user: str) -> list[str]:
        return self.cart(user)

    @query
    def items_of(self, key: str) -> list[str]:
        return Shop.at(key).items

    @query
    def items_after_looking_at(self, key: str) -> list[str]:
        Shop.at(key)
        return self.items

    @query
    def totals(self) -> tuple[list[Shelf], list[str]]:
        total, scratch = Shelf(), Shelf()
        for shelf in self.shelves.values():
            scratch.count += 1
            total.count += shelf.count + 1
        return [total], self.items

    @query
    def count_into(self, shelf: Shelf) -> None:
        shelf.count += 1


def rewrite_equal_values(shop):
    shop.name = " ".join(shop.name.split())
    shop.items[0] = " ".join(shop.items[0].split())
    shop.shelves["top"] = Shelf()


def write_and_put_back(shop):
    name, shop.name = shop.name, "other"
    Shop.find(name="other")
    shop.name = name


def fill_own_object(shop):
    shelf = Shelf()
    shop.count_into(shelf)
    assert shelf.count == 1


WRITES = {
    "a field of Shop": lambda shop: setattr(shop, "name", "other"),
    "Shop.items": lambda shop: shop.items.pop(),
    "Shop.tags": lambda shop: shop.tags.add("new"),
    "Shop.queue": lambda shop: shop.queue.append("new"),
    "Shop.prices": lambda shop: shop.prices.update({"pen": 1}),
    "Shop.shelves": lambda shop: setattr(shop.shelves["top"], "count", 5),
}
READS = {
    "equal values": rewrite_equal_values,
    "a lookup": lambda shop: Shop.find(name="corner shop"),
    "own objects": lambda shop: shop.totals(),
    "an argument": fill_own_object,
    "a missing actor": lambda shop: Shop.at("missing").name,
}
STEPS = {
    **WRITES,
    **READS,
    "put back": write_and_put_back,
    "a default": lambda shop: len(shop.carts["ann"]),
    "write to a default": lambda shop: shop.carts["ann"].append("cup"),
    "write to a missing actor": lambda shop: Shop.at("missing").items.append("cup"),
    "write to the next actor": lambda shop: Shop.at(shop.key).items.append("cup"),
    "add to a cart": lambda shop: shop.cart("ann").append("cup"),
    "add through two queries": lambda shop: shop.cart_through_query("ann").append("cup"),
    "add to a new actor": lambda shop: shop.items_of("new").append("cup"),
    "add beside a new actor": lambda shop: shop.items_after_looking_at("new").append("cup"),
    "add beside a total": lambda shop: shop.totals()[1].append("cup"),
}
app = App(actors=[Shop])


def opened(**options):
    fold = Folded(app, **options)
    fold.at(Shop, "a").open()
    return fold


@pytest.fixture(params=["Python", "C"])
def fold(request):
    return opened(strict=request.param == "Python")


@pytest.mark.parametrize("method", ["look", "use_query", "delete_and"])
@pytest.mark.parametrize("step", WRITES)
def test_a_lost_write_fails(fold, method, step):
    with pytest.raises(ActorFailed, match=step):
        getattr(fold.at(Shop, "a"), method)(step)

    assert repr(fold.actor(Shop, "a")) == repr(opened().actor(Shop, "a"))


@pytest.mark.parametrize("method", ["look", "use_query", "delete_and"])
@pytest.mark.parametrize("step", WRITES)
def test_older_entries_keep_their_outcome(method, step):
    assert getattr(opened(strict=False, rules=15).at(Shop, "a"), method)(step) in (None, 1)


@pytest.mark.parametrize("method", ["look", "use_query", "delete_and"])
@pytest.mark.parametrize("step", READS)
def test_what_changes_nothing_succeeds(fold, method, step):
    assert getattr(fold.at(Shop, "a"), method)(step) in (None, 1)


@pytest.mark.parametrize("step", ["write to a default", "write to a missing actor"])
def test_a_nested_query_cannot_write_to_what_it_makes_up(fold, step):
    with pytest.raises(ActorFailed, match="a query has changed"):
        fold.at(Shop, "a").use_query(step)


def test_a_query_may_put_a_field_back(fold):
    assert fold.at(Shop, "a").look("put back") == 1
    fold.at(Shop, "a").use_query("put back")


def test_a_query_that_only_reads_stores_no_default_and_no_actor(fold):
    shop = fold.at(Shop, "a")
    for step in "a default", "a missing actor":
        shop.use_query(step)

    assert shop.cart("ann") == []
    assert fold.actor(Shop, "a").carts == {}
    with pytest.raises(KeyError):
        fold.actor(Shop, "missing")


@pytest.mark.parametrize("step", ["add to a cart", "add through two queries"])
def test_a_default_that_a_query_returns_can_be_changed(fold, step):
    fold.at(Shop, "a").run(step)

    assert fold.actor(Shop, "a").carts == {"ann": ["cup"]}
    fold.check_replay()


@pytest.mark.parametrize(
    ("step", "key"),
    [("add to a new actor", "new"), ("add beside a new actor", "a"), ("add beside a total", "a")],
)
def test_a_list_that_a_query_returns_can_be_changed(fold, step, key):
    fold.at(Shop, "a").run(step)

    assert fold.actor(Shop, key).items == ["pen and ink", "cup"]
    fold.check_replay()


def test_a_key_can_be_used_again_after_its_deletion(fold):
    fold.at(Shop, "a").delete_and("write to the next actor")

    assert fold.actor(Shop, "a").items == ["pen and ink", "cup"]


def test_a_deletion_that_was_rolled_back_forbids_no_write(fold):
    fold.at(Shop, "a").survive()

    assert fold.actor(Shop, "a").items == ["pen and ink", "cup"]


def test_a_query_that_adds_up_new_objects_searches_no_actor(fold, monkeypatch):
    monkeypatch.delattr(lost_writes, "check_query_writes")

    assert fold.at(Shop, "a").totals()[0] == [Shelf(1)]
    fold.at(Shop, "a").use_query("own objects")
