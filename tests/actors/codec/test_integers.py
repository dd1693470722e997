"""Integers have arbitrary precision in commands, replies, events, timers and state, as in
Python."""

from typing import Any

import attrs
import pytest

from leftfold import Actor, command
from leftfold.actors import (
    App,
    Command,
    Context,
    Fields,
    actor,
    handler,
    message,
    on_timer,
    query,
    upcast,
)
from leftfold.actors.codec.integers import decode_untyped, decoder, encode, encode_64_bits
from leftfold.actors.limits import SECOND_NS
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import FIRST, UNKNOWN_FIELDS_REFUSED
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.testing import CommandFailed, Folded
from leftfold.testing import Scenario

ETHER = 10**18


@message(id=1)
class Balance:
    wei: int


@message(id=2, version=1)
class Deposit(Command[Balance]):
    wei: int

    @upcast(from_version=0)
    @staticmethod
    def from_ether(fields: Fields) -> Fields:
        return {"wei": fields["ether"] * ETHER}


@message(id=3)
class Pay(Command[None]):
    to: str
    amounts: dict[int, list[int]]


@message(id=4)
class Read(Command[Balance]):
    pass


@message(id=5)
class Due:
    wei: int


@message(id=6)
class Paid:
    wei: int


@actor(id=1, key=str, emits=(Paid,))
class Wallet:
    wei: int = 0
    history: dict[int, list[int]] = {}  # noqa: RUF012

    @handler
    def deposit(self, command: Deposit, context: Context) -> Balance:
        self.wei += command.wei
        return Balance(self.wei)

    @handler
    def pay(self, command: Pay, context: Context) -> None:
        self.history |= command.amounts
        for amounts in command.amounts.values():
            context.send(command.to, Deposit(sum(amounts)))
            context.emit(Paid(sum(amounts)))
            context.set_timer(Due(sum(amounts)), after_ns=SECOND_NS)

    @on_timer
    def due(self, timer: Due, context: Context) -> None:
        self.wei -= timer.wei

    @query
    def read(self, query: Read) -> Balance:
        return Balance(self.wei)


app = App(actors=[Wallet], name="wallets")
LARGE = 3 * 10**40


@pytest.mark.parametrize(
    "value", [2**64, -(2**63) - 1, 2**71 - 1, -(2**71), 10**3_000, 2**64 - 1, -(2**63), 0]
)
def test_an_integer_survives_serialization(value: int) -> None:
    for cls, original in (
        (int, value),
        (dict[int, int | None], {value: value, 1: None}),
        (tuple[str, int], ("a", value)),
    ):
        read: Any = decoder(cls)  # type: ignore[arg-type]
        assert read(encode(original)) == original
    assert decode_untyped(encode([value])) == [value]


def test_large_integers_pass_through_commands_events_timers_and_snapshots() -> None:
    fold = Folded(app)
    assert fold.ask("alice", Deposit(LARGE)) == Balance(LARGE)
    fold.ask("alice", Pay("bob", {LARGE: [LARGE, 1], 2: []}))
    assert fold.ask("bob", Read()) == Balance(LARGE + 1)
    assert [event.message for event in fold.events] == [Paid(LARGE + 1), Paid(0)]
    fold.advance(seconds=2)
    assert fold.ask("alice", Read()) == Balance(-1)
    assert fold.actor(Wallet, "alice").history == {LARGE: [LARGE, 1], 2: []}
    fold.check_replay()
    assert fold.machine.describe(Wallet, "bob")["state"]["wei"] == LARGE + 1


def test_an_older_version_with_large_integers_is_upcast() -> None:
    body = encode({"ether": 10**30})
    assert app.decode(2, body, 0) == Deposit(10**48)


@pytest.mark.parametrize("rules", [FIRST, UNKNOWN_FIELDS_REFUSED])
def test_older_cluster_versions_fail_only_the_command_with_a_large_integer(rules: int) -> None:
    """The replies match those of an older release, byte for byte."""
    fold = Folded(app, strict=False)
    opening = fold.log[1]
    fold.log.clear()
    fold.machine = Machine(app, None, 1)
    fold.apply(EntryKind.TERM_START, BuildRecord("a", rules).encode())
    fold.apply(opening.kind, opening.body)
    with pytest.raises(
        CommandFailed, match=r"ValidationError: Expected `int`, got `ext` - at `\$\.wei`"
    ):
        fold.ask("alice", Deposit(LARGE))
    assert fold.ask("alice", Deposit(2**64 - 1)) == Balance(2**64 - 1)
    with pytest.raises(CommandFailed, match="OverflowError: can't serialize ints"):
        fold.ask("alice", Deposit(1))


def test_values_within_64_bits_keep_their_encoding() -> None:
    for value in (Deposit(2**64 - 1), [1, "a", b"b", None, 2.5], {1: {"a": (1, 2)}}):
        assert encode(value) == encode_64_bits(value)


@attrs.frozen
class Spot:
    row: int
    tags: tuple[bytes, ...] = ()


class Board(Actor[str]):
    stakes: dict[tuple[Spot, int], set[int]] = attrs.Factory(dict)
    owners: dict[Spot, int] = attrs.Factory(dict)

    @command
    def stake(self, owners: dict[Spot, int]) -> dict[Spot, int]:
        self.owners |= owners
        self.stakes[Spot(1), 2] = {1 << 70, 3}
        return self.owners


def test_a_class_as_a_key_may_stand_beside_a_large_integer():
    owners = {Spot(row, (b"a",)): row << 70 for row in range(20)} | {Spot(1 << 80): 1}
    fold = Scenario(App(actors=[Board]))
    assert fold.at(Board, "b").stake(owners) == owners
    fold.restart()
    assert fold.at(Board, "b").stake({}) == owners
    assert fold.actor(Board, "b").stakes == {(Spot(1), 2): {1 << 70, 3}}


def test_older_logs_keep_refusing_a_class_as_a_key_beside_a_large_integer():
    board = Folded(App(actors=[Board]), rules=6, strict=False).at(Board, "b")
    with pytest.raises(TypeError):
        board.stake({Spot(1): 1 << 70})
