"""A field that a hook initializes keeps what a handler wrote, through any series of renames.

Each release renames such a field or the record's class, or adds a field. Some releases are skipped,
and some are rolled back. The record is both in an actor and in a pending timer.

An added field is filled only while it is None, as docs/reference/field-types.md advises. An
unconditional assignment is refused for a timer, and for a class that the same release renames.
"""

from random import Random

import pytest
from campaign_length import rounds
from samples.accounts import account, act
from samples.releases import release, strict  # noqa: F401 (fixtures)

from leftfold.testing import Scenario

# ruff: noqa: F811 (tests take those fixtures)
INITIAL = 100
TIMER = """
    @timer
    def remind(self, order: {0}) -> None:
        self.reminded = order
"""


def source_of(cls, fields):
    """Each field is the list of its names, newest first."""
    lines = ["@dataclass", f"class {cls}:", "    quantity: int"]
    for name, *former in fields:
        hint = f"Annotated[int | None, Was(*{former})]" if former else "int | None"
        lines.append(f"    {name}: {hint} = field(init=False, default=None)")
    lines.append("    def __post_init__(self):")
    first, *added = (name for name, *_ in fields)
    lines.append(f"        self.{first} = self.quantity")
    lines += [f"        if self.{name} is None: self.{name} = self.quantity" for name in added]
    holders = f"orders: list[{cls}] = []; reminded: {cls} | None = None"
    return "\n".join(lines) + account(holders, TIMER.format(cls))


def draw_release(rng, cls, fields, number):
    fields = [*fields]
    match rng.choice(["field", "field", "class", "new"]):
        case "field":
            at = rng.randrange(len(fields))
            fields[at] = [f"left{number}", *fields[at]]
        case "class":
            cls = f"Order{number}"
        case "new":
            fields.append([f"left{number}"])
    return cls, fields


def check(order, fields):
    """Only the first field was ever written by a handler."""
    assert [getattr(order, name) for name, *_ in fields] == [7] + [INITIAL] * (len(fields) - 1)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", range(rounds(30)))
def test_a_written_value_stays_and_a_new_field_is_initialized(strict, seed):
    rng, cls, fields = Random(seed), "Order", [["left"]]
    active, active_fields = strict(source_of(cls, fields)), fields
    fold = Scenario(active.app)
    act(fold, active, "a", f"self.orders.append(Order({INITIAL})); self.orders[0].left = 7")
    act(fold, active, "a", "self.context.set_timer(Account.remind(self.orders[0]), after_ns=1)")

    for number in range(5):
        cls, fields = draw_release(rng, cls, fields, number)
        if rng.random() < 0.3:
            continue
        new = strict(source_of(cls, fields))
        fold.upgrade(new.app)
        if rng.random() < 0.3:
            fold.roll_back(drop_values=len(fields) > len(active_fields))
        else:
            active, active_fields = new, fields
        if rng.random() < 0.3:
            fold.restart()
        act(fold, active, "a", "self.cents += self.orders[0].quantity")  # The hook runs again.
        check(fold.actor(active.Account, "a").orders[0], active_fields)

    fold.advance(seconds=1)
    check(fold.actor(active.Account, "a").reminded, active_fields)
