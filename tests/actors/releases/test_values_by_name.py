"""Enums and NamedTuples keep their meaning wherever a release takes them, or it is refused."""

import pytest
from samples.accounts import (
    account,
    errors,
    migration,
    refusal,
    started,
    upcaster,
    upgrade_under_version_10,
)
from samples.releases import frozen_verdicts, release, strict  # noqa: F401 (fixtures)

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = pytest.mark.filterwarnings("ignore:W206")

TYPES = """
from enum import Flag
from typing import NamedTuple
Status = Enum("Status", {statuses!r})
Right = Flag("Right", {rights!r})

class Point(NamedTuple):
    {first} = 0
    {second} = 0

@dataclass
class Parcel:
    status: Status
    at: Point
"""
BEFORE = TYPES.format(
    statuses="NEW HELD SENT DONE", rights="READ WRITE OWN", first="lat: int", second="lon: int"
)
AFTER = TYPES.format(
    statuses="NEW SENT DONE",
    rights="OWN READ WRITE",
    first="east: Annotated[int, Was('lon')]",
    second="lat: int",
)
VALUES = {
    "Status": "Status.SENT",
    "Right": "Right.READ | Right.WRITE",
    "Point": "Point(lat=53, lon=10)",
    "Parcel": "Parcel(Status.SENT, Point(lat=53, lon=10))",
    "dict[Status, list[Point]]": "{Status.SENT: [Point(lat=53, lon=10)]}",
}
COPY = migration("copy", "each.y = former(each).x")
TAKE = migration("take", "each.y = take_timers(each, 'remind')[0].arguments['x']")
REMIND = "    @timer\n    def remind(self, x: {}) -> None: ...\n"
POINT = "from typing import NamedTuple\nclass Point(NamedTuple):\n    lat: int\n    {}\n"


def holding(hint, name="x", **options):
    return account(f"{name}: {hint} | None = None", **options)


def moved(hint, types=AFTER):
    return types + holding(hint, "y", options=", removed=['x']") + COPY


def meant(module, value):
    return eval(value.replace("lon=", "east="), vars(module))


@pytest.mark.parametrize("hint", VALUES)
def test_former_goes_by_name(strict, hint):
    fold = started(strict(BEFORE + holding(hint)), a=f"self.x = {VALUES[hint]}")
    new = strict(moved(hint))
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").y == meant(new, VALUES[hint])
    fold.check_replay()


@pytest.mark.parametrize("hint", VALUES)
def test_take_timers_goes_by_name(strict, hint):
    action = f"self.context.set_timer(Account.remind({VALUES[hint]}), after=timedelta(1))"
    fold = started(strict(BEFORE + account("", REMIND.format(hint))), a=action)
    new = strict(AFTER + holding(hint, "y", options=", removed=['remind']") + TAKE)
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").y == meant(new, VALUES[hint])


def test_version_10_goes_by_number(strict):
    fold = started(strict(BEFORE + holding("Status")), rules=10, a="self.x = Status.SENT")
    new = strict(moved("Status"))
    upgrade_under_version_10(fold, new)
    assert fold.actor(new.Account, "a").y is new.Status.DONE


@pytest.mark.usefixtures("frozen_verdicts")
def test_under_the_frozen_verdicts_it_goes_by_number(release):
    fold = started(release(BEFORE + holding("Status")), a="self.x = Status.SENT")
    new = release(AFTER + holding("Status", "y") + COPY)
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").y is new.Status.DONE


@pytest.mark.parametrize(
    ("hint", "value", "new", "reason"),
    [
        (
            "Status",
            "Status.HELD",
            moved("Status"),
            "Status.HELD, whose value 2 now stands for SENT",
        ),
        ("Parcel", "Parcel(Status.HELD, Point())", moved("Parcel"), "Status.HELD, whose value"),
        ("Status", "Status.SENT", moved("Status").replace("Status", "Stage"), "member of Stage"),
        ("Point", "Point(1, 2)", moved("Point").replace("Point", "Spot"), "other places in Spot"),
        ("Point", "Point(1, 2)", moved("Point", POINT.format("height: int = 0")), "does not fit"),
    ],
)
def test_a_value_without_a_namesake_refuses_the_build(strict, hint, value, new, reason):
    fold = started(strict(BEFORE + holding(hint)), a=f"self.x = {value}")
    assert reason in refusal(fold, strict(new))


@pytest.mark.parametrize("name", ["x", "y"])
@pytest.mark.parametrize(
    ("before", "after", "code"),
    [
        ("Status", "Parcel", "{'status': x, 'at': [0, 0]}"),
        ("Point", "Parcel", "{'status': 1, 'at': x}"),
        ("Parcel", "Status", "x['status']"),
    ],
)
def test_an_upcaster_must_name_what_it_moves_to_other_names(strict, before, after, code, name):
    def upcasting(types, options):
        code_with_x = f"x = fields.pop('x'); fields[{name!r}] = {code}"
        body = upcaster(code_with_x, options=options + ", drops=['x']" * (name != "x"))
        return strict(types + holding(after, name, body=body, options=", version=1"))

    old = strict(BEFORE + holding(before))
    fold = started(old, a=f"self.x = {VALUES[before]}")
    assert 'reinterprets=["x"]' in refusal(fold, upcasting(AFTER, ""))
    fold.upgrade(upcasting(AFTER, ", reinterprets=['x']").app)
    if name != "x" or before != "Parcel":  # A record that is taken apart in place is always named.
        started(old, a=f"self.x = {VALUES[before]}").upgrade(upcasting(BEFORE, "").app)


def test_a_field_of_a_named_tuple_is_renamed_only_with_was(strict):
    old = strict(POINT.format("lon: int") + holding("Point"))
    fold = started(old, a="self.x = Point(53, 10)")
    other = strict(POINT.format("height: int") + holding("Point"), options="removed=['Point.lon']")
    assert "would read its lon as height" in refusal(fold, other)
    assert "needs `Was`" in errors(old, other)

    new = strict(POINT.format("east: Annotated[int, Was('lon')]") + holding("Point"))
    assert not errors(old, new)
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").x.east == 10
    fold.roll_back()
    assert fold.actor(old.Account, "a").x.lon == 10


def test_a_message_may_hold_a_named_tuple_with_a_renamed_field(strict):
    point = POINT.format("east: Annotated[int, Was('lon')]")
    action = "self.context.set_timer(Account.remind(Point(53, 10)), after=timedelta(1))"
    fold = started(strict(point + account("", REMIND.format("Point"))), a=action)
    assert len(fold.machine.state.timers.by_id) == 1


def test_a_named_tuple_as_a_key_is_renamed_only_with_was(strict):
    def cells(field):
        cell = "class Cell(Actor[Point]):\n    @command\n    def touch(self) -> None: ...\n"
        return strict(POINT.format(field) + cell + account(), "Account, Cell")

    fold = started(cells("lon: int"), a="Cell.at(Point(53, 10)).touch()")
    assert "would read its lon as height" in refusal(fold, cells("height: int"))
    fold.upgrade(cells("east: Annotated[int, Was('lon')]").app)
