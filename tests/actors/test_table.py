"""A Table behaves like a dict and encodes to the same bytes: on its own, in snapshots and in the
machine."""

import copy
import gc
import pickle
import random
import weakref
from decimal import Decimal

import attrs
import pytest
from campaign_length import in_campaign, in_long

from leftfold import (
    App,
    Command,
    Context,
    DefinitionError,
    Folded,
    Table,
    actor,
    handler,
    message,
    state,
)
from leftfold.actors.errors import StateNotEncodable, StrictViolation
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.slot_layout import COMMAND, EntryKind, SlotType, padded
from leftfold.actors.releases.converting import build_change
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.testing import SESSION

NUMBERS = [sign * 2**bits + off for sign in (1, -1) for bits in (0, 62, 63, 200) for off in (-1, 0)]
STRINGS = [letter * length for letter in "a\0ä" for length in range(50)]
KEYS = [
    *NUMBERS,
    *STRINGS,
    *map(str.encode, STRINGS),
    *("x" * at + "y" + "x" * 9 for at in range(40)),
]
STEPS = [
    *[lambda items, key, value: items.__setitem__(key, value)] * 3,
    lambda items, key, value: items[key],
    lambda items, key, value: items.__delitem__(key),
    lambda items, key, value: (key in items, items.get(key), items.get(key, value), len(items)),
    lambda items, key, value: items.setdefault(key, value),
    lambda items, key, value: items.pop(key, value),
    lambda items, key, value: items.popitem() if items and value is None else None,
    lambda items, key, value: items.pop(next(iter(items), key)),
]


def outcome(step, *arguments):
    try:
        return repr(step(*arguments))
    except KeyError as error:
        return repr(error)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("keys", [2, 20, len(KEYS)])
def test_random_operations_match_a_dict(keys):
    rng, table, model = random.Random(keys), Table(), {}
    sample = rng.sample(KEYS, keys)
    for number in range(20_000):
        step = rng.choice(STEPS)
        arguments = rng.choice(sample), rng.choice([*NUMBERS, None, None, True, 1.5, [1]])
        assert outcome(step, table, *arguments) == outcome(step, model, *arguments)
        if number % 500 == 0:
            for view in ("keys", "values", "items"):
                assert [*reversed(getattr(table, view)())] == [*reversed(getattr(model, view)())]
            assert table == model == pickle.loads(pickle.dumps(table))
            assert repr({1: 1} | table | {2: 2}) == repr({1: 1} | model | {2: 2})
            assert encode_body(table) == encode_body(model)
            table = rng.choice([table, table.copy(), copy.deepcopy(table)])


@pytest.mark.long
def test_a_large_table_keeps_its_order_when_it_is_rebuilt_in_place():
    table, model = Table(), {}
    for number in range(400_000):  # It grows with holes at first; later rebuilds only compact it.
        table[number] = model[number] = number
        for removed in (number - 1,) if number % 4 == 3 else (number - 150_000,):
            assert table.pop(removed, None) == model.pop(removed, None)
    assert list(table.items()) == list(table.copy().items()) == list(model.items())
    assert all(table[key] == key for key in model)


def test_a_table_grows_and_shrinks_as_a_queue():
    table = Table(zip(range(70_000), range(70_000), strict=True))
    for key in range(70_000, 139_990):
        table[key] = table.pop(next(iter(table))) + table.pop(next(iter(table)))

    assert list(table) == list(range(139_980, 139_990))
    assert sum(table.values()) == sum(range(70_000))


@pytest.mark.parametrize("key", [None, 1.5, (1,), "\ud800"], ids=ascii)
def test_an_unsupported_key_is_refused_before_anything_changes(key):
    table = Table({1: 1})
    with pytest.raises(TypeError, match="the key of a Table is"):
        table[key] = 1

    assert key not in table and table == {1: 1}


def test_values_may_change_during_iteration_and_keys_may_not():
    table = Table({1: 1, 2: 2})
    for key in table:
        table[key] += 1
    for change in (lambda: table.setdefault(1, table.pop(1)), table.clear):
        with pytest.raises(RuntimeError, match="during iteration"):
            for _ in table:
                change()


def test_values_are_released_even_from_a_cycle_and_their_callbacks_may_change_the_table():
    class Value:
        pass

    table, cycle = Table({1: Value(), 2: Value()}), Table({1: Value()})
    cycle[2] = iter(cycle)
    references = [
        weakref.ref(value, lambda _: table.clear()) for value in (*table.values(), cycle[1])
    ]
    table[1] = 0
    del cycle
    gc.collect()

    assert [reference() for reference in references] == [None] * 3 and not table


@state
class Order:
    price: Decimal = Decimal(0)
    fills: tuple[int, ...] = ()


@message(id=1)
class Sum:
    cents: int


@message(id=2)
class Add(Command[Sum]):
    name: str
    rate: float | None
    cents: int
    tag: bytes


def app_of(kind):
    @actor(id=1, key=str)
    class Book:
        cents: kind[str, int] = attrs.field(factory=kind)
        orders: kind[int, Order] = attrs.field(factory=kind)
        nested: kind[bytes, kind[int, int]] = attrs.field(factory=kind)
        last: Order | None = None

        @handler
        def add(self, command: Add, context: Context) -> Sum:
            if command.rate is None:
                return Sum(self.cents.pop(command.name, 0))
            self.cents[command.name] = self.cents.get(command.name, 0) + command.cents
            self.orders.setdefault(command.cents, Order(Decimal("1.10"))).fills += (1,)
            self.nested.setdefault(command.tag, kind())[1] = command.cents
            return Sum(self.cents[command.name])

    return App(actors=[Book])


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("commands", "actors"), [(300, 1), *in_campaign((30_000, 1)), *in_long((20_000, 10**9))]
)
def test_tables_give_the_same_outputs_and_snapshots_as_dicts(commands, actors):
    """The larger tables are prefetched, and prefetching must tolerate damaged commands."""
    rng = random.Random(commands)
    with_dicts, with_tables = (Folded(app_of(kind), strict=False) for kind in (dict, Table))
    for first in range(1, commands, 100):
        entry = b""
        for request in range(first, first + 100):
            number = rng.randrange(2 * commands)
            cents = rng.choice(NUMBERS) if request < 200 else number
            add = Add(f"{number:0{number % 40}}", rng.choice([1.5] * 9 + [None]), cents, b"t")
            key, body = str(rng.randrange(actors)).encode(), bytearray(encode_body(add))
            if request % 50 == 0:
                body[rng.randrange(len(body)) :] = rng.randbytes(rng.randrange(3))
            length = COMMAND.size + len(key) + len(body)
            head = COMMAND.pack(length, SlotType.COMMAND, 2, SESSION, request, 1, len(key), 0)
            entry += padded(head + key + body)
        outputs = [fold.apply(EntryKind.COMMANDS, entry) for fold in (with_dicts, with_tables)]
        assert outputs[0] == outputs[1]

    old = with_dicts.machine
    chunks = list(old.snapshot(verify=False))
    assert list(with_tables.machine.snapshot()) == chunks
    assert Machine.restore(with_tables.app, None, 1, chunks).state_digest() == old.state_digest()
    upgraded = build_change.convert(old.app, with_tables.app, old.state, old.limits, 1)
    assert {type(book.cents) for book in upgraded.actors[1].values()} == {Table}


def test_a_value_of_the_wrong_type_is_detected_as_in_a_dict():
    fold = Folded(app_of(Table))
    fold.ask("b", Add("ann", 1.0, 1, b""))
    cls = fold.app.actor_types[1].cls
    assert fold.machine.describe(cls, "b")["state"]["cents"] == {"ann": 1}
    fold.actor(cls, "b").cents["bob"] = 1.5

    with pytest.raises(StateNotEncodable, match=r"cents\['bob'\] is 1\.5"):
        list(fold.machine.snapshot())
    with pytest.raises(StrictViolation):
        fold.ask("b", Add("ann", 1.0, 1, b""))


@pytest.mark.parametrize(
    ("decorate", "hint", "default", "pattern"),
    [
        (state, Table, Table(), r"write Table\[K, V\]"),
        (state, Table[float, int], Table(), "str, bytes or int"),
        (state, Table[str, int], {}, r"write `= Table\(\)`"),
        (message(id=1), list[Table[str, int]], [], "in a message, use a dict"),
    ],
)
def test_mistakes_are_reported_when_the_class_is_defined(decorate, hint, default, pattern):
    with pytest.raises(DefinitionError, match=pattern):
        decorate(type("Wrong", (), {"__annotations__": {"items": hint}, "items": default}))


def test_each_object_gets_a_default_of_its_own():
    @state
    class Part:
        items: Table[str, int] = Table()

    assert Part().items is not Part().items


def test_pop_takes_its_arguments_by_position_or_by_name():
    table = Table({1: "a", 2: 2**70})
    assert [table.pop(key=1), table.pop(1, default=5), table.pop(2), table.pop(2, None)] == [
        "a",
        5,
        2**70,
        None,
    ]
    with pytest.raises(KeyError):
        table.pop(1.5)
