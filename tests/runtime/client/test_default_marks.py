"""A mark changes no decoded message, and is on exactly the arguments that the caller has omitted."""

import random
from dataclasses import dataclass, field
from decimal import Decimal
from enum import Enum
from itertools import count
from typing import Annotated, Any

import attrs
import msgspec
import pytest

from leftfold import Actor, Command, Was, command, message, query
from leftfold.actors._native import mark_defaults, marked_names
from leftfold.actors.codec.integers import decoder, encode
from leftfold.actors.codec.message_codec import codec_for
from leftfold.actors.protocol.entry_rules import RUNNING_ENTRY
from leftfold.actors.protocol.rules import UNKNOWN_DEFAULTS_IGNORED, Rules
from leftfold.runtime.client.codec import Codec
from leftfold.runtime.client.default_marks import default_entries, with_omissions_marked


class Surface(Enum):
    CLAY = "clay"
    GRASS = "grass"


@dataclass(frozen=True)
class Singles:
    sets: Annotated[int, Was("rounds")] = 3


@dataclass(frozen=True)
class Doubles:
    is_mixed: bool = False


@message(id=9101)
class Plain(Command[None]):
    player: str
    season: int = 0
    rank: Annotated[int | None, Was("place")] = None
    surface: Surface = Surface.CLAY
    fee: Decimal = Decimal("1.50")


@message(id=9102)
class Rich(Command[None]):
    format: Singles | Doubles
    fallback: Singles | Doubles = Singles()
    tags: list[str] = ["new"]  # noqa: RUF012
    scores: dict[str, float] = field(default_factory=dict)
    huge: int = 1 << 80
    weight: float = 1
    a_name_that_is_too_long_for_a_short_head: bytes = b""


OTHER_VALUES: dict[type, dict[str, Any]] = {
    Plain: {"season": 1 << 40, "rank": 0, "surface": Surface.GRASS, "fee": Decimal("1.5")},
    Rich: {
        "fallback": Doubles(),
        "tags": ["x" * 300] * 20,
        "scores": {"a": 0.5},
        "huge": -1 << 200,
        "weight": 2.5,
        "a_name_that_is_too_long_for_a_short_head": bytes(70_000),
    },
}


def marked(command: object) -> bytes:
    return with_omissions_marked(command, encode(command))


@pytest.mark.parametrize(("cls", "required"), [(Plain, "Pat"), (Rich, Doubles())])
def test_only_what_was_not_passed_is_marked(cls: type, required: object) -> None:
    rng, others = random.Random(1), OTHER_VALUES[cls]
    for _ in range(100):
        passed = {name: value for name, value in others.items() if rng.random() < 0.5}
        command = cls(required, **passed)

        body = marked(command)

        unpassed = others.keys() - passed
        assert marked_names(body) == unpassed - {"rank"}  # It was renamed.
        assert msgspec.msgpack.decode(body) == msgspec.msgpack.decode(encode(command))
        assert decoder(cls)(body) == command
        assert marked_names(encode(command)) == set()


class Store(Actor[str]):
    @command
    def purge(self, limit: int = 9, tags: list[str] = [], *, dry_run: bool = True) -> None: ...  # noqa: B006

    @query
    def count(self, since: int = 0) -> None: ...


@pytest.mark.parametrize(
    ("request_message", "omitted"),
    [
        (Store.purge(), {"limit", "tags", "dry_run"}),
        (Store.purge(dry_run=True), {"limit", "tags"}),
        (Store.purge(9, tags=[]), {"dry_run"}),
        (Store.count(), {"since"}),
        (Store.count(0), set()),
        (Plain("Pat", season=0), {"surface", "fee"}),
    ],
)
def test_an_argument_that_was_passed_has_no_mark_even_if_it_equals_the_default(
    request_message: Any, omitted: set[str]
) -> None:
    codec = Codec()
    by_python, by_c = (codec.request("a", request_message, False) for _ in range(2))

    assert marked_names(by_python.body) == marked_names(by_c.body) == omitted


def test_an_omitted_list_that_was_filled_afterwards_has_no_mark() -> None:
    purge: Any = Store.purge()
    purge.tags.append("old")

    assert marked_names(marked(purge)) == {"limit", "dry_run"}


def test_c_decodes_a_marked_command() -> None:
    command = Plain("Pat", rank=2)

    assert codec_for(Plain).decode(marked(command)) == command


@pytest.mark.parametrize(
    ("version", "rank"), [(UNKNOWN_DEFAULTS_IGNORED - 1, None), (UNKNOWN_DEFAULTS_IGNORED, 5)]
)
def test_an_older_senders_default_is_found_under_a_former_name(
    version: int, rank: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Under older rules, the result must be that of a 0.9 replica, which overlooks the argument."""
    monkeypatch.setattr(RUNNING_ENTRY, "rules", Rules(version))
    body = mark_defaults(encode({"player": "Pat", "place": 5}), (b"\xa5place\x05",), 1)

    assert codec_for(Plain).decode(body) is None, "C does not know the rules"
    assert decoder(Plain)(body) == Plain("Pat", rank=rank)


def test_a_factory_of_the_app_is_not_called() -> None:
    numbers = count()

    @attrs.define
    class Numbered:
        number: int = attrs.Factory(numbers.__next__)

    assert default_entries(Numbered) == () and next(numbers) == 0


def test_a_default_that_no_message_can_hold_is_left_out() -> None:
    @attrs.define
    class Odd:
        text: str = "\ud800"
        size: int = 1

    assert default_entries(Odd) == (b"", b"\xa4size\x01")


def test_a_body_that_ends_early_is_refused() -> None:
    command = Rich(Singles(), tags=["a", "b"], scores={"a": 0.5})
    body = marked(command)
    for length in range(len(body)):
        with pytest.raises(ValueError, match="not a msgpack map"):
            marked_names(body[:length])
        with pytest.raises(ValueError, match="not a msgpack map"):
            mark_defaults(body[:length], default_entries(Rich), 1)
    for length in range(len(body := marked(Plain("Pat")))):
        assert codec_for(Plain).decode(body[:length]) is None
