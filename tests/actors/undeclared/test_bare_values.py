"""A value that is stored without its attributes gets none, whether or not a replica has restarted."""

# ruff: noqa: RUF012 (each actor gets a copy of a mutable default)
import copy
import logging
from collections import Counter, defaultdict
from functools import partial
from ipaddress import ip_interface, ip_network
from typing import Any

import pytest
from pydantic import BaseModel, HttpUrl, PostgresDsn, SecretStr
from samples.restart_moments import STEPS, agreed_replies, store

from leftfold import Actor, command


class Tag(str):
    pass


class Account(BaseModel):
    secret: SecretStr
    site: HttpUrl


def squares():
    if not hasattr(squares, "memo"):
        squares.memo = [0, 1, 4]
    return squares.memo


KEPT = {"lambda": lambda: 0, "network": ip_network("10.0.0.0/8"), "tag": Tag("a")}
NEW = {
    "network": lambda _: ip_network("10.0.0.0/8"),
    "one host": lambda _: ip_network("::1/128"),
    "interface": lambda _: ip_interface("10.0.0.1/8"),
    "secret": lambda _: SecretStr("a"),
    "url": lambda _: HttpUrl("https://example.com/a"),
    "hosts": lambda _: PostgresDsn("postgres://a@example.com/b"),
    "subclass": lambda _: Tag("a"),
    "lambda": lambda _: lambda: 0,
}
NAMED = {"kept lambda": lambda _: KEPT["lambda"]}


class Safe(Actor[str]):
    value: Any = None
    counts: Counter[str] = Counter()

    @command
    def run(self, step: int) -> str:
        return repr(STEPS[step](self))


results = partial(agreed_replies, Safe)


def labeled(value):
    value.label = "a"
    return value


def assert_stays_bare(make, find=lambda safe: safe.value, write=labeled, field="value"):
    steps = lambda safe: write(find(safe)) and None, lambda safe: "label" in vars(find(safe))
    stored, written, has_label = results(store(field, make), *steps)
    assert (stored, has_label) == ("None", "False")
    assert "has set the attribute label" in written


@pytest.mark.later_cases_long
@pytest.mark.parametrize("kind", NEW | NAMED)
def test_a_stored_one_gets_none(kind):
    assert_stays_bare((NEW | NAMED)[kind])


@pytest.mark.parametrize(
    ("make", "find"),
    [
        (NEW["interface"], lambda safe: safe.value.network),
        (lambda _: {ip_network("10.0.0.0/8"): 1}, lambda safe: next(iter(safe.value))),
        (lambda _: defaultdict(lambda: 0), lambda safe: safe.value.default_factory),
        (lambda _: Account(secret="a", site="http://example.com"), lambda safe: safe.value.site),
    ],
)
def test_nor_does_one_inside_another(make, find):
    assert_stays_bare(make, find)


@pytest.mark.parametrize(
    "write",
    [lambda each: vars(each).update(label=1), lambda each: object.__setattr__(each, "label", 1)],
)
def test_nor_does_a_declared_counter(write):
    assert_stays_bare(lambda _: Counter("a"), lambda safe: safe.counts, write, "counts")


def test_a_declared_counter_loses_its_item_type_at_once():
    steps = store("counts", lambda _: Counter[str]("a")), lambda safe: vars(safe.counts)
    assert results(*steps)[-1] == "{}"


@pytest.mark.parametrize("kind", NEW)
def test_one_that_has_some_is_not_stored(kind):
    (reply,) = results(store("value", lambda safe: labeled(NEW[kind](safe))))
    assert "this one has `label`: keep that in another object" in reply


def test_a_stored_lambda_keeps_its_defaults():
    write = lambda safe: setattr(safe.value, "__defaults__", (1,))
    assert "__defaults__ cannot be set" in results(store("value", NEW["lambda"]), write)[-1]


def test_a_subclass_is_checked_like_its_base():
    assert "lone surrogate" in results(store("value", lambda _: Tag("\ud800")))[0]


@pytest.mark.parametrize("kind", ["network", "one host", "interface"])
def test_the_caches_of_a_library_keep_working(kind):
    def use(value):
        network = getattr(value, "network", value)
        facts = network.broadcast_address, network.num_addresses, network.is_private
        return value.hostmask, *facts, next(iter(network.hosts())), copy.deepcopy(value)

    def used(safe):
        use(value := NEW[kind](safe))
        return value

    for make in NEW[kind], used:
        replies = results(store("value", make), lambda safe: use(safe.value))
        assert replies == ["None", repr(use(NEW[kind](None)))]


@pytest.mark.parametrize("kind", ["network", "tag"])
def test_the_original_in_a_module_is_not_watched(kind):
    write = lambda _: vars(labeled(KEPT[kind])).pop("label")
    assert results(store("value", lambda _: KEPT[kind]), write) == ["None", "'a'"]


def test_the_attributes_of_a_logger_and_of_a_modules_function_are_globals():
    def use(safe):
        safe.value[0].setLevel(logging.ERROR)
        safe.value[1]()

    make = lambda _: (logging.getLogger("safe"), squares)
    assert results(store("value", make), use) == ["None", "None"]
