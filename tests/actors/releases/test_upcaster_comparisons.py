"""An upcaster's comparison is right, or its release is refused."""

import pytest
from samples.accounts import account, errors, refusal, started, upcaster
from samples.releases import release  # noqa: F401 (a fixture)

# ruff: noqa: F811 (tests take that fixture)
CLASSES = """
from enum import IntEnum
Status = Enum("Status", {"OPEN": "open", "PAID": "paid"})
Tier = Enum("Tier", "BRONZE GOLD")
Level = IntEnum("Level", "LOW HIGH")
CLOSED = frozenset([Status.PAID])

@dataclass
class Line:
    status: Status

def is_paid(line):
    return line["status"] == Status.PAID
"""
FIELDS = """status: Status = Status.PAID
    tier: Tier | None = Tier.GOLD
    level: Level = Level.HIGH
    due: Decimal = Decimal("0.00")
    day: date = date(2024, 1, 1)
    lines: list[Line] = [Line(Status.PAID)]"""


def releases(release, code, options=""):
    converting = upcaster(code, options=options)
    new = account(f"{FIELDS}\n    flag: bool = False", converting, ", version=1")
    return release(CLASSES + account(FIELDS)), release(CLASSES + new)


@pytest.mark.parametrize(
    ("code", "field"),
    [
        ("fields['flag'] = fields['status'] == Status.PAID", "status"),
        ("fields['flag'] = Status.OPEN != fields.get('status')", "status"),
        ("fields['flag'] = fields['status'] is Status.PAID", "status"),
        ("fields['flag'] = fields['level'] is Level.HIGH", "level"),
        ("fields['flag'] = fields['status'] in CLOSED", "status"),
        ("tier = fields['tier']; fields['flag'] = tier in {Tier.GOLD}", "tier"),
        ("fields['flag'] = all(map(is_paid, fields['lines']))", "lines"),
        ("fields['flag'] = fields['due'] == 0", "due"),
        ("fields['flag'] = fields['due'] == Decimal(0)", "due"),
        ("fields['flag'] = not fields['due']", "due"),
        ("fields['flag'] = fields['cents'] > 10**6 and fields['due'] == 0", "due"),
        ("fields['flag'] = fields['day'] == date(2024, 1, 1)", "day"),
        ("match fields['status']:\n            case Status.PAID: fields['flag'] = True", "status"),
    ],
)
def test_a_plain_value_is_not_compared_with_a_typed_one(release, code, field):
    old, new = releases(release, code)

    reason = refusal(started(old, a="pass"), new)

    assert f"Account.from_0 tests the plain value of {field!r}" in reason
    assert f'types={{"{field}": ...}}' in errors(old, new)


@pytest.mark.parametrize(
    ("test", "options"),
    [
        ("fields['status'] == 'paid'", ""),
        ("fields['status'] == Status.PAID.value", ""),
        ("Status(fields['status']) is Status.PAID", ""),
        ("fields['level'] == Level.HIGH", ""),
        ("fields['tier'] is not None and fields['cents'] == 0", ""),
        ("Decimal(fields['due']) == 0", ""),
        ("fields['day'] < '2025'", ""),
        ("fields['status'] is Status.PAID", ", types={'status': Status}"),
        ("not fields['due']", ", types={'due': Decimal}"),
    ],
)
def test_a_comparison_of_like_with_like_is_accepted(release, test, options):
    old, new = releases(release, f"fields['flag'] = {test}", options)
    fold = started(old, a="pass")

    fold.upgrade(new.app)

    assert fold.actor(new.Account, "a").flag


def test_a_field_that_the_upcaster_has_converted_may_be_compared(release):
    code = "fields['due'] = Decimal(fields['due']); fields['flag'] = fields['due'] == 0"
    old, new = releases(release, code)
    fold = started(old, a="pass")

    fold.upgrade(new.app)

    assert fold.actor(new.Account, "a").flag
