"""Locks, queues, closures, buffers, paths, NumPy's scalars and an object's __dict__ are state too."""

import queue
import sys
import threading
from collections import defaultdict
from contextlib import suppress
from dataclasses import field
from functools import partial
from importlib import util
from itertools import count
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from samples.object_worlds import Thing, restart

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command, query
from leftfold.actors.codec.unfolding import unfolded
from leftfold.testing import UpgradeRefused

STEPS: list[Any] = []
TABLE = np.arange(4)


class Box(Actor[str]):
    content: Any = None
    counts: dict[str, int] = field(default_factory=dict)

    @command
    def run(self, step: int, fails: bool) -> str:
        result = repr(STEPS[step](self))
        if fails:
            raise Rejected("undone")
        return result

    @query
    def look(self, step: int) -> str:
        return repr(STEPS[step](self))

    @command
    def receive(self, content: Any) -> None:
        self.content = content


app = App(actors=[Box])


def step(function: Any) -> int:
    STEPS.append(function)
    return len(STEPS) - 1


def run(fold: Folded, function: Any, fails: bool = False, key: str = "k") -> str:
    with suppress(Rejected):
        return fold.at(Box, key).run(step(function), fails)
    return ""


def stored(make: Any, **options: Any) -> Folded:
    fold = Folded(app, **options)
    run(fold, lambda box: setattr(box, "content", make()))
    return fold


def counter(start: int) -> Any:
    seen = [start]

    def count(by: int = 1, *, scale: int = 1) -> int:
        seen.append(seen[-1] + by)
        return seen[-1] * scale

    return count


def factorial() -> Any:
    def of(number: int) -> int:
        return number * of(number - 1) if number else 1

    return of


def with_attributes(is_dict_first: bool) -> Any:
    thing = Thing(size=1, parts=[])
    if is_dict_first:
        return Thing(meta=vars(thing), thing=thing)
    return Thing(thing=thing, meta=vars(thing))


def use_attributes(content: Any) -> Any:
    content.thing.size += 1
    content.meta["parts"].append(content.meta["size"])
    content.meta["size"] *= 2
    return content.thing.size, content.thing.parts, content.meta is vars(content.thing)


def use_queue(line: Any) -> Any:
    line.put(9 - line.qsize())
    line.put(line.qsize())
    return line.get(), line.qsize(), [*line.queue]


def use_lock(lock: Any) -> Any:
    with lock:
        is_held = lock.locked()
    return is_held, lock.locked(), isinstance(lock, type(threading.Lock()))


def use_arrays(both: Any) -> Any:
    both[0][1:] += both[1][:-1]
    both[1][0, 0] += 1
    return both[0].tolist(), both[0] is both[1], both[0].flags.f_contiguous


def reshape(array: Any) -> Any:
    array.resize((len(array) + 1, 2), refcheck=False)
    array[-1] = len(array)
    return array.tolist(), array.dtype


def numbering() -> Any:
    numbers: Any = defaultdict(lambda: len(numbers))
    return numbers


def vocabulary() -> Any:
    numbers: Any = defaultdict()
    numbers.default_factory = numbers.__len__
    return numbers


class Dispenser:
    def __init__(self) -> None:
        self.given: list[int] = []

    def take(self) -> int:
        self.given.append(len(self.given))
        return self.given[-1]


def use_factory(defaults: Any) -> Any:
    return defaults[len(defaults)], defaults.copy()["new"], {**defaults}


SCALARS = (
    np.float64(0.1),
    np.float32(2),
    np.int8(-3),
    np.bool(1),
    np.str_("a"),
    np.datetime64("2026"),
)
KINDS = {
    "lock": (threading.Lock, use_lock),
    "reentrant lock": (threading.RLock, use_lock),
    "queue": (queue.Queue, use_queue),
    "priority queue": (queue.PriorityQueue, use_queue),
    "closure": (lambda: counter(5), lambda count: (count(), count(2, scale=10), count.__name__)),
    "recursive closure": (factorial, lambda of: of(5)),
    "defaults": (lambda: [lambda n=n: n for n in range(3)], lambda all: [each() for each in all]),
    "closure as a factory": (lambda: defaultdict(counter(5)), use_factory),
    "factory that holds its dict": (numbering, use_factory),
    "partial as a factory": (lambda: defaultdict(partial(list, [1])), use_factory),
    "method as a factory": (lambda: defaultdict(Dispenser().take), use_factory),
    "its own length as a factory": (vocabulary, use_factory),
    "a count as a factory": (lambda: defaultdict(count(5).__next__), use_factory),
    "dict first": (lambda: with_attributes(True), use_attributes),
    "object first": (lambda: with_attributes(False), use_attributes),
    "scalars": (lambda: [*SCALARS, Path("/a/b")], lambda values: values),
    "set of scalars": (lambda: {np.int64(2), np.int64(1)}, sorted),
    "bytearray": (lambda: bytearray(b"a"), lambda data: (data.extend(b"bc"), data)),
    "array": (lambda: [np.arange(6).reshape(2, 3).T] * 2, use_arrays),
    "resized array": (lambda: np.zeros((1, 2), np.float32), reshape),
}


@pytest.mark.later_cases_long
@pytest.mark.parametrize("kind", KINDS)
def test_it_behaves_as_in_python_through_failures_queries_and_restarts(kind: str) -> None:
    make, use = KINDS[kind]
    fold, plain = stored(make), make()
    for _ in range(2):
        assert run(fold, lambda box: use(box.content)) == repr(use(plain))
        run(fold, lambda box: use(box.content), fails=True)
        fold.at(Box, "k").look(step(lambda box: use(box.content)))
        assert run(fold, lambda box: use(box.content)) == repr(use(plain))
        restart(fold)
    fold.upgrade(App(actors=[Box], name="next"))
    assert run(fold, lambda box: use(box.content)) == repr(use(plain))
    fold.check_replay()


@pytest.mark.parametrize("kind", KINDS)
def test_version_17_refuses_it(kind: str) -> None:
    with pytest.raises(ActorFailed):
        stored(KINDS[kind][0], rules=17)


@pytest.mark.parametrize("is_new", [False, True])
@pytest.mark.parametrize(
    "kind", ["closure", "closure as a factory", "bytearray", "array", "dict first"]
)
def test_a_failed_inner_call_is_undone(kind: str, is_new: bool) -> None:
    make, use = KINDS[kind]
    inner = step(lambda box: use(box.content))

    def outer(box: Box) -> Any:
        if is_new:
            box.content = make()
        use(box.content)
        with suppress(Rejected):
            Box.at("k").run(inner, True)
        return use(box.content)

    plain = make()
    use(plain)
    assert run(stored(make), outer) == repr(use(plain))


def tally() -> Any:
    total = 0

    def add() -> None:
        nonlocal total
        total += 1

    return add


def held_lock() -> Any:
    lock = threading.Lock()
    lock.acquire()
    return lock


def views() -> Any:
    array = np.arange(4)
    return array, array[1:]


@pytest.mark.parametrize(
    ("make", "reason"),
    [
        (tally, "nonlocal"),
        (lambda: defaultdict(tally()), "nonlocal"),
        (lambda: defaultdict(partial(next, iter(()))), "cannot be stored"),
        (held_lock, "only while it is free"),
        (views, "share their memory"),
        (lambda: [data := bytearray(8), np.frombuffer(data)], "share their memory"),
        (lambda: [*(matrix := np.eye(3)), matrix[::-1, 1]], "share their memory"),
        (lambda: TABLE[1:], "in a module"),
        (lambda: np.array(["a"]), "numbers"),
        (lambda: np.ma.array([1]), "MaskedArray cannot be stored"),
    ],
)
def test_what_a_restart_would_change_is_refused(make: Any, reason: str) -> None:
    with pytest.raises(ActorFailed, match=reason):
        stored(make)


def test_the_rows_of_a_matrix_are_not_compared_in_pairs(monkeypatch: pytest.MonkeyPatch) -> None:
    assert run(stored(lambda: [*np.eye(2).T]), lambda box: len(box.content)) == "2"
    monkeypatch.delattr(np, "shares_memory")
    assert run(stored(lambda: [*np.eye(9)]), lambda box: len(box.content)) == "9"


@pytest.mark.parametrize("make", [bytearray, lambda: np.zeros(0), lambda: np.zeros(2)])
def test_two_actors_cannot_hold_one_buffer(make: Any) -> None:
    with pytest.raises(ActorFailed, match="two actors hold one"):
        run(stored(make), lambda box: Box.at("other").receive(box.content))


def test_a_view_may_replace_its_array_but_not_join_it() -> None:
    fold = stored(lambda: [np.arange(4)])
    with pytest.raises(ActorFailed, match="share their memory"):
        run(fold, lambda box: box.content.append(box.content[0][1:]))
    run(fold, lambda box: box.content.append(box.content.pop()[1:]))
    assert run(fold, lambda box: box.content[0].tolist()) == "[1, 2, 3]"


@pytest.mark.parametrize("shape", [(30, 30), (600,), (30, 20), (0,)])
@pytest.mark.parametrize(("dtype", "order"), [("<f8", "C"), ("<f8", "F"), (">i4", "F")])
def test_a_large_array_gets_its_shape_and_its_own_memory_back(
    dtype: str, order: Any, shape: tuple[int, ...]
) -> None:
    def describe(box: Box) -> Any:
        return box.content.tolist(), box.content.dtype, box.content.strides, box.content.base

    fold = stored(lambda: np.arange(600).reshape(20, 30).astype(dtype, order))
    before = run(fold, describe)
    run(fold, lambda box: box.content.resize(shape, refcheck=False), fails=True)
    run(fold, lambda box: box.content.fill(7), fails=True)
    assert run(fold, describe) == before


@pytest.mark.parametrize(
    ("cls", "remedy"),
    [
        (queue.Queue, "use a deque"),
        (queue.PriorityQueue, "use a list with `heapq`"),
        (queue.LifoQueue, "store the data"),
        (queue.SimpleQueue, "store the data"),
    ],
)
def test_version_17_refuses_a_queue_in_the_words_of_its_release(cls: type, remedy: str) -> None:
    with pytest.raises(ActorFailed, match=f"content: a {cls.__name__} cannot be stored: {remedy}"):
        stored(cls, rules=17)


def test_a_dict_of_attributes_may_outlive_its_object_and_move() -> None:
    def move(box: Box) -> None:
        box.counts, box.content = box.content.pop(), None

    fold = stored(lambda: [thing := Thing(size=1), vars(thing)])
    run(fold, lambda box: box.content.pop(0) and None)
    run(fold, move)
    run(fold, lambda box: box.counts.update(added=2), fails=True)
    assert run(fold, lambda box: box.counts) == "{'size': 1}"


@pytest.mark.parametrize("is_cyclic", [False, True])
def test_a_dict_of_attributes_keeps_its_class_once_its_object_is_gone(is_cyclic: bool) -> None:
    def make() -> Any:
        thing = Thing(parts=[])
        thing.itself = thing if is_cyclic else None
        return [thing, vars(thing), vars(thing), {}]

    def drop(box: Box) -> None:
        del box.content[0], box.content[0]["itself"]
        box.content[0][Thing] = 1

    def describe(box: Box) -> Any:
        return [type(each) is dict for each in box.content], box.content[0] is box.content[1]

    fold = stored(make)
    run(fold, drop)
    for change in restart, restart, lambda fold: fold.upgrade(App(actors=[Box], name="next")):
        change(fold)
        assert run(fold, describe) == "([True, True, False], True)"
        run(fold, lambda box: (box.content[0]["parts"].append(1), box.content[0].clear()), True)
        assert run(fold, lambda box: [*box.content[0].values()]) == "[[], 1]"
    fold.check_replay()


def test_two_actors_cannot_hold_one_object_through_a_factory() -> None:
    with pytest.raises(ActorFailed, match="actors"):
        run(stored(Dispenser), lambda box: Box.at("other").receive(defaultdict(box.content.take)))


FACTORIES = {
    "none": lambda _: None,
    "class": lambda _: set,
    "lambda": lambda _: lambda: "made",
    "closure": lambda _: counter(5),
    "method": lambda _: Dispenser().take,
    "its own length": lambda defaults: defaults.__len__,
}


def look_up_a_new_key(defaults: Any) -> Any:
    with suppress(KeyError):
        return defaults[len(defaults)]
    return "missing"


@pytest.mark.parametrize("kind", FACTORIES)
def test_a_stored_defaultdict_takes_another_factory(kind: str) -> None:
    def assign(defaults: Any) -> None:
        defaults.default_factory = FACTORIES[kind](defaults)

    def compare() -> None:
        found = run(fold, lambda box: look_up_a_new_key(box.content))
        assert found == repr(look_up_a_new_key(plain))

    fold, plain = stored(lambda: defaultdict(list), strict=False), defaultdict(list)
    run(fold, lambda box: assign(box.content), fails=True)
    compare()
    run(fold, lambda box: assign(box.content))
    assign(plain)
    compare()
    run(fold, lambda box: look_up_a_new_key(box.content), fails=True)
    compare()
    restart(fold)
    compare()


@pytest.mark.parametrize("is_new", [False, True])
def test_a_failed_inner_call_restores_the_factory(is_new: bool) -> None:
    freeze = step(lambda box: setattr(box.content, "default_factory", None))

    def outer(box: Box) -> Any:
        if is_new:
            box.content = defaultdict(list)
        Box.at("k").run(step(lambda _: None), False)
        box.content.default_factory = Dispenser().take
        with suppress(Rejected):
            Box.at("k").run(freeze, True)
        return box.content["a"]

    fold = stored(lambda: defaultdict(list), strict=False)
    assert run(fold, outer) == "0"
    run(fold, lambda box: box.content["b"], fails=True)
    restart(fold)
    assert run(fold, lambda box: box.content["c"]) == "1"


def local_class() -> type:
    class Local:
        pass

    return Local


@pytest.mark.parametrize(
    ("make", "problem"), [(local_class, "Local"), (lambda: iter([]).__next__, "list of its items")]
)
def test_an_assigned_factory_has_to_be_storable(make: Any, problem: str) -> None:
    fold = stored(lambda: defaultdict(list))
    with pytest.raises(ActorFailed, match=problem):
        run(fold, lambda box: setattr(box.content, "default_factory", make()))
    assert run(fold, lambda box: box.content["a"]) == "[]"


@pytest.mark.parametrize("keeps_it", [False, True])
def test_an_assigned_factory_cannot_lead_into_another_actor(keeps_it: bool) -> None:
    def lend(box: Box) -> None:
        take = box.content.take
        box.content = box.content if keeps_it else None
        assign = step(lambda other: setattr(other.content, "default_factory", take))
        Box.at("other").run(assign, False)

    fold = stored(Dispenser, strict=False)
    run(fold, lambda box: setattr(box, "content", defaultdict(list)), key="other")
    if keeps_it:
        with pytest.raises(ActorFailed, match="actors"):
            run(fold, lend)
    else:
        run(fold, lend)
    restart(fold)
    assert run(fold, lambda box: box.content["a"], key="other") == ("[]" if keeps_it else "0")


def number_from_the_count(box: Box) -> None:
    box.content.append(defaultdict(box.content[0].__next__))


def test_a_count_that_is_stored_already_can_become_a_factory() -> None:
    fold = stored(lambda: [count(3)], strict=False)
    run(fold, number_from_the_count)
    run(fold, lambda box: box.content[1]["undone"], fails=True)
    assert run(fold, lambda box: box.content[1]["a"]) == "3"
    restart(fold)
    assert run(fold, lambda box: (box.content[1]["b"], next(box.content[0]))) == "(4, 5)"


def test_version_17_refuses_the_method_of_a_stored_count_as_it_did() -> None:
    fold = stored(lambda: [count(3)], rules=17)
    with pytest.raises(ActorFailed, match="the method __next__ of a count cannot be stored"):
        run(fold, lambda box: box.content.append(box.content[0].__next__))


def test_version_17_refuses_another_factory_and_a_special_method_as_it_did() -> None:
    fold = stored(lambda: defaultdict(list), rules=17)
    with pytest.raises(ActorFailed, match="cannot be set on a defaultdict in the state"):
        run(fold, lambda box: setattr(box.content, "default_factory", None))
    with pytest.raises(ActorFailed, match="a method-wrapper cannot be stored: store its object"):
        run(fold, lambda box: setattr(box, "content", count().__next__))


@pytest.mark.parametrize("name", [1, None, b"a", (1, 2)])
def test_the_name_of_an_attribute_has_to_be_a_string(name: object) -> None:
    """No snapshot could hold the object."""
    fold = stored(Thing)
    with pytest.raises(ActorFailed, match="must be a str: keep other keys in a dict"):
        run(fold, lambda box: vars(box.content).update({name: 2}))
    restart(fold)
    assert run(fold, lambda box: vars(box.content)) == "{}"


def test_version_17_lets_a_scalar_name_an_attribute() -> None:
    fold = stored(Thing, rules=17, strict=False)
    run(fold, lambda box: vars(box.content).update({1: 2}))
    assert run(fold, lambda box: vars(box.content)) == "{1: 2}"


def test_a_dict_of_attributes_takes_any_key_once_its_object_is_gone() -> None:
    fold = stored(lambda: [thing := Thing(), vars(thing)])
    run(fold, lambda box: box.content.pop(0) and None)
    run(fold, lambda box: box.content[0].update({1: 2}))
    restart(fold)
    assert run(fold, lambda box: box.content) == "[{1: 2}]"


def test_a_dict_of_attributes_cannot_have_a_declared_place() -> None:
    fold = stored(lambda: Thing(size=1))
    with pytest.raises(ActorFailed, match="__dict__"):
        run(fold, lambda box: setattr(box, "counts", vars(box.content)))


@pytest.mark.parametrize(
    ("make", "wait"),
    [
        (queue.Queue, lambda line: line.get()),
        (lambda: queue.Queue(1), lambda line: (line.put(1), line.put(2))),
        (threading.Lock, lambda lock: (lock.acquire(), lock.acquire())),
    ],
)
def test_a_call_that_would_wait_fails(make: Any, wait: Any) -> None:
    with pytest.raises(ActorFailed, match="wait forever"):
        run(stored(make), lambda box: wait(box.content))


@pytest.mark.parametrize("hold", [list, set, dict.fromkeys])
@pytest.mark.parametrize("keeps_one", [False, True])
def test_an_object_moves_to_another_actor_only_if_it_leaves_its_own(
    hold: Any, keeps_one: bool
) -> None:
    def make() -> Any:
        things = [Thing(number=number, parts=[Thing()]) for number in range(20)]
        return Thing(all=hold(things), kept=things[-1].parts[0] if keeps_one else None)

    def move(box: Box) -> None:
        taken = box.content.all.pop() if hold in (list, set) else box.content.all.popitem()[0]
        Box.at("other").receive(hold([taken]))

    fold = stored(make)
    run(fold, lambda _: None, key="other")
    if keeps_one:
        with pytest.raises(ActorFailed, match="actors"):
            run(fold, move)
    else:
        run(fold, move)
        assert run(fold, lambda box: [each.number for each in box.content], key="other") == "[19]"


def test_the_tools_show_them() -> None:
    fold = stored(lambda: [bytearray(b"ab"), np.eye(2), np.int8(3), Path("/a"), counter(7)])
    run(fold, lambda box: box.content.extend([defaultdict(counter(8)), queue.PriorityQueue()]))
    shown = repr(unfolded(fold.actor(Box, "k")))
    assert all(
        text in shown for text in ("ab", "[1.0, 0.0]", "int8", "/a", "[7]", "[8]", "PriorityQueue")
    )


SHOP = """
from typing import Any
from leftfold import Actor, App, command

def pricing(base, fee):
    def price():
        return {price}
    return price

class Shop(Actor[str]):
    price: Any = None

    @command
    def quote(self) -> int:
        self.price = self.price or pricing(10, 1)
        return self.price()

app = App(actors=[Shop], name="shop")
"""


def test_a_release_may_change_a_closure_but_not_its_variables(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def build(name: str, price: str) -> Any:
        (path := tmp_path / f"{name}.py").write_text(SHOP.format(price=price))
        spec: Any = util.spec_from_file_location("shop", path)
        module = util.module_from_spec(spec)
        monkeypatch.setitem(sys.modules, "shop", module)
        spec.loader.exec_module(module)
        return module

    first = build("first", "base")
    fold = Folded(first.app)
    assert fold.at(first.Shop, "a").quote() == 10
    second = build("second", "2 * base")
    fold.upgrade(second.app)
    assert fold.at(second.Shop, "a").quote() == 20
    with pytest.raises(UpgradeRefused, match=r"price \(base\)"):
        fold.upgrade(build("third", "base + fee").app)
