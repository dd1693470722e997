"""A page gets only what a guard has offered it, and a build of version 15 keeps its defaults."""

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import DefinitionError, Folded, Forbidden, Rejected
from leftfold.actors.protocol.rules import code_of_a_log
from leftfold.actors.releases.predicting.access_changes import widenings_between
from leftfold.testing import CommandFailed

# ruff: noqa: F811 (tests take that fixture)

SOURCE = """
from typing import Annotated
from annotated_types import Gt, MinLen
from leftfold import Context, Rejected, UsualAudience, audience, event

@event(web=True, {event})
class Paid:
    {field}

class Account(Actor[str], {options}):
    cents: int = 0

    def _announce(self):
        {emit}

    @command({method})
    def pay(self) -> None:
        self.cents += 1
        self._announce()
{more}
"""
PARTS = {
    "event": "needs_key=True",
    "field": "pass",
    "options": 'allow="users"',
    "emit": "self.context.emit(Paid())",
    "method": "web=True",
    "more": "",
}
TIGHTER = 'web=True, allow="owner"'
FUNCTION = '\n@command(web=True, allow="users")\ndef shout(context: Context) -> None:\n    {}'
REJECTION = """
    @command(internal=True)
    def charge(self) -> None:
        raise Short

class Short(Rejected):
    {}
"""
REFUSED = {
    "Account.pay has no guard": {"options": "", "event": 'allow="owner"'},
    "The event Paid has no guard": {"options": "", "method": TIGHTER},
    "learn the key of every Account": {"event": ""},
    "Account.pay has its own guard": {"method": TIGHTER},
    "its Paid would reach everyone": {
        "method": 'allow=lambda: ["root"]',
        "emit": "paid = Paid(); self.context.emit(paid)",
    },
    "shout is a function": {"more": FUNCTION.format("context.emit(Paid())")},
    "reply of everyone would give pages every field of the actor Account": {
        "more": '\n@query(web=True, allow="users")\ndef everyone() -> dict[str, list[Account]]: ...'
    },
    "event Paid would give pages every field": {"field": "by: 'Account | None' = None"},
    "Short.others would give pages every field of the actor Account": {
        "more": REJECTION.format("others: list[Account]"),
    },
    "Short.by would give pages every field": {
        "more": REJECTION.format("def __init__(self, by: 'Account'): self.by = by"),
    },
    'returns "owner"': {"options": 'allow=lambda account: ["owner"]'},
}
NAMESAKES = """
    @command
    def delete(self) -> None:
        self._announce()

    strip = _announce

    @command(allow="owner")
    def close(self, reason: str) -> None:
        reason.strip()
        self._end(self.context)

    def _end(self, context):
        context.delete()
"""
"""`close` calls methods of a string and of the context, and not the actor's of the same names."""
ACCEPTED = (
    {"more": NAMESAKES},
    {"more": NAMESAKES.replace(" context", " ctx")},
    {},
    {"event": "needs_key=False"},
    {"event": "", "options": 'allow="owner"', "method": 'web=True, allow="users"'},
    {"method": TIGHTER, "event": 'allow="owner"'},
    {"method": TIGHTER, "emit": "self.context.emit(Paid(), to=[self.key])"},
    {"method": TIGHTER, "emit": "self.context.emit(Paid(), to=UsualAudience)"},
    {"method": TIGHTER, "more": "    @audience\n    def readers(self): return [self.key]"},
    {"more": FUNCTION.format("context.emit(Paid(), to=['ann'])")},
    {"more": FUNCTION.format("Account.at('ann').context.emit(Paid())")},
)


def source(**parts):
    return SOURCE.format_map(PARTS | parts)


@pytest.mark.parametrize("problem", REFUSED)
def test_what_no_guard_offers_is_refused_unless_a_log_holds_it(release, problem):
    with pytest.raises(DefinitionError, match=problem):
        release(source(**REFUSED[problem]))
    with code_of_a_log(15):
        assert not release(source(**REFUSED[problem])).app.deny_by_default


@pytest.mark.parametrize("parts", ACCEPTED)
def test_each_remedy_is_accepted(release, parts):
    assert release(source(**parts)).app.deny_by_default


@pytest.mark.parametrize("option", ["deny_by_default", "strict_releases"])
def test_a_former_option_may_be_false_only_in_a_stored_build(release, option):
    release(source(), options=f"{option}=True")
    with pytest.raises(DefinitionError, match=f"{option}=False"):
        release(source(), options=f"{option}=False")
    with code_of_a_log(15):
        release(source(), options=f"{option}=False")


def test_a_function_fails_if_no_page_would_get_its_event(release):
    module = release(source(more=FUNCTION.format("context.emit(Paid(), to=UsualAudience)")))
    with pytest.raises(CommandFailed, match="no page would receive this Paid"):
        Folded(module.app).ask(module.shout(), caller="ann")


def test_none_as_the_receivers_fails_the_command(release):
    module = release(source(emit="self.context.emit(Paid(), to={}.get('bob'))"))
    fold, former = Folded(module.app), Folded(module.app, rules=15)
    with pytest.raises(CommandFailed, match="to=None"):
        fold.at(module.Account, "ann", caller="ann").pay()
    former.at(module.Account, "ann", caller="ann").pay()

    assert (len(fold.events), len(former.events)) == (0, 1)


NESTING = """
    @query(allow="owner")
    def balance(self) -> int:
        return self.cents

    @query(allow=lambda account: [account.key] * Account.at("ann").balance())
    def hello(self) -> int:
        return 1

@query
def peek(context: Context, key: str) -> int:
    return {0}

@command
def pry(context: Context, key: str) -> int:
    return {0}
"""
NESTED = "Account.at(key).balance()", "context.query(key, Account.balance())"


@pytest.fixture(params=["watched", "as on a replica"])
def paid(request):
    def fold_of(module, **options):
        fold = Folded(module.app, strict=request.param == "watched", **options)
        for name in "ann", "bob":
            fold.at(module.Account, name, caller=name).pay()
        return fold

    return fold_of


@pytest.mark.parametrize("call", NESTED)
@pytest.mark.parametrize("name", ["peek", "pry"])
def test_a_clients_request_applies_the_guard_of_a_nested_query(release, paid, call, name):
    module = release(source(more=NESTING.format(call)))
    fold, request = paid(module), getattr(module, name)

    assert fold.ask(request("ann"), caller="ann") == 1
    for key, caller in ("ann", "eve"), ("ann", ""), ("missing", "eve"):
        with pytest.raises(Forbidden, match=r"Account\.balance"):
            fold.ask(request(key), caller=caller)
    assert fold.at(module.Account, "bob", caller="bob").hello() == 1  # Its guard nests a query.


def test_an_aggregate_can_skip_the_guard(release, paid):
    call = "context.query(key, Account.balance(), guarded=False)"
    module = release(source(more=NESTING.format(call)))

    assert paid(module).query(module.peek("ann"), caller="eve") == 1
    former = release(source(more=NESTING.format(NESTED[1]))).app
    widenings = "".join(widenings_between(former, module.app, Folded(former).machine.state))
    assert "no longer has the check `the guard of Account.balance`" in widenings
    assert "peek" in widenings and "pry" in widenings


def test_an_old_build_skips_the_guard_under_the_newest_version(release, paid):
    with code_of_a_log(15):
        module = release(source(more=NESTING.format(NESTED[0])))

    assert paid(module).query(module.peek("ann"), caller="eve") == 1
    assert paid(module).ask(module.pry("ann"), caller="eve") == 1


SECRETS = """
    codes: dict[Annotated[str, MinLen(9)], int] = {}

    @command
    def keep(self, code: str) -> None:
        self.codes[code] = 1

    @command
    def register(self, password: Annotated[str, MinLen(9)], pin: Annotated[int, Gt(9999)]) -> None: ...

    @command
    def share(self, codes: dict[Annotated[str, MinLen(9)], int]) -> None: ...

    @command
    def roll(self) -> list[float]:
        return [self.context.rng.random(), self.context.secure_rng.random()]
"""


def test_a_violated_constraint_does_not_quote_the_value(release):
    module = release(source(more=SECRETS))
    account = Folded(module.app).at(module.Account, "ann", caller="ann")

    with pytest.raises(Rejected, match=r"at least 9, and is a str of length 7$"):
        account.register("hunter2", 12345)
    with pytest.raises(Rejected, match=r"pin must be greater than 9999$"):
        account.register("long enough", 4711)
    with pytest.raises(Rejected, match=r"^codes\[a key\] must .* length 7$"):
        account.share({"hunter2": 1})
    with pytest.raises(CommandFailed, match=r"\.codes\[a key\]: it must"):
        account.keep("hunter2")
    with pytest.raises(Rejected, match="and is 'hunter2'"):
        Folded(module.app, rules=15).at(module.Account, "a", caller="a").register("hunter2", 12345)


def test_random_numbers_depend_on_the_secret_key(release):
    module = release(source(more=SECRETS))

    def roll(key, **options):
        fold = Folded(module.app, **options)
        fold.machine.state.uuid_key = key * 32
        return fold.at(module.Account, "ann", caller="ann").roll()

    assert roll(b"a") == roll(b"a") and len({*roll(b"a"), *roll(b"b")}) == 4
    assert roll(b"a", rules=15)[0] == roll(b"b", rules=15)[0]
