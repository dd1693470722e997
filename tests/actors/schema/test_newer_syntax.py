"""Each Python's syntax for types and imports gives the same app as that of 3.11, or a clear error.

The sources are strings, and a case exists only on the Pythons that can parse it."""

import importlib
import subprocess
import sys
from datetime import UTC, date, datetime
from pathlib import Path
from textwrap import dedent
from types import ModuleType

import attrs
import pytest
from imported_modules import imports_undone
from samples.app_sources import write

from leftfold import DefinitionError, Folded
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.runtime.builds.app_build import build_of
from leftfold.runtime.builds.build_loader import BuildLoader
from leftfold.runtime.builds.source_archive import Module, SourceArchive

HEAD = """
from dataclasses import dataclass
from datetime import date, datetime
from typing import TYPE_CHECKING, Annotated, ClassVar, Generic, Literal, Optional, TypeVar
from msgspec import Meta
from leftfold import *
"""
FUTURE = "from __future__ import annotations\n"


def named(cases: dict[str, tuple]) -> list:
    return [pytest.param(*case, id=name) for name, case in cases.items()]


@pytest.fixture
def load(tmp_path: Path):
    """Imports the module `shop`, with others next to it. Each call replaces the earlier modules."""
    folders: list[Path] = []

    def load(source: str, first: str = "", **others: str) -> ModuleType:
        for name, module in list(sys.modules.items()):
            if str(tmp_path) in str(vars(module).get("__file__")):
                del sys.modules[name]
        files = {
            f"{name.replace('_', '/', 1)}.py": first + HEAD + dedent(text)
            for name, text in {"shop": source, **others}.items()
        }
        files["shop.py"] += "\napp = App(actors=[Shop])\n"
        folders.append(write(tmp_path / str(len(folders)), files))
        sys.path.insert(0, str(folders[-1]))
        return importlib.import_module("shop")

    with imports_undone():
        yield load


# Types

RECORDS = """
from copy import deepcopy
@dataclass(frozen=True)
class Cash:
    cents: int

@state
class Card:
    digits: str
"""
HOLDER = """
class Shop(Actor[str]):
    held: {hint} = {default}

    @command
    def put(self, value: {argument}) -> {argument}:
        self.held = {stored}
        return value
"""
NOON = "datetime.fromisoformat('2026-01-01T12:00+00:00')"
ALIASES = {
    "none": ("X = int | None", "X", "Optional[int]", "None", "1"),
    "scalar": ("type X = int", "X", "int", "0", "1"),
    "float": ("type X = float", "X", "float", "0", "1.5"),
    "limit": ("type X = Annotated[int, Meta(ge=0)]", "X", "Annotated[int, Meta(ge=0)]", "0", "1"),
    "literal": ("type X = Literal['a']", "X | None", "Literal['a'] | None", "None", "'a'"),
    "union": ("type X = Cash | Card", "X | None", "Cash | Card | None", "None", "Card('1')"),
    "member": ("type X = Cash", "X | Card", "Cash | Card", "Cash(0)", "Card('1')"),
    "quoted": ("type X = list['Cash']", "X", "list[Cash]", "[]", "[Cash(1)]"),
    "of another": ("type X = list[Y]\ntype Y = datetime", "X", "list[datetime]", "[]", f"[{NOON}]"),
    "generic": ("type X[T] = set[T]", "X[str]", "set[str]", "set()", "{'b', 'a'}"),
    "identity": ("type X[T] = T", "X[int]", "int", "0", "1"),
    "order": ("type X[V, K] = dict[K, V]", "X[int, str]", "dict[str, int]", "{}", "{'a': 1}"),
    "twice": ("type X[T] = list[T]", "X[X[int]]", "list[list[int]]", "[]", "[[1]]"),
    "generic union": ("type X[T] = T | Card", "X[Cash]", "Cash | Card", "Cash(0)", "Cash(1)"),
    "variadic": ("type X[*T] = tuple[*T]", "X[int, str]", "tuple[int, str]", "0, ''", "(1, 'a')"),
    "default": ("type X[T = int] = list[T]", "X", "list[int]", "[]", "[1]"),
    "one default": ("type X[K, V = int] = dict[K, V]", "X[str]", "dict[str, int]", "{}", "{'a': 1}"),
}  # fmt: skip


@pytest.mark.parametrize("first", ["", FUTURE], ids=["objects", "strings"])
@pytest.mark.parametrize(("alias", "hint", "plain", "default", "value"), named(ALIASES))
def test_an_alias_is_the_type_that_it_stands_for(load, first, alias, hint, plain, default, value):
    def outcome(definition: str, hint: str) -> tuple:
        holder = HOLDER.format(hint=hint, argument=hint, default=default, stored="value")
        shop = load(f"{RECORDS}\n{definition}\n{holder}", first)
        fold, sent = Folded(shop.app), eval(value, vars(shop))
        assert fold.at(shop.Shop, "a").put(sent) == sent == fold.actor(shop.Shop, "a").held
        fold.check_replay()
        return shop.app.schema(), shop.app.has_sets

    assert outcome(alias, hint) == outcome("", plain)


SHOPS = {
    "table": ("Prices = Table[str, int]", "Actor[str]", "Prices"),
    "table alias": ("type Prices = Table[str, int]", "Actor[str]", "Prices"),
    "generic table": ("type ByName[V] = Table[str, V]", "Actor[str]", "ByName[int]"),
    "key alias": ("type Name = str", "Actor[Name]", "Table[str, int]"),
    "key parameter": ("T, K = TypeVar('T'), TypeVar('K')\nclass Base(Actor[K], Generic[T, K]): ...", "Base[bytes, str]", "Table[str, int]"),
    "generic base": ("class Base[K](Actor[K]): ...", "Base[str]", "Table[str, int]"),
    "other parameter": ("class Base[T](Actor[str]): ...", "Base[int]", "Table[str, int]"),
    "default key": ("class Base[K = str](Actor[K]): ...", "Base", "Table[str, int]"),
}  # fmt: skip
SHOP = """
class Shop({}):
    prices: {} = Table()

    @command
    def put(self, cents: int) -> None:
        self.prices[self.key] = cents
"""


@pytest.mark.parametrize(("definition", "base", "hint"), named(SHOPS))
def test_keys_and_tables_may_be_declared_indirectly(load, definition, base, hint):
    expected = load(SHOP.format("Actor[str]", "Table[str, int]")).app.schema()
    shop = load(definition + SHOP.format(base, hint))
    fold = Folded(shop.app)

    fold.at(shop.Shop, "a").put(1)

    fold.check_replay()
    assert shop.app.schema() == expected and dict(fold.actor(shop.Shop, "a").prices) == {"a": 1}


MESSAGES = """
{before}
@message(id=1)
class Paid:
    cents: int

@message(id=2)
class Pay(Command[{reply}]):
    cents: int

@actor(id=1, key={key})
class Shop:
    @handler
    def pay(self, command: {command}, context: {context}) -> {result}:
        return Paid(command.cents)

    @audience
    def readers(self) -> {readers}:
        return []
"""
PLAINLY = {"before": "", "reply": "Paid | None", "key": "str", "command": "Pay"}
PLAINLY |= {"context": "Context", "result": "Paid", "readers": "list[str]"}
HANDLERS = {
    "quoted": {"reply": "'Paid | None'", "command": "'Pay'"},
    "reply": {"before": "type R = Paid | None", "reply": "R"},
    "part of a reply": {"before": "type R = Paid", "reply": "R | None"},
    "command": {"before": "type C = Pay", "command": "C"},
    "key": {"before": "type K = str", "key": "K"},
    "only for type checkers": {"context": "Ctx", "result": "Result", "readers": "Names"},
}


@pytest.mark.parametrize("changes", HANDLERS.values(), ids=HANDLERS)
def test_message_classes_may_be_named_indirectly(load, changes):
    expected = load(MESSAGES.format(**PLAINLY)).app.schema()
    shop = load(MESSAGES.format(**PLAINLY | changes))

    assert shop.app.schema() == expected
    assert Folded(shop.app).ask("a", shop.Pay(1)) == shop.Paid(1)


HIDING = """
@dataclass
class Offer:
    tags: set[str]
    until: date | None

    def set(self) -> None: ...

@event
class Listed:
    date: date
    bytes: bytes

class Shop(Actor[str]):
    MOST: ClassVar[int] = 2
    offers: list[Offer] = []
    opened: date | None = None
    int_values: dict[str, int] = {}

    @command
    def list(self, tags: list[str], until: date) -> list[Offer]:
        self.offers.append(Offer(set(tags), until))
        self.context.emit(Listed(until, b""))
        return self.offers

    @property
    def dict(self) -> None: ...

    date: str = ""
"""


@pytest.mark.parametrize("first", ["", FUTURE], ids=["objects", "strings"])
def test_a_member_does_not_hide_the_type_of_the_same_name(load, first):
    shop = load(HIDING, first)
    fold, day = Folded(shop.app), date(2026, 1, 1)

    assert fold.at(shop.Shop, "a").list(["new"], day) == [shop.Offer({"new"}, day)]
    assert fold.events[0].message == shop.Listed(day, b"")
    fold.check_replay()


LATER = """
class Shop(Actor[str]):
    last: Line | None = None
    lines: dict[str, list[Line]] = {}
    paid: Cash | Line | None = None

    @command
    def add(self, line: Line, more: tuple[Line, ...] = ()) -> Early | Added:
        self.last, self.paid = deepcopy(line), deepcopy(line)
        self.lines[self.key] = [line, *more]
        self.context.start(Notify(line))
        return Added(line)

    @query
    def every(self) -> dict[str, list[Line]]:
        return self.lines

    @query
    def count(self, query: Count) -> Added:
        return Added(self.last)

    @on_result
    def notified(self, effect: Notify, result: Line | GaveUp) -> None: ...

@command
def add_anywhere(context: Context, line: Line) -> Line | None:
    return line

@state
class Line:
    at: datetime
    next: Line | None = None

@message(id=9)
class Added:
    line: Line
"""
EARLIER = """
@message(id=8)
class Early:
    pass

@message(id=7)
class Count(Command["Added"]):
    pass

@effect
class Notify(Effect["Line"]):
    line: Line
"""


@pytest.mark.parametrize("first", [FUTURE, ""], ids=["strings", "deferred"])
def test_an_annotation_may_name_a_class_that_is_defined_later(load, first):
    expected = load(RECORDS + EARLIER + LATER, FUTURE).app.schema()
    shop = load(RECORDS + EARLIER + LATER, first)
    fold, noon = Folded(shop.app), datetime(2026, 1, 1, 12, tzinfo=UTC)
    line = shop.Line(noon, shop.Line(noon))

    assert shop.app.schema() == expected
    assert fold.at(shop.Shop, "a").add(line) == shop.Added(line) == fold.query("a", shop.Count())
    assert fold.at(shop.Shop, "a").every() == {"a": [line]}
    assert fold.ask(shop.add_anywhere(line)) == line
    fold.check_replay()


def test_an_app_is_the_same_build_on_every_python(load):
    """An annotation names no event, although from 3.14 on it is code."""
    source = HIDING.replace("    opened:", "    last: Closed | None = None\n    opened:")
    shop = load("@event\nclass Closed:\n    pass\n" + source)

    assert shop.Closed not in shop.app.actor_type(shop.Shop).named_events
    assert str(build_of(shop.app, "shop")) == "d39e4cbade76c8f3"


EMITTER = """
@event
class Closed:
    pass

@state
class Door:
    def close(self, context) -> None:
        context.emit(Closed())

class Shop(Actor[str]):
    door: Door | None = None

    @command
    def put(self, door: Door) -> int:
        door.close(self.context)
        return 1
"""
KEYED = """
T = TypeVar("T")
class Base(Actor[str], Generic[T]): ...

class Shop(Base[int]):
    @command
    def put(self, value: int) -> int:
        return self.key
"""
BOUND = "type Some[T: int] = T | None\n" + HOLDER.format(
    hint="Some", argument="Some", default="None", stored="value"
)
OLD_BUILDS = {
    "the first argument is the key": (KEYED, 1, "0"),
    "a parameter stands for its bound": (BOUND, "a", "1"),
    "an annotation leads to an event": (EMITTER, "a", "Door()"),
}


@pytest.mark.parametrize(("source", "key", "argument"), named(OLD_BUILDS))
def test_a_build_of_cluster_version_6_keeps_its_meaning(load, source, key, argument):
    shop = load(METHOD.format("(self)"))
    loader = BuildLoader.of(shop.app, "shop:app", Path(shop.__file__).parent, tried=False)
    modules = {"shop": Module(f"{HEAD}{source}\napp = App(actors=[Shop])", False)}
    archive = attrs.evolve(SourceArchive.unpack(loader.offered.sources), modules=modules)

    old = loader.load(BuildRecord("older", 6, archive.pack()))
    try:
        put = eval(f"Shop.put({argument})", old.namespace)
        assert Folded(old, rules=6).ask(key, put) == 1
    finally:
        loader.load(loader.offered)


TAGGED = """
{}

@dataclass
class Label:
    tags: {} | None = None

class Shop(Actor[str]):
    label: Label | None = None

    @command
    def order(self) -> list[int]:
        return list({{1, 8}})
"""
SETS = {
    "no alias": ("", "set[int]", [1, 8]),
    "in a plain alias": ("type Tags = set[int]", "Tags", [1, 8]),
    "in a generic alias": ("type Tags[T] = set[T]", "Tags[int]", [8, 1]),
    "in its argument": ("type Many[T] = list[T]", "Many[set[int]]", [1, 8]),
}


@pytest.mark.parametrize(("alias", "hint", "before"), named(SETS))
def test_a_set_in_a_generic_alias_counts_from_cluster_version_7(load, alias, hint, before):
    shop = load(TAGGED.format(alias, hint))

    orders = [Folded(shop.app, rules=rules).at(shop.Shop, "a").order() for rules in (6, 7)]

    assert orders == [before, [1, 8]]


FIELD = "class Shop(Actor[str]):\n    held: {} | None = None\n"
METHOD = "class Shop(Actor[str]):\n    @command\n    def put{}: ...\n"
REFUSALS = {
    "undefined": (FIELD.format("list['Missing']"), "Shop: a field's type is not defined .*'Missing'"),
    "too many arguments": ("type A[T] = list[T]\n" + FIELD.format("A[int, str]"), r"Shop.held: give one type for each parameter of A\[T\]"),
    "no arguments": ("type A[T] = list[T]\n" + FIELD.format("A"), "Shop.held: give one type for each"),
    "undefined in an alias": ("type A = list[Missing]\n" + FIELD.format("A"), "Shop: a field's type is not defined"),
    "undefined argument": (METHOD.format("(self, item: Missing) -> None"), "Shop.put: a field's type is not defined"),
    "undefined reply": (METHOD.format("(self) -> Missing"), "Shop.put: the reply Missing is not defined"),
    "later message": ("@actor(id=1, key=str)\nclass Shop:\n    @handler\n    def put(self, command: Put, context): ...", "Put is not defined yet"),
    "t-string": ("from string.templatelib import Template\n" + FIELD.format("Template"), "Shop.held: Template is refused: .*use a str"),
    "frozendict": (FIELD.format("frozendict[str, int]"), "Shop.held: .* is refused: use a dict"),
    "lazy clock": ("lazy from time import process_time\n" + METHOD.format("(self) -> float: return process_time()#"), "uses time.process_time"),
    "lazy module": ("lazy import random\n" + METHOD.format("(self) -> float: return random.gauss()#"), "uses random.gauss"),
}  # fmt: skip


@pytest.mark.parametrize("first", ["", FUTURE], ids=["objects", "strings"])
@pytest.mark.parametrize(("source", "error"), named(REFUSALS))
def test_what_cannot_work_is_refused_with_its_place(load, first, source, error):
    with pytest.raises(DefinitionError, match=error):
        load(source, first)


# Imports

SELLER = """
{imports}

class Shop(Actor[str]):
    @command
    def sell(self, cents: int) -> int:
        self.context.emit({sold}(cents))
        return Till.at(self.key).add(cents)
"""
OTHERS = {
    "parts___init__": "",
    "parts_events": "@event\nclass Sold:\n    cents: int\n",
    "tills": """
        class Till(Actor[str]):
            cents: int = 0

            @command
            def add(self, cents: int) -> int:
                self.cents += cents
                return self.cents

        @query
        def version() -> int:
            return 1
    """,
}
TILLS = "from tills import Till, version"
IMPORTS = {
    "eager": (f"from parts.events import Sold\n{TILLS}", "Sold"),
    "listed": (f"__lazy_modules__ = ['parts.events', 'tills']\nfrom parts.events import Sold\n{TILLS}", "Sold"),
    "name": (f"lazy from parts.events import Sold\nlazy {TILLS}", "Sold"),
    "module": (f"lazy from parts import events\nlazy {TILLS}", "events.Sold"),
    "dotted": (f"lazy import parts.events\nlazy {TILLS}", "parts.events.Sold"),
    "two dotted": (f"lazy import parts.events\nlazy import parts.more\n{TILLS}", "parts.events.Sold"),
    "handed on": (f"lazy from parts.more import Sold\n{TILLS}", "Sold"),
    "frozendict": (f"from parts import events\nBY = frozendict(a=events.Sold)\n{TILLS}", "BY['a']"),
}  # fmt: skip


@pytest.mark.later_cases_long
@pytest.mark.parametrize(("imports", "sold"), named(IMPORTS))
def test_what_is_imported_lazily_belongs_to_the_app_and_to_its_build(load, imports, sold):
    source = SELLER.format(imports=imports, sold=sold) + "\nfull = App(actors=[Shop, Till])"
    shop = load(source, **OTHERS, parts_more="lazy from .events import Sold")
    fold = Folded(shop.full)

    assert fold.at(shop.Shop, "a").sell(3) == 3 and fold.events[0].message.cents == 3
    assert "version" in shop.app.ids
    loader = BuildLoader.of(shop.full, "shop:full", Path(shop.__file__).parent)
    assert not loader.unkept
    assert {"parts.events", "tills"} <= SourceArchive.unpack(loader.offered.sources).modules.keys()


MUTUAL = """
    {imports}

    class {name}(Actor[str]):
        note: {note} | None = None
        notes: list[{note}] = []

        @command
        def keep(self, note: {note}) -> {note}:
            self.note = note
            return note

    @state
    class {name}Note:
        text: str = ""
"""
CYCLES = {
    "eager": (FUTURE, "import {0}", "{0}.{1}"),
    "module, strings": (FUTURE, "lazy import {0}", "{0}.{1}"),
    "module": ("", "lazy import {0}", "{0}.{1}"),
    "name, strings": (FUTURE, "lazy from {0} import {1}", "{1}"),
    "name": ("", "lazy from {0} import {1}", "{1}"),
}


@pytest.mark.parametrize(("first", "imports", "note"), named(CYCLES))
def test_modules_may_name_each_others_types(load, first, imports, note):
    def module(name: str, *other: str) -> str:
        return MUTUAL.format(name=name, imports=imports.format(*other), note=note.format(*other))

    front, tills = module("Shop", "tills", "TillNote"), module("Till", "front", "ShopNote")
    shop = load("from front import Shop, ShopNote", first, front=front, tills=tills)
    tills = sys.modules["tills"]
    fold = Folded(shop.App(actors=[shop.Shop, tills.Till]))

    assert fold.at(shop.Shop, "a").keep(tills.TillNote("a")) == tills.TillNote("a")
    assert fold.at(tills.Till, "a").keep(shop.ShopNote("b")) == shop.ShopNote("b")
    fold.check_replay()


def test_a_library_that_no_handler_names_stays_lazy_but_is_recorded(load):
    shop = load("lazy import wave, absent\nlazy import cronsim\n" + METHOD.format("(self)"))

    assert type(vars(shop)["wave"]) is type(vars(shop)["cronsim"]) is not ModuleType
    assert "cronsim" in SourceArchive.of(shop.app, "shop:app").extras.libraries


def test_a_lazy_import_that_a_handler_needs_must_succeed(load):
    source = "lazy from tills import Sold\n" + METHOD.format("(self): self.context.emit(Sold())#")

    with pytest.raises(DefinitionError, match=r"Shop.put uses Sold, whose lazy import fails"):
        load(source, tills="from shop import app")


@pytest.mark.long
def test_an_app_works_if_all_imports_are_lazy(load):
    shop = load(RECORDS + EARLIER + LATER)
    program = "import shop, leftfold; print(leftfold.Folded(shop.app).app.schema())"
    command = [sys.executable, "-X", "lazy_imports=all", "-c", program]

    done = subprocess.run(
        command, cwd=Path(shop.__file__).parent, capture_output=True, text=True, check=False
    )

    assert done.stdout == f"{shop.app.schema()}\n", done.stderr
