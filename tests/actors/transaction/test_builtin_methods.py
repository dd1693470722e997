"""Every method and operator of a stored container does what the built-in one does."""

import copy
import heapq
import pickle
from collections import Counter, defaultdict, deque
from contextlib import suppress
from dataclasses import field
from random import Random
from typing import Any

import pytest
from samples.container_calls import call, examples, operations, picture
from samples.object_worlds import Thing, restart

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command

STEPS: list[Any] = []


class Store(Actor[str]):
    content: Any = field(default_factory=examples)

    @command
    def run(self, step: int, fails: bool) -> str:
        result = repr(STEPS[step](self))
        if fails:
            raise Rejected(result)
        return result


class Typed(Actor[str]):
    numbers: list[int] = field(default_factory=lambda: examples()["list"])
    entries: dict[int, int] = field(default_factory=lambda: examples()["dict"])
    members: set[int] = field(default_factory=lambda: examples()["set"])
    ring: deque[int] = field(default_factory=lambda: examples()["ring"])
    defaults: defaultdict[int, int] = field(default_factory=lambda: examples()["defaults"])
    counter: Counter[int] = field(default_factory=lambda: examples()["counter"])

    @command
    def run(self, step: int, fails: bool) -> str:
        result = repr(STEPS[step](self))
        if fails:
            raise Rejected(result)
        return result


app = App(actors=[Store, Typed])
FIELDS = {"list": "numbers", "dict": "entries", "set": "members"}


def run(fold: Folded, step: Any, fails: bool = False, actor: Any = Store) -> str:
    STEPS.append(step)
    try:
        return fold.at(actor, "k").run(len(STEPS) - 1, fails)
    except Rejected as error:
        return error.reason


def stored(content: Any, **options: Any) -> Folded:
    fold = Folded(app, strict=False, **options)
    run(fold, lambda store: setattr(store, "content", content()))
    return fold


def holds_only_numbers(container: Any) -> bool:
    values = container.values() if isinstance(container, dict) else ()
    return len(container) < 200 and all(type(each) is int for each in (*container, *values))


def compare(kind: str, actor: Any, seed: int) -> None:
    def find(instance: Any) -> Any:
        return (
            instance.content[kind] if actor is Store else getattr(instance, FIELDS.get(kind, kind))
        )

    dice, plain, fold = Random(seed), examples()[kind], Folded(app, strict=False)
    run(fold, lambda _: None, actor=actor)
    for operation in operations(type(plain)) * 2:
        calls, changed, expected = [], copy.copy(plain), []
        for each in operation, dice.choice(operations(type(plain))), operation:
            seeds = [dice.getrandbits(32) for _ in range(12)]
            fitting = (one for one in seeds if call(copy.copy(changed), each, one) is not TypeError)
            calls.append((each, seeds[0] if dice.random() < 0.15 else next(fitting, seeds[0])))
            expected.append((call(changed, *calls[-1]), picture(changed)))
            if not holds_only_numbers(changed):
                break

        def differences(instance: Any, calls: Any = calls, expected: Any = expected) -> list[Any]:
            found = [(call(find(instance), *each), picture(find(instance))) for each in calls]
            return [
                each for each in zip(calls, found, expected, strict=True) if each[1] != each[2]
            ][:1]

        fails = not holds_only_numbers(changed) or len(changed) < 3 or dice.random() < 0.3
        found = run(fold, differences, fails, actor)
        assert found == "[]", found
        plain = plain if fails else changed
        if dice.random() < 0.2:
            restart(fold)
        assert picture(find(fold.actor(actor, "k"))) == picture(plain), calls


CASES = [(kind, Store) for kind in examples()]
CASES += [(kind, Typed) for kind in (*FIELDS, "ring", "defaults", "counter")]


@pytest.mark.campaign
@pytest.mark.parametrize(("kind", "actor"), CASES)
def test_all_methods_match_the_built_in_ones(kind: str, actor: Any) -> None:
    compare(kind, actor, seed=1)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2, 12))
@pytest.mark.parametrize(("kind", "actor"), CASES)
def test_they_match_for_other_seeds(kind: str, actor: Any, seed: int) -> None:
    compare(kind, actor, seed)


def test_version_17_drains_an_iterator_first() -> None:
    def add(store: Store) -> Any:
        tags, ids, todo = store.content
        tags.extend(tag for tag in "aa" if tag not in tags)
        ids.update((name, len(ids)) for name in "ab")
        todo.extend(job for job in "aa" if job not in todo)
        return tags, ids, [*todo]

    for rules, expected in (
        (17, (["a", "a"], {"a": 0, "b": 0}, ["a", "a"])),
        (18, (["a"], {"a": 0, "b": 1}, ["a"])),
    ):
        assert run(stored(lambda: ([], {}, deque()), rules=rules), add) == repr(expected)


@pytest.mark.parametrize("duplicate", [copy.deepcopy, lambda it: pickle.loads(pickle.dumps(it))])
@pytest.mark.parametrize("kind", ["list", "dict", "deque", "defaults", "ordered"])
def test_a_copy_keeps_a_cycle_through_the_container(kind: str, duplicate: Any) -> None:
    def cyclic() -> Any:
        container = examples()[kind]
        container[0] = Thing(home=container)
        return container

    def check(store: Store) -> bool:
        made = duplicate(store.content)
        return made[0].home is made and made is not store.content

    assert run(stored(cyclic), check) == "True"


@pytest.mark.parametrize("view", [iter, reversed, dict.items, lambda it: reversed(it.values())])
@pytest.mark.parametrize("kind", ["dict", "defaults", "ordered", "subclass"])
def test_a_loop_fails_once_its_dict_has_gained_a_key(kind: str, view: Any) -> None:
    def rename(store: Store) -> str:
        try:
            for _ in view(store.content):
                store.content[99] = store.content.pop(7)
        except RuntimeError as error:
            return str(error)
        return ""

    fold = stored(lambda: examples()[kind])
    assert run(fold, rename) == repr("dictionary keys changed during iteration")


COPIES = [lambda it: it.copy(), dict, lambda it: {**it}, lambda it: it | {}]


@pytest.mark.parametrize("duplicate", COPIES)
@pytest.mark.parametrize("make", [dict, lambda items: vars(Thing(**items))])
def test_a_loop_over_a_copy_ends_alike_before_and_after_a_restart(
    make: Any, duplicate: Any
) -> None:
    def rename(store: Store) -> list[str]:
        entries, seen = duplicate(store.content), []
        with pytest.raises(RuntimeError, match="keys changed"):
            for key in entries:
                seen.append(key)
                entries[key.upper()] = entries.pop(key)
        return seen

    fold = stored(lambda: make(dict.fromkeys("abcdefgh")))
    run(fold, lambda store: [store.content.pop(key) for key in "ac"])
    before = run(fold, rename)
    restart(fold)
    assert before == run(fold, rename) == "['b']"


def test_a_backward_loop_begins_with_the_keys_that_its_dict_has_then() -> None:
    def rename_first(store: Store) -> list[int]:
        keys = reversed(store.content)
        store.content[99] = store.content.pop(2)
        return [*keys]

    assert run(stored(lambda: dict.fromkeys(range(4))), rename_first) == "[99, 3, 1, 0]"


@pytest.mark.parametrize("begin", [iter, reversed])
def test_the_method_next_of_an_iterator_fails_as_a_loop_does(begin: Any) -> None:
    def rename(store: Store) -> None:
        step = begin(store.content).__next__
        store.content[99] = store.content.pop(step())
        with pytest.raises(RuntimeError, match="keys changed"):
            step()

    assert run(stored(lambda: dict.fromkeys(range(3))), rename) == "None"


def test_an_iterator_that_its_method_next_has_ended_spoils_no_later_one() -> None:
    def work(_: Store) -> list[int]:
        ended = iter({1: 1})
        next(ended)
        with pytest.raises(StopIteration):
            ended.__next__()
        del ended  # The next iterators reuse its memory.
        entries = {1: 1, 2: 2}
        next(iter(entries))
        later = iter(entries)
        entries[3] = entries.pop(1)
        return [*later]

    assert run(stored(list), work) == "[2, 3]"


def test_a_loop_over_a_local_dict_may_assign_and_may_end_with_a_new_key() -> None:
    def work(_: Store) -> dict[int, int]:
        entries = dict.fromkeys(range(3), 0)
        for key in entries:
            entries[key] += 1
        for key in entries:
            entries[key + 9] = entries.pop(key)
            break
        return {key: entries[key] for key in entries}

    assert run(stored(list), work) == "{1: 1, 2: 1, 9: 1}"


@pytest.mark.parametrize("seed", range(3))
def test_a_rollback_puts_keys_back_in_their_order(seed: int) -> None:
    def scramble(entries: Any, number: int) -> None:
        dice = Random(number)
        for _ in range(dice.choice([1, 3, 60])):
            key, chance = dice.randrange(120), dice.random()
            key = str(key) if seed == 1 else key
            if chance < 0.45:
                entries.pop(key, None)
            elif chance < 0.55 and entries:
                entries.popitem()
            elif chance < 0.553:
                entries.clear()
            else:
                entries[key] = number

    plain: dict[Any, int] = {}
    fold, dice = stored(lambda: Counter() if seed == 2 else {}), Random(seed)
    for number in range(300):
        fails = dice.random() < 0.6
        run(fold, lambda store, number=number: scramble(store.content, number), fails)
        if not fails:
            scramble(plain, number)
        entries = fold.actor(Store, "k").content
        assert [(key, entries[key]) for key in entries] == [*plain.items()]


def test_a_heap_of_objects_is_checked_wherever_they_end_up() -> None:
    def work(heap: list[Any], number: int) -> None:
        dice = Random(number)
        for at in range(8):
            load = dice.choice([at, [at], Thing(at=at)])
            heapq.heappush(heap, (dice.random(), load))
            if dice.random() < 0.4:
                heapq.heappop(heap)

    fold, plain = stored(list), []
    for number in range(30):
        run(fold, lambda store, number=number: work(store.content, number), fails=number % 3 == 0)
        work(plain if number % 3 else [], number)
        loads = [load for _, load in fold.actor(Store, "k").content]
        assert all(type(load) is not list for load in loads)  # Each list is tracked.
        assert [key for key, _ in fold.actor(Store, "k").content] == [key for key, _ in plain]

    def bury(store: Store) -> None:
        heapq.heappush(store.content, (0.5, iter(())))
        for _ in range(9):
            heapq.heappush(store.content, (0.0, 0))

    with pytest.raises(ActorFailed, match="cannot be stored"):
        run(fold, bury)


# The order of sets


def lookalikes() -> Any:
    things = [Thing(price=5) for _ in range(9)]
    return Thing(things=things, chosen=set())


def choose(store: Store) -> None:
    store.content.chosen.update(store.content.things[::-1])


def ranks(store: Store, members: Any) -> list[int]:
    return [store.content.things.index(member) for member in members]


@pytest.mark.parametrize(
    "derive",
    [
        lambda chosen: chosen.copy(),
        copy.copy,
        lambda chosen: chosen - {None},
        lambda chosen: chosen | set(),
        lambda chosen: chosen & {*chosen},
        lambda chosen: chosen ^ set(),
        lambda chosen: chosen.difference([1]),
        lambda chosen: chosen.intersection(chosen),
    ],
)
def test_a_copy_of_a_stored_set_keeps_its_order(derive: Any) -> None:
    def replace(store: Store) -> list[int]:
        store.content.chosen = derive(store.content.chosen)
        return ranks(store, store.content.chosen)

    fold, backward = stored(lookalikes), repr([*range(9)][::-1])
    run(fold, choose)
    assert run(fold, replace) == backward
    restart(fold)
    assert run(fold, lambda store: ranks(store, store.content.chosen)) == backward


def test_other_sets_sort_stored_objects_by_their_serials() -> None:
    def loop(store: Store) -> list[int]:
        return ranks(store, set(store.content.things))

    fold = stored(lookalikes)
    restart(fold)
    assert run(fold, loop) == repr([*range(9)])
    with pytest.raises(ActorFailed, match="alike"):
        run(stored(lookalikes, rules=17), loop)
    with pytest.raises(ActorFailed, match="alike"):
        run(fold, lambda _: [*iter({Thing(), Thing()})])


@pytest.mark.parametrize("make", [int, lambda number: (number % 7, number)])
def test_a_local_set_pops_its_least_member_whatever_enters_it(make: Any) -> None:
    def work(_: Store) -> bool:
        dice, todo = Random(1), {make(number) for number in range(100, 160)}
        for _ in range(400):
            some = {make(dice.randrange(200)) for _ in range(2)}
            match dice.randrange(8):
                case 0:
                    todo.add(min(some))
                case 1:
                    todo |= some
                case 2:
                    todo.update(iter(some), some)
                case 3:
                    todo ^= some
                case 4:
                    todo -= some
                case _:
                    with suppress(ValueError):
                        if min(todo) != todo.pop():
                            return False
        return True

    assert run(stored(list), work) == "True"
