"""Code that would not do what it says is refused at its line, unless it comes from a log. Its near
neighbors, which work, are accepted. A new case is a row of one of the two tables."""

import importlib.util
import linecache
import sys
from itertools import count

import pytest
from samples.releases import IMPORTS

from leftfold import ActorFailed, DefinitionError, Folded, Rejected
from leftfold.actors.checks.notices.refusals import listing_mistakes
from leftfold.actors.protocol.rules import code_of_a_log
from leftfold.testing import AppWarning

SOURCE = """
import copy, functools, itertools, random, time, uuid
from collections import Counter, defaultdict
from datetime import UTC, datetime
from typing import ClassVar, Final
from pydantic import Field
{module}
class Account({base}):
    cents: int = 0
    {member}
    @command
    def step(self, key: str = "") -> None:
        {handler}
{after}
"""
LINE = """
import dataclasses
@dataclasses.dataclass(eq=False)
class Line:
    size: int = 1
@functools.cache
def worth(line: Line): return line.size
"""


@pytest.fixture
def release(tmp_path, monkeypatch):
    """Imports an app from a file, since a class's line is found only there."""
    numbers = count()

    def load(source, actors="Account", options=""):
        path = tmp_path / f"mistaken_{next(numbers)}.py"
        path.write_text(f"{IMPORTS}{source}\napp = App(actors=[{actors}], {options})\n")
        spec = importlib.util.spec_from_file_location(path.stem, path)
        monkeypatch.setitem(sys.modules, path.stem, importlib.util.module_from_spec(spec))
        spec.loader.exec_module(sys.modules[path.stem])
        return sys.modules[path.stem]

    return load


def case(module="", member="", handler="pass", after="", base="Actor[str]", actors="Account"):
    parts = {"module": module, "after": after, "base": base}
    member, handler = member.replace("\n", "\n    "), handler.replace("\n", "\n        ")
    return SOURCE.format(member=member, handler=handler, **parts), actors


def overriding(option, decorator):
    return case(
        f"class Base(Actor[str]):\n    @command({option}=True)\n    def reset(self) -> None: ...",
        f"{decorator}\ndef reset(self) -> None: ...",
        base="Base",
    )


def with_unique(shared, *, first="pass", second="pass", base="Base"):
    heirs = f"class A({base}):\n    {first}\nclass B({base}):\n    {second}"
    return case(f"{shared}\n{heirs}", actors="Account, A, B")


DIAMOND = """
class Base(Actor[str]):
    @command
    def erase(self) -> None: ...
class Plain(Base): ...
class Careful(Base):
    def erase(self) -> None: ...
class Logging(Base):
    def erase(self) -> None: super().erase()
"""
UNIQUE = "email: str | None = index(None, unique=True)"
SEEN, PREFS = "SEEN = {}", "prefs: dict[str, int] = {}"

REFUSED = {
    # Lines that would always fail
    "assigns cent, which is no field.*Write `cents`": case(handler="self.cent = 1  # here"),
    "assigns _dirty, .*Declare it": case(
        member="def touch(self): self._dirty = 1  # here", handler="self.touch()"
    ),
    r"a method, and not its message. Write `Account.due\(\)`": case(
        member="@timer\ndef due(self) -> None: ...",
        handler="self.context.set_timer(self.due, after_ns=1)  # here",
    ),
    "default of Key.text uses secrets.token_hex": case(
        "import secrets\n@dataclass\nclass Key:\n"
        "    text: str = field(default_factory=secrets.token_hex)  # here",
        "keys: list[Key] = []",
        "self.keys.append(Key())",
    ),
    # Constants, and fields on the class
    "uses Account.cents, but a field": case(handler="assert not Account.cents  # here"),
    r"uses type\(self\).cents": case(handler="assert not type(self).cents  # here"),
    'name "cents" in a lookup': case(handler="Account.find(order_by=Account.cents)  # here"),
    "step uses Account.cents": case(handler="Account.cents = 7  # here"),
    "uses cls.cents": case(
        member="@classmethod\ndef fee(cls): return cls.cents  # here", handler="self.fee()"
    ),
    "uses Line.left": case("@state\nclass Line:\n    left: int = 0", handler="Line.left  # here"),
    # Hooks, constructors and defaults
    "Account.__post_init__ would not run": case(
        member="def __post_init__(self): self.cents = max(self.cents, 1)  # here"
    ),
    r"pay.cents: .* Field\(\) that is a default": case(
        member="@command  # here\ndef pay(self, cents: int = Field(gt=0)) -> None: ..."
    ),
    "Odd is an argument": case(
        "@dataclass  # here\nclass Odd:\n    n: int\n    def __init__(self, text): self.n = 1",
        "@command\ndef take(self, odd: Odd) -> None: ...",
    ),
    r"`note` in Account.pay is None.* Add `\| None`": case(
        member="@command  # here\ndef pay(self, note: str = None) -> None: ..."
    ),
    "`cents` in Paid is '0'": case(
        "@event\nclass Paid:\n    cents: int = '0'  # here", handler="self.context.emit(Paid())"
    ),
    r"Profile.email has an index\(\)": case(
        f"@state\nclass Profile:\n    {UNIQUE}  # here", "profiles: list[Profile] = []"
    ),
    r"Card.email has an index\(\)": case(
        f"@dataclass\nclass Card:\n    {UNIQUE}  # here", "card: Card | None = None"
    ),
    r"Pair.email has an index\(\)": case(
        f"from typing import NamedTuple\nclass Pair(NamedTuple):\n    {UNIQUE}  # here",
        "pair: Pair | None = None",
    ),
    r"Account.email has an index\(\).* as the default": case(
        "from typing import Annotated", "email: Annotated[str, index(unique=True)] = ''  # here"
    ),
    r"Joined.email has an index\(\)": case(
        f"@event\nclass Joined:\n    {UNIQUE}  # here", handler="self.context.emit(Joined())"
    ),
    # Inheritance
    **{
        f"Trial.cents would be ignored in Trial.{{{number},}}": case(
            after=f"class Trial(Account):  # here\n    {member}", actors="Trial"
        )
        for number, member in enumerate(
            [
                "@property\n    def cents(self): return 0",
                "def cents(self): return 0",
                "@command\n    def cents(self) -> None: ...",
            ]
        )
    },
    "Free.cents would be ignored in Trial": case(
        "class Free:\n    @property\n    def cents(self): return 0",
        after="class Trial(Free, Account): ...  # here",
        actors="Trial",
    ),
    "Gift.cents would be ignored in Gift": case(
        "@state\nclass Line:\n    cents: int = 5\n"
        "@state  # here\nclass Gift(Line):\n    @property\n    def cents(self): return 0"
    ),
    **{
        f"Account.reset overrides .*`{option}=True`": overriding(option, "@command  # here")
        for option in ("creates", "internal", "frees", "leaves")
    },
    "Both.erase would not run Careful.erase": case(
        f"{DIAMOND}class Both(Plain, Careful): ...  # here", actors="Both"
    ),
    "All.erase would not run Careful.erase": case(
        f"{DIAMOND}class All(Logging, Plain, Careful): ...  # here", actors="All"
    ),
    "lists both Account and its subclass Savings": case(
        handler="Account.at(key).cents += 1",
        after="class Savings(Account): ...  # here",
        actors="Account, Savings",
    ),
    "Base declares email as unique": with_unique(f"class Base(Actor[str]):\n    {UNIQUE}  # here"),
    "Base declares a and b as unique": with_unique(
        "class Base(Actor[str], indexes=[Index('a', 'b', unique=True)]):\n"
        "    a: int = 0  # here\n    b: int = 0"
    ),
    # Values from the import
    "datetime.now.*context.now": case(member="made: datetime = datetime.now(UTC)  # here"),
    "uuid4": case(member="id: str = str(uuid.uuid4())  # here"),
    "Account gets a value": case(member="def pay_now(self, at=datetime.now(UTC)): ...  # here"),
    "time.time": case("START = int(time.time())", handler="self.cents = START  # here"),
    "Item gets a value": case(
        "@dataclass\nclass Item:\n    id: uuid.UUID = uuid.uuid4()  # here",
        "@command\ndef take(self, item: Item) -> None: ...",
    ),
    # Caches
    "Account.price is cached": case(member="@functools.cache  # here\ndef price(self): ..."),
    "total is cached": case(
        "def everyone(): return Account.all()\n@functools.cache  # here\ndef total(): everyone()",
        handler="total()",
    ),
    "fee_of is cached": case(
        "@functools.cache  # here\ndef fee_of(account: 'Account'): ...", handler="fee_of(self)"
    ),
}

ACCEPTED = {
    "a field in capitals that a decorated method assigns": case(
        "def logged(method): return functools.wraps(method)(lambda self: method(self))",
        "XP: int = 0\n@logged\ndef gain(self): self.XP += 1",
        "self.gain()",
    ),
    "a mixin's method for an ordinary class": case(
        "class Counting:\n    def bump(self): self.seen = 1\nclass Tally(Counting): ...",
        handler="Tally().bump()",
        base="Counting, Actor[str]",
    ),
    "a property's setter": case(
        member="total = property(None, lambda self, n: setattr(self, 'cents', n))",
        handler="self.total = 1",
    ),
    "an inner class's self": case(
        handler="class Box:\n    def __init__(self): self.size = 1\nBox()"
    ),
    "constants": case(member="MAX = 5\nFEE: ClassVar[int] = 5", handler="Account.MAX + self.FEE"),
    "an assigned field in capitals": case(member="USD: int = 0", handler="self.USD += 1"),
    "a field in capitals": case(
        "def widen(account): account.MAX = 9", "MAX: int = field(default=5)", "widen(self)"
    ),
    "a final container": case(
        member="keys: Final[list[str]] = []", handler="self.keys.append(key)"
    ),
    "defaults that are converted": case(
        member="@command\ndef pay(self, a: float = 0, b: list[int] = (), c: str | None = None): ..."
    ),
    "an inherited decorator": overriding("creates", ""),
    "a repeated option": overriding("internal", "@command(internal=True)"),
    "an option that is dropped on purpose": overriding("internal", "@command(internal=False)"),
    "an override for clients": overriding("internal", "@command(allow='owner')"),
    "the overriding base first": case(f"{DIAMOND}class Both(Careful, Plain): ...", actors="Both"),
    "a cooperative base": case(f"{DIAMOND}class Both(Logging, Careful): ...", actors="Both"),
    "a chosen base": case(
        f"{DIAMOND}class Both(Plain, Careful):\n    def erase(self) -> None: Careful.erase(self)",
        actors="Both",
    ),
    "a listed base that no handler names": case(
        after="class Savings(Account): ...", actors="Account, Savings"
    ),
    "unique in each subclass": with_unique(
        f"class Base(Actor[str]):\n    {UNIQUE}", first=UNIQUE, second=UNIQUE
    ),
    "unique in a mixin": with_unique(f"class Mail:\n    {UNIQUE}", base="Mail, Actor[str]"),
    "a table that is only read": case("PRICES = {'': 1}", handler="self.cents = PRICES[key]"),
    "a copy of a table": case("KEYS = ['']", handler="keys = KEYS[:]\nkeys.append(key)"),
    "a local with a global's name": case(SEEN, handler="SEEN = {}\nSEEN[key] = len(SEEN)"),
    "a default that stays as it is": case("DEFAULTS = {'size': 1}", PREFS, "self.prefs = DEFAULTS"),
    "a frozen constant in a field": case(
        "@dataclass(frozen=True)\nclass Sum:\n    def add(self): return self\nZERO = Sum()",
        "total: Sum = ZERO",
        "self.total = ZERO\nself.total = self.total.add()",
    ),
    "a sentinel in a plain class": case(
        "@dataclass(frozen=True, eq=False)\nclass Tier: ...\nGOLD = Tier()\nclass Card:\n"
        "    def __init__(self): self.tier = GOLD\n    def is_gold(self): return self.tier is GOLD",
        "card: Card = field(default_factory=Card)",
        "self.card.is_gold()",
    ),
    "a secret that only clients draw": case(
        "import secrets\n@dataclass\nclass Key:\n"
        "    text: str = field(default_factory=secrets.token_hex)",
        "keys: list[Key] = []\n@command\ndef add(self, key: Key) -> None: self.keys.append(key)",
    ),
    "a cache of a record that changes": case(
        LINE,
        "line: Line | None = None",
        "self.line.size += 1\nworth(self.line)",
    ),
    "a cache of a constant": case(
        "@functools.cache\ndef fee(): return Account.FEE", "FEE = 5", "fee()"
    ),
    "a method for the import": case(
        member="FEE = 5\n@classmethod\ndef configure(cls, fee): cls.FEE = fee", handler="self.FEE"
    ),
}
WATCHED = {
    "a count for metrics": case("CALLS = Counter()", handler="CALLS[key] += 1"),
    "a memo": case(
        f"{SEEN}\ndef size(key):\n    if key not in SEEN: SEEN[key] = len(key)\n    return SEEN[key]",
        handler="self.cents = size(key)",
    ),
    "an unchecked block": case(SEEN, handler="with unchecked():\n    SEEN[key] = 1\nkey in SEEN"),
}


@pytest.mark.parametrize("problem", REFUSED)
def test_a_mistake_is_refused_at_its_line(release, problem):
    with pytest.raises(DefinitionError, match=problem):
        release(*REFUSED[problem])
    with listing_mistakes() as mistakes:
        release(*REFUSED[problem])
    assert [linecache.getline(*each.place).endswith("# here\n") for each in mistakes] == [True]


@pytest.mark.parametrize("problem", REFUSED)
def test_the_code_of_a_log_still_loads(release, problem):
    with code_of_a_log(15):
        assert Folded(release(*REFUSED[problem]).app).machine.app.actor_types


@pytest.mark.parametrize("name", ACCEPTED | WATCHED)
def test_code_that_works_is_accepted(release, name):
    with listing_mistakes() as mistakes:
        release(*(ACCEPTED | WATCHED)[name])
    assert mistakes == []


def test_all_mistakes_of_an_app_are_refused_together(release):
    source, _ = case("", "id: str = str(uuid.uuid4())", "Account.cents")
    with pytest.raises(DefinitionError) as refused:
        release(source)
    assert len(str(refused.value).splitlines()) == 2


def test_a_constant_that_a_later_module_assigns_is_refused(release):
    base = release(*case(member="MAX: int = 5"))
    source = f"from {base.__name__} import Account\nclass Gold(Account):\n    @command\n"
    with pytest.raises(DefinitionError, match=r"Account.MAX is a constant.*field\(default"):
        release(f"{source}    def widen(self) -> None: self.MAX = 9", "Gold")


@pytest.mark.parametrize(
    ("is_field", "parts"),
    [
        (True, {"module": "def widen(account): account.MAX += 1"}),
        (True, {"after": "def widen(key): Account.at(key).MAX = 9"}),
        (True, {"after": "class Gold(Account):\n    def widen(self): self.MAX += 1"}),
        (False, {"after": "class Gauge:\n    def __init__(self): self.MAX = 9"}),
        (False, {"after": "def configure(): random.MAX = 9"}),
    ],
)
def test_a_name_in_capitals_is_a_field_if_it_is_assigned_on_the_actor(release, is_field, parts):
    module = release(*case(member="MAX: int = 5", **parts))
    assert (module.Account.MAX != 5) == is_field


def test_a_final_stays_a_constant_if_its_namesake_is_assigned(release):
    module = release(*case(member="fee: Final = 5\ndef bill(self, order): order.fee = self.fee"))
    assert module.Account.fee == 5


def test_a_model_whose_factory_uses_secrets_is_refused(release):
    model = "import pydantic, secrets\nclass Key(pydantic.BaseModel):\n"
    model += "    text: str = Field(default_factory={})"
    parts = "keys: list[Key] = []", "self.keys.append(Key())"
    with pytest.raises(DefinitionError, match=r"Key.text uses secrets.token_hex.*uuid4"):
        release(*case(model.format("secrets.token_hex"), *parts))
    module = release(*case(model.format("lambda: uuid.uuid4().hex"), *parts))
    assert Folded(module.app).at(module.Account, "a").step() is None


def test_a_field_cannot_be_assigned_on_its_class(release):
    module = release(*case())
    with pytest.raises(DefinitionError, match=f"Account.cents is a field.*ClassVar.*{__file__}"):
        module.Account.cents = 7
    assert Folded(module.app).at(module.Account, "a").step() is None


def test_the_remedy_for_a_constant_can_be_released(release):
    query = "@query\ndef fee(self) -> int: return self.FEE"
    with code_of_a_log(15):
        old = release(*case(member=f"FEE: int = 5\n{query}"), "strict_releases=True")
    source = case(member=f"FEE: ClassVar[int] = 7\n{query}", base='Actor[str], removed="FEE"')
    new = release(*source, "strict_releases=True, scratch=[]")
    fold = Folded(old.app)
    fold.at(old.Account, "a").step()
    fold.upgrade(new.app)
    assert fold.at(new.Account, "a").fee() == 7


REPLYING = "@query\ndef get(self) -> {}: ..."


@pytest.mark.parametrize(
    ("source", "remedy"),
    [
        (case(member="keys: Final = []"), "write ClassVar for a constant"),
        (case(member="@command\ndef put(self, n: int | Decimal | str) -> None: ..."), "wrap the"),
        (case("class Van(list): ...", "vans: list[Van] = []"), "UserList"),
        (case("import numpy", REPLYING.format("numpy.int64")), "declare an int"),
        (case("from fractions import Fraction", REPLYING.format("Fraction")), "use a Decimal"),
        (case(base="Actor[Literal['main']]"), "A Literal.* use an enum of strings"),
    ],
)
def test_an_unsupported_type_has_its_own_remedy(release, source, remedy):
    with pytest.raises(DefinitionError, match=remedy):
        release(*source)


@pytest.mark.parametrize("default", ["None", "index(None, ordered=True)"])
def test_a_date_for_a_datetime_is_explained(release, default):
    handler = "self.placed = self.context.now\nAccount.find(placed__gte=date(2020, 1, 1))"
    module = release(*case(member=f"placed: datetime | None = {default}", handler=handler))
    with pytest.raises(ActorFailed, match=r"placed holds a datetime.*datetime\.combine"):
        Folded(module.app).at(module.Account, "a").step()


def test_a_duplicate_that_no_handler_can_catch_is_explained(release):
    member = f"{UNIQUE}\n@command\ndef join(self) -> None: self.email = 'taken'"
    handler = "try: Account.at(key).join()\nexcept Rejected: pass  # here"
    module = release(*case(member=member, handler=handler))
    account = Folded(module.app).at(module.Account, "a")
    account.join()
    with pytest.warns(AppWarning, match="when the command ends") as caught, pytest.raises(Rejected):
        account.step("b")
    assert linecache.getline(caught[0].filename, caught[0].lineno).endswith("# here\n")
