"""What `__post_init__` may change when it runs again."""
# ruff: noqa: RUF012

from dataclasses import dataclass, field

import attrs
import pytest
from samples.releases import frozen_verdicts  # noqa: F401 (a fixture)

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command, query, state
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.testing import AppWarning, Scenario, UpgradeRefused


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


def test_a_computed_field_follows_its_inputs_from_the_inside_out():
    add = "self.invoice.lines[0].amounts.append(2)"
    desk = after(f"self.invoice = Invoice([Line([1])]); {add}", add, add)

    assert desk.invoice.lines[0].total == desk.invoice.total == 7


def test_a_write_that_was_rolled_back_does_not_count():
    attempt = "try: self.run('self.invoice.lines[0].total = 9; raise Rejected()')\nexcept Rejected:"
    desk = after(
        "self.invoice = Invoice([Line([1])])", f"{attempt} self.invoice.lines[0].amounts.append(2)"
    )

    assert desk.invoice.total == 3


def test_a_reply_keeps_it_and_a_client_cannot_forge_it():
    desk, forged = Folded(app).at(Desk, "d"), Order(10)
    forged.left = 99
    with pytest.warns(AppWarning, match="W104 .* the left that a client sent, 99, with 10"):
        desk.place(forged)
    desk.run(FILL)

    assert desk.first().left == 5


def test_sorting_is_silent():
    assert after("self.board.names += 'ba'").board.names == ["a", "b"]


@pytest.mark.parametrize("strict", [True, False])
def test_any_other_overwritten_write_gets_a_warning(strict):
    fold = Folded(app, strict=strict)
    fold.at(Desk, "d").run("self.invoice = Invoice([]); self.board.health = 3")
    with pytest.warns(AppWarning, match="W104 Board.__post_init__ .* health .* -2, with 0"):
        fold.at(Desk, "d").run("self.board.health -= 5")
    with pytest.warns(AppWarning, match="W104 Invoice.__post_init__ .* total .* 5, with 0"):
        fold.at(Desk, "d").run("self.invoice.total = 5")

    assert fold.actor(Desk, "d").board.health == fold.actor(Desk, "d").invoice.total == 0


def test_a_hook_that_adds_at_each_run_fails_the_command():
    with pytest.raises(ActorFailed, match="changes the object each time"):
        after("self.diary = Diary()")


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


def test_a_hook_that_removes_items_in_place_gets_a_warning():
    room = Folded(rooms).at(Room, "r")
    room.run("self.recent.items += [1, 2]")
    with pytest.warns(AppWarning, match="W104 Recent.__post_init__ .* removed 1 of the items"):
        room.run("self.recent.items.append(3)")


def test_a_validator_sees_a_change_inside_another_field():
    old, new = (Folded(rooms, rules=rules, strict=False) for rules in (6, 7))
    for fold in (old, new):
        fold.at(Room, "r").run("self.booth.guests.append('ann')")
    old.at(Room, "r").run("self.booth.guests.append('bob')")
    with pytest.raises(ActorFailed, match="too many guests"):
        new.at(Room, "r").run("self.booth.guests.append('bob')")

    new.check_replay()
