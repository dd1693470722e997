"""A commit checks everything that was written, and stores it as a snapshot restore would return
it."""

import decimal
import heapq
import json
from decimal import Decimal

import attrs
import pytest

from leftfold import (
    ActorFailed,
    App,
    Command,
    Context,
    Folded,
    Quarantined,
    Rejected,
    Table,
    actor,
    handler,
    message,
    query,
)
from leftfold.actors import _native
from leftfold.actors.errors import StrictViolation
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.schema.routes import encode_body


@message(id=1)
class Run(Command[None]):
    code: str


@message(id=2)
class Look(Command[None]):
    code: str


@attrs.define
class Link:
    size: int = attrs.field(default=0, validator=attrs.validators.ge(0))
    next: "Link | None" = None


def run(code, actor):
    names = {"Link": Link, "Rejected": Rejected, "decimal": decimal, "heapq": heapq}
    exec(code, names | {"self": actor})  # noqa: S102


@actor(id=1, key=str)
class Store:
    rows: list[list[int]] = attrs.field(factory=list)
    cents: dict[str, int] = attrs.field(factory=dict)
    table: Table[str, int] = attrs.field(factory=Table)
    link: Link = attrs.field(factory=Link)
    ratio: float = 0.0
    price: Decimal = Decimal(0)

    @handler
    def change(self, command: Run, context: Context) -> None:
        run(command.code, self)

    @query
    def look(self, query: Look) -> None:
        run(query.code, self)


app = App(actors=[Store])
FILL = Run("""
self.rows += [[n] for n in range(100)]
for n in range(100):
    self.cents[str(n)] = self.table[str(n)] = n
""")
CHAIN = "for _ in range({}): self.link = Link(1, self.link)"


def filled(**options):
    fold = Folded(app, **{"strict": False} | options)
    fold.ask("a", FILL)
    return fold


def store(fold):
    return fold.actor(Store, "a")


def upgrade(fold, name, rules=NEWEST):
    fold.apply(EntryKind.UPGRADE, BuildRecord(name, rules).encode())


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("self.cents['50'] /= 4", r"Store 'a'\.cents\['50'\]: 12\.5, of type float, does not fit"),
        ("self.table['50'] /= 4", r"\.table\['50'\]: 12\.5, of type float"),
        ("self.cents[7] = 1", r"\.cents\[7\]: 7, of type int"),
        ("self.rows[50].append(True)", r"\.rows\[50\]\[1\]: True, of type bool"),
        ("self.link.next = Link(1, 'x')", r"\.link\.next\.next: 'x', of type str"),
        ("object.__setattr__(self.link, 'size', -1)", r"\.link: .*'size' must be >= 0"),
    ],
)
def test_a_value_of_the_wrong_type_fails_the_command_that_wrote_it(code, message):
    fold = filled()
    before = encode_body(store(fold))
    with pytest.raises(ActorFailed, match=f"A111 .*{message}"):
        fold.ask("a", Run(code))

    assert encode_body(store(fold)) == before
    fold.check_replay()


def test_the_depth_limit_of_version_16_holds_across_commands():
    fold = filled(rules=16)
    with pytest.raises(ActorFailed, match="nested"):
        fold.ask("a", Run("self.link.next = self.link"))
    eighth = _native.DEPTH_MAX // 8
    for _ in range(7):
        fold.ask("a", Run(CHAIN.format(eighth)))
    with pytest.raises(ActorFailed, match="nested"):
        fold.ask("a", Run(CHAIN.format(eighth + 1)))


@pytest.mark.parametrize("last", ["[[0.5]]", "0", "first; first[0].append(0.5)"])
def test_the_last_of_several_writes_to_a_field_is_checked(last):
    with pytest.raises(ActorFailed, match="rows"):
        filled().ask("a", Run(f"first = self.rows = [[1]]; self.rows = [[2]]; self.rows = {last}"))


def test_only_final_values_are_checked():
    fold = filled()
    fold.ask("a", Run("self.cents['1'] /= 2; self.cents['1'] = round(self.cents['1'])"))

    assert store(fold).cents["1"] == 0


def test_a_value_is_stored_as_it_would_be_decoded():
    fold = filled()
    fold.ask("a", Run("self.ratio = 2; self.rows = ([1, 2],)"))
    fold.ask("a", Run("self.rows[0].append(3)"))

    assert repr((store(fold).ratio, store(fold).rows[0])) == "(2.0, [1, 2, 3])"
    fold.check_replay()


@pytest.mark.parametrize(
    "code",
    [
        "del self.cents['3'], self.table['3']; self.cents['3'] = self.table['3'] = 0",
        "self.rows.sort(reverse=True); self.rows[0].clear(); self.cents.clear()",
        "heapq.heappop(self.rows); heapq.heappush(self.rows, [-1])",
        "self.link.size = 5; self.link = Link(1, self.link)",
    ],
)
def test_a_rollback_restores_the_order_too(code):
    fold = filled()
    before = encode_body(store(fold))
    with pytest.raises(Rejected):
        fold.ask("a", Run(f"{code}; raise Rejected('no')"))

    assert encode_body(store(fold)) == before


def test_strict_mode_reports_a_write_that_bypasses_the_undo_log():
    with pytest.raises(StrictViolation, match="cannot be rolled back"):
        filled(strict=True).ask("a", Run("list.append(self.rows, [1]); raise Rejected('no')"))


def test_containers_are_subclasses_that_print_and_encode_as_their_bases():
    fold = Folded(app)
    fold.ask("a", Run("self.cents['x'] = 1; self.rows.append([2])"))
    cents, rows = store(fold).cents, store(fold).rows

    assert isinstance(cents, dict) and type(cents) is not dict
    assert repr([cents, rows]) == "[{'x': 1}, [[2]]]"
    assert json.dumps([cents, rows]) == '[{"x": 1}, [[2]]]'


@pytest.mark.parametrize(
    "code", ["decimal.getcontext().prec = 2", "decimal.setcontext(decimal.Context(prec=2))"]
)
def test_neither_a_query_nor_a_failure_changes_the_decimal_context(code):
    fold = filled()
    fold.query("a", Look(code))
    with pytest.raises(Rejected):
        fold.ask("a", Run(f"{code}; raise Rejected('no')"))
    fold.ask("a", Run("self.price = decimal.Decimal(1) / 8"))

    assert store(fold).price == Decimal("0.125")


def test_upgrading_to_transactions_drops_only_the_unencodable_value():
    fold = filled(rules=5)
    fold.ask("b", FILL)
    fold.ask("a", Run("self.cents['50'] /= 4"))
    fold.ask("b", Run("self.rows[50] = (1, 2)"))

    upgrade(fold, "")

    assert len(store(fold).cents) == 99 and len(store(fold).table) == 100
    with pytest.raises(Quarantined, match="A106"):
        fold.ask("a", Run(""))
    fold.ask("b", Run("self.rows[50].append(3)"))
    assert list(fold.machine.snapshot())


def test_an_already_quarantined_actor_keeps_its_state():
    fold = filled(rules=5)
    with pytest.raises(ActorFailed):
        fold.ask("a", Run("self.ratio = 1.5; 1 / 0"))

    upgrade(fold, "")
    with pytest.raises(Quarantined):
        fold.ask("a", Run(""))
    upgrade(fold, "fixed")
    fold.ask("a", Run("self.ratio *= 2"))

    assert store(fold).ratio == 3.0
    fold.check_replay()


def test_rolling_back_to_a_version_5_build_restores_its_behavior():
    fold = filled(rules=5)
    upgrade(fold, "old", 5)
    upgrade(fold, "new", 15)
    with pytest.raises(ActorFailed):
        fold.ask("a", Run("self.rows.clear(); 1 / 0"))

    fold.apply(EntryKind.UPGRADE, b"")

    assert fold.machine.rules == 5 and len(store(fold).rows) == 100
    assert type(store(fold).rows[0]) is list and type(store(fold).cents) is dict
    with pytest.raises(ActorFailed):
        fold.ask("a", Run("1 / 0"))
    assert fold.quarantine(Store, "a")
    fold.check_replay()
