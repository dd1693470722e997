"""A release that turns cents into euros leaves no stored message in cents."""

from decimal import Decimal

import pytest
from samples.accounts import account, errors, migration, refusal, started, upcaster
from samples.releases import frozen_verdicts, release, strict  # noqa: F401 (fixtures)

# ruff: noqa: F811 (tests take those fixtures)
MESSAGES = """
@effect{effect_options}
class Pay(Effect[None]):
    amount: {money}
{effect_body}
"""
METHODS = """
    @timer
    def refund(self, amount: {money}) -> None:
        self.{field} += amount

    @command
    def pay(self) -> None:
        self.context.start(Pay(500))
"""
TO_EUROS = "fields['{0}'] = Decimal(fields['{0}']) / 100"
REFUND = "self.context.set_timer(Account.refund({}), after=timedelta(1))"


def bank(money, converting="", field="balance", effect_body=""):
    options = "(version=1)" if effect_body else ""
    messages = MESSAGES.format(money=money, effect_options=options, effect_body=effect_body)
    body = METHODS.format(money=money, field=field) + converting
    return messages + account(
        f"{field}: {money} = {money}(0)", body, ", version=1" * bool(converting)
    )


def in_euros(options="", effect_body=""):
    converting = upcaster(TO_EUROS.format("balance"), options=options)
    return bank("Decimal", converting, effect_body=effect_body)


@pytest.mark.parametrize(
    ("action", "message", "holder"),
    [(REFUND.format(500), "Account.refund", "timer"), ("self.pay()", "Pay", "effect")],
)
def test_a_pending_message_with_the_same_change_needs_a_declaration(
    release, action, message, holder
):
    old, new = release(bank("int")), release(in_euros())
    fold = started(old, a=action)

    reason = refusal(fold, new)

    assert f"{message}.amount was int and is now Decimal" in reason
    assert f"1 pending {holder}" in reason
    assert f'add "{message}" to `reinterprets`' in reason
    assert f'add "{message}" to `reinterprets`' in errors(old, new)
    fold.upgrade(release(in_euros(f", reinterprets=[{message!r}]")).app)


def test_so_does_it_if_the_actors_field_gets_a_new_name(release):
    converting = upcaster("fields['euros'] = fields.pop('balance')", options=", drops=['balance']")
    fold = started(release(bank("int")), a=REFUND.format(500))

    assert "refund.amount was int" in refusal(fold, release(bank("Decimal", converting, "euros")))


def test_an_upcaster_converts_an_effect_and_a_migration_a_timer(release):
    fold = started(release(bank("int")), a=REFUND.format(500), b="self.pay()")
    setting = (
        "each.context.set_timer(Account.refund(old.arguments['amount'] / Decimal(100)), at=old.due)"
    )
    moving = migration("move", f"for old in take_timers(each, 'refund'): {setting}")
    new = release(in_euros(effect_body=upcaster(TO_EUROS.format("amount"))) + moving)

    fold.upgrade(new.app)

    assert fold.effects == [new.Pay(Decimal(5))]
    fold.finish(fold.effects[0], None)
    fold.advance(seconds=86_400)
    assert fold.actor(new.Account, "a").balance == 5


def test_a_zero_and_a_widening_without_an_upcaster_need_nothing(release):
    started(release(bank("int")), a=REFUND.format(0)).upgrade(release(in_euros()).app)
    started(release(bank("int")), a=REFUND.format(500)).upgrade(release(bank("Decimal")).app)


@pytest.mark.usefixtures("frozen_verdicts")
def test_an_older_log_still_has_such_a_release(strict):
    fold = started(strict(bank("int")), a="self.pay()")

    fold.upgrade(strict(in_euros()).app)

    assert fold.effects[0].amount == 500
