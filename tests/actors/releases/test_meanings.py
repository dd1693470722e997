"""An upcaster that only rearranges values does not hide that their enum was renumbered."""

import pytest
from samples.accounts import account, started, upcaster
from samples.releases import frozen_verdicts, release  # noqa: F401 (fixtures)

from leftfold.actors.releases.predicting.rollback_conditions import rollback_conditions
from leftfold.testing import UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = pytest.mark.usefixtures("frozen_verdicts")
STATUS = "from collections import deque\nclass Status(Enum):\n    HELD = 1\n    PAID = 2\n"
SHIFTED = STATUS.replace("PAID = 2", "CHARGING = 2\n    PAID = 3")
V1 = ", version=1"


@pytest.mark.parametrize(
    ("hint", "empty", "value", "code"),
    [
        ("list[Status]", "[]", "list(Status)", "fields['x'].reverse()"),
        ("set[Status]", "set()", "set(Status)", "pass"),
        ("deque[Status]", "deque()", "deque(Status)", "pass"),
        ("Table[int, Status]", "Table()", "Table({1: Status.PAID})", "pass"),
    ],
)
def test_a_container_that_an_upcaster_hands_on_is_checked(release, hint, empty, value, code):
    field = f"x: {hint} = {empty}"
    new = account(field, upcaster(code, 0, f", types={{'x': {hint}}}"), V1)
    fold = started(release(STATUS + account(field)), a=f"self.x = {value}")
    with pytest.raises(UpgradeRefused, match="as CHARGING"):
        fold.upgrade(release(SHIFTED + new).app)
    fold.upgrade(release(STATUS + new).app)


def test_so_is_a_value_that_it_moves_into_an_optional_field(release):
    new = account("y: Status | None = None", upcaster("fields['y'] = fields.pop('x')"), V1)
    fold = started(release(STATUS + account("x: Status = Status.PAID")), a="pass")
    with pytest.raises(UpgradeRefused, match="as CHARGING"):
        fold.upgrade(release(SHIFTED + new).app)


def test_it_may_convert_the_members_of_a_set(release):
    field = "x: set[Status] = set()"
    converting = upcaster("fields['x'] = {n + (n > 1) for n in fields['x']}")
    new = release(SHIFTED + account(field, converting, V1))
    fold = started(release(STATUS + account(field)), a="self.x = set(Status)")
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").x == {new.Status.HELD, new.Status.PAID}


def test_bytes_are_not_readable_as_text(release):
    old = release(account("x: str = ''")).app
    new = release(account("x: bytes = b''")).app
    assert rollback_conditions(old.schema(), new.numbered(old.ids).schema())
