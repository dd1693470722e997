"""Releases that change what the objects of a heap mean: each does the right thing, or is refused."""

import importlib.util
import sys
from decimal import Decimal
from itertools import count
from pathlib import Path
from textwrap import dedent, indent
from typing import Any
from unittest import mock

import pytest
from samples.object_worlds import restart

from leftfold import Folded
from leftfold.actors.undeclared.converting import upcasting
from leftfold.testing import ReleaseWarning, UpgradeRefused

pytestmark = pytest.mark.filterwarnings("ignore::leftfold.testing.ReleaseWarning")

SOURCE = """
import enum
from collections import defaultdict
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Annotated, Any
from leftfold import Actor, App, Was, command, upcast
{top}
class Shop(Actor[str], version={version}):
{fields}

    @command
    def fill(self) -> None:
        {fill}
{upcasters}
app = App(actors=[Shop], name="shop")
"""
UPCASTER = """
    @upcast(from_version={step}, {options})
    @staticmethod
    def _from_{step}(old):
        return {result}
"""


@pytest.fixture
def build(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    numbers = count()

    def build(top: str, fields: str, *upcasters: str, fill: str = "pass") -> Any:
        """An upcaster is its result, after its options and an arrow if it has any."""
        steps = (upcaster.rpartition(" -> ") for upcaster in upcasters)
        path = tmp_path / f"shop_{next(numbers)}.py"
        path.write_text(
            SOURCE.format(
                top=dedent(top),
                version=len(upcasters),
                fields=indent(fields.replace("; ", "\n"), "    "),
                fill=fill,
                upcasters="".join(
                    UPCASTER.format(step=step, options=options, result=result)
                    for step, (options, _, result) in enumerate(steps)
                ),
            )
        )
        spec: Any = importlib.util.spec_from_file_location("shop", path)
        monkeypatch.setitem(sys.modules, "shop", module := importlib.util.module_from_spec(spec))
        spec.loader.exec_module(module)
        return module

    return build


def filled(old: Any) -> Folded:
    fold = Folded(old.app)
    for key in "ab":
        fold.at(old.Shop, key).fill()
    return fold


def released(fold: Folded, new: Any) -> Any:
    fold.upgrade(new.app)
    restart(fold)
    fold.check_replay()
    return fold.actor(new.Shop, "b")


def refusal(fold: Folded, new: Any) -> str:
    with pytest.raises(UpgradeRefused) as refused:
        fold.upgrade(new.app)
    return str(refused.value)


def plain(init: str, members: str = "", parameters: str = "n=0") -> str:
    return f"class Item:\n    def __init__(self, {parameters}): {init}\n{indent(members, '    ')}\n"


OPEN = "item: Any = None"

# An attribute gets another type


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (plain("self.n = 0"), plain("self.n = []")),
        (plain("self.n = n"), plain("self.n = [n]")),
        (plain("self.m, self.n = n, 0.5"), plain("self.m, self.n = n, Decimal(1)")),
        (plain("self.n = {}"), plain("self.n = defaultdict(int)")),
        (plain("self.n = n", "", "n: int = 0"), plain("self.n = n", "", "n: str | None = None")),
    ],
)
def test_an_attribute_of_another_type_needs_an_upcaster(build, before, after):
    fold = filled(build(before, OPEN, fill="self.item = {'a': [Item()]}"))
    reason = refusal(fold, build(after, OPEN))
    assert "Item.n is of type" in reason and "@upcast(from_version=0, of=Item)" in reason
    assert "Item.n is of type" in refusal(fold, build(after, OPEN, "old"))
    shop = released(fold, build(after, OPEN, "of=Item -> old | {'n': None}"))
    assert shop.item["a"][0].n is None


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (plain("self.n = 0"), plain("self.n = Decimal(0)")),
        (plain("self.n = None"), plain("self.n = []")),
        (plain("self.n = 0"), plain("self.n = n")),
        (plain("self.n = n"), plain("self.n = n", "", "n: str = 0")),
        (plain("self.n = 0"), plain("self.n = 0", "def close(self): self.n = 'closed'")),
    ],
)
def test_other_changes_of_an_assignment_need_none(build, before, after):
    fold = filled(build(before, OPEN, fill="self.item = Item()"))
    assert not released(fold, build(after, OPEN)).item.n


def test_a_rollback_warns_of_an_attribute_of_another_type(build):
    fold = filled(build(plain("self.n = 0"), OPEN))
    fold.upgrade((new := build(plain("self.n = []"), OPEN, fill="self.item = Item()")).app)
    fold.at(new.Shop, "a").fill()
    with pytest.warns(
        ReleaseWarning, match="Item.n is of type list, and its class now gives it int"
    ):
        fold.roll_back()


def test_an_attribute_that_becomes_a_property(build):
    after = plain("self._n = n", "_n = 0\n@property\ndef n(self): return self._n")
    for before in plain("self.n = n"), plain("pass"):
        fold = filled(build(before, OPEN, fill="self.item = Item(); self.item.n = 7"))
        reason = refusal(fold, build(after, OPEN))
        assert '@upcast(from_version=0, of=Item, drops=["n"])' in reason and "Was" not in reason
        assert "needs version=1" in reason
        new = build(after, OPEN, "of=Item, drops=['n'] -> {'_n': old['n']}")
        assert released(fold, new).item.n == 7


def test_the_remedy_for_a_renamed_attribute_works(build):
    fold = filled(build(plain("self.n = n"), OPEN, fill="self.item = Item(7)"))
    after = plain("self.size = n")
    reason = refusal(fold, build(after, OPEN))
    assert "of=Item) in the actor, whose drops=[...]" in reason and "Was" not in reason
    new = build(after, OPEN, "of=Item, drops=['n'] -> {'size': old['n']}")
    assert released(fold, new).item.size == 7


def test_a_class_that_stops_being_a_dict(build):
    before = plain("self[1] = 2").replace("Item", "Item(dict)")
    fold = filled(build(before, OPEN, fill="self.item = Item()"))
    assert "no longer derives from one" in refusal(fold, build(plain("pass"), OPEN))
    after = plain("self.n = n").replace("Item", "Entry")
    new = build(after, OPEN, "{'item': Entry(old['item'][1])}")
    assert released(fold, new).item.n == 2


# Lambdas


def test_a_stored_lambda_never_becomes_another(build):
    def counting(body: str, name: str = "counts") -> Any:
        return build(f"def {name}(): return {body}", OPEN, fill=f"self.item = {name}()")

    fold = filled(counting("defaultdict(lambda: 0)"))
    for other in "defaultdict(lambda: [])", "sorted([], key=lambda x: x)":
        assert "lacks counts.<locals>.<lambda> lambda: 0" in refusal(fold, counting(other))
    moved = counting("(lambda: 1) and defaultdict(lambda:0)", name="tally")
    assert released(fold, moved).item.default_factory() == 0
    replaced = build("", OPEN, "{'item': defaultdict(int, old['item'])}")
    assert released(fold, replaced).item.default_factory is int


def test_a_lambda_that_its_module_no_longer_keeps_stays_one_object(build):
    fill = "self.item = [*RULES, RULES[1]]"
    old = build("RULES = [lambda: 0, lambda: 0]", OPEN, fill=fill)
    fold = filled(old)
    new = build("RULES = [lambda: 0]", OPEN, fill=fill)
    kept, dropped, again = released(fold, new).item
    assert kept is new.RULES[0] is not dropped
    assert dropped is again is not fold.actor(new.Shop, "a").item[1]


# Keys


@pytest.mark.parametrize("default", ["", "id = 0\n"])
def test_a_new_hash_may_read_what_the_upcaster_supplies(build, default):
    fill = "self.item = [{Item(1): 'a', Item(2): 'b'}, {(Item(3),)}]"
    fold = filled(build(plain("self.n = n", "def __hash__(self): return self.n"), OPEN, fill=fill))
    members = (
        "def __hash__(self): return self.id\ndef __eq__(self, other): return self.id == other.id"
    )
    after = plain("self.id = n", default + members)
    new = build(after, OPEN, "of=Item, drops=['n'] -> {'id': 10 * old['n']}")
    texts, tuples = released(fold, new).item
    assert (texts[new.Item(20)], (new.Item(30),) in tuples) == ("b", True)


def test_a_new_hash_may_read_a_new_field_that_the_actors_upcaster_sets(build):
    before = "@dataclass(eq=False)\nclass Sku:\n    n: int\n"
    after = before.replace("eq=False", "unsafe_hash=True").replace(
        "int", "int = field(compare=False)"
    )
    fold = filled(build(before, OPEN, fill="self.item = {Sku(1): 'a', Sku(2): 'b'}"))
    upcaster = "[setattr(sku, 'id', sku.n) for sku in old['item']] and old"

    shop = released(fold, build(f"{after}    id: int = 0\n", OPEN, upcaster))

    assert [(sku.id, shop.item[sku]) for sku in shop.item] == [(1, "a"), (2, "b")]


def test_keys_that_an_upcaster_makes_equal(build):
    before = "@dataclass(frozen=True)\nclass Sku:\n    n: int"
    fields = "stock: dict[Sku, int] = field(default_factory=dict)"
    fold = filled(build(before, fields, fill="self.stock = {Sku(1): 5, Sku(2): 6}"))
    after = before.replace("n: int", "code: str")
    new = build(after, fields, "of=Sku, drops=['n'] -> {'code': 'x'}")
    assert "have become equal" in refusal(fold, new)
    new = build(after, fields, "of=Sku, drops=['n'] -> {'code': str(old['n'])}")
    assert released(fold, new).stock[new.Sku("2")] == 6


# Shared objects

LISTS = "a: list[int] = field(default_factory=list); b: list[int] = field(default_factory=list)"
OPEN_LISTS = "a: Any = None; b: Any = None"
SCALED = "[100 * n for n in old['{}']]".format


@pytest.mark.parametrize("fields", [LISTS, OPEN_LISTS])
def test_a_list_that_is_rebuilt_for_each_place_stays_one(build, fields):
    fold = filled(build("", fields, fill="self.a = self.b = [1]"))
    shop = released(fold, build("", fields, f"{{'a': {SCALED('a')}, 'b': {SCALED('b')}}}"))
    assert shop.a is shop.b and shop.a == [100]


@pytest.mark.parametrize("fields", [LISTS, OPEN_LISTS])
@pytest.mark.parametrize("name", ["a", "c"])
def test_places_are_separated_only_on_request(build, fields, name):
    fold = filled(build("", fields, fill="self.a = self.b = [1]"))
    fields = fields.replace("a:", f"{name}:")
    upcaster = f"drops=['a'] -> {{'{name}': {SCALED('a')}, 'b': old['b']}}"
    assert "several places, in Shop.a and Shop.b" in refusal(fold, build("", fields, upcaster))
    shop = released(fold, build("", fields, f"reinterprets=['Shop.a'], {upcaster}"))
    assert (getattr(shop, name), shop.b) == ([100], [1])


@pytest.mark.parametrize(
    "upcaster",
    [
        "old | {'count': old['count'] + 1}",
        "old | {'a': [*old['a']]}",
        "of=Item -> old | {'n': [*old['n']]}",
    ],
)
def test_objects_are_not_taken_apart_unless_a_shared_one_loses_a_place(build, upcaster):
    """That would take ten times as long as the rest of the release."""
    item, fields = plain("self.n = n"), f"{OPEN_LISTS}; count: int = 0"
    fill = "self.b = Item([]); self.a = [self.b, Item([self.b])]"
    fold = filled(build(item, fields, fill=fill))

    with mock.patch.object(upcasting, "Sharing", side_effect=AssertionError):
        shop = released(fold, build(item, fields, upcaster))

    assert shop.b is shop.a[0] is shop.a[1].n[0]


@pytest.mark.parametrize(
    ("result", "kept", "values"),
    [
        ("[2 * old['n'][0]]", "None", [[2], [2]]),
        ("[*old['n']]", "shared", [[1], [1]]),
        ("old['n'][0]", "None", [1, 1]),
    ],
)
def test_replacing_a_shared_attribute_takes_no_second_attempt(build, result, kept, values):
    item = plain("self.n = n")
    fill = f"shared = [1]; self.a = Item(shared), Item(shared); self.b = {kept}"
    fold = filled(build(item, OPEN_LISTS, fill=fill))

    with mock.patch.object(upcasting, "Sharing", side_effect=AssertionError):
        shop = released(fold, build(item, OPEN_LISTS, f"of=Item -> {{'n': {result}}}"))

    first, second = (each.n for each in shop.a)
    assert [first, second] == values
    assert first is second
    assert shop.b is None or shop.b is first


@pytest.mark.parametrize(
    ("first", "second", "is_united"),
    [
        ("1000 * old['m']", "1000", True),
        ("[1]", "[1]", True),
        ("1", "2", False),
        ("1", "True", False),
        ("[1]", "[2]", False),
    ],
)
def test_objects_that_replace_a_shared_one_are_united_only_if_alike(
    build, first, second, is_united
):
    item = plain("self.n, self.m = n")
    fill = "both = Item((0, 0)); self.item = Item((both, 1)), Item((both, 2))"
    fold = filled(build(item, OPEN, fill=fill))
    value = f"{first} if old['m'] == 1 else {second}"
    new = build(item, OPEN, f"of=Item -> old | {{'n': old['m'] and Item(({value}, 0))}}")
    if is_united:
        one, other = released(fold, new).item
        assert one.n is other.n
    else:
        assert "several places, in Item.n" in refusal(fold, new)


def test_different_replacements_of_a_shared_attribute_are_refused(build):
    item = plain("self.n, self.m = n")
    fold = filled(
        build(item, OPEN, fill="both = [1]; self.item = Item((both, 1)), Item((both, 2))")
    )
    new = build(item, OPEN, "of=Item -> old | {'n': [old['m']]}")
    assert "several places, in Item.n" in refusal(fold, new)


def test_a_shared_object_that_an_upcaster_replaces_in_place_stays_one(build):
    item = plain("self.n = n")
    fill = "shared = [1]; self.item = Item([shared]), Item([shared])"
    upcaster = "of=Item -> old['n'].append([100 * old['n'].pop()[0]]) or old"
    fold = filled(build(item, OPEN, fill=fill))

    first, second = released(fold, build(item, OPEN, upcaster)).item

    assert first.n[0] is second.n[0] and first.n == [[100]]


def test_a_shared_object_in_an_attribute_that_is_gone_is_followed(build):
    fill = "self.a = [1]; self.b = Item(self.a)"
    fold = filled(build(plain("self.n = n"), OPEN_LISTS, fill=fill))
    upcaster = "of=Item, drops=['n'] -> {'m': [*old['n']]}"

    new = build(plain("self.m = n"), OPEN_LISTS, upcaster)

    assert "several places, in Shop.a and Item.n" in refusal(fold, new)


def test_a_tuple_in_two_places_does_not_hide_a_separation(build):
    fold = filled(build("", OPEN_LISTS, fill="self.b = [1]; self.a = (self.b,)"))
    upcaster = "{'a': old['a'], 'c': old['a'], 'b': [9]}"

    assert "several places" in refusal(fold, build("", f"{OPEN_LISTS}; c: Any = None", upcaster))


def test_a_list_that_two_upcast_objects_share(build):
    item = plain("self.n = n")
    fold = filled(build(item, OPEN, fill="self.item = [Item(both := [1]), Item(both)]"))
    first, second = released(fold, build(item, OPEN, f"of=Item -> {{'n': {SCALED('n')}}}")).item
    assert first.n is second.n and first.n == [100]


def test_an_upcaster_may_move_and_drop_shared_objects(build):
    item = plain("self.n = n")
    fill = "self.a = [Item(1), Item(2), Item(3)]; self.b = {each.n: each for each in self.a}"
    fold = filled(build(item, OPEN_LISTS, fill=fill))
    new = build(item, OPEN_LISTS, "{'a': [*old['a'][:0:-1], Item(4)][:2], 'b': dict(old['b'])}")
    shop = released(fold, new)
    assert shop.a == [shop.b[3], shop.b[2]]


# Upcasters that were written for dicts

LINE = """
class Kind(enum.Enum):
    OPEN = "open"

@dataclass
class Line:
    price: Decimal
    kind: Kind = Kind.OPEN
    note: str = ""
"""
CENTS = LINE.replace("price: Decimal", "cents: int")
LINES = (
    "lines: list[Line] = field(default_factory=list); "
    "by_id: dict[int, Line] = field(default_factory=dict)"
)
IN_CENTS = "{'cents': int(line['price'].replace('.', '')) * (line['kind'] == 'open'), 'note': line['note']}"
TO_CENTS = (
    f"drops=['Line.price'] -> {{'lines': [{IN_CENTS} for line in old['lines']], "
    f"'by_id': {{n: {IN_CENTS} for n, line in old['by_id'].items()}}}}"
)
SHARING = "self.lines = [Line(Decimal('1.50'), note='n')]; self.by_id[7] = self.lines[0]"
ONLY_B_SHARES = f"{SHARING} if self.key == 'b' else Line(Decimal('2.00'))"


@pytest.mark.parametrize("more", ["", f"; {OPEN}"])
def test_an_upcaster_gets_dicts_although_records_are_shared_or_a_field_is_open(build, more):
    fold = filled(build(LINE, LINES, fill=ONLY_B_SHARES))
    new = build(CENTS, LINES + more, TO_CENTS)
    shop = released(fold, new)
    assert shop.lines[0] is shop.by_id[7] and shop.lines == [new.Line(150, note="n")]
    assert fold.actor(new.Shop, "a").by_id == {7: new.Line(200)}


def test_what_it_leaves_out_of_a_shared_record_is_noticed(build):
    fold = filled(build(LINE, LINES, fill=SHARING))
    forgetful = TO_CENTS.replace(", 'note': line['note']", "")
    assert "Line.note is left out" in refusal(fold, build(CENTS, LINES, forgetful))
    assert "Line.price" in refusal(fold, build(CENTS, LINES, TO_CENTS.partition(" -> ")[2]))


def test_declared_fields_are_plain_beside_an_open_one(build):
    fields = f"{OPEN}; total: Decimal = Decimal(0); name: str = ''"
    fill = "self.item, self.total, self.name = Decimal(2), Decimal(3), 'n'"
    fold = filled(build("", fields, fill=fill))
    renamed = fields.replace("name: str", "title: Annotated[str, Was('name')]")
    first = "old | {'name': repr((old['item'], old['total'], old['name']))}"
    second = "types={'total': Decimal} -> old | {'total': old['total'] / 2}"
    shop = released(fold, build("", renamed, first, second))
    assert (shop.title, shop.total) == ("(Decimal('2'), '3', 'n')", Decimal("1.5"))


def test_a_frozen_record_that_becomes_declared_loses_nothing_in_silence(build):
    address, count = "@dataclass(frozen=True)\nclass Address:\n    city: str\n", "count: int = 0"
    fill = "self.item = Address('Oslo', 'ring twice')"
    fold = filled(build(f"{address}    note: str\n", f"{OPEN}; {count}", fill=fill))

    new = build(address, f"item: Address | None = None; {count}", "old | {'count': 1}")

    assert "Address.note is gone" in refusal(fold, new)


def test_a_cycle_has_no_plain_form(build):
    node = "@dataclass(eq=False)\nclass Node:\n    next: 'Node | None' = None"
    fields = "head: Node | None = None; size: int = 0"
    fold = filled(build(node, fields, fill="self.head = Node(); self.head.next = self.head"))
    reason = refusal(fold, build(node, fields, "old | {'head': old['head']['next']}"))
    assert "objects and not dicts in head" in reason
    shop = released(fold, build(node, fields, "old | {'size': 1}"))
    assert shop.head.next is shop.head and shop.size == 1


def test_one_release_cannot_convert_records_both_as_dicts_and_as_objects(build):
    fold = filled(build(LINE, LINES, fill=SHARING))
    doubling = "of=Line -> old | {'cents': 2 * old['cents']}"
    assert "release version 1 first" in refusal(fold, build(CENTS, LINES, TO_CENTS, doubling))
    fold.upgrade(build(CENTS, LINES, TO_CENTS).app)
    assert released(fold, build(CENTS, LINES, TO_CENTS, doubling)).by_id[7].cents == 300


# Rollbacks


def test_a_models_new_field_rolls_back_while_it_has_its_default(build):
    model = "import pydantic\nclass Terms(pydantic.BaseModel):\n    days: int = 1\n"
    old = build(model, OPEN, fill="self.item = Terms()")
    fold = filled(old)
    assert released(fold, build(f"{model}    fee: int = 0\n", OPEN)).item.fee == 0

    fold.roll_back()

    assert fold.actor(old.Shop, "a").item == old.Terms()


@pytest.mark.parametrize("wider", ["Decimal", "float"])
@pytest.mark.parametrize("more", ["", f"; {OPEN}"])
def test_a_widened_number_rolls_back_while_it_is_whole(build, wider, more):
    line = "@dataclass\nclass Line:\n    n: int"
    fields = f"{LINES}; total: int = 0{more}"
    fill = "self.lines = [Line(3)]; self.by_id[7], self.total = self.lines[0], 5"
    old = build(line, fields, fill=fill)
    fold = filled(old)
    new = build(
        line.replace("int", wider),
        fields.replace("total: int = 0", f"total: {wider} = {wider}(0)"),
        fill=f"self.lines[0].n += {wider}('0.5')",
    )
    fold.upgrade(new.app)
    assert type(fold.actor(new.Shop, "a").by_id[7].n).__name__ == wider
    fold.at(new.Shop, "a").fill()
    with pytest.raises(UpgradeRefused, match=r"3\.5"):
        fold.roll_back()
    fold.at(new.Shop, "a").fill()
    fold.roll_back()
    shop = fold.actor(old.Shop, "a")
    assert shop.lines[0] is shop.by_id[7]
    assert [repr(shop.lines[0].n), repr(shop.total)] == ["4", "5"]
    fold.check_replay()
