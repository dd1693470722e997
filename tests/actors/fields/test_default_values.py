"""A mutable default, such as `{}`, is not shared between instances. Logs of older cluster versions
still replay with shared defaults."""

from collections import deque
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from random import Random

import attrs
import pytest

from leftfold.actors import App, Command, Context, actor, handler, message, state
from leftfold.actors.fields.default_values import DefaultValue, can_change
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.entry_rules import RUNNING_ENTRY
from leftfold.actors.protocol.rules import DEFAULTS_COPIED, NEWEST, UNKNOWN_FIELDS_REFUSED, Rules
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.testing import Folded


@message(id=1)
class Counts:
    own: int
    of_part: int
    of_message: int


@message(id=2)
class Put(Command[Counts]):
    name: str
    more: list[str] = []  # noqa: RUF012


@state
class Shelf:
    names: list[str] = []  # noqa: RUF012


@actor(id=1, key=str)
class Bag:
    things: dict[str, list[int]] = {"first": []}  # noqa: RUF012
    shelf: Shelf = Shelf()
    pair: tuple[list[int], int] = ([], 1)
    more: list[str] = attrs.field(factory=list)

    @handler
    def put(self, command: Put, context: Context) -> Counts:
        self.things["first"].append(1)
        self.things[command.name] = []
        self.shelf.names.append(command.name)
        self.pair[0].append(1)
        self.more = command.more
        self.more.append(command.name)
        part = Shelf()
        part.names.append(command.name)
        assert len(self.things["first"]) == len(self.pair[0])
        return Counts(len(self.things["first"]), len(part.names), len(self.more))


app = App(actors=[Bag])


@message(id=2)
class LaterPut(Command[Counts]):
    name: str


@actor(id=1, key=str)
class LaterBag:
    more: list[str] = attrs.field(factory=list)
    new: list[str] = []  # noqa: RUF012

    @handler
    def put(self, command: LaterPut, context: Context) -> Counts:
        self.new.append(command.name)
        return Counts(len(self.new), 0, 0)


LaterBag.__name__ = LaterBag.__qualname__ = "Bag"
later = App(actors=[LaterBag])


@pytest.fixture(autouse=True)
def newest_rules() -> Iterator[None]:
    yield
    RUNNING_ENTRY.rules = Rules(NEWEST)


def record(name: str, rules: int) -> bytes:
    return BuildRecord(name, rules, b"sources").encode()


def load(build: BuildRecord) -> App:
    return later if build.name == "later" else app


def folded(rules: int) -> Folded:
    fold = Folded(app, strict=False)
    fold.machine = Machine(app, None, 1, load=load)
    opening = fold.log[1]
    fold.log.clear()
    fold.apply(EntryKind.TERM_START, record("bag", rules))
    fold.apply(opening.kind, opening.body)
    return fold


def test_each_actor_state_object_and_message_gets_its_own_defaults() -> None:
    fold = Folded(app)
    for key in ("alice", "bob", "carol"):
        assert fold.ask(key, Put(key)) == Counts(1, 1, 1)
    assert fold.ask("alice", Put("b")) == Counts(2, 1, 1)
    fold.check_replay()
    assert Bag() == Bag() and Bag().things is not Bag().things


def test_logs_of_older_cluster_versions_replay_with_shared_defaults() -> None:
    fold = folded(UNKNOWN_FIELDS_REFUSED)
    assert fold.ask("alice", Put("a", [])) == Counts(1, 1, 1)
    assert fold.ask("bob", Put("b", [])) == Counts(2, 2, 1)
    fold.apply(EntryKind.UPGRADE, record("bag", DEFAULTS_COPIED))
    assert fold.ask("carol", Put("c", [])) == Counts(1, 1, 1), "bob's changes must not be visible"


def test_a_field_added_by_a_new_build_is_not_shared_either() -> None:
    fold = folded(UNKNOWN_FIELDS_REFUSED)
    for key in ("alice", "bob"):
        fold.ask(key, Put(key, []))
    fold.apply(EntryKind.UPGRADE, record("later", DEFAULTS_COPIED))
    fold.app = later
    restored = Machine.restore(app, None, 1, list(fold.machine.snapshot()), load=load)
    for machine in (fold.machine, restored):
        alice, bob = (machine.instance(LaterBag, key) for key in ("alice", "bob"))
        assert alice.new == [] and alice.new is not bob.new
    assert fold.ask("alice", LaterPut("a")) == fold.ask("bob", LaterPut("b")) == Counts(1, 0, 0)


def test_an_int_default_for_a_float_becomes_a_float_as_in_a_snapshot() -> None:
    @state
    class Rate:
        percent: float = 0

    assert type(Rate().percent) is float
    RUNNING_ENTRY.rules = Rules(UNKNOWN_FIELDS_REFUSED)
    assert type(Rate().percent) is int


@dataclass
class Box:
    content: object


@dataclass(slots=True)
class Slotted:
    content: object


@attrs.frozen
class Sealed:
    content: object


@dataclass
class Marking:
    content: object

    def __deepcopy__(self, memo):
        return Marking([deepcopy(self.content, memo)])


def any_value(rng, made, depth=0):
    """Some of its parts occur twice."""
    if depth == 3 or rng.random() < 0.2:
        return rng.choice([1, "a", None, Decimal(1), date.max, (1, 2), *made[-2:]])
    parts = [any_value(rng, made, depth + 1) for _ in range(rng.randrange(3))]
    usual = [parts, dict(enumerate(parts)), Box(parts), Sealed(parts)]
    made.append(rng.choice([*usual * 4, Slotted(parts), Marking(parts), (parts,), deque(parts)]))
    return made[-1]


def parts_of(value):
    """The value, and all that is mutable inside it."""
    inside = [value.content] if hasattr(value, "content") else value
    inside = [*inside.values()] if isinstance(inside, dict) else inside
    return [value, *(part for each in inside if can_change(each) for part in parts_of(each))]


def test_a_default_is_copied_as_by_deepcopy():
    def sharing(value):
        identities = [*map(id, parts_of(value))]
        return [*map(identities.index, identities)]

    rng = Random(1)
    for value in filter(can_change, (any_value(rng, []) for _ in range(1_000))):
        default = DefaultValue(value)
        copy, expected = default(), deepcopy(default.original)

        assert (repr(copy), sharing(copy)) == (repr(expected), sharing(expected))
        assert {*map(id, parts_of(copy))}.isdisjoint(map(id, parts_of(default.original)))
