"""A count, a seeded Random and a partial are state like any other."""

import copy
import functools
import random
import time
from collections import OrderedDict, UserList
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from decimal import Decimal
from functools import partial
from itertools import count
from random import Random
from typing import Any

import pytest
from msgspec import msgpack
from samples.object_worlds import Thing, restart

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command, query
from leftfold.actors.codec.unfolding import unfolded
from leftfold.actors.undeclared.storable.kinds import Kind
from leftfold.actors.undeclared.storable.stored_random import StoredRandom


@dataclass
class Deck:
    dice: Random
    serials: count


class Dealer(Actor[str]):
    ids: Iterator[int] = field(default_factory=count)
    deck: Deck = field(default_factory=lambda: Deck(Random(7), count(100, -10)))
    content: Any = None

    @command
    def deal(self, fails: bool) -> tuple[int, int, list[int]]:
        hand = next(self.ids), next(self.deck.serials), self.deck.dice.sample(range(52), 5)
        if fails:
            raise Rejected("undone")
        return hand

    @query
    def peek(self) -> tuple[int, float]:
        return next(self.ids), self.deck.dice.random()

    @command
    def run(self, step: int) -> str:
        return repr(STEPS[step](self))


STEPS: list[Any] = []
IDS, DICE, DOUBLED = count(), Random(1), partial(pow, exp=2)


def run(fold: Folded, step: Any, key: str = "k") -> str:
    STEPS.append(step)
    return fold.at(Dealer, key).run(len(STEPS) - 1)


def store(make: Any) -> Any:
    return lambda dealer: setattr(dealer, "content", make())


def test_only_committed_commands_advance_them() -> None:
    fold, dice = Folded(app), Random(7)
    dealer = fold.at(Dealer, "k")
    for number in range(4):
        with pytest.raises(Rejected):
            dealer.deal(True)
        assert dealer.deal(False) == (number, 100 - 10 * number, dice.sample(range(52), 5))
        assert dealer.peek() == (number + 1, copy.copy(dice).random())
        restart(fold)
    fold.check_replay(every=1)


def draws(dice: Random) -> list[Any]:
    cards = [*range(700)]
    dice.shuffle(cards)
    found = [cards, dice.gauss(), dice.randbytes(9), *map(dice.getrandbits, (0, 1, 32, 33, 200))]
    state = dice.getstate()
    dice.seed("other")
    found += dice.random(), dice.gauss()
    dice.setstate(state)
    return [*found, dice.gauss(), dice.choices("abc", k=5), copy.deepcopy(dice).random()]


def test_a_stored_generator_draws_what_the_original_would() -> None:
    assert draws(StoredRandom(Random(5))) == draws(Random(5))
    fold = Folded(app)
    run(fold, store(lambda: Random(5)))
    assert run(fold, lambda dealer: draws(dealer.content)) == run(fold, lambda _: draws(Random(5)))
    with pytest.raises(ActorFailed, match="randomness"):
        run(fold, lambda dealer: dealer.content.seed())


def test_a_stored_generator_shows_no_address() -> None:
    fold = Folded(app)
    run(fold, store(lambda: Random(5)))
    assert run(fold, lambda dealer: dealer.content) == "<Random object>"


@pytest.mark.parametrize("make", [count, lambda: Random(1), lambda: partial(print, [])])
def test_each_stays_one_object_of_one_actor(make: Any) -> None:
    def share(dealer: Dealer) -> None:
        Dealer.at("other").content = dealer.content = make()

    fold = Folded(app)
    run(fold, store(lambda: [one := make(), {one: Thing(same=(one,))}, {one}]))
    restart(fold)
    one, by_key, members = fold.actor(Dealer, "k").content
    assert by_key[one].same[0] is one and one in members
    assert isinstance(one, type(make())) and unfolded(one)["$class"] == type(make()).__name__
    with pytest.raises(ActorFailed, match="two actors cannot share"):
        run(fold, share)


def test_a_partial_shares_its_arguments_and_covers_them_in_a_failed_call() -> None:
    def fail(dealer: Dealer) -> None:
        dealer.content("lost")
        raise Rejected("undone")

    def begin(dealer: Dealer) -> object:
        dealer.content = partial(Thing.note, thing := Thing(noted="kept"))
        thing.callback = dealer.content
        STEPS.append(fail)
        with suppress(Rejected):
            Dealer.at("k").run(len(STEPS) - 1)
        return thing.noted

    fold = Folded(app)
    assert run(fold, begin) == "'kept'"
    restart(fold)
    run(fold, lambda dealer: dealer.content(value=5))
    callback = fold.actor(Dealer, "k").content
    assert callback.args[0].noted == 5 and callback.args[0].callback is callback


def test_their_stored_names_stay_the_same() -> None:
    fold = Folded(app)
    run(fold, store(lambda: partial(print)))
    heap = fold.app._types[Dealer].encode(fold.actor(Dealer, "k"))
    layouts = {
        "itertools:count": ["next", "step"],
        "random:Random": ["gauss_next", "words", "position"],
        "functools:partial": ["func", "args", "keywords"],
    }
    for name, attributes in layouts.items():
        assert msgpack.encode([Kind.OBJECT, name, attributes, 0]) in heap


def test_a_partial_may_hold_itself() -> None:
    def make() -> object:
        function = partial(dict)
        function.keywords["itself"] = function
        return function

    fold = Folded(app)
    run(fold, store(make))
    restart(fold)
    assert run(fold, lambda dealer: dealer.content()["itself"] is dealer.content) == "True"


def test_a_stored_partial_may_read_the_clock() -> None:
    fold = Folded(app)
    run(fold, store(lambda: partial(time.time_ns)))
    assert run(fold, lambda dealer: dealer.content() >= dealer.context.time_ns) == "True"


def test_a_partial_at_the_top_of_a_module_is_stored_by_name() -> None:
    fold = Folded(app)
    for key in "ab":
        run(fold, store(lambda: DOUBLED), key)
    restart(fold)
    assert fold.actor(Dealer, "a").content is DOUBLED


def numbered(ids: Any = count()) -> Any:  # noqa: B008
    return ids


@functools.cache
def cached_dice() -> Random:
    return Random(2)


class Hand(list[int]):
    pass


class UserHand(UserList[int]):
    pass


class Suits(set[str]):
    pass


class Caller:
    def __call__(self) -> None:
        pass


def shuffle(cards: list[int]) -> None:
    random.shuffle(cards)


app = App(actors=[Dealer])


@pytest.mark.parametrize(
    ("refused", "remedy", "remedied"),
    [
        (lambda: IDS, "IDS is a count that .* create one for each actor", count),
        (lambda: DICE, "DICE is a Random that .* create one for each actor", lambda: Random(1)),
        (numbered, "a default of numbered is a count", count),
        (cached_dice, "store a new one", lambda: Random(random.getrandbits(64))),
        (lambda: random.shuffle, "a function of yours that calls it", lambda: shuffle),
        (lambda: Random(1).randint, "store the Random", lambda: Random(1)),
        (lambda: [].__iadd__, "store a lambda that calls it", lambda: lambda items: items),
        (lambda: count(Decimal(1)), "keep the next number", lambda: Thing(next=Decimal(1))),
        (lambda: functools.update_wrapper(partial(shuffle), shuffle), "`__call__`", Caller),
        (lambda: partial(shuffle, iter([])), "a list of its items", lambda: partial(shuffle, [])),
        (lambda: Hand([1]), "derive from UserList", lambda: UserHand([1])),
        (lambda: Suits("a"), "keep the set in an attribute", lambda: Thing(suits={"a"})),
    ],
)
def test_what_is_refused_has_a_remedy_that_works(refused: Any, remedy: str, remedied: Any) -> None:
    fold = Folded(app, strict=False)
    with pytest.raises(ActorFailed, match=remedy):
        run(fold, store(refused))
    run(fold, store(remedied))
    restart(fold)
    fold.check_replay()


@pytest.mark.parametrize(
    ("make", "name"),
    [
        (count, "stand_ins.StoredCount"),
        (lambda: partial(len), "stand_ins.StoredPartial"),
        (OrderedDict, "stand_ins.StoredOrder"),
        (lambda: Random(1), "stored_random.StoredRandom"),
    ],
)
def test_their_classes_keep_the_names_that_version_0_12_stored(make: Any, name: str) -> None:
    fold = Folded(app)
    run(fold, store(make))
    run(fold, lambda dealer: setattr(dealer, "content", type(dealer.content)))
    restart(fold)

    assert run(fold, lambda dealer: dealer.content) == f"<class 'leftfold.actors.graphs.{name}'>"
