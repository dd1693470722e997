"""A renamed field is read under any of its names, and messages keep the bytes that they had."""

import msgspec
import pytest
from samples.accounts import account, started
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import DefinitionError, Folded
from leftfold.actors.codec.json_input import decode_json
from leftfold.actors.codec.unknown_fields import unknown_field
from leftfold.actors.machine.machine import Machine
from leftfold.runtime.web.http.json_requests import message_of_parameters
from leftfold.runtime.web.messages.exposure import Exposure

# ruff: noqa: F811 (tests take that fixture)
SHOP = """
from typing import Annotated, NamedTuple

@dataclass(frozen=True)
class Address:
    FIELD = ""

@dataclass
class Depot:
    street: str = "unchanged"

class Stop(NamedTuple):
    address: Address

@event
class Moved:
    FIELD

class Account(Actor[str]):
    FIELD = index("")
    held: HINT | None = None

    @command
    def move(self, FIELD, held: HINT) -> Address:
        self.NAME, self.held = NAME, held
        self.context.emit(Moved(NAME))
        return Address(NAME)
"""
FIELDS = {
    "street": "street: str",
    "line": "line: Annotated[str, Was('street')]",
    "road": "road: Annotated[str, Was('line', 'street')]",
}


def shop(release, name, hint="Address"):
    return release(SHOP.replace("FIELD", FIELDS[name]).replace("NAME", name).replace("HINT", hint))


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        ("Address", "Address('a')"),
        ("list[Address | Depot]", "[Depot(), Address('a')]"),
        ("dict[str, tuple[int, Address]]", "{'street': (1 << 70, Address('a'))}"),
        ("frozenset[Address]", "frozenset(map(Address, 'cab'))"),
        ("Stop", "Stop(Address('a'))"),
    ],
)
@pytest.mark.parametrize("names", [("street", "line"), ("street", "road"), ("line", "road")])
def test_values_survive_and_messages_mean_the_same_to_both_builds(release, names, hint, value):
    old, new = (shop(release, name, hint) for name in names)
    before, after = (each.Account.move("x", eval(value, vars(each))) for each in (old, new))
    assert new.app.decode_whole(*old.app.encode(before), 0) == after
    assert old.app.decode_whole(*new.app.encode(after), 0) == before

    fold = Folded(old.app)
    fold.ask("ann", before)
    fold.upgrade(new.app)
    account = fold.actor(new.Account, "ann")
    assert (getattr(account, names[1]), account.held) == ("x", after.held)
    fold.check_replay()


@pytest.mark.parametrize("strict", [False, True])
def test_replies_and_events_keep_their_bytes(release, strict):
    digests = set()
    for name in FIELDS:
        module = shop(release, name)
        fold = Folded(module.app, strict=strict)
        assert fold.at(module.Account, "ann").move("x", module.Address("y")) == module.Address("x")
        digests.add(fold.machine.digest)
    assert len(digests) == 1


def test_json_may_have_either_name_or_the_same_value_under_both(release):
    new = shop(release, "line")
    expected = new.Account.move("x", new.Address("y"))
    cls, sent = type(expected), {"street": "x", "held": {"street": "y"}}
    assert decode_json(msgspec.json.encode(sent), cls) == expected
    assert decode_json(msgspec.json.encode(sent | {"line": "x"}), cls) == expected
    assert unknown_field(sent, cls) is None
    assert message_of_parameters(cls, [("street", "x"), ("held", '{"line": "y"}')]) == expected
    with pytest.raises(msgspec.ValidationError, match="two of its names"):
        decode_json(msgspec.json.encode(sent | {"line": "z"}), cls)


def test_a_large_field_is_renamed_when_other_code_restores_a_snapshot(release):
    source = """
from typing import Annotated
class Account(Actor[str]):
    {} = Table()
    @command
    def fill(self) -> None:
        self.stock.update(dict.fromkeys(range(5_000), 1))
"""
    old = release(source.format("stock: Table[int, int]"))
    new = release(source.format("units: Annotated[Table[int, int], Was('stock')]"))
    fold = Folded(old.app, strict=False)
    fold.at(old.Account, "ann").fill()
    restored = Machine.restore(new.app, None, fold.machine.seed, fold.machine.snapshot())
    fold.upgrade(new.app)
    for machine in (restored, fold.machine):
        assert len(machine.instance(new.Account, "ann").units) == 5_000


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ("a: Annotated[int, Was('b')] = 0; b: int = 0", "'b' is in use"),
        ("a: Annotated[int, Was('c')] = 0; b: Annotated[int, Was('c')] = 0", "'c' is in use"),
        ("a: Annotated[int, Was('b')] | None = 0", "around the whole type"),
        ("a: Annotated[int, Was(['b'])] = 0", "give the former names"),
    ],
)
def test_an_unclear_rename_is_refused(release, fields, error):
    with pytest.raises(DefinitionError, match=error):
        release(f"from typing import Annotated\nclass Account(Actor[str]):\n    {fields}")


def test_a_new_type_hides_no_rename(release):
    imports = "from typing import NewType\n"

    def version(name):
        address = f"@dataclass\nclass Address:\n    {FIELDS[name]} = ''\n"
        homes = "Home = NewType('Home', Address)\nHomes = NewType('Homes', list[Home])\n"
        return release(imports + address + homes + account("homes: Homes = []"))

    old = version("street")
    new = version("line")
    fold = started(old, a="self.homes = [Address('x')]")
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").homes == [new.Address("x")]
    fold.roll_back()
    assert fold.actor(old.Account, "a").homes == [old.Address("x")]

    price = "Price = NewType('Price', Annotated[int, Was('euros')])\n"
    for use in (
        account("x: Price = 0"),
        account("", "    @command\n    def put(self, x: Price) -> None: ..."),
    ):
        with pytest.raises(DefinitionError, match="outside any NewType"):
            release(imports + price + use)


def test_a_typed_dict_inherits_a_rename_from_a_base_that_is_in_use(release):
    source = """
from typing import TypedDict
class Address(TypedDict):
    {}
@event
class Moved:
    to: Address
class Home(Address): ...
""" + account("home: Home | None = None")
    new = release(source.format(FIELDS["line"]))
    fold = started(release(source.format(FIELDS["street"])), a="self.home = {'street': 'x'}")
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").home == {"line": "x"}


def test_a_return_value_has_no_name_to_change(release):
    with pytest.raises(DefinitionError, match="cannot rename a return value"):
        release(account("", "    @query\n    def get(self) -> Annotated[int, Was('a')]: ..."))


def test_a_json_reply_has_all_names_and_a_tree_does_not_double_at_each_level(release):
    node = "@dataclass\nclass Node:\n    parts: Annotated[list['Node'], Was('kids')]\n"
    new = release(
        node + account("", "    @query(web=True, allow='anyone')\n    def get(self) -> Node: ...")
    )
    (route,) = new.app.queries.values()
    (box,) = route.replies
    id, body = new.app.encode(box(new.Node([new.Node([])])))
    text = Exposure(new.app).json_of(id, 0, body)
    assert text == b'{"parts":[{"parts":[]}],"kids":[{"kids":[]}]}'
    assert decode_json(text, new.Node) == new.Node([new.Node([])])
