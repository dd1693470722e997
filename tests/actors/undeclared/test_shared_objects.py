"""An object stays itself in all its places within one actor, and no two actors share one."""

# ruff: noqa: RUF012 (each actor gets a copy of a mutable default)
import random
from collections import deque
from copy import deepcopy
from dataclasses import dataclass, field

import pytest
from samples.object_worlds import restart

from leftfold import Actor, App, Folded, Rejected, Table, command, query, state
from leftfold.actors import _native


@dataclass
class Order:
    id: int
    price: int
    left: int


class Book(Actor[str]):
    orders: dict[int, Order] = {}
    levels: dict[int, deque[Order]] = {}

    @command
    def add(self, id: int, price: int, left: int) -> None:
        self.orders[id] = order = Order(id, price, left)
        self.levels.setdefault(price, deque()).append(order)

    @command
    def take(self, price: int, wanted: int) -> None:
        level = self.levels[price]
        while wanted:
            if not level:
                raise Rejected("too little")
            taken = min(wanted, level[0].left)
            level[0].left -= taken
            wanted -= taken
            if not level[0].left:
                del self.orders[level.popleft().id]

    @query
    def left(self) -> dict[int, int]:
        return {id: order.left for id, order in self.orders.items()}


def test_an_order_is_in_a_dict_and_in_its_level() -> None:
    fold = Folded(App(actors=[Book], name="book"))
    book = fold.at(Book, "k")
    for id in range(3):
        book.add(id, 100, 5)
    with pytest.raises(Rejected):
        book.take(100, 16)
    restart(fold)
    book.take(100, 7)
    assert book.left() == {1: 3, 2: 5}
    fold.check_replay(every=1)


@dataclass(eq=False, repr=False)
class Link:
    id: int
    previous: "Link | None" = None
    next: "Link | None" = None


class Chain(Actor[str]):
    by_id: dict[int, Link] = {}
    last: Link | None = None

    @command
    def grow(self, count: int) -> None:
        for _ in range(count):
            link = Link(self.last.id + 1 if self.last else 0, self.last)
            if self.last:
                self.last.next = link
            self.last = self.by_id[link.id] = link

    @command
    def remove(self, id: int) -> None:
        link = self.by_id.pop(id)
        link.previous.next, link.next.previous = link.next, link.previous

    @query
    def length(self) -> int:
        link, count = self.last, 0
        while link:
            assert link is self.by_id[link.id] and (not link.next or link.next.previous is link)
            link, count = link.previous, count + 1
        return count


@pytest.mark.long
def test_a_long_doubly_linked_list() -> None:
    fold = Folded(App(actors=[Chain], name="chain"), strict=False)
    chain = fold.at(Chain, "k")
    chain.grow(100_000)
    restart(fold)
    chain.remove(50_000)
    chain.grow(2)
    assert chain.length() == 100_001


class Pairs(Actor[str]):
    pairs: list[tuple[int, list[int]]] = []

    @command
    def double(self) -> None:
        self.pairs = self.pairs * 2 or [(0, [])]

    @command
    def add(self) -> list[int]:
        self.pairs[0][1].append(1)
        return self.pairs[-1][1]


def test_a_list_whose_only_holder_is_a_tuple_in_two_places() -> None:
    fold = Folded(App(actors=[Pairs]))
    pairs = fold.at(Pairs, "k")
    pairs.double()
    pairs.double()
    restart(fold)
    assert pairs.add() == [1]


@state
class Seat:
    cents: int = 0


class Hall(Actor[str]):
    seats: Table[int, Seat] = Table()
    chosen: Seat | None = None

    @command
    def build(self, count: int) -> None:
        for number in range(count):
            self.seats[number] = Seat()

    @command
    def choose(self, number: int) -> None:
        self.chosen = self.seats[number]

    @command
    def raise_all(self) -> int:
        for number in self.seats:
            self.seats[number].cents += 1
        return self.chosen.cents


def test_a_record_of_a_table_with_rows() -> None:
    fold = Folded(App(actors=[Hall], name="hall"), strict=False)
    hall = fold.at(Hall, "k")
    hall.build(40_000)
    hall.choose(7)
    assert hall.raise_all() == 1
    restart(fold)
    assert hall.raise_all() == 2


@dataclass(eq=False, repr=False)
class Node:
    count: int = 0
    peer: "Node | None" = None
    children: "list[Node]" = field(default_factory=list)
    pair: "tuple[int, Node] | None" = None


CONSTANT = Node(children=[Node(1)] * 2)
KEYS = "abc"


def reachable(actor: "Graph") -> list[Node]:
    found: list[Node] = []
    waiting = [*actor.nodes, *actor.named.values()]
    while waiting:
        node = waiting.pop()
        if node and node not in found:
            found.append(node)
            waiting += (node.peer, *node.children, node.pair and node.pair[1])
    return found


def picture(actor: "Graph") -> object:
    """Equal for actors with the same values and the same sharing."""
    numbers: dict[int, int] = {id(None): -1}

    def name(value: object) -> int:
        return numbers.setdefault(id(value), len(numbers))

    def names(nodes: list[Node]) -> object:
        return name(nodes), [*map(name, nodes)]

    roots = names(actor.nodes), {key: name(node) for key, node in actor.named.items()}
    return roots, [
        (name(n), n.count, name(n.peer), names(n.children), name(n.pair and n.pair[1]))
        for n in reachable(actor)
    ]


def scramble(actors: "list[Graph]", seed: int) -> None:
    rng = random.Random(seed)
    for actor in actors:
        if len(reachable(actor)) > 40:
            actor.nodes, actor.named = [], {}
    nodes = [node for actor in actors for node in reachable(actor)] + [Node(), Node()]
    for _ in range(rng.randrange(1, 7)):
        actor, one, other = rng.choice(actors), rng.choice(nodes), rng.choice(nodes)
        match rng.randrange(12):
            case 0:
                actor.nodes.append(one)
            case 1:
                actor.named[rng.randrange(3)] = one
            case 2:
                one.peer = other
            case 3:
                one.children.append(other)
            case 4:
                one.children = other.children
            case 5:
                one.pair = 1, other
            case 6:
                one.count += 1
            case 7:
                actor.nodes = one.children
            case 8:
                actor.named[3] = CONSTANT
            case 9:
                actor.nodes, one.peer = [], None
            case 10:
                one.children = [other, Node(peer=one)]
            case 11:
                del one.children[:1]
                actor.named.clear()


class Graph(Actor[str]):
    nodes: list[Node] = []
    named: dict[int, Node] = {}

    @command
    def step(self, others: str, seed: int, fails: bool) -> None:
        scramble([self, *map(Graph.at, others)], seed)
        if fails:
            raise Rejected("undone")


@dataclass
class Twin:
    nodes: list[Node] = field(default_factory=list)
    named: dict[int, Node] = field(default_factory=dict)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("reuses_numbers", [False, True])
@pytest.mark.parametrize("seed", range(10))
def test_commands_match_plain_python_with_a_copy_of_each_actor_after_each(
    seed: int, reuses_numbers: bool
) -> None:
    rng, held = random.Random(seed), list[object]()
    fold, twins = (
        Folded(App(actors=[Graph], name="graph"), strict=False),
        {key: Twin() for key in KEYS},
    )
    for key in KEYS:
        fold.at(Graph, key).step("", 0, False)
        scramble([twins[key]], 0)
        twins[key] = deepcopy(twins[key])
    for _ in range(200):
        first, *others = rng.sample(KEYS, rng.randrange(1, 4))
        number, fails = rng.randrange(1 << 30), rng.random() < 0.2
        if rng.random() < 0.3:  # Replicas count references differently.
            held = rng.sample(all := reachable(fold.actor(Graph, first)), len(all) // 2)
        if reuses_numbers:  # As after four billion graphs.
            _native.exhaust_owners()
        try:
            fold.at(Graph, first).step("".join(others), number, fails)
            scramble([twins[key] for key in (first, *others)], number)
        except Rejected:
            assert fails
        twins = {key: deepcopy(twin) for key, twin in twins.items()}
        if rng.random() < 0.1:
            restart(fold)
        live = [fold.actor(Graph, key) for key in KEYS]
        assert [*map(picture, live)] == [*map(picture, twins.values())]
        nodes = [CONSTANT, *CONSTANT.children[:1], *(n for a in live for n in reachable(a))]
        assert len({*map(id, nodes)}) == len(nodes)
    del held
    fold.check_replay(every=7)
