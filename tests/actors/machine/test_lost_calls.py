"""A call that would do nothing fails its command. Strict tests take Python's paths, and the others C's."""

import copy
from datetime import timedelta

import pytest

from leftfold import (
    Actor,
    ActorFailed,
    App,
    Context,
    Effect,
    Folded,
    Forbidden,
    GaveUp,
    Rejected,
    command,
    effect,
    on_result,
    query,
    timer,
)

HOUR = timedelta(hours=1)


@effect
class Refund(Effect[str]):
    cents: int


@query
def role_of(name: str) -> str:
    return "admin" if name == "root" else "guest"


@command(internal=True)
def take_fee() -> None:
    Order.at("bank").cents += 1


class Coupon(Actor[str]):
    @command(creates=True)
    def issue(self) -> None: ...


class Order(Actor[str]):
    cents: int = 0
    expiry: int = 0
    refund_key: str = ""
    notes: list[str] = []  # noqa: RUF012

    @command
    def run(self, step: str) -> None:
        self.cents += 100
        STEPS[step](self)

    @query
    def ask_about(self, step: str) -> None:
        STEPS[step](self)

    @command(allow=lambda order: [] if role_of("eve") == "guest" else ["eve"])
    def guarded(self) -> None: ...

    @command
    def place(self) -> None:
        self.expiry = self.context.set_timer(Order.expire(), after=HOUR)

    @command
    def refund(self) -> None:
        self.refund_key = self.context.start(Refund(5), key=f"refund-{self.key}")

    @command
    def build_and_reject(self) -> None:
        Order.build(self)
        raise Rejected("no")

    def build(self):
        return Order.expire()

    @timer
    def expire(self) -> None:
        self.notes.append("expired")

    @on_result
    def refunded(self, refund: Refund, result: str | GaveUp) -> None:
        self.notes.append(type(result).__name__)


def drop_a_command(order):
    take_fee()


def catch_a_rejection(order):
    with pytest.raises(Rejected):
        order.build_and_reject()


def send_in_every_way(order):
    context: Context = order.context
    messages = [Order.place() for _ in range(100)]
    for message in messages:
        context.ask("other", message)
    context.send("other", Order.place())
    context.send(key="other", message=Order.place())
    context.ask(take_fee())
    context.query(role_of("ann"))
    context.query("other", Order.ask_about("nothing"), guarded=False)
    context.set_timer(order.build(), after=HOUR)
    context.schedule(Order.expire(), every=HOUR)
    context.for_each(Order.place(), then=Order.expire())
    Order.at("other").context.set_timer(Order.expire(), after=HOUR)


def use_a_new_coupon(order):
    coupon = Coupon.at("new")
    coupon.issue()
    [stored] = Coupon.all()
    assert coupon and coupon == stored and stored == coupon and isinstance(coupon, Coupon)
    assert {stored: 1}[coupon] == 1 and str(coupon) == str(stored)


def cancel_a_new_timer(order):
    other = Order.at("other")
    other.place()
    order.context.cancel_timer(other.expiry)


def cancel_and_delete(order):
    order.context.cancel_effect(order.refund_key)
    order.context.delete()


STEPS = {
    "nothing": lambda order: None,
    "test a message": lambda order: not role_of("eve"),
    "compare a message": lambda order: role_of("eve") == "guest",
    "drop a command": drop_a_command,
    "drop a timer": Order.build,
    "catch a rejection": catch_a_rejection,
    "send in every way": send_in_every_way,
    "call the class": lambda order: Order().expire(),
    "use a copy": lambda order: copy.deepcopy(order).expire(),
    "test a coupon": lambda order: not Coupon.at("made up"),
    "compare a coupon": lambda order: Coupon.at("made up") == order,
    "hash a coupon": lambda order: hash(Coupon.at("made up")),
    "print a coupon": lambda order: f"{Coupon.at('made up')}",
    "use a new coupon": use_a_new_coupon,
    "cancel another's timer": lambda order: order.context.cancel_timer(Order.at("b").expiry),
    "cancel a new timer": cancel_a_new_timer,
    "cancel a message": lambda order: order.context.cancel_timer(Order.expire()),
    "cancel a name": lambda order: order.context.cancel_timer(id="expire"),
    "cancel a job as a timer": lambda order: order.context.cancel_timer(
        order.context.for_each(Order.place())
    ),
    "cancel a timer as a job": lambda order: order.context.cancel_job(Order.at("b").expiry),
    "cancel another's effect": lambda order: order.context.cancel_effect("refund-b"),
    "cancel as the owner": lambda order: (b := Order.at("b")).context.cancel_timer(b.expiry),
    "cancel its timer": lambda order: order.context.cancel_timer(order.expiry),
    "cancel None": lambda order: order.context.cancel_timer(None),
    "cancel by name": lambda order: order.context.cancel_effect(f"refund-{order.key}"),
    "delete": lambda order: order.context.delete(),
    "delete with effects": lambda order: order.context.delete(cancel_effects=True),
    "cancel and delete": cancel_and_delete,
}
MISTAKES = {
    "test a message": r"role_of\(\.\.\.\) builds a message.* context\.query\(role_of",
    "compare a message": r"role_of\(\.\.\.\) at test_lost_calls\.py:\d+ builds a message",
    "drop a command": rf":{drop_a_command.__code__.co_firstlineno + 1} .* context\.ask\(take_fee",
    "drop a timer": r"Order\.at\(key\)\.expire",
    "call the class": r"Order\.at\(key\)",
    "cancel another's timer": r"belongs to Order 'b'.*Order\.at\(key\)\.context\.cancel_timer",
    "cancel a new timer": "belongs to Order 'other'",
    "cancel a message": "takes the id",
    "cancel a name": "takes the id",
    "cancel a job as a timer": "call cancel_job",
    "cancel a timer as a job": "call cancel_timer",
    "cancel another's effect": "belongs to Order 'b'",
}
app = App(actors=[Order, Coupon])


def with_busy_order(**options):
    fold = Folded(app, **options)
    fold.at(Order, "a").run("nothing")
    fold.at(Order, "b").place()
    fold.at(Order, "b").refund()
    return fold


@pytest.fixture(params=["Python", "C"])
def fold(request):
    return with_busy_order(strict=request.param == "Python")


@pytest.mark.parametrize("step", MISTAKES)
def test_a_lost_call_fails_and_stores_nothing(fold, step):
    with pytest.raises(ActorFailed, match=MISTAKES[step]):
        fold.at(Order, "a").run(step)

    assert fold.actor(Order, "a").cents == 100


@pytest.mark.parametrize("step", [*MISTAKES, "test a coupon", "compare a coupon", "print a coupon"])
def test_older_entries_keep_their_outcome(step):
    fold = with_busy_order(strict=False, rules=15)
    fold.at(Order, "a").run(step)

    assert fold.actor(Order, "a").cents == 200


def test_a_query_that_drops_a_message_fails(fold):
    with pytest.raises(ActorFailed, match="nothing sends it"):
        fold.at(Order, "a").ask_about("compare a message")


@pytest.mark.filterwarnings("ignore:W207")
def test_a_guard_that_drops_a_message_admits_nobody(fold):
    with pytest.raises(Forbidden):
        fold.at(Order, "a", caller="eve").guarded()


def test_the_error_for_a_busy_method_still_names_it(fold):
    for _ in range(11):
        fold.at(Order, "a").run("send in every way")
    STEPS["drop a busy one"] = lambda order: Order.place()

    with pytest.raises(ActorFailed, match=r"Order\.place\(\.\.\.\) at test_lost_calls\.py"):
        fold.at(Order, "a").run("drop a busy one")


@pytest.mark.parametrize(
    "step",
    ["send in every way", "catch a rejection", "use a copy", "use a new coupon", "cancel None"],
)
def test_right_code_succeeds(fold, step):
    fold.at(Order, "a").run(step)

    assert fold.actor(Order, "a").cents == 200


@pytest.mark.parametrize("use", ["test", "compare", "hash", "print"])
def test_a_missing_actor_is_rejected(fold, use):
    with pytest.raises(Rejected, match="there is no Coupon 'made up'"):
        fold.at(Order, "a").run(f"{use} a coupon")


def test_a_timer_is_cancelled_through_its_actor(fold):
    fold.at(Order, "a").run("cancel as the owner")
    fold.advance(HOUR)

    assert fold.actor(Order, "b").notes == []


def test_cancelling_a_timer_that_has_fired_is_harmless(fold):
    fold.advance(HOUR)
    fold.at(Order, "b").run("cancel its timer")
    fold.at(Order, "a").run("cancel another's timer")

    assert fold.actor(Order, "b").notes == ["expired"]


def test_an_effect_is_cancelled_by_its_name(fold):
    fold.at(Order, "b").run("cancel by name")
    fold.advance(seconds=1)

    assert fold.actor(Order, "b").notes == ["Cancelled"]


def test_a_pending_effect_keeps_its_actor_from_being_deleted(fold):
    with pytest.raises(ActorFailed, match="Order 'b' would drop its pending Refund"):
        fold.at(Order, "b").run("delete")
    fold.at(Order, "a").run("delete")

    fold.finish(Refund(5), "done")
    fold.at(Order, "b").run("delete")


@pytest.mark.parametrize(
    "steps", [["delete with effects"], ["cancel and delete"], ["cancel by name", "delete"]]
)
def test_an_actor_whose_effects_are_cancelled_can_be_deleted(fold, steps):
    for step in steps:
        fold.at(Order, "b").run(step)

    assert fold.effects == []


def test_an_older_deletion_drops_the_effect():
    fold = with_busy_order(rules=15)
    fold.at(Order, "b").run("delete")

    assert fold.effects == []
