"""deque, defaultdict, Counter, NamedTuple, TypedDict and time behave in the state as in plain Python."""

import copy  # noqa: F401 (the statements use it)
import json
import random
from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field
from datetime import UTC, time  # noqa: F401 (likewise)
from decimal import Decimal
from typing import Annotated, NamedTuple, NotRequired, TypedDict

import pytest
from annotated_types import MaxLen

from leftfold import (
    Actor,
    ActorFailed,
    App,
    DefinitionError,
    Folded,
    Rejected,
    command,
    index,
    query,
)
from leftfold.actors.codec.integers import encode
from leftfold.actors.codec.json_input import decode_json
from leftfold.actors.codec.json_values import encode_json
from leftfold.actors.schema.field_compatibility import FieldComparison
from leftfold.testing import Scenario


@dataclass
class Cash:
    cents: int


@dataclass
class Voucher:
    code: str


class Fill(NamedTuple):
    price: float
    notes: list[int]
    paid: Cash | Voucher | None = None


class Profile(TypedDict):
    rating: float
    tags: NotRequired[list[int]]
    recent: NotRequired[deque[int]]


@dataclass
class Holdings:
    queue: deque[list[int]] = field(default_factory=deque)
    tape: deque[float] = field(default_factory=lambda: deque(maxlen=4))
    counts: Counter[int] = field(default_factory=Counter)
    credit: defaultdict[int, int] = field(default_factory=lambda: defaultdict(lambda: 100))
    windows: defaultdict[int, deque[int]] = field(
        default_factory=lambda: defaultdict(lambda: deque(maxlen=2))
    )
    fills: list[Fill] = field(default_factory=list)
    profile: Profile = field(default_factory=lambda: {"rating": 0.0})


STATEMENTS = """
h.queue.append([n])
h.queue.appendleft([n])
h.queue.extend([[n], [n + 1]])
h.queue.extendleft([[n], [n + 1]])
h.queue.insert(n - 3, [n])
h.queue.pop()
h.queue.popleft()
h.queue.remove([n])
h.queue.rotate(n - 3)
h.queue.reverse()
h.queue[n - 3].append(n)
h.queue[n - 3] = [n]
del h.queue[n - 3]
h.queue = deque([[n]])
h.queue += [[n]]
for at, _ in enumerate(h.queue): h.queue[at] = [at]
h.tape.append(n + 0.5)
h.tape.appendleft(n + 0.5)
h.tape.extend(map(float, range(n)))
h.tape.extendleft(map(float, range(n)))
h.tape.insert(1, 9.0)
h.tape *= 2
h.tape.clear()
h.tape = copy.deepcopy(h.tape)
h.counts[n] += 1
h.counts.update([n, n, 1])
h.counts.update({n: 2})
h.counts.subtract({n: 3})
h.counts += Counter({n: 1})
h.counts -= Counter({n: 1})
h.counts |= Counter({n: 2})
h.counts &= Counter({n: 2, 1: 5})
del h.counts[n]
h.counts.clear()
h.counts = h.counts + Counter([n])
h.credit[n] -= 1
h.credit[n]
h.credit.pop(n)
h.credit.update({n: 1})
h.credit |= {n: 2}
h.credit = h.credit.copy()
h.windows[n].append(n)
del h.windows[n]
h.fills.append(Fill(n + 0.5, [n], Cash(n)))
h.fills[n].notes.append(n)
h.fills[n].paid.cents += 1
h.fills[n] = h.fills[n]._replace(price=1.0, notes=[])
h.profile["rating"] += n
h.profile.setdefault("tags", []).append(n)
h.profile.setdefault("recent", deque()).appendleft(n)
del h.profile["tags"]
h.profile = {"tags": [n], "rating": 1.0}
""".strip().splitlines()
CODE = [compile(statement, "<statement>", "exec") for statement in STATEMENTS]


def perform(holdings, steps):
    errors = []
    for number, n in steps:
        try:
            exec(CODE[number], globals(), {"h": holdings, "n": n})  # noqa: S102
        except (LookupError, ValueError) as error:
            errors.append(type(error).__name__)
    return errors


Steps = list[tuple[int, int]]


class Trader(Actor[str]):
    holdings: Holdings = field(default_factory=Holdings)

    @command
    def run(self, before: Steps, undone: Steps, after: Steps, fails: bool) -> list[str]:
        errors = perform(self.holdings, before)
        try:
            self.fail(undone)
        except Rejected:
            errors += perform(self.holdings, after)
        if fails:
            raise Rejected("as asked")
        return errors

    @command
    def fail(self, steps: Steps) -> None:
        perform(self.holdings, steps)
        raise Rejected("as asked")


@pytest.mark.parametrize("seed", range(4))
def test_random_statements_agree_with_plain_python_through_rollbacks_and_restores(seed):
    rng, plain = random.Random(seed), Holdings()
    fold = Scenario(App(actors=[Trader]))
    fold.at(Trader, "a").run([], [], [], False)
    for _ in range(150):
        near = rng.randrange(len(CODE))
        before, undone, after = (
            [
                ((near + rng.randrange(9)) % len(CODE), rng.randrange(6))
                for _ in range(rng.randrange(5))
            ]
            for _ in range(3)
        )
        if rng.random() < 0.3:
            with pytest.raises(Rejected):
                fold.at(Trader, "a").run(before, undone, after, True)
        else:
            errors = fold.at(Trader, "a").run(before, undone, after, False)
            assert errors == perform(plain, before + after)
        if rng.random() < 0.05:
            fold.restart()
        assert contents(fold.actor(Trader, "a").holdings) == contents(plain)


def contents(holdings):
    """With the order of keys, and the classes."""
    return [
        (value.__class__, repr(list(value.items()) if isinstance(value, dict) else value))
        for value in vars(holdings).values()
    ]


class Point(NamedTuple):
    x: int
    y: int = 0


class Desk(Actor[str]):
    prices: deque[float] = deque(maxlen=3)  # noqa: RUF012
    windows: dict[str, Annotated[deque[int], MaxLen(2)]] = field(default_factory=dict)
    groups: defaultdict[Point, set[Point]] = field(default_factory=lambda: defaultdict(set))
    profile: Profile | None = None
    corner: Point = Point(0)
    opens: time = index(time(9), ordered=True)

    @command
    def do(self, statement: str) -> None:
        exec(statement, globals(), {"self": self})  # noqa: S102

    @query
    def group(self, x: int) -> set[Point]:
        return self.groups[Point(x)]

    @query
    def recent(self) -> deque[float]:
        return self.prices

    @query
    def echo(
        self, counts: Counter[Decimal], amounts: deque[Decimal], at: Point
    ) -> tuple[Counter[Decimal], deque[Decimal], Point]:
        return counts + counts, amounts, at


@pytest.mark.parametrize(
    ("statement", "problem"),
    [
        ("self.prices = deque()", "its maxlen is None, and its field's is 3"),
        ("self.prices = [1.0] * 4", "length <= 3"),
        ("self.prices.appendleft('x'); self.prices.appendleft(1.0)", r"prices\[1\]"),
        ("self.windows['a'] = deque(maxlen=9)", "its maxlen is 9, and its field's is 2"),
        ("self.groups = defaultdict(list)", "default_factory is not that of its field"),
        ("self.groups.default_factory = None", "cannot be set"),
        ("self.profile['rating'] = 'good'", r"profile\['rating'\]"),
        ("self.profile['ratng'] = 1.0", "Profile has no key 'ratng'"),
        ("del self.profile['rating']", "the key 'rating' of Profile is missing"),
        ("self.corner = Point('1')", r"corner\[0\]"),
        ("self.opens = time(9, tzinfo=UTC)", "time zone"),
    ],
)
def test_what_a_restore_would_change_fails_the_command(statement, problem):
    desk = Folded(App(actors=[Desk])).at(Desk, "d")
    desk.do("self.profile = {'rating': 1.0, 'tags': []}")
    with pytest.raises(ActorFailed, match=problem):
        desk.do(statement)


def test_values_become_their_declared_types():
    fold = Scenario(App(actors=[Desk]))
    fold.at(Desk, "d").do("self.prices = [1]; self.corner = (1, 2); self.profile = {'rating': 1}")
    fold.at(Desk, "d").do("self.prices.append(2); self.groups[1, 2].add((3, 4))")
    for _ in range(2):
        desk = fold.actor(Desk, "d")
        assert repr((desk.prices, desk.corner, desk.profile, dict(desk.groups))) == (
            "(deque([1.0, 2.0], maxlen=3), Point(x=1, y=2), {'rating': 1.0}, "
            "{Point(x=1, y=2): {Point(x=3, y=4)}})"
        )
        fold.restart()
    assert fold.at(Desk, "d").recent() == deque([1.0, 2.0])


def test_a_query_may_read_a_missing_key_of_a_defaultdict():
    fold = Folded(App(actors=[Desk]))
    fold.at(Desk, "d").do("assert Desk.find(opens__lt=time(9, 0, 1)) == [self]")
    assert fold.at(Desk, "d").group(1) == set()
    assert not fold.actor(Desk, "d").groups


def test_messages_hold_them_in_msgpack_and_in_json():
    fold = Folded(App(actors=[Desk]))
    fold.at(Desk, "d").do("")
    exact = "0.10000000000000000001"
    text = f'{{"counts": {{"1.5": 2}}, "amounts": [{exact}], "at": [7]}}'
    reply = fold.query("d", decode_json(text.encode(), Desk.echo.message))
    assert repr(reply) == repr((Counter({Decimal("1.5"): 4}), deque([Decimal(exact)]), Point(7)))
    assert json.loads(encode_json(reply)) == [{"1.5": 4}, [exact], [7, 0]]


def test_a_named_tuple_may_gain_fields_with_defaults_but_not_reorder_them():
    def faults(names, required):
        old = {"tuple": ["int", "int"], "names": ["x", "y"], "min_length": 2}
        new = {"tuple": ["int"] * len(names), "names": names, "min_length": required}
        return len(list(FieldComparison({}, {}).types(old, new, "corner")))

    assert [faults([*"xyz"], 2), faults([*"xyz"], 3), faults([*"yx"], 2)] == [0, 1, 1]


class Chain(NamedTuple):
    rest: "list[Chain]"


@pytest.mark.parametrize(
    ("hint", "remedy"),
    [
        (Chain, "cannot hold itself"),
        (set[Chain], "cannot hold itself"),
        (set[Profile], "sets are kept sorted"),
    ],
)
def test_what_cannot_be_stored_is_refused(hint, remedy):
    with pytest.raises(DefinitionError, match=remedy):

        class Shelf(Actor[str]):
            content: list[hint] = field(default_factory=list)


class Log(Actor[str]):
    lines: list[int] = field(default_factory=list)

    @command
    def reset(self) -> None:
        self.lines = deque([1])


def test_older_logs_keep_failing_on_a_deque():
    with pytest.raises(ActorFailed, match=r"Encoding objects of type .*deque"):
        Folded(App(actors=[Log]), rules=6).at(Log, "a").reset()


def test_a_field_that_an_upgrade_adds_gets_its_declared_type():
    class Shop(Actor[str]):
        @command
        def open(self) -> None: ...

    fold = Scenario(App(actors=[Shop]))
    fold.at(Shop, "s").open()

    class Shop(Actor[str]):
        counts: Counter[str] = field(default_factory=dict)
        corner: Point = (1, 2)

        @command
        def open(self) -> int:
            return self.counts["missing"] + self.corner.y

    fold.upgrade(App(actors=[Shop]))
    assert fold.at(Shop, "s").open() == 2


def test_a_key_that_is_not_ascii_is_decoded():
    Size = TypedDict("Size", {"GRÖßE".lower(): int})  # Made at run time, so nothing has encoded it.

    class Shirt(Actor[str]):
        size: Size | None = None

    body = encode({"size": {"größe": 1}})
    assert App(actors=[Shirt]).actor_type(Shirt).decode(body).size == {"größe": 1}
