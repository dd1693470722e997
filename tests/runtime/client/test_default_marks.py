"""A mark changes no decoded message, and is on exactly the arguments that hold their defaults."""

import random
from dataclasses import dataclass, field
from decimal import Decimal
from enum import Enum
from itertools import count
from typing import Annotated, Any

import attrs
import msgspec
import pytest

from leftfold import Command, Was, message
from leftfold.actors._native import mark_defaults, marked_names
from leftfold.actors.codec.integers import decoder, encode
from leftfold.actors.codec.message_codec import codec_for
from leftfold.actors.protocol.entry_rules import RUNNING_ENTRY
from leftfold.actors.protocol.rules import UNKNOWN_DEFAULTS_IGNORED, Rules
from leftfold.runtime.client.default_marks import default_entries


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
    return mark_defaults(encode(command), default_entries(type(command)))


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
    body = mark_defaults(encode({"player": "Pat", "place": 5}), (b"\xa5place\x05",))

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

    assert default_entries(Odd) == (b"\xa4size\x01",)


def test_a_body_that_ends_early_is_refused() -> None:
    command = Rich(Singles(), tags=["a", "b"], scores={"a": 0.5})
    body = marked(command)
    for length in range(len(body)):
        with pytest.raises(ValueError, match="not a msgpack map"):
            marked_names(body[:length])
        with pytest.raises(ValueError, match="not a msgpack map"):
            mark_defaults(body[:length], default_entries(Rich))
    for length in range(len(body := marked(Plain("Pat")))):
        assert codec_for(Plain).decode(body[:length]) is None
