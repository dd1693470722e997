"""A large Table stores records as rows and writes its snapshots in C, with no visible
difference."""

import copy
import gc
import sys
import weakref
from math import inf, nan
from random import Random

import attrs
import pytest

from leftfold import App, Command, Context, Folded, Table, actor, handler, message, state
from leftfold.actors.errors import StateNotEncodable
from leftfold.actors.machine.machine import Machine
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.snapshot.large_fields import encode_part
from leftfold.actors.snapshot.table_runs import Run, runs

MANY = 33_000
INTEGERS = [sign * 2**bits + off for sign in (1, -1) for bits in range(63) for off in (-1, 0)]
STRINGS = [
    letter * length for letter in "aä" for length in (0, 1, 23, 24, 31, 32, 255, 256, 20_000)
]
FLOATS = [0.0, -0.0, 1.5, inf, nan]
VALUES = [0, -(2**63), 2**63 - 1, 2**63, 2**200, *FLOATS, "ä", b"b", None, True, False, [1]]


@state
class Seat:
    cents: int = 0
    owner: str | None = None
    share: float = 0.0


@state
class Box(Seat):
    pass


def seats(kind=Table, count=MANY):
    items = kind()
    for number in range(count):
        items[number] = Seat(number)
    return items


def objects_in(table):
    return sum(type(referent) is Seat for referent in gc.get_referents(table))


STEPS = [
    lambda items, kept, key, value: items.get(key),
    lambda items, kept, key, value: items.pop(key, None),
    lambda items, kept, key, value: items.__delitem__(key),
    lambda items, kept, key, value: items.__setitem__(key, Seat(value, value, value)),
    lambda items, kept, key, value: items.__setitem__(key, value or Box()),
    lambda items, kept, key, value: items.__setitem__(key, kept[key % 50]),
    lambda items, kept, key, value: items.__setitem__(key, items.pop(key + 1)),
    lambda items, kept, key, value: setattr(items.setdefault(key, Seat()), "cents", value),
    lambda items, kept, key, value: delattr(items[key], "share"),
    lambda items, kept, key, value: kept.__setitem__(key % 50, items[key]),
    lambda items, kept, key, value: setattr(kept[key % 50], "owner", value),
    lambda items, kept, key, value: type(items[key]) is Seat and items[key] is kept[key % 50],
    lambda items, kept, key, value: items.popitem()[1],
]


def describe(value):
    return repr((type(value), *(getattr(value, name, "") for name in Seat.__match_args__)))


def outcome(step, *arguments):
    try:
        result = step(*arguments)
    except (KeyError, AttributeError) as error:
        return repr(error)
    return describe(result) if isinstance(result, Seat) else repr(result)


@pytest.mark.long
@pytest.mark.parametrize("keys", [200, 2 * MANY])
def test_random_operations_match_a_dict(keys):
    rng = Random(keys)
    table, model = ((seats(kind), [Seat()] * 50) for kind in (Table, dict))
    assert objects_in(table[0]) < 50
    for _ in range(40_000):
        step, arguments = rng.choice(STEPS), (rng.randrange(keys), rng.choice(VALUES))
        assert outcome(step, *table, *arguments) == outcome(step, *model, *arguments)
    for items, _ in (table, model):  # The table grows, and its rows move.
        items.update((-key, Seat(key)) for key in range(1, 40_000))

    assert list(table[0]) == list(model[0])
    assert list(map(describe, table[0].values())) == list(map(describe, model[0].values()))


def test_rows_move_with_their_records_when_a_table_grows_in_place():
    table = seats(count=2 * MANY)
    for number in range(2 * MANY, 6 * MANY):
        table[number] = Seat(number)
        if number % 3 == 0:
            del table[number // 2]
    assert objects_in(table) < MANY
    assert len(table) == 6 * MANY - 4 * MANY // 3
    assert all(seat == Seat(key) for key, seat in table.items())


def test_records_that_were_all_in_use_become_rows_again():
    table = seats()
    for seat in list(table.values()):
        seat.cents = 1
    assert objects_in(table) == MANY

    assert sum(table[key % 9].cents for key in range(MANY)) == MANY
    assert objects_in(table) < MANY / 10
    assert sum(seat.cents for seat in table.values()) == MANY


@pytest.mark.parametrize("duplicate", [Table.copy, copy.copy])
def test_a_copy_holds_the_same_records(duplicate):
    table = seats()
    other = duplicate(table)
    for seat in table.values():
        seat.cents = 1

    assert sum(seat.cents for seat in other.values()) == MANY


def test_rows_release_their_fields_and_their_class():
    @state
    class Named:
        name: str

    name, table = str(Named), Table()
    before = sys.getrefcount(name)
    table.update((key, Named(name)) for key in range(MANY))
    table[0] = 0
    del table[1]
    table.pop(2)
    assert sys.getrefcount(name) == before + MANY - 3
    Named.table, reference = table, weakref.ref(Named)
    Named = table = None
    gc.collect()

    assert (reference(), sys.getrefcount(name)) == (None, before)


@pytest.mark.parametrize(
    ("key", "value", "keys", "values"),
    [
        (int, int, INTEGERS, INTEGERS),
        (str, str | None, STRINGS, [None, *STRINGS]),
        (bytes, bytes | list[int], [*map(str.encode, STRINGS)], [*map(str.encode, STRINGS)]),
        (int, float | bool, INTEGERS, [*FLOATS, True, False]),
    ],
    ids=["int", "str", "bytes", "float"],
)
def test_c_writes_plain_items_as_msgspec_does(key, value, keys, values):
    table = Table(zip(keys, values, strict=False))
    del table[keys[3]]
    (run,) = runs(table, key, value, encode_part)

    assert type(run) is Run
    assert run.encoded_keys == encode_body([*table])
    assert run.payload == encode_body([*table.values()])


def test_writing_rows_makes_no_objects():
    table = seats()
    assert {type(run) for run in runs(table, int, Seat, encode_part)} == {Run}
    assert objects_in(table) < 50


@message(id=1)
class Pay(Command[None]):
    seat: int


def hall_of(kind, strict=False):
    @actor(id=1, key=str)
    class Hall:
        seats: kind[int, Seat] = attrs.field(factory=kind)

        @handler
        def pay(self, command: Pay, context: Context) -> None:
            self.seats.setdefault(command.seat, Seat()).cents += 1

    fold = Folded(App(actors=[Hall]), strict=strict)
    fold.ask("a", Pay(0))
    hall = fold.actor(Hall, "a")
    hall.seats = seats(kind)
    return fold, hall


@pytest.mark.long
def test_snapshots_match_a_dict_including_values_that_c_leaves_to_python():
    snapshots = []
    for kind in (dict, Table):
        fold, hall = hall_of(kind)
        hall.seats[300].cents = 2**63
        hall.seats[5_000].owner = "x" * 70_000
        hall.seats[2**70] = Seat(1, "ä", nan)
        for key in range(20_000, 20_100):  # Their batch is halved.
            hall.seats[key].owner = "x" * 30_000
            del hall.seats[key - 10_000]
            fold.ask("a", Pay(key))
        snapshots.append(list(fold.machine.snapshot()))
    restored = Machine.restore(fold.app, None, 1, snapshots[0])

    assert snapshots[0] == snapshots[1] == list(restored.snapshot())
    assert objects_in(restored.instance(type(hall), "a").seats) < 10_000


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("corrupt", "pattern"),
    [
        (lambda items: setattr(items[7], "cents", True), r"seats\[7\]\.cents is True"),
        (lambda items: setattr(items[7], "cents", 1.5), r"seats\[7\]\.cents is 1\.5"),
        (lambda items: setattr(items[7], "share", 1), r"seats\[7\]\.share is 1,"),
        (lambda items: items.update({7: 7}), r"seats\[7\] is 7"),
    ],
)
def test_a_snapshot_reports_a_wrong_row(corrupt, pattern):
    fold, hall = hall_of(Table)
    corrupt(hall.seats)
    for key in range(100, 200):
        fold.ask("a", Pay(key))

    with pytest.raises(StateNotEncodable, match=pattern):
        list(fold.machine.snapshot())


@pytest.mark.long
def test_a_snapshot_keeps_a_subclass_among_rows():
    fold, hall = hall_of(Table)
    hall.seats[7] = Box()

    restored = Machine.restore(fold.app, None, 1, list(fold.machine.snapshot()))

    assert type(restored.instance(type(hall), "a").seats[7]) is Box


@pytest.mark.long
def test_a_snapshot_keeps_a_row_with_two_keys_one_object():
    fold, hall = hall_of(Table)
    hall.seats[9_000] = hall.seats[7]

    restored = Machine.restore(fold.app, None, 1, list(fold.machine.snapshot()))

    seats = restored.instance(type(hall), "a").seats
    assert seats[9_000] is seats[7]


def test_c_does_not_write_a_key_of_another_type():
    for key, declared in ((1, str), ("a", bytes), (b"a", int)):
        assert [type(run) for run in runs(Table({key: 1}), declared, int, encode_part)] != [Run]


def test_strict_mode_does_not_mistake_two_rows_for_one_object():
    fold, hall = hall_of(Table, strict=True)
    fold.ask("a", Pay(5))

    assert hall.seats[5] == Seat(6)


def test_classes_may_redeclare_an_inherited_field():
    @state
    class Plain:
        cents: int = 0

    @state
    class Dear(Plain):
        cents: int = 500

    @actor(id=1, key=str)
    class Till(Plain):
        cents: int = 7

        @handler
        def pay(self, command: Pay, context: Context) -> None:
            self.cents += Dear().cents

    fold = Folded(App(actors=[Till]))
    fold.ask("a", Pay(0))
    fold.check_replay()

    assert fold.actor(Till, "a").cents == 507
    assert next(runs(Table({1: Dear()}), int, Dear, encode_part)).payload == encode_body([Dear()])


@pytest.mark.later_cases_long
@pytest.mark.parametrize("kind", [dict, Table])
def test_a_snapshot_refuses_one_large_container_in_two_actors(kind):
    fold, hall = hall_of(kind)
    fold.ask("b", Pay(0))
    fold.actor(type(hall), "b").seats = hall.seats = seats(kind, 5_000)

    with pytest.raises(StateNotEncodable, match=r"'b'\.seats and .*'a'\.seats are one object"):
        list(fold.machine.snapshot())
