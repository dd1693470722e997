"""A message that is too deep, or has too long an integer, is refused with the limit."""

import sys
from dataclasses import dataclass

import msgspec
import pytest

from leftfold import Actor, App, BadRequest, Folded, command
from leftfold.actors.codec.parser_limits import INTEGER_DIGITS_MAX, with_digit_limit
from leftfold.runtime.client.codec import call


@dataclass
class Link:
    next: "Link | None"


class Chain(Actor[str]):
    @command
    def take(self, link: Link) -> None: ...


def linked(count):
    link = None
    for _ in range(count):
        link = Link(link)
    return link


def test_a_client_and_folded_name_the_limit_on_nesting():
    deep, limit = linked(100_000), f"Chain.take is nested too deeply.* {sys.getrecursionlimit():,} "
    chain = Folded(App(actors=[Chain])).at(Chain, "a")
    chain.take(linked(100))

    with pytest.raises(BadRequest, match=limit):
        call("a", Chain.take(deep))
    with pytest.raises(RecursionError, match=limit):
        chain.take(deep)


def test_the_limit_on_digits_is_that_of_the_parser():
    assert msgspec.json.decode("1" * INTEGER_DIGITS_MAX)
    with pytest.raises(msgspec.ValidationError) as refused:
        msgspec.json.decode("1" * (INTEGER_DIGITS_MAX + 1))

    assert "at most 4,300 digits" in with_digit_limit(str(refused.value))
    assert with_digit_limit("another error") == "another error"
