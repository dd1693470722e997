"""No command leaves a key under a hash that it no longer has, and ordinary keys stay cheap."""

from dataclasses import dataclass
from typing import Any

import pytest
from samples.object_worlds import Named, Thing, restart

from leftfold import Actor, ActorFailed, App, Folded, command

STEPS: list[Any] = []
HASHED: list[int] = []


class Shelf(Actor[str]):
    item: Any = None
    keys: Any = None

    @command
    def run(self, number: int) -> None:
        STEPS[number](self)


app = App(actors=[Shelf], name="shelves")


def run(fold: Folded, step: Any, name: str = "k") -> None:
    STEPS.append(step)
    fold.at(Shelf, name).run(len(STEPS) - 1)


class ByItems:
    __slots__ = ("part",)

    def __init__(self, part: Any) -> None:
        self.part = part

    def __hash__(self) -> int:
        return hash(tuple(self.part))


class ByCount:
    def __init__(self, part: Any) -> None:
        self.part = part

    def __hash__(self) -> int:
        return getattr(self.part, "count", 0)


@dataclass(frozen=True)
class ByPart:
    part: Any


KEYS = {
    "list": (lambda: ByItems([1]), lambda key: key.part.append(2)),
    "dict": (lambda: ByItems({1: 1}), lambda key: key.part.clear()),
    "object": (lambda: ByCount(Thing()), lambda key: setattr(key.part, "count", 1)),
    "entity": (lambda: ByCount(Named("a")), lambda key: setattr(key.part, "count", 1)),
    "nested": (lambda: ByPart((ByItems([1]),)), lambda key: key.part[0].part.append(2)),
    "hash of a part": (lambda: ByPart(Named("a")), lambda key: setattr(key.part, "name", "b")),
}


def keep(make: Any, hold: Any = lambda key: {key}) -> Any:
    def step(shelf: Shelf) -> None:
        shelf.item = make()
        shelf.keys = hold(shelf.item)

    return step


def assert_fails(fold: Folded, step: Any, name: str = "k") -> None:
    with pytest.raises(ActorFailed, match="hash has changed"):
        run(fold, step, name)
    restart(fold)


@pytest.mark.parametrize("hold", [lambda key: {key}, lambda key: {(1, key): 1}])
@pytest.mark.parametrize(("make", "change"), KEYS.values(), ids=KEYS)
def test_a_change_inside_a_key_fails_before_and_after_a_restart(make, change, hold):
    fold = Folded(app, strict=False)
    run(fold, keep(make, hold))
    with pytest.raises(ActorFailed, match="hash has changed"):
        run(fold, lambda shelf: change(shelf.item))
    shelf = fold.actor(Shelf, "k")
    assert shelf.keys == hold(shelf.item)
    for _ in range(2):
        assert_fails(fold, lambda shelf: change(shelf.item))


@pytest.mark.parametrize("kind", ["list", "dict", "object", "entity"])
def test_a_key_may_change_while_it_is_taken_out(kind):
    make, change = KEYS[kind]

    def step(shelf: Shelf) -> None:
        shelf.keys.remove(shelf.item)
        change(shelf.item)
        shelf.keys.add(shelf.item)

    fold = Folded(app)
    run(fold, keep(make))
    run(fold, step)
    fold.check_replay()


@pytest.mark.parametrize("hold", [set, dict.fromkeys])
def test_a_key_that_becomes_equal_to_another(hold):
    fold = Folded(app, strict=False)
    run(fold, keep(lambda: ByPart(1), lambda key: hold([key, ByPart(2)])))
    assert_fails(fold, lambda shelf: object.__setattr__(shelf.item, "part", 2))


def test_a_key_that_has_moved_to_another_actor():
    def move(shelf: Shelf) -> None:
        other = Shelf.at("other")
        other.keys, shelf.keys, shelf.item = shelf.keys, None, None

    fold = Folded(app, strict=False)
    run(fold, keep(lambda: ByItems([1])))
    run(fold, move)
    assert_fails(fold, lambda shelf: next(iter(shelf.keys)).part.append(2), "other")


def test_a_key_that_gets_a_changeable_part_later():
    fold = Folded(app, strict=False)
    run(fold, keep(lambda: ByItems((1,))))
    run(fold, lambda shelf: setattr(shelf.item, "part", [1]))
    assert_fails(fold, lambda shelf: shelf.item.part.append(2))


def test_a_stored_object_that_becomes_a_key():
    fold = Folded(app, strict=False)
    run(fold, keep(lambda: ByItems([1]), lambda key: set()))
    assert_fails(fold, lambda shelf: (shelf.keys.add(shelf.item), shelf.item.part.append(2)))
    run(fold, lambda shelf: shelf.keys.add(shelf.item))
    assert_fails(fold, lambda shelf: shelf.item.part.append(2))


def test_a_member_of_a_frozenset():
    fold = Folded(app, strict=False)
    run(fold, keep(lambda: ByPart(ByItems([1])), lambda key: frozenset([key])))
    assert_fails(fold, lambda shelf: shelf.item.part.part.append(2))


class Entity:
    def __init__(self, number: int, shelf: Any) -> None:
        self.id, self.shelf, self.notes = ByPart(number), shelf, []

    def __hash__(self) -> int:
        HASHED.append(1)
        return hash(self.id)


def test_a_write_to_an_entity_does_not_hash_the_others():
    def fill(shelf: Shelf) -> None:
        shelf.keys = {}
        for number in range(200):
            entity = Entity(number, shelf.keys)
            entity.previous, shelf.item = shelf.item, entity
            if entity.previous:
                entity.previous.next = entity
            shelf.keys[entity] = number

    def note(shelf: Shelf) -> None:
        shelf.item.notes.append(1)
        shelf.item.notes = [*shelf.item.notes]

    fold = Folded(app, strict=False)
    run(fold, fill)
    for _ in range(2):
        HASHED.clear()
        run(fold, note)
        assert len(HASHED) < 10
        restart(fold)


class ByKind:
    """Its `__eq__` reads more than its hash, and takes no strangers."""

    def __init__(self, name: Any) -> None:
        self.kind, self.name, self.label = 1, name, str(name)

    def __hash__(self) -> int:
        return self.kind

    def __eq__(self, other: object) -> bool:
        return type(other) is ByKind and other.name == self.name


TWINS = {
    "attribute": (lambda name: name, lambda key: setattr(key, "name", "b")),
    "part": (lambda name: [name], lambda key: key.name.__setitem__(0, "b")),
}
HOLDERS = {
    "set": set,
    "dict": dict.fromkeys,
    "tuples": lambda keys: {(1, key) for key in keys},
    "frozenset": lambda keys: frozenset(map(ByPart, keys)),
}


@pytest.mark.parametrize("hold", HOLDERS.values(), ids=HOLDERS)
@pytest.mark.parametrize(("name", "change"), TWINS.values(), ids=TWINS)
def test_two_keys_that_become_equal_while_their_hashes_stay(name, change, hold):
    fold = Folded(app, strict=False)
    run(fold, keep(lambda: ByKind(name("a")), lambda key: hold([key, ByKind(name("b"))])))
    for _ in range(2):
        assert_fails(fold, lambda shelf: change(shelf.item))
    run(fold, lambda shelf: setattr(shelf.item, "name", "c"))
    fold.check_replay()


def test_a_key_that_becomes_equal_to_another_in_the_command_that_adds_it():
    def add(shelf: Shelf) -> None:
        shelf.keys.add(key := ByKind("b"))
        key.name = "a"

    fold = Folded(app, strict=False)
    run(fold, keep(lambda: ByKind("a")))
    assert_fails(fold, add)
