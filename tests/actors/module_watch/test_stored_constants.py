"""A stored constant stays that constant, and no release changes its meaning in silence."""

from functools import partial

import pytest
from samples import watched_apps
from samples.watched_apps import opened

from leftfold import ActorFailed, DefinitionError, Folded
from leftfold.actors.protocol.rules import code_of_a_log
from leftfold.testing import ReleaseWarning, UpgradeRefused

CLASSES = """
@dataclass(frozen=True)
class Price:
    cents: int
    tags: list = field(default_factory=list)

class Box:
    def __init__(self, item=None): self.item = item
"""
ROW = "import typing\nclass Row(typing.NamedTuple):\n cents: int\n part: Any = None\n"
KEEP = "shop.kept = shop.kept or Box({0})\nreturn shop.kept.item is {0}, shop.kept.item.cents"
COPYING = """
    @upcast(from_version=0, of=Box)
    @staticmethod
    def keep_price(old):
        return {"item": %s}
"""


@pytest.fixture
def define(tmp_path):
    def define(top, stored, **options):
        body = KEEP.format(stored)
        return watched_apps.define(tmp_path, CLASSES + top, body, name="prices", **options)

    return define


def holding(module):
    """Return a `Folded` whose shop has stored its constant."""
    fold, shop = opened(module)
    shop.step(0)
    return fold


def answer(fold, module):
    return fold.at(module.Shop, "main").look(0)


@pytest.mark.parametrize(
    ("top", "stored"),
    [
        ("X = Price(1)", "X"),
        ("X = {'a]<.': {(1, None): Price(1)}}", "X['a]<.'][1, None]"),
        ("X = [0, (Price(1),)]", "X[1][0]"),
        ("X = Box(Box({2.5: Price(1)}))", "X.item.item[2.5]"),
        ("class Menu:\n    tea = Price(1)", "Menu.tea"),
        ("class Tea(Enum):\n    GREEN = Price(1)", "Tea.GREEN.value"),
        ("Tea = Enum('Tea', {'v1.0 green': Price(1)})", "Tea['v1.0 green'].value"),
        ("class Menu: pass\nsetattr(Menu, 'a-b', {1: Price(1)})", "getattr(Menu, 'a-b')[1]"),
        ("class Flat: cents = 1\ndef price(given=Flat()): return given", "price()"),
        ("def price(given=Price(1)): return given", "price()"),
        ("@dataclass(slots=True)\nclass Slotted: item: Any = Price(1)", "Slotted().item"),
        (f"{ROW}X = {{'a': Row(1)}}", "X['a']"),
        (f"{ROW}X = Row(1)", "X"),
        (f"{ROW}X = Row(2, Price(1))", "X.part"),
        ("@dataclass(slots=True)\nclass Slotted: item: Any\nX = Slotted(Price(1))", "X.item"),
    ],
)
def test_a_constant_stays_itself_through_restarts_and_a_release(define, top, stored):
    fold = holding(define(top, stored))
    new = define(top, stored)
    fold.upgrade(new.app)
    assert answer(fold, new) == "(True, 1)"
    fold.check_replay()


@pytest.mark.parametrize(
    ("top", "stored", "scratch"),
    [
        ("@functools.cache\ndef box(): return Box()", "box()", []),
        ("KNOWN = {}", "KNOWN.setdefault(1, Box())", [".KNOWN"]),
        ("X = {Box()}", "next(iter(X))", []),
    ],
)
def test_an_object_without_a_name_that_equals_only_itself_cannot_be_stored(
    tmp_path, top, stored, scratch
):
    module = watched_apps.define(tmp_path, CLASSES + top, f"shop.kept = {stored}", scratch=scratch)
    _, shop = opened(module)
    for _ in range(2):
        with pytest.raises(ActorFailed, match=r"this Box cannot be stored|equals only itself"):
            shop.step(0)


@pytest.mark.parametrize(
    "kind", ["@dataclass(frozen=True)\nclass Kind: name: str", ROW + "Kind = Row"]
)
def test_a_constant_with_its_own_hash_can_be_a_key(tmp_path, kind):
    top = f"{CLASSES}{kind}\nHERB = Kind('herb')"
    body = """
        shop.kept = shop.kept or Box({})
        shop.kept.item.pop(HERB, None)
        shop.kept.item[HERB] = {HERB}
        return [each is HERB for each in (*shop.kept.item, *shop.kept.item[HERB])]
    """
    fold, shop = opened(watched_apps.define(tmp_path, top, body))
    assert [shop.step(0), shop.step(0)] == ["[True, True]"] * 2
    fold.check_replay()


@pytest.mark.parametrize(
    "read", ["vars(X)['tags']", "copy.copy(X).tags", "replace(X).tags", "X.tags"]
)
def test_a_constant_of_a_declared_class_can_be_read_and_not_changed(tmp_path, read):
    top = CLASSES + "@dataclass\nclass Menu: tags: list[int]\nX = Menu([1])"
    body = f"if n: X.tags = []\nshop.menu = X\nreturn {read}"
    members = "menu: Menu | None = None\nbox: Box | None = None"
    module = watched_apps.define(tmp_path, top, body, members=members)
    fold, shop = opened(module)
    assert shop.step(0) == "[1]"
    with pytest.raises(ActorFailed, match=r"has changed \w+\.X"):
        shop.step(1)
    assert shop.step(0) == "[1]"
    fold.check_replay()


def test_a_declared_field_gets_copies_of_its_default_and_of_its_members(tmp_path):
    top = "@dataclass(frozen=True)\nclass Tile: glyph: str\nWALL = Tile('#')"
    members = "tiles: list[Tile] = field(default_factory=lambda: [WALL])\nseen: set[Tile] = set()"
    module = watched_apps.define(tmp_path, top, "shop.seen.add(WALL)", members=members)
    fold, shop = opened(module)
    shop.step(1)
    stored = fold.actor(module.Shop, "main")
    assert [each is module.WALL for each in (*stored.tiles, *stored.seen)] == [False, False]


@pytest.mark.parametrize("constant", ["WALL", "TILES[n]", "TILES.get(n)", "MAP.border"])
def test_is_against_a_constant_of_a_declared_class_is_refused(tmp_path, constant):
    top = """
        @dataclass(frozen=True)
        class Tile: glyph: str
        class Map: pass
        WALL, TILES, MAP = Tile("#"), {1: Tile(".")}, Map()
        MAP.border = Tile("+")
    """
    body = f"return any(each is {constant} for each in shop.tiles)"
    with pytest.raises(DefinitionError, match="a field holds a copy of"):
        watched_apps.define(tmp_path, top, body, members="tiles: list[Tile] = []")


@pytest.mark.parametrize("changed", ["Price(2)", "Price(1, ['new'])", "Price(1.0)"])
def test_other_content_is_refused_until_the_table_follows(define, changed):
    old = define("PRICES = {'tea': Price(1)}", "PRICES['tea']")
    fold = holding(old)
    build = partial(define, f"PRICES = {{'tea': {changed}}}", "PRICES['tea']")
    with pytest.raises(UpgradeRefused, match=r"PRICES\['tea'\].*follow=\[\"prices.PRICES\"\]"):
        fold.upgrade(build().app)

    new = build(follow=[".PRICES"])
    fold.upgrade(new.app)
    assert fold.actor(new.Shop, "main").kept.item is new.PRICES["tea"]
    fold.roll_back()  # The older build lists nothing.
    assert answer(fold, old) == "(True, 1)"
    fold.check_replay()


def test_the_refusal_names_every_table_that_has_changed(define):
    top = "TEAS, CAKES, SAME = {1: Price(%d)}, {1: Price(%d)}, {1: Price(0)}"
    fold = holding(define(top % (1, 1), "TEAS[1]"))
    with pytest.raises(UpgradeRefused, match=r'follow=\["prices.TEAS"\].* of "prices.CAKES"(?!,)'):
        fold.upgrade(define(top % (2, 2), "TEAS[1]").app)


@pytest.mark.parametrize(
    ("top", "stored", "table"),
    [
        (ROW + "X = {1: Row(%d)}", "X[1]", "X"),
        (ROW + "X = Row(0, Price(%d))", "X.part", "X.part"),
        ("def price(given=Price(%d)): return given", "price()", "price"),
    ],
)
def test_a_named_tuple_or_a_default_follows_as_the_refusal_says(define, top, stored, table):
    fold = holding(define(top % 1, stored))
    with pytest.raises(UpgradeRefused, match=rf'follow=\["prices.{table}"\]'):
        fold.upgrade(define(top % 2, stored).app)
    new = define(top % 2, stored, follow=[f".{table}"])
    fold.upgrade(new.app)
    assert answer(fold, new) == "(True, 2)"
    fold.check_replay()


def test_a_named_tuple_may_gain_a_field(define):
    fold = holding(define(f"{ROW}X = Row(1)", "X"))
    new = define(f"{ROW} note: str = ''\nX = Row(1)", "X")
    fold.upgrade(new.app)
    assert answer(fold, new) == "(True, 1)"


def test_a_rollback_to_a_build_for_version_17_copies_a_named_tuple(define):
    build = partial(define, ROW + "X = {1: Row(1, [Row(2)])}", "X[1]")
    with code_of_a_log(17):
        old = build()
    fold, new = Folded(old.app), build(scratch=[])
    with pytest.warns(ReleaseWarning, match="constant of Row"):
        fold.upgrade(new.app)
    fold.at(new.Shop, "main").step(0)
    with pytest.warns(ReleaseWarning, match="actors get copies"):
        fold.roll_back()
    assert fold.actor(old.Shop, "main").kept.item == old.X[1]
    fold.check_replay()


def test_an_undeclared_default_in_a_declared_record_stays_itself(tmp_path):
    top = CLASSES + "@dataclass\nclass Line: price: Any = Price(1)"
    body = "shop.line = shop.line or Line()\nreturn shop.line.price is Line().price"
    fold, shop = opened(
        watched_apps.define(tmp_path, top, body, members="line: Line | None = None")
    )
    assert [shop.step(0), shop.step(0)] == ["True"] * 2
    fold.check_replay()


def test_a_value_of_a_library_is_a_part_of_the_content(define):
    top = "from packaging.version import Version\nX = Price(1, [Version('%s')])"
    fold = holding(define(top % "1.0", "X"))
    fold.upgrade(define(top % "1.0", "X").app)
    with pytest.raises(UpgradeRefused, match="content has changed"):
        fold.upgrade(define(top % "1.1", "X").app)


def test_only_what_is_stored_is_compared_and_a_constant_may_gain_attributes(define):
    fold = holding(define("X = {1: Price(1), 2: Price(2)}", "X[1]"))
    new = define("X = {1: Price(1), 2: Price(3)}\nvars(X[1])['note'] = ''", "X[1]")
    fold.upgrade(new.app)
    assert answer(fold, new) == "(True, 1)"


def test_an_inner_constant_that_follows_does_not_change_its_holder(define):
    top = "INNER = Price(%d)\nOUTER = Price(1, [INNER])"
    fold = holding(define(top % 1, "OUTER"))
    with pytest.raises(UpgradeRefused, match="OUTER"):
        fold.upgrade(define(top % 2, "OUTER").app)
    fold.upgrade(define(top % 2, "OUTER", follow=[".INNER"]).app)


def test_a_position_never_follows(define):
    fold = holding(define("X = [Price(1)]", "X[0]"))
    with pytest.raises(UpgradeRefused, match="a position in a list never follows"):
        fold.upgrade(define("X = [Price(2), Price(1)]", "X[0]", follow=[".X"]).app)


def test_the_old_content_keeps_its_other_name(define):
    fold = holding(define("X = {2026: Price(1)}\nCURRENT = X[2026]", "CURRENT"))
    new = define(
        "X = {2026: Price(1), 2027: Price(2)}\nCURRENT = X[2027]", "X[2026]", follow=["prices"]
    )
    fold.upgrade(new.app)
    assert answer(fold, new) == "(True, 1)"


def test_an_upcaster_can_store_a_copy_of_the_old_content(define):
    fold = holding(define("X = Price(1, ['old'])", "X"))
    build = partial(define, "X = Price(2)", "X", version=1)
    with pytest.raises(UpgradeRefused, match="content has changed"):
        fold.upgrade(build(members=COPYING % "old['item']").app)

    new = build(members=COPYING % "copy.copy(old['item'])")
    fold.upgrade(new.app)
    assert fold.actor(new.Shop, "main").kept.item == new.Price(1, ["old"])
    fold.check_replay()


def test_a_rollback_to_a_build_for_version_17_makes_copies_and_says_so(define):
    build = partial(define, "X = Box(Price(1, [Price(2)]))\nX.item.tags.append(X.item)", "X.item")
    with code_of_a_log(17):
        old = build()
    fold, new = Folded(old.app), build(scratch=[])
    with pytest.warns(ReleaseWarning, match="constant of Price .* stored so far are copies"):
        fold.upgrade(new.app)
    assert fold.at(new.Shop, "main").step(0) == "(True, 1)"

    with pytest.warns(ReleaseWarning, match=r"actors get copies of prices\.X\.item"):
        fold.roll_back()
    price = fold.actor(old.Shop, "main").kept.item
    assert answer(fold, old) == "(False, 1)"
    assert price.tags[0] == old.Price(2)
    assert price.tags[1] is price
    fold.check_replay()
