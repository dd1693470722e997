"""The checks name each way in which a release widens access, and are quiet about other edits."""

import json
import linecache
import sys

import pytest
from imported_modules import imports_undone
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import Folded
from leftfold.actors.checks.notices.refusals import listing_mistakes
from leftfold.actors.protocol.rules import code_of_a_log
from leftfold.actors.releases.predicting.access_changes import widenings, widenings_between
from leftfold.actors.releases.predicting.schema_check import is_frozen, to_freeze
from leftfold.testing import ReleaseWarning

# ruff: noqa: F811 (tests take that fixture)

SOURCE = """
STAFF = {"root", "support"}
FEE = 1

def with_staff(names):
    return [*STAFF, *names]

@dataclass
class Roles:
    admins: list[str] = field(default_factory=list)

    def all(self):
        return self.admins

@event(web=True, needs_key=True)
class Paid:
    cents: int = 0

    def all(self):
        return self.cents > 0

class Bank(Actor[str], allow="users"):
    auditors: list[str] = []

    @property
    def inspectors(self):
        return self.auditors

class Account(Actor[str], allow=lambda it: with_staff(it.holders)):
    holders: list[str] = []
    roles: Roles = Roles()
    cents: int = 0

    @command(web=True, creates=True, allow="users")
    def open(self) -> None: ...

    @command(web=True)
    def pay(self) -> None:
        self.cents -= FEE
        self.context.emit(Paid())

    @query(allow="owner")
    def balance(self) -> int:
        return self.cents

    @query(allow=lambda it: it.roles.all() + Bank.at("main").inspectors)
    def audit(self) -> None: ...

    @command(internal=True)
    def credit(self) -> None: ...
"""
CLASS_GUARD = "lambda it: with_staff(it.holders)"
GUARDED_BY_CLASS = "Account.pay, the event Paid of Account"
CHANGED = f"may widen for {GUARDED_BY_CLASS}: `{CLASS_GUARD}` has changed"
LAST = "    @command(internal=True)"


@pytest.fixture
def changes(release):
    def changes(before, after, *, old_options="", options="", source=SOURCE):
        assert before in source
        old = release(source, "Account, Bank", old_options)
        frozen = json.loads(json.dumps(to_freeze(None, old.app)))
        with listing_mistakes():  # As in `upgrade --check`.
            new = release(source.replace(before, after), "Account, Bank", options)
        return widenings(frozen, new.app.numbered(frozen["ids"]))

    return changes


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (CLASS_GUARD, '"anyone"', f"widens for {GUARDED_BY_CLASS}: from those whom `lambda"),
        (
            'allow="owner"',
            'allow="users"',
            "widens for Account.balance: from the owner to all users",
        ),
        ('True, allow="users"', 'True, allow="anyone"', "widens for Account.open: from all users"),
        ('(allow="owner")', "", "may widen for Account.balance: from the owner to those whom"),
        (CLASS_GUARD, '"owner"', f"may widen for {GUARDED_BY_CLASS}: from those whom"),
        ("it.holders)", "it.holders[1:])", f"may widen for {GUARDED_BY_CLASS}: from those whom"),
        ('"support"', '"support", "eve"', CHANGED),
        ("[*STAFF, *names]", "[*STAFF, *names, 'eve']", CHANGED),
        ("holders: list[str] = []", "holders: list[str] = ['eve']", CHANGED),
        ("return self.admins", "return ['eve']", "may widen for Account.audit"),
        ("return self.auditors", "return ['eve']", "may widen for Account.audit"),
        ('(allow="owner")', '(allow="owner", web=True)', "now offered to pages, for the owner"),
        ("(internal=True)", "", "widens for Account.credit: from no client to those whom"),
        ("creates=True, ", "", "widens for Account.open: without creates=True"),
        ("@command(web=True)", "@command(web=True, leaves=True)", "Account.pay: with leaves=True"),
        (", needs_key=True", "", "the event Paid of Account: pages can follow it without a key"),
        (CLASS_GUARD, f'{CLASS_GUARD}, audience="current"', "can fetch it too"),
        (
            LAST,
            f"    @audience\n    def fans(self): return []\n{LAST}",
            "those whom `fans()` names",
        ),
        (LAST, f"    @query(web=True)\n    def peek(self): ...\n{LAST}", "Account.peek: it is now"),
        (LAST, f"    @query(allow='users')\n    def peek(self): ...\n{LAST}", "unlike its class"),
        (
            '(Actor[str], allow="users"):',
            "(Actor[str]):\n    @command\n    def rob(self): ...",
            "Bank.rob: it is new",
        ),
        (
            '(allow="owner")\n    def balance',
            '(allow="users", was="balance")\n    def total',
            "widens for Account.total: from the owner to all users",
        ),
    ],
)
def test_each_way_of_widening_is_named(changes, before, after, expected):
    (sentence,) = changes(before, after)

    assert expected in sentence


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("FEE = 1", "FEE = 2\n\n# A comment.\n"),
        ("return self.cents > 0", "return True"),
        ("self.cents -= FEE", "self.cents = self.cents - FEE"),
        ("cents: int = 0", "cents: int = 5\n    note: str = ''"),
        ('{"root", "support"}', '{"support", "root"}'),
        ("    return [*STAFF", '    """Its docstring."""\n    return [  *STAFF'),
        (CLASS_GUARD, "lambda account: with_staff(\n    account.holders\n)"),
        ('True, allow="users"', 'True, allow="owner"'),
        ("@command(web=True)", "@command"),
        ('(allow="owner")\n    def balance', '(allow="owner", was="balance")\n    def total'),
        ('(allow="owner")', "(internal=True)"),
        (LAST, f"    @query\n    def peek(self): ...\n{LAST}"),
    ],
)
def test_other_edits_are_not_mentioned(changes, before, after):
    assert changes(before, after) == []


def test_a_new_event_is_named_if_it_is_more_open_than_its_class(changes):
    emitting = "credit(self): self.context.emit(Opened())\n@event(allow='users')\nclass Opened: ..."

    (sentence,) = changes("credit(self) -> None: ...", emitting)

    assert "the event Opened of Account: it is new, and admits all users" in sentence


def test_the_digest_follows_a_query_that_is_called_by_its_message(changes):
    source = SOURCE.replace("with_staff(it.holders)", "it.context.query(staff())")
    source += "\n@query\ndef staff(context: Context) -> list[str]: return ['ann']"

    assert "may widen" in changes("['ann']", "['eve']", source=source)[0]


def test_a_current_audience_widens_for_earlier_events_too(changes):
    source = SOURCE.replace(CLASS_GUARD, f'{CLASS_GUARD}, audience="current"')

    assert changes('"support"', '"eve"', source=source)[1].endswith("also for earlier events.")


def test_events_that_were_current_are_named_when_they_return(release):
    current, open_, stored = (
        release(SOURCE.replace(CLASS_GUARD, guard), "Account, Bank")
        for guard in (f'{CLASS_GUARD}, audience="current"', '"users"', CLASS_GUARD)
    )
    returned = 'Paid of Account: its events from when it had audience="current" reach those whom'
    frozen = to_freeze(to_freeze(None, current.app), open_.app)
    fold = Folded(current.app)
    before = widenings_between(open_.app, stored.app, fold.machine.state)
    account = fold.at(current.Account, "a", caller="root")
    account.open()
    account.pay()

    assert returned in widenings(to_freeze(frozen, open_.app), stored.app)[0]
    assert returned in widenings_between(open_.app, stored.app, fold.machine.state)[0]
    assert before == widenings(to_freeze(None, open_.app), stored.app) == []


@pytest.mark.parametrize(
    "body",
    [
        "from staff_list import NAMES\n    return NAMES",
        "import staff_list\n    return staff_list.NAMES",
    ],
)
def test_the_digest_follows_an_import_in_a_guard(release, tmp_path, monkeypatch, body):
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)

    def frozen(module):
        (tmp_path / "staff_list.py").write_text(module)
        with imports_undone():
            app = release(SOURCE.replace("return [*STAFF, *names]", body), "Account, Bank").app
            return to_freeze(None, app), app

    first, _ = frozen("NAMES = ['root']\nFEE = 1")

    assert widenings(first, frozen("NAMES = ['root']\nFEE = 2")[1]) == []
    assert CHANGED in widenings(first, frozen("NAMES = ['root', 'eve']")[1])[0]


def test_the_options_of_the_app_count_too(changes):
    source = f"{SOURCE}\n@command\ndef announce(context: Context): context.emit(Paid())"
    closed = "deny_by_default=True, corrections=False"

    with code_of_a_log(15):
        found = changes(
            "", "", old_options=closed, options="imports=[Account.credit]", source=source
        )

    assert [sentence.partition(":")[0] for sentence in found] == [
        "Access widens for Account.credit",
        "Access widens for the event Paid of App",
        "Access widens",
    ]


def test_a_function_without_a_source_is_compared_by_its_instructions(changes, monkeypatch):
    monkeypatch.setattr(linecache, "getlines", lambda *_: [])

    assert changes("FEE = 1", "\nFEE = 2") == []
    assert "may widen" in changes("it.holders)", "it.holders[1:])")[0]
    assert "may widen" in changes('"support"', '"eve"')[0]


def test_the_record_reads_well_and_does_not_name_the_build(release):
    app = release(SOURCE, "Account, Bank").app

    frozen = to_freeze(None, app)

    calls = frozen["access"]["calls"]
    assert calls["Account.open"] == {"allow": "users", "web": True, "creates": True}
    assert calls["Account.pay"]["allow"] == CLASS_GUARD
    assert b"allow" not in app.schema_json()


def test_the_digest_is_the_same_on_every_python_and_in_every_process(release):
    calls = to_freeze(None, release(SOURCE, "Account, Bank").app)["access"]["calls"]

    assert [calls[f"Account.{name}"]["code"] for name in ("pay", "audit")] == [
        "65d07e330697",
        "c176e1006d78",
    ]


def test_a_file_without_access_still_counts_as_frozen(release):
    app = release(SOURCE, "Account, Bank").app
    frozen = to_freeze(None, app)
    del frozen["access"]

    assert is_frozen(frozen, app)
    assert widenings(frozen, app) == []


BILLS = """
@dataclass
class Bill:
    total: int = 0

    def __post_init__(self):
        self.total = {total}

class Account(Actor[str], allow="{allow}"):
    bills: list[Bill] = []

    @command
    def buy(self) -> None:
        self.bills.append(Bill())
"""


def test_a_rollback_names_what_it_opens_and_what_it_changes(release):
    fold = Folded(release(BILLS.format(total=119, allow="users")).app)
    new = release(BILLS.format(total=121, allow="owner"))
    fold.upgrade(new.app)
    fold.at(new.Account, "ann", caller="ann").buy()

    with pytest.warns(ReleaseWarning) as caught:
        fold.roll_back(drop_values=True)

    changed, opened = (str(each.message) for each in caught)
    assert opened == "Access widens for Account.buy: from the owner to all users."
    assert "Bill.total" in changed and "from 121 to 119" in changed
