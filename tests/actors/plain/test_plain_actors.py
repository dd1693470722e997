"""Plain actor classes as an app author writes them: methods, calls, lookups, deletion, events and
effects."""

from datetime import timedelta
from decimal import Decimal

import pytest

from leftfold import (
    Actor,
    ActorFailed,
    App,
    Command,
    Context,
    DefinitionError,
    Effect,
    Folded,
    GaveUp,
    NoSuchActor,
    Rejected,
    UnknownMessage,
    actor,
    command,
    effect,
    event,
    handler,
    index,
    message,
    on_result,
    query,
    timer,
)
from leftfold.actors.protocol.rules import code_of_a_log


@event
class Changed:
    cents: int


@effect
class Greet(Effect[None]):
    name: str


@effect
class Rate(Effect[Decimal]):
    pass


@message(id=1)
class Count:
    count: int


@message(id=2)
class Note(Command[Count]):
    pass


@actor(id=1, key=str)
class Audit:
    count: int = 0

    @handler
    def note(self, command: Note, context: Context) -> Count:
        self.count += context.ask("audit", Account.deposit(1)) > 0
        return Count(self.count)


def announce(account):
    account.context.emit(Changed(account.cents))


class Account(Actor[str]):
    cents: int = index(0, ordered=True)
    email: str | None = index(None, unique=True)
    rate: Decimal | None = None
    lines: list[str] = []  # noqa: RUF012

    @command
    def deposit(self, cents: int, *, memo: str = "") -> int:
        if self.key == "closed":
            raise Rejected("closed")
        self.cents += cents
        self.lines.append(memo)
        announce(self)
        return self.cents

    @command
    def transfer(self, to: str, cents: int) -> None:
        self.cents -= cents
        Account.at(to).deposit(cents)
        if self.cents < 0:
            raise Rejected("insufficient funds")

    @command
    def try_each(self, keys: list[str]) -> list[str]:
        for key in keys:
            try:
                self.transfer(key, 60)
            except Rejected as rejected:
                self.lines.append(rejected.reason)
        return self.lines

    @command
    def poke(self, key: str) -> int:
        other = Account.at(key)
        other.cents += 1
        announce(other)
        return self.context.ask("all", Note()).count

    @command
    def register(self, email: str | None) -> None:
        self.email = email
        self.context.start(Greet(self.key))
        self.context.start(Rate())
        self.context.set_timer(Account.interest(10), after=timedelta(days=1))

    @command
    def swap_emails(self, key: str) -> None:
        other = Account.at(key)
        self.email, other.email = other.email, self.email

    @command
    def close(self, fails: bool = False) -> list[str]:
        self.context.delete(cancel_effects=True)
        assert not Account.exists(self.key) and not fails
        return [account.key for account in Account.find(order_by="cents")]

    @command(internal=True)
    def mint(self) -> None:
        self.cents += 1

    @command
    def wrong(self) -> int:
        self.cents += 1
        return "many"

    @timer
    def interest(self, percent: int) -> None:
        self.cents += self.cents * percent // 100

    @on_result
    def rated(self, effect: Rate, result: Decimal | GaveUp) -> None:
        self.rate = result

    @query
    def balance(self) -> int:
        return self.cents


class Savings(Account):
    def deposit(self, cents: int) -> int:
        return super().deposit(2 * cents)


@query
def leaderboard(count: int = 2) -> list[tuple[str, int]]:
    return [
        (account.key, account.cents) for account in Account.find(order_by="-cents", limit=count)
    ]


@command
def pay_all(context: Context, cents: int) -> str | None:
    for account in Account.all():
        account.deposit(cents)
    return context.caller


with code_of_a_log():  # New code may not address a class whose subclass is listed too.
    app = App(actors=[Account, Savings, Audit])


@pytest.fixture(params=[True, False], ids=["strict", "fast"])
def fold(request):
    fold = Folded(app, strict=request.param)
    fold.at(Account, "alice").deposit(100)
    yield fold
    fold.check_replay()


def test_a_method_is_a_message_on_its_class_and_a_request_through_at(fold):
    assert repr(Account.deposit(5, memo="x")) == "Account.deposit(cents=5, memo='x')"
    assert fold.ask("alice", Account.deposit(5, memo="x")) == 105
    assert fold.at(Account, "alice").balance() == fold.query("alice", Account.balance()) == 105
    with pytest.raises(NoSuchActor):
        fold.at(Account, "nobody").balance()
    with pytest.raises(AttributeError, match="add a @query"):
        fold.at(Account, "alice").cents  # noqa: B018
    with pytest.raises(UnknownMessage):
        fold.at(Account, "alice").mint()


def test_a_transfer_takes_effect_on_both_accounts_or_on_none(fold):
    alice = fold.at(Account, "alice")
    alice.transfer("bob", 30)
    for to, cents in ("closed", 1), ("carol", 71):
        with pytest.raises(Rejected):
            alice.transfer(to, cents)
    assert fold.query(leaderboard(9)) == [("alice", 70), ("bob", 30)]
    assert [(emitted.key, emitted.message) for emitted in fold.events[1:]] == [("bob", Changed(30))]


def test_a_caller_that_catches_keeps_its_own_changes(fold):
    lines = fold.at(Account, "alice").try_each(["closed", "bob", "carol"])
    assert lines == ["", "closed", "insufficient funds"]
    assert fold.query(leaderboard(9)) == [("bob", 60), ("alice", 40)]


def test_each_actor_has_its_own_context_and_both_styles_call_each_other(fold):
    assert fold.at(Account, "alice").poke("bob") == 1
    assert [(emitted.key, emitted.message.cents) for emitted in fold.events[1:]] == [
        ("bob", 1),
        ("audit", 1),
    ]


def test_a_subclass_has_messages_of_its_own(fold):
    fold.at(Savings, "alice").transfer("bob", 0)
    assert fold.at(Savings, "alice").deposit(5) == 10
    assert type(Savings.balance()).__name__ == "Savings.balance"
    assert fold.at(Account, "alice").balance() == 100


def test_functions_need_no_key(fold):
    assert fold.ask(pay_all(1), caller="ann") == "ann"
    assert fold.query(leaderboard()) == [("alice", 101)]
    with pytest.raises(TypeError, match="give a key"):
        fold.ask(Account.deposit(1))


def test_a_reply_of_another_type_fails_the_command(fold):
    with pytest.raises(ActorFailed, match=r"A104 Account\.wrong .* 'many', of type str"):
        fold.at(Account, "alice").wrong()
    assert fold.at(Account, "alice").balance() == 100


def test_timers_and_effects_need_no_ids_and_no_result_handler(fold):
    fold.at(Account, "alice").register("a@example.com")
    assert fold.effects == [Greet("alice"), Rate()]
    fold.finish(Greet("alice"), None)
    fold.finish(Rate(), Decimal("1.5"))
    fold.advance(seconds=86_400)
    alice = fold.actor(Account, "alice")
    assert (alice.key, alice.cents, alice.rate, fold.effects) == ("alice", 110, Decimal("1.5"), [])


def test_a_unique_value_is_checked_at_commit(fold):
    fold.at(Account, "alice").register("a@example.com")
    fold.at(Account, "bob").register("b@example.com")
    with pytest.raises(Rejected, match="another Account has this email"):
        fold.at(Account, "carol").register("a@example.com")
    fold.at(Account, "alice").swap_emails("bob")
    assert fold.machine.read(lambda: Account.find(email="a@example.com")[0].key) == "bob"


def test_deleting_an_actor_removes_its_timers_effects_and_index_entries(fold):
    alice = fold.at(Account, "alice")
    alice.register("a@example.com")
    fold.at(Account, "bob").deposit(1)
    with pytest.raises(ActorFailed):
        alice.close(fails=True)
    assert fold.machine.read(lambda: [account.key for account in Account.all()]) == ["alice", "bob"]
    assert len(fold.effects) == 2
    assert alice.close() == ["bob"]
    assert not fold.machine.state.timers.by_id and fold.machine.state.actors_count == 1
    fold.at(Account, "bob").register("a@example.com")
    assert alice.deposit(1) == 1


def test_a_method_also_runs_on_a_standalone_instance():
    account = Account(cents=100)
    account.interest(10)
    assert Account.balance(account) == 110
    with pytest.raises(RuntimeError, match="only while a command or a query runs"):
        Account.at("alice")


@pytest.mark.parametrize(
    ("body", "remedy"),
    [
        ("key: str = ''", "every Actor has this name"),
        ("@command\n    def at(self) -> None: ...", "every Actor has this name"),
        ("cents: int", "needs a default"),
        ("@command\n    def pay(self, cents) -> None: ...", "annotate `cents`"),
        ("@command\n    def pay(self, **cents: int) -> None: ...", "name each argument"),
        ("@command\n    def pay(self, context: Context) -> None: ...", "use self.context"),
        ("@command\n    async def pay(self) -> None: ...", "async"),
        ("@command\n    def pay(self) -> bytearray: ...", r"Wrong\.pay:reply.* is refused"),
        ("tags: list[str] = index([])", "a single type that has an order"),
        (
            "@command\n    def pay(self) -> None: import time; time.perf_counter()",
            "context.time_ns",
        ),
    ],
)
def test_a_mistake_is_refused_with_its_remedy(body, remedy):
    with pytest.raises(DefinitionError, match=remedy):
        exec(f"class Wrong(Actor[str]):\n    {body}\nApp(actors=[Wrong])", dict(globals()))  # noqa: S102


def test_a_plain_method_needs_the_base_class():
    with pytest.raises(DefinitionError, match=r"subclass of Actor"):

        @actor(id=1, key=str)
        class Old:
            @command
            def pay(self, cents: int) -> None: ...
