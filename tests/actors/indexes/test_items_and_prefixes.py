"""Lookups by an item, by a prefix and by a tuple give what a scan in plain Python gives."""

import operator
from contextlib import suppress
from datetime import date
from enum import Enum
from random import Random
from typing import NamedTuple

import pytest
from campaign_length import rounds
from harnesses.general_paths import general_paths, replayed
from harnesses.live_pages import LivePages

from leftfold import (
    Actor,
    ActorFailed,
    App,
    Folded,
    Index,
    Rejected,
    command,
    query,
)
from leftfold.actors.errors import ContextMisuse, DefinitionError, LimitExceeded
from leftfold.actors.indexes import index_paths, lookups
from leftfold.actors.indexes.indexes import index_one
from leftfold.actors.machine.machine import Machine
from leftfold.testing import UpgradeRefused

Color = Enum("Color", {"RED": "red", "ROSE": "rose", "BLUE": "blue"})


class Slot(NamedTuple):
    color: Color
    day: date


TEXTS = ["", "a", "a\0", "a\0b", "ab", "é", "long" * 40]
PAIRS = [(text, number) for text in ("a", "a\0", "long" * 40) for number in (-1, 256, 1 << 70)]
VALUES = {
    "title": [*TEXTS, None],
    "raw": [b"", b"\0", b"\xff", b"\xff\xff", b"\xff\0"],
    "color": [*Color],
    "rank": [0, 1, 2],
    "pair": [*PAIRS, None],
    "slot": [Slot(color, date(2030, 1, day)) for color in Color for day in (1, 2)],
}
ITEMS = {"tags": TEXTS, "colors": [*Color], "links": PAIRS, "notes": TEXTS}
COLLECTIONS = {"tags": tuple, "colors": frozenset, "links": frozenset, "notes": list}
INDEXES = [
    Index("tags", "rank", "title"),
    Index("color", "rank", "links"),
    Index("rank", "colors", "pair"),
    Index("pair", "raw"),
    *map(Index, ("title", "raw", "slot", "colors", "links")),
]
TESTS = {
    "": operator.eq,
    "__in": lambda value, wanted: value in wanted,
    "__gt": operator.gt,
    "__gte": operator.ge,
    "__lt": operator.lt,
    "__lte": operator.le,
    "__contains": operator.contains,
    "__startswith": lambda value, prefix: value[: len(prefix)] == prefix,
}


def plain(value):
    if isinstance(value, tuple | list | frozenset):
        return tuple(map(plain, value))
    return value.value if isinstance(value, Enum) else value


def draw_value(rng, name):
    if name in VALUES:
        return rng.choice(VALUES[name])
    if name == "links" and rng.random() < 0.2:
        return None
    return COLLECTIONS[name](rng.choices(ITEMS[name], k=rng.randrange(5)))


def draw_condition(rng, name):
    if name in ITEMS:
        whole = name, draw_value(rng, name)
        return whole if rng.random() < 0.1 else (f"{name}__contains", rng.choice(ITEMS[name]))
    value = draw_value(rng, name)
    if value is None or rng.random() < 0.3:
        return name, value
    if rng.random() < 0.3:
        return f"{name}__in", rng.sample(VALUES[name], 3)
    suffix = rng.choice(["__gt", "__gte", "__lt", "__lte"])
    if name == "rank":
        return name + suffix, value
    return name + rng.choice([suffix, "__startswith"]), plain(value)[: rng.choice([0, 1, 2, None])]


def draw_lookup(rng):
    """Mostly conditions on the first fields of an index, and the order of the next."""
    fields = rng.choice(INDEXES).fields
    count = rng.randint(1, len(fields))
    names = [*fields[:count], *rng.sample([*VALUES, *ITEMS], rng.choice([0, 0, 1]))]
    ordering = rng.choice([fields[count:], fields[count - 1 :], (), [rng.choice([*VALUES])]])
    ordering = [name for name in ordering if name in VALUES or name == "tags"][: rng.randint(1, 3)]
    order = [rng.choice(["", "-"]) + name for name in (*ordering, "key")]
    return dict(draw_condition(rng, name) for name in names), order


def holds(post, condition, wanted):
    name = condition.partition("__")[0]
    value, suffix = getattr(post, name), condition.removeprefix(name)
    if not suffix:
        return value == wanted
    return (value is not None or suffix == "__in") and TESTS[suffix](plain(value), plain(wanted))


def scanned(cls, conditions, order):
    posts = [post for post in cls.all() if all(holds(post, *each) for each in conditions.items())]
    for term in reversed(order):
        read = operator.attrgetter(term.lstrip("-"))
        posts.sort(key=lambda one: (read(one) is not None, plain(read(one))), reverse="-" in term)
    return [post.key for post in posts]


def check_lookup(cls, rng):
    conditions, order = draw_lookup(rng)
    found, after, limit = [], None, rng.choice([None, 2, 9])
    cursor_of = operator.attrgetter(*(term.lstrip("-") for term in order))
    while page := cls.find(order_by=order, limit=limit, after=after, **conditions):
        found += [post.key for post in page]
        after = cursor_of(page[-1])
    assert found == scanned(cls, conditions, order), (conditions, order)
    assert cls.count(**conditions) == len(found), conditions
    return len(found)


def posts(indexes):
    class Post(Actor[int], indexes=indexes):
        title: str | None = None
        raw: bytes = b""
        color: Color = Color.RED
        rank: int = 0
        pair: tuple[str, int] | None = None
        slot: Slot = VALUES["slot"][0]
        tags: tuple[str, ...] = ("a", "a")
        colors: frozenset[Color] = frozenset()
        links: frozenset[tuple[str, int]] | None = None
        notes: list[str] = []  # noqa: RUF012
        visits: int = 0

        @command
        def shuffle(self, seed: int) -> None:
            rng = Random(seed)
            for _ in range(rng.choice([1, 4, 20])):
                choice, other = rng.random(), Post.at(rng.randrange(1, 50))
                if choice < 0.75:
                    for name in rng.choices([*VALUES, *ITEMS], k=rng.randint(1, 8)):
                        setattr(other, name, draw_value(rng, name))
                elif choice < 0.8 and other.key > self.key:
                    other.context.delete()
                elif choice < 0.9 and other.key > self.key:
                    with suppress(Rejected):
                        other.shuffle(rng.getrandbits(32))
                else:
                    check_lookup(Post, rng)
            if rng.random() < 0.25:
                raise Rejected("on purpose")

        @command
        def visit(self) -> None:
            self.visits += 1

        @command
        def visit_some(self, seed: int) -> list[int]:
            conditions, _ = draw_lookup(Random(seed))
            for post in Post.all():
                post.visits = 0
            self.context.for_each(Post.visit(), **conditions)
            return scanned(Post, conditions, ["key"])

        @query
        def page(self, seed: int) -> list[int]:
            conditions, order = draw_lookup(Random(seed))
            if seed % 3 == 0:
                return [Post.count(**conditions)]
            return [post.key for post in Post.find(order_by=order, limit=2, **conditions)]

    return Post


def shuffle(fold, cls, rng):
    with suppress(Rejected):
        fold.at(cls, 0).shuffle(rng.getrandbits(32))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(rounds(20)))
def test_lookups_and_jobs_agree_with_a_scan_through_rollbacks_and_releases(seed, monkeypatch):
    monkeypatch.setattr(lookups, "FEW", 3)
    monkeypatch.setattr(index_paths, "FIRST_BATCH", 2)
    monkeypatch.setattr(index_paths, "RANGES_MAX", 4)
    rng, first, counts = Random(seed), posts(INDEXES), []
    fold = Folded(App(actors=[first], strict_releases=True), strict=False)

    def exercise(cls):
        for _ in range(15):
            shuffle(fold, cls, rng)
            counts.extend(fold.machine.read(lambda: [check_lookup(cls, rng) for _ in range(8)]))
            expected = fold.at(cls, 0).visit_some(rng.getrandbits(32))
            fold.run_jobs()
            visited = fold.machine.read(lambda: [p.key for p in cls.all() for _ in range(p.visits)])
            assert sorted(visited) == expected

    exercise(first)
    second = posts([*rng.sample(INDEXES, 4), Index("tags", "pair")])
    fold.upgrade(App(actors=[second], strict_releases=True))
    exercise(second)
    fold.roll_back()
    exercise(first)
    fast = replayed(fold)
    with general_paths():
        assert replayed(fold) == fast
    fold.machine = Machine.restore(fold.app, None, fold.machine.seed, fold.machine.snapshot())
    exercise(first)

    assert sum(count > 2 for count in counts) > 100


@pytest.mark.long
def test_live_queries_stay_true():
    rng, cls = Random(1), posts(INDEXES)
    fold = Folded(App(actors=[cls]), strict=False)
    fold.at(cls, -1).visit()
    pages, runs = LivePages(fold), 0
    for seed in range(40):
        pages.watch(seed, -1, cls.page(seed), "ann")
    for _ in range(40):
        shuffle(fold, cls, rng)
        runs += pages.settle()
        assert pages.shown == pages.truth()

    # A query whose recheck finds another answer counts twice.
    assert 40 < runs < 40 * 30


def articles(*indexes, hint=tuple[str, ...]):
    class Article(Actor[int], indexes=indexes):
        tags: hint = ("", "")
        title: str = ""
        author: tuple[str, int] = ("", 0)

        @command
        def put(self, *, tags: tuple[str, ...]) -> None:
            self.tags, self.title, self.author = tags, f"title {self.key}", ("ann", self.key % 2)

        @command
        def put_list(self, name: str) -> None:
            setattr(self, name, [*getattr(self, name)])

    return Article


def filled(cls, **options):
    fold = Folded(App(actors=[cls]), strict=False, **options)
    for key in range(30):
        fold.at(cls, key).put(tags=("all", f"only {key}"))
    return fold


def keys(fold, cls, scan_max=100, **arguments):
    def look():
        fold.machine.context._scan_max = scan_max
        return [each.key for each in cls.find(**arguments)]

    return fold.machine.read(look)


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ({"tags__contains": "all", "order_by": "-title"}, [9, 8]),
        ({"tags__contains": "all", "order_by": "-key", "after": 20}, [19, 18]),
        ({"title__startswith": "title 2", "order_by": "title"}, [2, 20]),
        ({"tags__contains": "all", "order_by": ("-title", "key")}, [9, 8]),
        ({"author": ("ann", 1)}, [1, 3]),
    ],
)
def test_a_page_examines_only_its_actors_and_is_planned_only_once(arguments, expected, monkeypatch):
    cls = articles(Index("tags", "title"), Index("title"), Index("author"))
    monkeypatch.delattr(lookups.Lookup, "_planned")

    assert keys(filled(cls), cls, scan_max=4, limit=2, **arguments) == expected


def test_a_unique_item_belongs_to_one_actor():
    cls = articles(Index("tags", unique=True))
    fold = Folded(App(actors=[cls]))
    fold.at(cls, 1).put(tags=("a", "b", "a"))
    with pytest.raises(Rejected, match=r"another .*Article has this item of tags"):
        fold.at(cls, 2).put(tags=("c", "b"))
    fold.at(cls, 1).put(tags=("a", "c"))
    fold.at(cls, 2).put(tags=("b",))

    assert [keys(fold, cls, tags__contains=tag) for tag in "abc"] == [[1], [2], [1]]


def test_a_release_names_the_item_that_is_not_unique():
    cls, unique = articles(), App(actors=[articles(Index("tags", unique=True))])
    fold = Folded(App(actors=[cls]))
    fold.at(cls, 1).put(tags=("a", "a", "b"))
    fold.at(cls, 2).put(tags=("b",))
    with pytest.raises(UpgradeRefused, match="but 1 and 2 both have 'b':"):
        fold.upgrade(unique)
    fold.at(cls, 2).put(tags=())
    fold.upgrade(unique)


def test_a_release_that_turns_a_pair_into_a_collection_indexes_its_items():
    fold, new = filled(articles(Index("tags"), hint=tuple[str, str])), articles(Index("tags"))
    fold.upgrade(App(actors=[new]))

    assert keys(fold, new, scan_max=4, tags__contains="only 7") == [7]


@pytest.mark.parametrize("name", ["tags", "author"])
def test_a_value_that_could_change_in_place_is_refused(name):
    cls = articles(Index("tags"), Index("author"))
    fold = filled(cls)
    with pytest.raises(ActorFailed, match=f"{name} has an index, so it needs the type tuple"):
        fold.at(cls, 1).put_list(name)

    assert keys(fold, cls, tags__contains="only 1") == [1]
    assert keys(fold, cls, author=("ann", 1), limit=1) == [1]


@pytest.mark.parametrize("indexes", [(), (Index("tags"), Index("title"))])
@pytest.mark.parametrize(
    ("conditions", "problem"),
    [
        ({"tags": "all"}, "write tags__contains"),
        ({"title__contains": "t"}, "title is not a collection"),
        ({"title__startswith": 1}, "takes a str for a str"),
        ({"title__startswith": ("a", "b")}, "takes a str for a str"),
        ({"tags__contains": None}, "a value other than None"),
    ],
)
def test_a_wrong_condition_is_explained(indexes, conditions, problem):
    cls = articles(*indexes)
    with pytest.raises(ContextMisuse, match=problem):
        keys(filled(cls), cls, **conditions)


@pytest.mark.parametrize("name", ["tags__contains", "title__startswith"])
def test_older_rules_know_neither_condition(name):
    cls = articles()
    with pytest.raises(ContextMisuse, match=rf"has no field {name};.*__in=\[...\]$"):
        keys(filled(cls, rules=11), cls, **{name: "a"})


@pytest.mark.parametrize(
    "hint", [list[str], set[str], tuple[str | None, ...], tuple[str, str | None]]
)
def test_other_collections_cannot_be_indexed(hint):
    with pytest.raises(DefinitionError, match=r"tuple\[X, ...\] or frozenset\[X\]"):
        App(actors=[articles(Index("tags"), hint=hint)])


def test_an_index_takes_one_collection():
    with pytest.raises(DefinitionError, match="takes one collection"):
        App(actors=[posts([Index("tags", "colors")])])


def test_an_actor_leaves_and_joins_with_all_its_items_between_transactions():
    """A quarantine and the preparation of a release do that."""
    cls = articles(Index("tags", unique=True), Index("tags", "title"))
    fold = Folded(App(actors=[cls]))
    fold.at(cls, 1).put(tags=("a", "long" * 40, "a"))
    machine, actor = fold.machine, fold.machine.app.actor_type(cls)
    first = machine.indexes, machine.state, (actor.id, actor.encode_key(1))
    for adds in (False, True, False):
        assert index_one(*first, adds=adds)
        assert keys(fold, cls, tags__contains="a") == [1] * adds
        assert keys(fold, cls, tags__contains="long" * 40, order_by="title") == [1] * adds
    fold.at(cls, 2).put(tags=("a",))

    assert not index_one(*first, adds=True)


def test_an_item_that_changes_in_place_leaves_no_entry_behind():
    class File(Actor[int], indexes=[Index("hashes")]):
        hashes: tuple[bytes, ...] = ()

        @command
        def put(self) -> None:
            buffer = bytearray(b"a")
            self.hashes = (buffer,)
            File.count(hashes__contains=b"a")
            buffer[:] = b"b"

    fold = Folded(App(actors=[File]), strict=False)
    with pytest.raises(ActorFailed, match="does not convert a value of type bytearray"):
        fold.at(File, 1).put()

    assert keys(fold, File, hashes__contains=b"a") == []


def test_the_advice_for_two_collections_is_an_index_that_can_be_declared():
    cls = posts([])
    fold = Folded(App(actors=[cls]))
    for key in range(3):
        fold.at(cls, key).visit()

    with pytest.raises(LimitExceeded, match=r'declare Index\("tags", "rank"\)'):
        keys(fold, cls, 2, tags__contains="a", colors__contains=Color.RED, order_by="rank")


@pytest.mark.parametrize("rules", [7, 11, 12])
def test_a_field_that_is_named_like_a_condition_stays_a_field(rules):
    class Filter(Actor[int]):
        tags: tuple[str, ...] = ("a",)
        tags__contains: str = "b"

        @command
        def counts(self) -> list[int]:
            return [Filter.count(tags__contains=tag) for tag in "ab"]

    assert Folded(App(actors=[Filter]), rules=rules).at(Filter, 1).counts() == [0, 1]


def test_a_guard_that_looks_up_an_item_reaches_open_pages():
    class User(Actor[str], indexes=[Index("rooms")]):
        rooms: frozenset[int] = frozenset()

        @command
        def enter(self, rooms: list[int]) -> None:
            self.rooms = frozenset(Room.at(key).key for key in rooms)

    def members(room):
        return [user.key for user in User.find(rooms__contains=room.key)]

    class Room(Actor[int], allow=members):
        @query
        def topic(self) -> str:
            return "private"

    fold = Folded(App(actors=[User, Room]))
    fold.at(User, "bob").enter([1])
    pages = LivePages(fold)
    pages.watch(0, 1, Room.topic(), "ann")
    for rooms in [2], [1, 2], [2, 3], [1], []:
        fold.at(User, "ann").enter(rooms)
        pages.settle()
        assert ("private" in repr(pages.shown)) == (1 in rooms)
