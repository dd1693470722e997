"""A message that is too deep, or has too long an integer, is refused with the limit."""

import sys
from dataclasses import dataclass

import msgspec
import pytest

from leftfold import Actor, ActorFailed, App, BadRequest, Folded, Rejected, command
from leftfold.actors.codec.parser_limits import (
    INTEGER_DIGITS_MAX,
    describe_with_limit,
    with_digit_limit,
)
from leftfold.actors.protocol.entry_rules import EntryRules, Turn
from leftfold.actors.protocol.rules import NEWEST, Rules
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


def descend(levels):
    """How deep msgspec's C can go depends on the version of Python, but this does not."""
    return levels and descend(levels - 1)


@dataclass
class Pit:
    levels: int

    def __post_init__(self):
        descend(self.levels)


class Talker(Actor[str]):
    @command
    def refuse(self, reason: str) -> None:
        raise Rejected(reason)

    @command
    def refuse_with_class(self, reason: str) -> None:
        raise Closed(reason)

    @command
    def fail(self, text: str) -> None:
        raise ValueError(text)

    @command
    def build(self, levels: int) -> None:
        descend(levels)

    @command
    def take(self, pit: Pit) -> None: ...


class Closed(Rejected): ...


def talker(rules=NEWEST):
    return Folded(App(actors=[Talker]), strict=False, rules=rules).at(Talker, "a")


@pytest.mark.parametrize("method", ["refuse", "refuse_with_class"])
@pytest.mark.parametrize(
    ("rules", "given", "received"),
    [
        (16, "x" * 512, "x" * 512),
        (16, "x" * 513, "x" * 490 + "... (cut at 512 bytes)"),
        (16, "€" * 200, "€" * 163 + "... (cut at 512 bytes)"),
        (15, "x" * 513, "x" * 512),
    ],
    ids=["fits", "cut", "whole characters", "before the rule"],
)
def test_a_reason_that_is_cut_ends_with_the_limit(method, rules, given, received):
    with pytest.raises(Rejected) as refused:
        getattr(talker(rules), method)(given)
    assert refused.value.reason == received


def test_a_failure_names_the_limit_that_has_caused_it_or_cut_its_message():
    with pytest.raises(ActorFailed, match=r"RecursionError: .* under 1,000 levels"):
        talker().build(3_000)
    with pytest.raises(ActorFailed, match=r"x\.\.\. \(cut at 300 characters\)"):
        talker().fail("x" * 301)


@pytest.mark.parametrize(("rules", "is_named"), [(15, False), (16, True)])
def test_a_replicated_refusal_names_its_limit_from_version_16_on(rules, is_named, monkeypatch):
    actor = talker(rules)
    deep = msgspec.msgpack.encode({"pit": {"levels": 3_000}})
    monkeypatch.setattr(App, "encode", lambda app, message: (app.id_of(type(message)), deep))
    with pytest.raises(BadRequest, match="RecursionError") as refused:
        actor.take(Pit(0))
    assert ("under 1,000 levels" in str(refused.value)) == is_named

    with pytest.raises(msgspec.ValidationError) as unread:
        msgspec.json.decode("1" * (INTEGER_DIGITS_MAX + 1))
    with Turn(EntryRules(Rules(rules))):
        assert ("4,300 digits" in describe_with_limit(unread.value)) == is_named
