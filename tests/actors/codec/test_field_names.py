"""C promises that a body has no unknown field exactly if it has none, wherever its records are."""

from collections import deque
from copy import deepcopy
from dataclasses import dataclass
from itertools import permutations

import msgspec
import pytest
from pydantic import BaseModel

from leftfold import message
from leftfold.actors import _native
from leftfold.actors.codec.field_names import outline_of
from leftfold.actors.codec.integers import decode_any, encode


@dataclass
class Cash:
    cents: int


@dataclass
class Card:
    number: str
    backup: Card | None = None


class Form(BaseModel):
    age: int = 0


@message
class Wallet:
    name: str
    limits: dict[str, int | str]
    main: Cash | Card | None
    spare: list[Cash | Card]
    by_name: dict[str, deque[Card]]
    form: Form


@message
class Pair:
    both: tuple[Cash, Card]


CARD = Card("1", Card("2"))
WALLET = Wallet("a", {"x": 1}, CARD, [Cash(1), CARD], {"b": deque([CARD])}, Form(age=3))


def is_known(cls, body):
    return _native.has_only_known_names(body, outline_of(cls))


def test_a_body_of_the_same_classes_is_known_and_a_cut_one_is_not():
    body = encode(WALLET)
    assert is_known(Wallet, body)
    assert not any(is_known(Wallet, body[:end]) for end in range(len(body)))


@pytest.mark.parametrize(
    "path",
    [(), ("main",), ("main", "backup"), ("spare", 0), ("spare", 1), ("by_name", "b", 0), ("form",)],
)
@pytest.mark.parametrize("name", ["added", "limits"])
def test_another_field_is_found_even_if_another_class_has_it(path, name):
    record = plain = deepcopy(decode_any(encode(WALLET)))
    plain["form"] = {"age": 3}
    for step in path:
        record = record[step]
    record["age" if name in record else name] = 1
    assert not is_known(Wallet, msgspec.msgpack.encode(plain))


def test_each_record_in_a_tuple_has_the_names_of_its_position():
    assert is_known(Pair, encode(Pair((Cash(1), CARD))))
    assert not is_known(Pair, encode(Pair((CARD, Cash(1)))))
    assert not is_known(Pair, encode(Pair((Cash(1), CARD, CARD))))


@pytest.mark.parametrize("names", [*permutations(["name", "limits", "spare", "added"], 3)])
def test_the_order_of_the_names_does_not_matter(names):
    assert is_known(Wallet, encode(dict.fromkeys(names))) == ("added" not in names)
