"""No result of a handler depends on an address, and Python's built-ins stay as they are."""

import builtins
import functools
from dataclasses import dataclass
from typing import Any

import attrs
import pytest
from pydantic import BaseModel
from samples.object_worlds import Named, Slotted, Thing, restart

from leftfold import Actor, ActorFailed, App, Folded, command

STEPS: list[Any] = []


class Desk(Actor[str]):
    content: Any = None

    @command
    def keep(self, number: int) -> None:
        self.content = STEPS[number](self.content)


class ByEnd:
    def __init__(self) -> None:
        self.end = Thing()

    def _hash_of_end(self) -> int:
        return hash(self.end)

    def __hash__(self) -> int:
        return self._hash_of_end() // 2


class ById:
    def __hash__(self) -> int:
        return id(self) // 16 + 1


class BySuper:
    def __hash__(self) -> int:
        return super().__hash__()

    def __repr__(self) -> str:
        return f"{super().__repr__()}!"


class Caching:
    def __init__(self) -> None:
        self.end, self.known = Thing(), None

    def __hash__(self) -> int:
        self.known = self.known or hash((1, self.end))
        return self.known


@dataclass(frozen=True)
class Record:
    end: Any


@attrs.frozen
class Attrs:
    end: Any


class Model(BaseModel, frozen=True):
    end: Any


class Mixin:
    pass


class Mixed(Mixin, Record):
    pass


class Tally:
    """No source shows the App that it is stored, or what changes it."""

    def __init__(self) -> None:
        self.count = 0

    @functools.cache  # noqa: B019
    def doubled(self) -> int:
        return 2 * self.count


UNSET = sentinel("UNSET")
app = App(actors=[Desk], name="desks")
BY_ADDRESS = {
    "default": Thing,
    "sentinel": lambda: UNSET,
    "class in a frozenset": lambda: (1, frozenset([Thing])),
    "method": lambda: ByEnd()._hash_of_end,
    "helper": ByEnd,
    "id": ById,
    "super": BySuper,
    "dataclass": lambda: Record(Thing()),
    "attrs": lambda: Attrs(Thing()),
    "pydantic": lambda: Model(end=Thing()),
    "tuple": lambda: (ByEnd(),),
}


def keep(fold: Folded, step: Any) -> Any:
    STEPS.append(step)
    fold.at(Desk, "k").keep(len(STEPS) - 1)
    return fold.actor(Desk, "k").content


@pytest.mark.parametrize("make", BY_ADDRESS.values(), ids=BY_ADDRESS)
def test_only_a_dict_or_a_set_gets_a_hash_that_uses_an_address(make):
    fold = Folded(app)
    keep(fold, lambda _: {make(): 1})
    for _ in range(2):
        with pytest.raises(ActorFailed, match=r"hash\(\) of an object"):
            keep(fold, lambda keys: [*map(hash, keys)])
        assert keep(fold, lambda keys: {key: keys[key] for key in keys})
        restart(fold)
    fold.check_replay()


@pytest.mark.parametrize(
    ("step", "reason"),
    [
        (lambda _: ByEnd().__hash__(), r"hash\(\) of an object"),
        (lambda _: ById().__hash__(), r"id\(\) differs"),
        (lambda _: {Caching()}, "Caching keeps its hash in an attribute"),
    ],
)
def test_no_command_stores_what_such_a_method_returns(step, reason):
    with pytest.raises(ActorFailed, match=reason):
        keep(Folded(app), step)


def test_other_hashes_are_those_of_python():
    def local_key() -> object:
        class Local(ById):
            pass

        return Local()

    values = "a", None, (1, frozenset([2.5])), Named("a"), Record(1), Attrs(1), Model(end=1)
    fold = Folded(app)
    assert keep(fold, lambda _: [*map(hash, values)]) == [*map(builtins.hash, values)]
    assert keep(fold, lambda _: len({local_key(), local_key()})) == 2
    assert hash(thing := Thing()) == object.__hash__(thing)


def test_the_default_repr_has_no_address():
    texts = keep(Folded(app), lambda _: [*map(repr, (Thing(), [Slotted()], BySuper(), Mixed(1)))])
    assert texts == ["<Thing object>", "[<Slotted object>]", "<BySuper object>!", "Mixed(end=1)"]


def test_the_built_ins_are_not_patched():
    texts = keep(Folded(app), lambda _: [" at 0x" in repr(object()), builtins.hash(Thing()) != -1])
    assert texts == [True, True]


def test_a_sentinel_shows_its_name_and_stays_itself():
    fold = Folded(app)
    keep(fold, lambda _: UNSET)
    restart(fold)
    assert keep(fold, lambda kept: (kept is UNSET, f"{kept}")) == (True, "UNSET")
    with pytest.raises(ActorFailed, match="create it at the top of a module"):
        keep(fold, lambda _: sentinel("LOCAL"))


@pytest.mark.parametrize("restarts", [False, True])
def test_the_cache_of_a_method_outlasts_no_change_and_no_rollback(restarts):
    def count(tally: Tally) -> Tally:
        tally.count += 1
        tally.seen = tally.doubled()
        return tally

    fold = Folded(app, strict=False)
    keep(fold, lambda _: count(Tally()))
    with pytest.raises(ActorFailed):
        keep(fold, lambda tally: count(count(tally)).missing)
    if restarts:
        restart(fold)
    assert keep(fold, count).seen == 4
    fold.check_replay()


def test_a_replay_reveals_an_identity_of_strings_that_no_source_shows():
    fold = Folded(app)
    keep(fold, lambda _: [str(range(2))] * 2)
    assert keep(fold, lambda pair: pair[0] is pair[1])
    with pytest.raises(AssertionError, match="the state differs"):
        fold.check_replay()
