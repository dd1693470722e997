"""Inspection returns a live actor as JSON, given its type name and key."""

import json
import math
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

import attrs
import pytest
from sample_bank import Deposit, Hold, Misbehave
from sample_bank import app as bank_app

from leftfold.actors import App, Command, Context, actor, handler, message
from leftfold.actors.codec.json_values import STATE, to_plain
from leftfold.actors.ledger import Ledger
from leftfold.actors.ledger import app as ledger_app
from leftfold.actors.limits import Limits
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.slot_layout import COMMAND, REPLY, SlotType, Status, padded
from leftfold.actors.snapshot import large_fields
from leftfold.actors.table import Table
from leftfold.actors.testing import CommandFailed, Folded


class Color(Enum):
    RED = "red"


@attrs.define
class Line:
    cents: int
    note: bytes = b""


@message(id=1)
class Touch(Command[None]):
    number: int


@actor(id=5, key=bytes)
class Safe:
    last: int = 0

    @handler
    def touch(self, command: Touch, context: Context) -> None:
        self.last = command.number


def inspect(machine: Machine, name: str, key: bytes) -> tuple[Status, Any]:
    """The status, with the parsed JSON or the error message."""
    body = name.encode()
    length = COMMAND.size + len(key) + len(body)
    head = COMMAND.pack(length, SlotType.QUERY, 0, b"s" * 16, 9, 0, len(key), 0)
    answer = machine.query(padded(head + key + body), 77)
    length, type_, tag, session, request, index, ordinal, status, _ = REPLY.unpack_from(answer)
    assert (type_, tag, session, request) == (SlotType.ANSWER, 0, b"s" * 16, 9)
    assert (index, ordinal) == (77, 0) and len(answer) % 8 == 0
    text = answer[REPLY.size : length].decode()
    return Status(status), json.loads(text) if status == Status.OK else text


def test_an_actor_is_shown_with_its_fields_in_order() -> None:
    bank = Folded(bank_app)
    bank.ask("alice", Deposit(500))
    timer = bank.ask("alice", Hold(100, seconds=9)).timer
    status, description = inspect(bank.machine, "Account", b"alice")

    assert status == Status.OK
    assert description == {
        "actor": "Account",
        "key": "alice",
        "quarantine": None,
        "state": {
            "cents": 400,
            "held": {str(timer): 100},
            "lines": [{"cents": 500, "time_ns": bank.time_ns}],
        },
    }
    assert list(description["state"]) == ["cents", "held", "lines"]
    assert inspect(bank.machine, "1", b"alice") == (status, description)


def test_inspection_changes_nothing() -> None:
    bank = Folded(bank_app)
    bank.ask("alice", Deposit(500))
    before = bank.machine.state_digest()
    inspect(bank.machine, "Account", b"alice")
    inspect(bank.machine, "Account", b"bob")

    assert bank.machine.state_digest() == before


def test_a_quarantined_actor_shows_its_reason_and_its_unencodable_values() -> None:
    bank = Folded(bank_app, strict=False, rules=5)
    bank.machine.check_calls(False)  # So that the wrong value gets in.
    bank.ask("bad", Misbehave("big state"))
    with pytest.raises(CommandFailed):
        bank.ask("bad", Misbehave("raise"))
    status, description = inspect(bank.machine, "Account", b"bad")

    assert status == Status.OK and description["state"]["held"] == {"0": "<complex>"}
    assert description["quarantine"].startswith("A106 Account.misbehave at index")


def test_a_missing_actor_or_type_is_explained() -> None:
    bank = Folded(bank_app)
    bank.ask("alice", Deposit(500))

    assert inspect(bank.machine, "Account", b"bob") == (
        Status.NO_SUCH_ACTOR,
        "no command has reached Account 'bob'",
    )
    assert inspect(bank.machine, "Konto", b"alice") == (
        Status.NO_SUCH_ACTOR,
        "there is no actor type 'Konto'; the App has Account (1)",
    )
    status, reason = inspect(bank.machine, "Account", b"\xff")
    assert status == Status.NO_SUCH_ACTOR and reason.startswith("no Account can have this key")
    assert inspect(bank.machine, "\ufffd", b"")[0] == Status.NO_SUCH_ACTOR


def test_bytes_keys_are_shown_in_hexadecimal() -> None:
    folded = Folded(App(actors=[Safe]))
    folded.ask(b"\x00\xff", Touch(3))

    assert inspect(folded.machine, "Safe", b"\x00\xff")[1]["key"] == "00ff"


def test_an_actor_too_large_for_a_reply_is_refused_up_front() -> None:
    folded = Folded(ledger_app, strict=False)
    machine = folded.machine
    count = large_fields.SPLIT_ITEMS + 1
    machine.state.actors[2][b"all"] = Ledger(Table({f"a{n}": n for n in range(count)}))
    status, reason = inspect(machine, "Ledger", b"all")

    assert status == Status.REPLY_TOO_LARGE
    assert reason.startswith(f"Ledger 'all' holds {count} items in accounts: it is too large")
    small = Machine(ledger_app, Limits(reply_bytes_max=600), 1)
    small.state.actors[2][b"all"] = Ledger({f"a{n}": n for n in range(100)})
    status, reason = inspect(small, "Ledger", b"all")
    assert status == Status.REPLY_TOO_LARGE and "bytes as JSON" in reason


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (b"\x01\xfe", "01fe"),
        (math.nan, "nan"),
        (-math.inf, "-inf"),
        (1 << 90, 1 << 90),
        (Color.RED, "red"),
        (Decimal("1.50"), "1.50"),
        (UUID(int=1), "00000000-0000-0000-0000-000000000001"),
        ((1, [None, True]), [1, [None, True]]),
        (Line(1, b"\x02"), {"cents": 1, "note": "02"}),
        ({"a": 1, 2: 3, b"\xab": 4, Color.RED: 5}, {"a": 1, "2": 3, "ab": 4, "red": 5}),
        ({(1, "a"): 2, (0, "b"): 1}, [[[1, "a"], 2], [[0, "b"], 1]]),
        ({1: "int", "1": "text"}, [[1, "int"], ["1", "text"]]),
        ({"later": 1, "earlier": 2}, {"later": 1, "earlier": 2}),
        (object(), "<object>"),
    ],
)
def test_every_value_has_a_json_representation(value: Any, expected: Any) -> None:
    converted = to_plain(value, STATE)

    assert json.loads(json.dumps(converted)) == expected
    if isinstance(expected, dict):
        assert list(converted) == list(expected)


def test_a_cyclic_value_is_truncated() -> None:
    value: list[Any] = []
    value.append(value)

    assert "..." in json.dumps(to_plain(value, STATE))
