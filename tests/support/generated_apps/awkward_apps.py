"""Apps and releases whose state is hard to convert: shared defaults, hooks, unique indexes, nested and
recursive classes, undeclared objects, and actors that are deleted and created again. conversions.py runs
them.

Every method takes one number, `x`, from which it derives all that it does.
"""

import re
from textwrap import indent

from attrs import Factory, evolve, frozen

ACCOUNTS = 25

# Each field has its declaration, and the statements that write it. The three groups take different
# paths at an upgrade, and one field of a later group takes its whole class there.
BUILT_IN = {
    "email: str | None = index(None, unique=True)": "self.email = f'{x % 40}@' if x % 4 else None",
    "ratio: float = 0": "self.ratio = x if x % 2 else -0.0",
    "lists: dict[int, list[int]] = {}": "self.lists.pop(x % 3, 0); self.lists.setdefault(x % 5, []).append(x)",
    "stock: Stock = Stock()": "self.stock.update({x + n: n for n in range(x % 50)})",
    "heap: list[tuple[int, str]] = []": "heapq.heappush(self.heap, (x, 'a'))",
    "boxed: tuple[list[int], int] = ([], 0)": "bisect.insort(self.boxed[0], x)",
}
KEPT = {
    "price: Decimal = Decimal('1.10')": "self.price += Decimal(x) / 8",
    "seen: datetime | None = None": "self.seen = self.context.now.astimezone(timezone(timedelta(0), str(x % 5)))",
    "tier: Tier = index(Tier.BASIC)": "self.tier = TIERS[x % 2]",
    "level: Level = Level.LOW": "self.level = Level(1 + x % 2)",
    "lines: list[Line] = []": "self.lines.append(Line(Decimal(x))); self.lines[0].notes.append(str(x))",
    "seats: Table[int, Seat] = Table()": "self.seats.pop(x % 3, 0); self.seats.setdefault(x % 7, Seat()).cents = x",
    "tags: set[str] = set()": "self.tags |= {str(x % 9), str(x)}; self.tags.pop()",
    "tiers: set[Tier] = set()": "self.tiers ^= {TIERS[x % 2]}",
    "numbers: frozenset[int] = frozenset()": "self.numbers |= {x}",
    "points: tuple[Point, ...] = ()": "self.points = (*self.points[-2:], *self.points[:1], Point(x, x))",
    "tree: Tree = Tree()": "self.tree.kids.append(Tree([Tree()])); self.tree.named[x % 3] = self.tree.kids.pop(0)",
    "either: Line | Point | None = None": "self.either = [Line(Decimal(1)), Point(x, 1), None][x % 3]",
    "rows: dict[Tier, list[Seat]] = {}": "self.rows.setdefault(TIERS[x % 2], []).append(Seat(x))",
    "token: UUID | None = None": "self.token = self.context.uuid()",
}
ENCODED = {
    "recent: deque[int] = deque(maxlen=3)": "self.recent.append(x); self.recent.rotate(x)",
    "digits: Counter[str] = Counter()": "self.digits.update(str(x))",
    "groups: defaultdict[int, list[int]] = defaultdict(list)": "self.groups[x % 4]",
    "basket: Basket = Basket([])": "self.basket.items.append(x)",
    "pair: Pair = Pair(0, [])": "self.pair.rest.append(x)",
    "row: Row | None = None": "self.row = {'rest': [str(x)], 'first': x}",
}
UNDECLARED = {
    "knot: Knot | None = None": "self.knot = self.knot or Knot(None, 1 if self.key % 4 else 25); self.knot.tie(x)",
}
ADDED = {
    "rank: int = index(7, ordered=True)": "self.rank += x",
    "last_line: Line | None = None": "self.last_line = Line(Decimal(x))",
    "ones: list[int] = [1]": "self.ones.append(x)",
    "words: list[str] = field(default_factory=lambda: SHARED)": "self.words.append(str(x))",
    "made: Options = field(default_factory=lambda: OPTIONS)": "self.made.languages.append(str(x))",
    "given: Options = OPTIONS": "self.given.languages.append(str(x))",
    "fees: Decimal = 0": "self.fees += x",
    "weight: float | None = 0": "self.weight += x",
    "grade: Level = 1": "self.grade = Level(1 + x % 2)",
    "badge: int | None = index(None, unique=True)": "self.badge = x % 30",
}
WRITES = BUILT_IN | KEPT | ENCODED | UNDECLARED | ADDED

UPCASTERS = (
    ("list[str] = []", "SHARED", "{}.append('x')"),
    ("Options = Options()", "OPTIONS", "{}.languages.append('x')"),
    ("Basket = Basket([])", "Basket([3, fields['n']])", "{}.items.append(x)"),
    ("int | None = index(None, unique=True)", "fields['n'] if fields['n'] % 7 == 1 else None", ""),
    ("float = 0", "100 // (fields['n'] % 61 - 60)", ""),
    ("str = ''", "repr(fields)[:300]", ""),
)
"""Each fills a new field: its type, its value, and a write to it. Some fail for some actors."""
NESTED_FIELDS = (
    "gift: bool = False",
    "size: float = 0",
    "size: Decimal = 0",
    "size: int | None = None",
    "size: float | int = 1",
)
HOOK = "\n    def __post_init__(self):\n        "
HOOKS = (
    f"{HOOK}self.notes = self.notes[-2:]",
    f"twice: Decimal = field(init=False, default=0){HOOK}self.twice = 2 * self.price",
    f"options: Options | None = None{HOOK}self.options = self.options or OPTIONS",
)
VARIANTS = {
    "tier": ("", "IRON = 'iron'"),
    "line": ("", *NESTED_FIELDS, *HOOKS),
    "seat": ("", *NESTED_FIELDS),
    "point": ("", *NESTED_FIELDS),
    "basket": ("", *NESTED_FIELDS),
    "stock": ("Table", "dict"),
    "city": ("''", "index('')", "index('', unique=True)"),
    "indexes": ("", "Index('city', 'n')", "Index('city', 'n', unique=True)"),
}
"""What may stand in each of these places of SOURCE. The first release has the first."""
CHANGES = ("code", "add", "add", "drop", "reorder", "upcast", "upcast", "migrate", *VARIANTS)


@frozen
class Design:
    fields: tuple
    variants: dict = Factory(lambda: {place: texts[0] for place, texts in VARIANTS.items()})
    upcasters: tuple = ()
    migration: str = ""
    changes: tuple = ()


def draw_design(rng):
    pool = list(BUILT_IN)
    if rng.random() < 0.7:
        pool += KEPT
    if rng.random() < 0.3:
        pool += ENCODED
    fields = rng.sample(pool, rng.randint(1, 6))
    if rng.random() < 0.3:
        fields += UNDECLARED
    return Design(tuple(fields))


def next_design(design, rng):
    changes = tuple(rng.choices(CHANGES, k=rng.choice((1, 1, 2, 3))))
    design = evolve(design, migration="", changes=changes)
    for change in changes:
        design = _changed(design, change, rng)
    return design


def _changed(design, change, rng):
    fields = design.fields
    match change:
        case "code":
            return design
        case "add":
            unused = [field for field in ADDED | KEPT if field not in fields]
            return evolve(design, fields=(*fields, rng.choice(unused)))
        case "drop":
            return evolve(design, fields=fields[1:])
        case "reorder":
            return evolve(design, fields=tuple(rng.sample(fields, len(fields))))
        case "upcast":
            return evolve(design, upcasters=(*design.upcasters, rng.choice(UPCASTERS)))
        case "migrate":
            migration = MIGRATION.format(number=rng.randrange(10**6), succeeds=rng.random() < 0.6)
            return evolve(design, migration=migration)
    return evolve(design, variants=design.variants | {change: rng.choice(VARIANTS[change][1:])})


def has_loose_default(design):
    """Whether a field's default is an integer that stands for a value of another type."""
    return bool(re.search(r": (Decimal|Level|float \| None) = \d", source_of(design)))


def source_of(design):
    members = list(design.fields)
    writes = [
        f"if x >> {number % 4} & 1:\n    {WRITES[field]}"
        for number, field in enumerate(design.fields)
    ]
    for version, (declaration, value, write) in enumerate(design.upcasters):
        members.append(UPCASTER.format(version=version, declaration=declaration, value=value))
        writes.append(write.format(f"self.lifted_{version}"))
    names = [field.partition(":")[0] for field in design.fields]
    lookups = [{"order_by": "n"}, *({"city": f"c{number}"} for number in range(0, 45, 4))]
    if "email" in names:
        lookups += [{"email": f"{number}@"} for number in range(1, 40, 5)]
    if "rank" in names:
        lookups.append({"order_by": "rank"})
    return SOURCE.format(
        **design.variants,
        accounts=ACCOUNTS,
        version=len(design.upcasters),
        members=indent("\n".join(members), 4 * " "),
        writes=indent("\n".join(writes), 8 * " "),
        lookups=lookups,
        migration=design.migration,
    )


UPCASTER = """
lifted_{version}: {declaration}

@upcast(from_version={version})
@staticmethod
def from_{version}(fields: Fields) -> Fields:
    return fields | dict(lifted_{version}={value})
"""
MIGRATION = """
@migration
def migration_{number}() -> None:
    for account in Account.all()[::2]:
        account.touch({number} % 97 + account.key)
    Account.at(3).leave(0)
    assert {succeeds}
"""
SOURCE = """
import bisect
import heapq
from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum
from typing import NamedTuple, TypedDict
from uuid import UUID
from zlib import crc32

from generated_apps.values import source
from leftfold import *

class Tier(Enum):
    BASIC = "basic"
    GOLD = "gold"
    {tier}

class Level(IntEnum):
    LOW = 1
    HIGH = 2

@dataclass
class Options:
    languages: list[str] = field(default_factory=list)

@dataclass
class Line:
    price: Decimal
    tier: Tier | None = Tier.GOLD
    notes: list[str] = field(default_factory=list)
    {line}

@state
class Seat:
    cents: int = 0
    {seat}

@dataclass(frozen=True, slots=True)
class Point:
    x: int
    y: float
    {point}

@dataclass
class Tree:
    kids: list["Tree"] = field(default_factory=list)
    named: dict[int, "Tree"] = field(default_factory=dict)

@dataclass
class Basket:
    items: list[int]
    total: int = field(init=False, default=0)
    {basket}

    def __post_init__(self):
        self.items.sort()
        self.total = sum(self.items)

class Pair(NamedTuple):
    first: int
    rest: list[int]

class Row(TypedDict):
    first: int
    rest: list[str]

class Knot:
    def __init__(self, parent, size):
        self.parent = parent
        self.turns = 0
        self.loops = [Knot(self, 0) for _ in range(size)]

    def tie(self, x):
        self.loops[x % len(self.loops)].turns += x

    def __repr__(self):
        return repr((self.turns, self.loops))

@effect
class Mail(Effect[str]):
    x: int

Stock = {stock}[int, int]
SHARED = ["shared"]
OPTIONS = Options(["en"])
TIERS = Tier.BASIC, Tier.GOLD

class Account(Actor[int], version={version}, indexes=[{indexes}]):
    n: int = index(0, ordered=True)
    city: str = {city}
    alarm: int = 0
{members}

    @command
    def touch(self, x: int) -> None:
        self._write(x)

    def _write(self, x):
        if x % 2:
            self.n = (self.n + x) % 200
        if x % 3:
            self.city = "c" + str(x % 45)
{writes}

    @command
    def refuse(self, x: int) -> None:
        self._write(x)
        raise Rejected("no")

    @query
    def peek(self, x: int) -> int:
        self._write(x)
        raise Rejected("a query stores nothing")

    @command
    def leave(self, x: int) -> None:
        self.context.delete(cancel_effects=self.context._rules.lost_calls_fail)

    @command
    def renew(self, x: int) -> None:
        for key in (x % {accounts}, (x + 3) % {accounts}):
            Account.at(key).leave(x)
            if x % 3:
                Account.at(key).touch(x + key)
        if x % 2:
            raise Rejected("no")

    @command
    def attempt(self, x: int) -> None:
        self._write(x)
        for step in (x, x // 2, x // 3):
            try:
                Account.at(step % {accounts}).renew(step)
            except Rejected:
                pass

    @command
    def tell(self, x: int) -> None:
        self.context.send(x % {accounts}, Account.touch(x))

    @command
    def wait(self, x: int) -> None:
        if x % 2:
            self.context.cancel_timer(self.alarm)
        if x % 3:
            self.alarm = self.context.set_timer(Account.ring(x), after=timedelta(seconds=x % 4))
        else:
            self.alarm = self.context.schedule(Account.ring(x), every=timedelta(seconds=2))

    @timer
    def ring(self, x: int) -> None:
        self._write(x)
        if x % 7 == 0:
            self.context.delete(cancel_effects=self.context._rules.lost_calls_fail)
        if x % 7 == 1:
            raise Rejected("no")
        assert x % 7 != 2

    @command
    def mail(self, x: int) -> None:
        key = self.context.start(Mail(x))
        if x % 2:
            self.context.cancel_effect(key)

    @on_result
    def mailed(self, mail: Mail, result: str | GaveUp) -> None:
        self._write(mail.x)

class Office(Actor[int]):
    @command
    def sweep(self, x: int) -> None:
        choices = Account.all()[::4], Account.find(order_by="n", limit=3), Account.find(n=x % 5)
        for account in choices[x % 3]:
            account._write(x + account.key)

    @command
    def visit(self, x: int) -> None:
        self.context.for_each([Account.touch, Account.ring, Account.renew][x % 3](x))

    @command
    def look(self, x: int) -> int:
        found = [[account.key for account in Account.find(**lookup)] for lookup in {lookups}]
        values = [(account.key, source(account)) for account in Account.all()]
        return crc32(repr((found, values)).encode())
{migration}
app = App(actors=[Account, Office], name="shop")
"""
