"""What cluster version 12 keeps from strangers, and version 11 still shows in a replay."""

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import Folded, Forbidden, Rejected
from leftfold.actors.codec.integers import decoder, encode
from leftfold.actors.codec.message_codec import codec_for

# ruff: noqa: F811 (tests take that fixture)

ERRORS = """
class Private(Rejected):
    def __init__(self, text):
        self._text = text

class Worded(Private):
    def __str__(self):
        return "too low"

class Named(Private):
    reason = "no"

class Lookup(Private, KeyError): ...

class Mixed(ValueError, Rejected): ...

class Account(Actor[str]):
    @command
    def fail(self) -> None:
        raise {error}("given")

    @query
    def read(self) -> None:
        raise {error}("given")

    @command
    def open(self) -> None: ...
"""


@pytest.mark.parametrize(
    ("error", "before", "now"),
    [
        ("Private", "given", "Private"),
        ("Lookup", "'given'", "Lookup"),
        ("Worded", "too low", "too low"),
        ("Named", "no", "no"),
        ("Mixed", "given", "given"),
    ],
)
def test_the_arguments_of_an_error_are_not_its_reason(release, error, before, now):
    module = release(ERRORS.format(error=error))
    for rules, reason in (11, before), (12, now):
        account = Folded(module.app, rules=rules, strict=False).at(module.Account, "a")
        account.open()
        for method in account.fail, account.read:
            with pytest.raises(Rejected) as raised:
                method()
            assert raised.value.reason == reason


GUARDED = """
class Account(Actor[str], allow=lambda account: ["eve"] if {condition} else []):
    status: str
    is_open: bool = True

    @command(creates=True)
    def create(self) -> None:
        self.status = "public"

    @query
    def read(self) -> None: ...
"""


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize("comparison", ['!= "private"', 'not in {"private"}', "is not None"])
def test_a_guard_that_compares_an_unset_field_refuses(release, comparison, strict):
    module = release(GUARDED.format(condition=f"account.status {comparison}"))
    fold = Folded(module.app, rules=11, strict=strict)
    fold.at(module.Account, "old", caller="eve").create()
    fold.upgrade(module.app)

    fold.at(module.Account, "old", caller="eve").read()
    missing = fold.at(module.Account, "new", caller="eve")
    for method in missing.create, missing.read:
        with pytest.raises(Forbidden):
            method()
    fold.check_replay()


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize("collection", ["list", "set", "iter", "dict.fromkeys"])
def test_a_guard_that_lists_an_unset_field_admits_the_others(release, collection, strict):
    source = GUARDED.format(condition="True")
    module = release(source.replace('["eve"]', f'{collection}([account.status, "eve"])'))
    for rules in 11, 12:
        fold = Folded(module.app, rules=rules, strict=strict)
        with pytest.raises(Forbidden):
            fold.at(module.Account, "a", caller="bob").create()
        fold.at(module.Account, "a", caller="eve").create()
        assert fold.actor(module.Account, "a").status == "public"
        fold.check_replay()


def test_listing_one_unset_field_does_not_show_another(release):
    source = GUARDED.format(condition="account.is_open is not False").replace(" = True", "")
    module = release(source.replace('["eve"]', '[account.status, "eve"]'))
    with pytest.raises(Forbidden):
        Folded(module.app).at(module.Account, "a", caller="eve").create()


def test_a_guard_still_sees_the_defaults(release):
    module = release(GUARDED.format(condition="account.is_open"))
    fold = Folded(module.app)
    fold.at(module.Account, "a", caller="eve").create()
    assert fold.actor(module.Account, "a").status == "public"


OUTGOING = """
import attrs, typing

@attrs.define(slots=False)
class Profile:
    name: str

    def __attrs_post_init__(self):
        self.token = "SECRET"

Who = {hint}

@event
class Joined:
    who: Who

@effect
class Mail(Effect[None]):
    who: Who

class Account(Actor[str]):
    @command
    def join(self) -> None:
        who = Profile("ann")
        who.password = "SECRET"
        self.context.emit(Joined(who))
        self.context.start(Mail(who))
        self.context.set_timer(Account.greet(who), after=timedelta(days=1))

    @timer
    def greet(self, who: Who) -> None: ...
"""


@pytest.mark.parametrize("rules", [11, 12])
@pytest.mark.parametrize("hint", ["Profile", "typing.NewType('Who', Profile)"])
def test_only_declared_fields_are_stored(release, hint, rules):
    module = release(OUTGOING.format(hint=hint))
    fold = Folded(module.app, rules=rules, strict=False)
    fold.at(module.Account, "a").join()
    timers = fold.machine.state.timers.by_id.values()
    stored = [fold.log[-1].egress, *(timer.body for timer in timers)]
    assert [b"SECRET" in each for each in stored] == [rules == 11] * 3


NUMBERS = """
@event
class Paid:
    total: {hint}

@effect
class Mail(Effect[None]):
    total: {hint}

class Account(Actor[str]):
    @command
    def pay(self) -> None:
        self.context.emit(Paid(7))
        self.context.start(Mail(7))
        self.context.set_timer(Account.remind(7), after=timedelta(days=1))

    @timer
    def remind(self, total: {hint}) -> None: ...
"""


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize(("hint", "declared"), [("Decimal", "7"), ("float", 7.0)])
def test_an_integer_is_stored_as_the_declared_number(release, hint, declared, strict):
    module = release(NUMBERS.format(hint=hint))
    for rules, total in (11, 7), (12, declared):
        fold = Folded(module.app, rules=rules, strict=strict)
        fold.at(module.Account, "a").pay()
        timers = fold.machine.state.timers.by_id.values()
        stored = [fold.log[-1].egress, *(timer.body for timer in timers)]
        assert [encode({"total": total}) in each for each in stored] == [True] * 3


@pytest.mark.parametrize("number", ["float", "Decimal"])
def test_c_converts_an_integer_as_decoding_does(release, number):
    paid = release(NUMBERS.format(hint=f"dict[str, tuple[list[{number}], {number} | None]]")).Paid
    codec = codec_for(paid)
    for integer in 0, -1, 256, 2**53 + 1, 2**53 + 3, 2**63 - 1, -(2**63):
        event = paid({"a": ([integer], integer)})
        assert codec.encode(event) == encode(event)
        assert codec.encode_declared(event) == encode(decoder(paid)(encode(event)))
    assert codec.encode_declared(paid({"a": ([], 2**63)})) is None
