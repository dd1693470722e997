"""What `__post_init__` may change when it runs again."""
# ruff: noqa: RUF012

from dataclasses import dataclass, field

import attrs
import pytest
from operating import correct
from samples.releases import frozen_verdicts  # noqa: F401 (a fixture)

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command, query, state
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.testing import CommandFailed, Scenario, UpgradeRefused


@dataclass
class Order:
    quantity: int
    note: str = ""
    left: int = field(init=False, default=0)
    fills: list[int] = field(init=False)

    def __post_init__(self) -> None:
        self.left = self.quantity
        self.fills = []


@dataclass(slots=True)
class Line:
    amounts: list[int]
    total: int = field(init=False)

    def __post_init__(self) -> None:
        self.total = sum(self.amounts)


@dataclass
class Invoice:
    lines: list[Line]
    total: int = 0

    def __post_init__(self) -> None:
        self.total = sum(line.total for line in self.lines)


@dataclass
class Board:
    names: list[str] = field(default_factory=list)
    health: int = field(init=False, default=0)

    def __post_init__(self) -> None:
        self.names = sorted(self.names)
        self.health = max(self.health, 0)


@dataclass
class Diary:
    lines: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.lines.append("opened")


class Desk(Actor[str]):
    orders: list[Order] = []
    invoice: Invoice | None = None
    board: Board = Board()
    diary: Diary | None = None

    @command
    def run(self, code: str) -> None:
        exec(code, globals() | {"self": self, "Rejected": Rejected})  # noqa: S102

    @command
    def place(self, order: Order) -> None:
        self.orders.append(order)

    @query
    def first(self) -> Order:
        return self.orders[0]


app = App(actors=[Desk])


def in_version_15(*codes):
    fold = Folded(app, rules=15)
    for code in codes:
        fold.at(Desk, "d").run(code)
    fold.check_replay()
    return fold.actor(Desk, "d")


def after(*codes):
    """The actor after these commands, which is the same if a restart follows each."""
    steady, restarted = Folded(app, strict=False), Scenario(app)
    for code in codes:
        steady.at(Desk, "d").run(code)
        restarted.at(Desk, "d").run(code)
        restarted.restart()
    assert repr(steady.actor(Desk, "d")) == repr(restarted.actor(Desk, "d"))
    steady.check_replay()
    return steady.actor(Desk, "d")


PLACE = "self.orders.append(Order(10))"
FILL = "self.orders[0].left -= 5; self.orders[0].fills.append(5)"


@pytest.mark.parametrize("last", ["self.orders[0].note = 'x'", "self.orders[0].quantity = 20"])
@pytest.mark.parametrize("first", [(PLACE, FILL), (f"{PLACE}; {FILL}",)])
def test_an_initialized_field_keeps_what_a_handler_wrote(first, last):
    [order] = after(*first, FILL, last).orders

    assert (order.left, order.fills) == (0, [5, 5])


def test_in_version_15_a_computed_field_follows_its_inputs_from_the_inside_out():
    add = "self.invoice.lines[0].amounts.append(2)"
    desk = in_version_15(f"self.invoice = Invoice([Line([1])]); {add}", add, add)

    assert desk.invoice.lines[0].total == desk.invoice.total == 7


def test_a_write_that_was_rolled_back_does_not_count():
    attempt = "try: self.run('self.invoice.lines[0].total = 9; raise Rejected()')\nexcept Rejected:"
    add = f"{attempt} self.invoice.lines[0].amounts.append(2)"
    desk = in_version_15("self.invoice = Invoice([Line([1])])", add)

    assert desk.invoice.total == 3


@pytest.mark.parametrize(("rules", "left"), [(15, 10), (NEWEST, 0)])
def test_an_argument_and_a_reply_keep_it(rules, left):
    desk, filled = Folded(app, rules=rules).at(Desk, "d"), Order(10)
    filled.left = 0
    desk.place(filled)
    desk.run(FILL)

    assert desk.first().left == left - 5


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize(
    ("code", "change"),
    [
        ("self.board.names += 'ba'", r"names from \['b', 'a'\] to \['a', 'b'\]"),
        ("self.board.health -= 5", "health from -5 to 0"),
        ("self.invoice.total = 5", "total from 5 to 1"),
        ("self.invoice.lines[0].amounts.append(2)", "total from 1 to 3"),
        ("self.orders[0].quantity = 20", "left from 10 to 20"),
        ("self.diary = Diary()", "lines"),
    ],
)
def test_a_rerun_that_would_change_a_value_fails_the_command(code, change, strict):
    fold = Folded(app, strict=strict)
    fold.at(Desk, "d").run(f"{PLACE}; self.invoice = Invoice([Line([1])])")
    before = repr(fold.actor(Desk, "d"))
    with pytest.raises(ActorFailed, match=f"A111 .*would change {change}. .* in the handler too"):
        fold.at(Desk, "d").run(code)

    assert repr(fold.actor(Desk, "d")) == before


def test_an_operator_is_told_to_set_the_total_too():
    fold = Folded(app)
    fold.at(Desk, "d").run("self.invoice = Invoice([Line([1])])")
    with pytest.raises(CommandFailed, match=r"would change total from 1 to 5\. Set that value too"):
        correct(fold, "Desk", "d", "invoice.lines[0].amounts[0]=5")

    totals = "invoice.lines[0].total=5", "invoice.total=5"
    correct(fold, "Desk", "d", "invoice.lines[0].amounts[0]=5", *totals)
    assert fold.actor(Desk, "d").invoice.total == 5


def test_a_total_that_the_handler_assigns_too_is_stored():
    add = "line = self.invoice.lines[0]; line.amounts.append(2); line.total += 2"
    desk = after("self.invoice = Invoice([Line([1])])", f"{add}; self.invoice.total += 2")

    assert desk.invoice.lines[0].total == desk.invoice.total == 3


def test_version_15_stores_what_a_rerun_changes():
    board = in_version_15("self.board.names += 'ba'; self.board.health -= 5").board

    assert (board.names, board.health) == (["a", "b"], 0)
    with pytest.raises(ActorFailed, match="changes the object each time"):
        in_version_15("self.diary = Diary()")


def test_version_6_runs_the_hook_as_it_did():
    fold = Folded(app, rules=6)
    fold.at(Desk, "d").run(PLACE)
    fold.at(Desk, "d").run(FILL)

    assert fold.actor(Desk, "d").orders[0].left == 10
    fold.check_replay()


@pytest.mark.usefixtures("frozen_verdicts")
def test_a_rollback_to_version_6_leaves_a_state_that_a_snapshot_can_hold():
    fold = Folded(app, rules=6)
    fold.upgrade(app)
    fold.at(Desk, "d").run(f"{PLACE}; {FILL}")
    fold.apply(EntryKind.UPGRADE, b"")

    assert fold.actor(Desk, "d").orders[0].left == 10
    fold.check_replay()


def next_build(value):
    @dataclass
    class Order:
        quantity: int
        note: str = ""
        left: int = field(init=False, default=0)
        fills: list[int] = field(init=False)
        double: int = field(init=False, default=0)

        def __post_init__(self) -> None:
            self.left, self.fills, self.double = self.quantity, [], value(self.quantity)

    class Desk(Actor[str]):
        orders: list[Order] = []
        invoice: Invoice | None = None
        board: Board = Board()
        diary: Diary | None = None

        @command
        def run(self, code: str) -> None: ...

    return App(actors=[Desk]), Desk


@pytest.mark.filterwarnings("ignore:W206")
def test_an_upgrade_keeps_it_computes_new_fields_and_refuses_wrong_values():
    scenario = Scenario(app)
    scenario.at(Desk, "d").run(f"{PLACE}; {FILL}")
    with pytest.raises(UpgradeRefused, match=r"orders\[0\]\.double: 5\.0"):
        scenario.upgrade(next_build(lambda quantity: quantity / 2)[0])
    newer, desk = next_build(lambda quantity: quantity * 2)
    scenario.upgrade(newer)
    [order] = scenario.actor(desk, "d").orders

    assert (order.left, order.fills, order.double) == (5, [5], 20)


@dataclass
class Square:
    __slots__ = ("area", "side")
    side: int

    def __post_init__(self) -> None:
        self.area = self.side**2


@dataclass
class Recent:
    items: list[int]

    def __post_init__(self) -> None:
        del self.items[:-2]
        self.items.sort()


def holds_the_guests(table, _, seats):
    if seats < len(table.guests):
        raise ValueError("too many guests")


@state
class Booth:
    seats: int = attrs.field(default=1, validator=attrs.validators.optional(holds_the_guests))
    guests: list[str] = []


class Room(Actor[str]):
    floor: Square = Square(3)
    recent: Recent = Recent([])
    booth: Booth = Booth()

    @command
    def run(self, code: str) -> None:
        exec(code, {"self": self})  # noqa: S102


rooms = App(actors=[Room])


def test_a_restore_computes_a_slot_that_is_not_a_field():
    scenario = Scenario(rooms)
    scenario.at(Room, "r").run("self.floor.side = 4")
    scenario.restart()

    assert scenario.actor(Room, "r").floor.area == 16


def test_a_hook_may_write_in_place_only_what_is_there():
    room = Folded(rooms).at(Room, "r")
    room.run("self.recent.items += [1, 2]")
    for items in ("[1, 2, 3]", "[2, 1]"):
        for code in (f"self.recent.items[:] = {items}", f"self.recent.items = {items}"):
            with pytest.raises(ActorFailed, match=r"Recent.__post_init__ .* would change items"):
                room.run(code)


def test_a_validator_sees_a_change_inside_another_field():
    old, new = (Folded(rooms, rules=rules, strict=False) for rules in (6, 7))
    for fold in (old, new):
        fold.at(Room, "r").run("self.booth.guests.append('ann')")
    old.at(Room, "r").run("self.booth.guests.append('bob')")
    with pytest.raises(ActorFailed, match="too many guests"):
        new.at(Room, "r").run("self.booth.guests.append('bob')")

    new.check_replay()
