"""Datetimes, sets, dataclasses, unions of classes and UUID keys, in the state and in messages."""

import json
import operator
import subprocess
from collections.abc import Callable, Mapping
from copy import deepcopy
from datetime import UTC, date, datetime, timedelta, timezone
from pathlib import Path
from typing import Any
from uuid import UUID

import attrs
import freezegun
import msgspec
import pytest
from everyday_types import (
    ACTIONS,
    Act,
    Card,
    Cash,
    Last,
    Order,
    Pay,
    Receipt,
    Split,
    Suit,
    Voucher,
    app,
)

from leftfold import (
    Actor,
    ActorFailed,
    App,
    Command,
    Context,
    Folded,
    actor,
    command,
    event,
    handler,
    message,
    timer,
)
from leftfold.actors.codec import integers
from leftfold.actors.codec.json_input import decode_json
from leftfold.actors.codec.json_values import encode_json, to_plain
from leftfold.actors.protocol.entry_rules import RUNNING_ENTRY
from leftfold.actors.schema.field_compatibility import FieldComparison
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.json_requests import message_of_body, message_of_parameters
from leftfold.runtime.web.http.openapi import openapi
from leftfold.runtime.web.messages import web_schema
from leftfold.runtime.web.messages.exposure import Exposure
from leftfold.runtime.web.script import FOLDER
from leftfold.testing import simulate
from leftfold.tools.commands.types import Declarations

KEY = UUID(int=7)
NOON = datetime(2026, 3, 1, 12, 0, 0, 250, tzinfo=timezone(timedelta(hours=1)))
SPLIT = Split([Cash(2**70), Split([Voucher({"b", "a"}, NOON)])])


def run_action(action: Callable[[Order, Context], object], fold: Folded | None = None) -> Folded:
    fold = fold or Folded(app)
    ACTIONS[:] = [action]
    fold.ask(KEY, Act())
    return fold


@pytest.mark.parametrize("payment", [Cash(), Voucher({"x"}), SPLIT, Split(), 5, None])
def test_values_survive_messages_events_and_snapshots(payment: Any) -> None:
    fold = Folded(app)
    receipt = fold.ask(KEY, Pay(payment, NOON, {"b", "a"}))
    assert receipt == Receipt(payment, NOON, frozenset("ab")) == fold.query(KEY, Last())
    assert (fold.events[0].key, fold.events[0].message) == (KEY, receipt)
    assert decode_json(encode_json(receipt), Receipt) == receipt
    fold.check_replay()


@event
class Noted:
    at: datetime


class Diary(Actor[str]):
    last: datetime | None = None
    listed: list[datetime] = []  # noqa: RUF012
    keyed: dict[datetime, datetime] = {}  # noqa: RUF012
    distinct: set[datetime] = set()  # noqa: RUF012
    pair: tuple[datetime, int] | None = None

    @command
    def note(self) -> None:
        self.last = now = self.context.now.replace(fold=1)
        self.context.emit(Noted(now))  # The codec remembers the last datetime that it wrote.
        self.listed.append(now)
        self.keyed[now] = now
        self.distinct.add(now)
        self.pair = now, 0

    @command
    def folds(self) -> set[int]:
        inside = *self.listed, *self.keyed, *self.keyed.values(), *self.distinct, self.pair[0]
        return {each.fold for each in (self.last, *inside)}


@pytest.mark.parametrize(("rules", "expected"), [(7, 1), (8, 0)])
def test_a_stored_datetime_has_the_fold_that_a_snapshot_restores(rules: int, expected: int) -> None:
    diary = Folded(App(actors=[Diary]), rules=rules, strict=False).at(Diary, "a")
    diary.note()
    assert diary.folds() == {expected}


@pytest.mark.parametrize(
    "order_of",
    [
        list,
        set,
        frozenset,
        dict.fromkeys,
        lambda numbers: numbers | {8},
        lambda numbers: list(numbers | {8}),
        lambda numbers: sorted(numbers | {8}, key=lambda _: "a tie", reverse=True),
        lambda numbers: (items := [], items.extend(numbers | {8}))[0],
        lambda numbers: operator.iadd([], frozenset(numbers)),
        lambda numbers: dict.fromkeys({8} | numbers),
        lambda numbers: [each.pop() for each in [set(numbers)] * 4],
    ],
)
def test_sets_iterate_in_sorted_order(order_of: Callable[[Any], Any]) -> None:
    fold = run_action(lambda order, _: order.numbers.update([64, 8, 1024, -3]))
    run_action(
        lambda order, _: order.seen.extend(number for number in order_of(order.numbers)), fold
    )
    assert fold.actor(Order, KEY).seen == [-3, 8, 64, 1024]


def test_a_list_in_the_state_takes_a_set_in_sorted_order() -> None:
    fold = run_action(lambda order, _: order.seen.extend({64, 8, 1024, -3}))
    assert fold.actor(Order, KEY).seen == [-3, 8, 64, 1024]


@pytest.mark.parametrize("number", [1, 2**70])
def test_sets_are_encoded_in_sorted_order(number: int) -> None:
    """A large integer sends the whole value down another path of the encoder."""
    tags = frozenset("abcdefghij")
    receipt = Receipt(number, datetime(2026, 1, 1, tzinfo=UTC), tags)
    assert integers.decode_untyped(integers.encode(receipt))["tags"] == sorted(tags)
    assert to_plain(receipt)["tags"] == json.loads(encode_json(receipt))["tags"] == sorted(tags)


def test_a_set_elsewhere_in_the_process_does_not_change_other_bytes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A build that adds a set must replay the replies and events of the one before it."""

    @message(id=1)
    class Minted:
        total: int
        by_card: dict[str, list[Card]]

    minted = Minted(2**70, {"a": [Card(1, Suit.SPADES)]})
    with_sets = integers.encode(minted), json.dumps(to_plain(minted))
    monkeypatch.setattr(RUNNING_ENTRY, "sorts_sets", False)
    assert (integers.encode(minted), json.dumps(to_plain(minted))) == with_sets


def test_other_apps_and_other_code_keep_pythons_set_order() -> None:
    @message(id=1)
    class Look(Command[None]):
        pass

    @actor(id=1, key=str)
    class Plain:
        seen: list[int] = []  # noqa: RUF012

        @handler
        def look(self, command: Look, context: Context) -> None:
            self.seen = list(set(range(8, 6, -1)))

    fold = Folded(App(actors=[Plain]))
    fold.ask("a", Look())
    assert fold.actor(Plain, "a").seen == list({8, 7}) == [8, 7]


def test_large_fields_keep_their_tags() -> None:
    def fill(order: Order, _: Context) -> None:
        order.history = [each for _ in range(2_100) for each in (Cash(1), Voucher())]
        order.by_number.update(enumerate(map(deepcopy, order.history)))

    fold = run_action(fill, Folded(app, strict=False))
    fold.check_replay(every=3)


def test_post_init_guards_later_writes() -> None:
    fold = run_action(lambda order, _: order.history.append(Cash(1)))
    with pytest.raises(ActorFailed, match="cents are not negative"):
        run_action(lambda order, _: setattr(order.history[0], "cents", -1), fold)
    assert fold.actor(Order, KEY).history == [Cash(1)]


def test_a_class_outside_of_the_union_is_refused() -> None:
    with pytest.raises(ActorFailed, match=r"history\[0\]: .*Cash or Voucher"):
        run_action(lambda order, _: order.history.append(Split()))


def test_an_attribute_that_is_not_a_field_is_reported() -> None:
    fold = run_action(lambda order, _: order.history.append(Cash(1)))
    with pytest.raises(ActorFailed, match="note is not a field"):
        run_action(lambda order, _: setattr(order.history[0], "note", 1), fold)


def test_inspection_shows_tags_and_sorted_members() -> None:
    def deal(order: Order, _: Context) -> None:
        order.hand = frozenset({Card(9, Suit.SPADES), Card(9, Suit.HEARTS), Card(2, Suit.SPADES)})
        order.payment = Voucher({"b", "a"}, NOON.astimezone(UTC))

    fold = run_action(deal)
    description = fold.machine.describe(Order, KEY)
    assert description["key"] == str(KEY)
    assert [f"{card['rank']}{card['suit']}" for card in description["state"]["hand"]] == [
        "2s",
        "9h",
        "9s",
    ]
    ends = "2026-03-01T11:00:00.000250Z"
    assert description["state"]["payment"] == {
        "$type": "Voucher",
        "codes": ["a", "b"],
        "ends": ends,
    }
    fold.check_replay()


@pytest.mark.long
def test_dates_of_a_frozen_clock_are_accepted() -> None:
    with freezegun.freeze_time("2026-03-01"):
        import datetime as patched

        now = patched.datetime.now(UTC)
        fold = run_action(lambda order, _: setattr(order, "paid", now))
        assert fold.ask(KEY, Pay(None, now)).at == now
        fold.check_replay()
    assert fold.actor(Order, KEY).paid.date() == date(2026, 3, 1)


def union(*names: str) -> Any:
    return {"union": [{"class": name} for name in names]}


@pytest.mark.parametrize(
    ("old", "new", "breaks"),
    [
        (union("Cash", "Voucher"), union("Cash", "Split", "Voucher"), False),
        (union("Cash", "Split", "Voucher"), union("Cash", "Voucher"), True),
        (union("Cash", "Voucher"), {"class": "Cash"}, True),
        ({"class": "Cash"}, union("Cash", "Voucher"), True),
        ({"set": "int"}, {"frozenset": "int"}, False),
        ({"set": "int"}, {"list": "int"}, False),
        ({"list": "int"}, {"set": "int"}, True),
        ({"set": "int"}, {"set": "str"}, True),
        ("datetime", {"union": ["None", "datetime"]}, False),
        ("int", "datetime", True),
    ],
)
def test_which_changes_can_read_old_values(old: Any, new: Any, breaks: bool) -> None:
    problems = FieldComparison(app.schema(), app.schema()).types(old, new, "field")
    assert any(fault.breaks for fault in problems) == breaks


def test_a_returned_member_has_its_tag_in_json() -> None:
    assert encode_json(Cash(1)) == b'{"$type":"Cash","cents":1}'


def test_json_without_a_tag_names_the_classes() -> None:
    with pytest.raises(msgspec.ValidationError, match=r"`\$type` is Cash or Voucher or Split"):
        decode_json(b'{"payment": {"cents": 1}, "at": "2026-03-01T00:00:00Z"}', Pay)


def test_http_requests_accept_these_types() -> None:
    payment, at = '{"$type": "Voucher", "codes": ["a"]}', NOON.isoformat()
    body = f'{{"payment": {payment}, "at": "{at}", "tags": ["x"]}}'.encode()
    expected = Pay(Voucher({"a"}), NOON, {"x"})
    assert message_of_body(Pay, body)[0] == expected
    assert message_of_parameters(Pay, [("payment", payment), ("at", at), ("tags", "x")]) == expected


def test_openapi_and_typescript_describe_the_tags() -> None:
    payment = openapi(Exposure(app), WebConfig(app="everyday_types:app"))["components"]["schemas"][
        "Pay"
    ]["properties"]["payment"]
    assert payment["anyOf"][0] == {
        "$ref": "#/components/schemas/Cash",
        "allOf": [{"$ref": "#/components/schemas/Cash-InRequest"}],
        "properties": {"$type": {"const": "Cash"}},
        "required": ["$type"],
    }
    text = Declarations(web_schema.web_schema(app), False).text()
    assert '(Cash & { $type: "Cash" })' in text and "tags: Set<string>;" in text


ECHO = """
const { Reader, Writer, writeFields, encodeKey, decodeKey, hex, unhex } = await import(process.argv[1]);
const schema = JSON.parse(process.argv[2]);
const got = new Reader(unhex(process.argv[3]), schema, false).message(1), out = new Writer();
writeFields(out, schema.messages[2].fields, { ...got }, "Pay", schema);
const key = encodeKey("UUID", process.argv[4], "Order");
console.log(JSON.stringify([hex(out.done()), got.at, got.payment.$type, hex(key), decodeKey("UUID", key)]));
"""


@pytest.mark.later_cases_long
@pytest.mark.parametrize("at", [NOON, NOON.replace(microsecond=0), NOON.replace(year=1900)])
def test_the_browser_client_reads_and_writes_these_types(at: datetime, tmp_path: Path) -> None:
    script = tmp_path / "values.mjs"
    script.write_bytes((FOLDER / "leftfold-values.js").read_bytes())
    at = at.astimezone(UTC)  # `encode` marks a local time as in a request, which no page gets.
    receipt = Receipt(Split([Cash(1), Voucher({"a"}, NOON)]), at, frozenset("ab"))
    arguments = script, json.dumps(web_schema.web_schema(app)), app.encode(receipt)[1].hex(), KEY
    node = ["node", "--input-type=module", "-e", ECHO, *map(str, arguments)]
    body, *seen = json.loads(subprocess.check_output(node))
    assert app.decode(2, bytes.fromhex(body)) == Pay(*attrs.astuple(receipt, recurse=False))
    text = at.isoformat().replace("+00:00", "Z")
    assert seen == [text, "Split", KEY.hex, str(KEY)]


class Player(Actor[UUID]):
    hand: set[Card] = set()  # noqa: RUF012
    paid: Cash | Voucher | None = None
    rolls: list[int] = []  # noqa: RUF012

    @command
    def pay(self, payment: Cash | Voucher, cards: set[Card]) -> Cash | Voucher:
        self.paid, self.hand = payment, cards
        self.context.schedule(Player.roll(), every=timedelta(hours=1))
        return payment

    @timer
    def roll(self) -> None:
        self.rolls.append(self.context.secure_rng.randrange(6))


def test_plain_actors_support_these_types() -> None:
    fold = Folded(App(actors=[Player]))
    player = fold.at(Player, KEY)
    assert player.pay(Voucher({"a"}), {Card(2, Suit.HEARTS)}) == Voucher({"a"})
    fold.advance(seconds=7_200)
    assert len(fold.actor(Player, KEY).rolls) == 2
    fold.check_replay()


@pytest.mark.campaign
def test_simulation_generates_these_types() -> None:
    seen: set[type] = set()

    def note_types(players: Mapping[UUID, Player]) -> None:
        for key, player in players.items():
            seen.update(map(type, (key, player.paid, *player.hand)))

    app = App(actors=[Player])
    simulate(app, histories=10, steps_max=10, invariants=[note_types], determinism=False)

    assert seen >= {UUID, Cash, Voucher, Card}
