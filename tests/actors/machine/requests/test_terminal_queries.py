"""What `leftfold state` prints, `set` and `call` read back. The generated apps try every type."""

import json
from enum import Enum

import pytest
from operating import call, correct

from leftfold import Actor, App, Folded, Rejected, command
from leftfold.actors.machine.requests.inspection import inspect


class Role(Enum):
    GUEST = 1
    ADMIN = 2


class Side(Enum):
    WEST = "EAST"
    EAST = "east"


class User(Actor[str]):
    name: str = ""
    side: Side = Side.EAST
    roles: dict[Role, list[Role]] = {}  # noqa: RUF012
    mixed: dict[int | str, int] = {}  # noqa: RUF012

    @command
    def join(self, role: Role | None = None) -> str:
        return self.key

    @command
    def mix(self, mixed: dict[int | str, int]) -> dict[int | str, int]:
        self.mixed = dict(mixed)
        return mixed


class Shelf(Actor[tuple[Role, int]]):
    @command
    def number(self) -> int:
        return self.key[1]


@pytest.fixture
def fold():
    fold = Folded(App(actors=[User, Shelf]))
    fold.at(User, "ann").join()
    return fold


@pytest.mark.parametrize(
    ("field", "text", "value"),
    [
        ("name", r'"Ann\nLee"', "Ann\nLee"),
        ("name", r'"\"Ann\""', '"Ann"'),
        ("name", '"Ann" Lee', '"Ann" Lee'),
        ("name", "null", "null"),
        ("side", "WEST", Side.WEST),
        ("side", '"EAST"', Side.WEST),
        ("roles", '{"ADMIN": ["GUEST", 2]}', {Role.ADMIN: [Role.GUEST, Role.ADMIN]}),
        ("mixed", '{"a": 1}', {"a": 1}),
        ("mixed", '[[1, 1], ["2", 2]]', {1: 1, "2": 2}),
    ],
)
def test_values(fold, field, text, value):
    correct(fold, "User", "ann", f"{field}={text}")
    assert getattr(fold.actor(User, "ann"), field) == value


@pytest.mark.parametrize(
    ("value", "printed"),
    [({1: 5}, [[1, 5]]), ({"1": 5}, {"1": 5}), ({"a": 5, 2: 6}, [["a", 5], [2, 6]])],
)
def test_keys_that_may_be_numbers_or_text_are_read_back(fold, value, printed):
    fold.at(User, "ann").mix(value)
    assert fold.machine.describe(User, "ann")["state"]["mixed"] == printed
    assert call(fold, "User", "bob", "mix", json.dumps(printed)) == printed
    correct(fold, "User", "ann", f"mixed={json.dumps(printed)}")
    assert fold.actor(User, "ann").mixed == fold.actor(User, "bob").mixed == value


@pytest.mark.parametrize("text", ["BOSS", "3"])
def test_an_error_lists_the_members_of_an_enum(fold, text):
    with pytest.raises(Rejected, match=r"GUEST \(1\), ADMIN \(2\)"):
        call(fold, "User", "ann", "join", text)


@pytest.mark.parametrize("text", ["[2,500]", "[ 2,\n 500 ]", '"[2,500]"', '["ADMIN", 500]'])
def test_a_tuple_key_has_many_spellings(fold, text):
    assert call(fold, "Shelf", text, "number") == 500
    *_, body = inspect(fold.machine.app, fold.machine.state, "Shelf", text.encode(), 1000)
    assert json.loads(body)["key"] == "[2,500]"


def test_quotes_within_a_key_never_lead_to_another_actor(fold):
    assert call(fold, "User", '"ann"', "join") == "ann"
    for key in ('"ann"', '"bob"'):
        assert call(fold, "User", json.dumps(key), "join") == key
    assert call(fold, "User", '"bob"', "join") == '"bob"'
    with pytest.raises(Rejected, match="either of two keys"):
        call(fold, "User", '"ann"', "join")
