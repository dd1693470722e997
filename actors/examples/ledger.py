"""Accounts and transfers, in two designs: `leftfold run leftfold.actors.ledger:app`.

`Ledger` is one actor with many accounts. A transfer is one handler, which changes both accounts.

`Account` is an actor for each account. A transfer is a `send` to another actor. It is delivered
within the same log entry, before any other command, and if it fails, the whole command changes
nothing.

Both guarantee that no balance is negative and that a transfer preserves the total. Amounts are
whole cents. The first deposit opens an account. Authorization is left to the application.
"""

import attrs

from leftfold import App, Command, Context, Rejected, Table, actor, handler, message, query

# The limit for one payment and for one balance. The sum of a million accounts fits into 64 bits.
CENTS_MAX = 10**12
ACCOUNTS_MAX = 1_000_000
NAME_BYTES_MAX = 64


@message(id=210)
class Balance:
    """An account's balance."""

    cents: int


@message(id=211)
class Transferred:
    """Both balances after a transfer."""

    source_cents: int
    target_cents: int


@message(id=212)
class Total:
    """The sum of a ledger's balances."""

    cents: int
    accounts: int


@message(id=200)
class Deposit(Command[Balance]):
    """Deposit money into the ledger."""

    account: str
    cents: int


@message(id=201)
class Withdraw(Command[Balance]):
    """Withdraw money from the ledger."""

    account: str
    cents: int


@message(id=202)
class Transfer(Command[Transferred]):
    """Move money within the ledger."""

    source: str
    target: str
    cents: int


@message(id=203)
class BalanceOf(Command[Balance]):
    """Ask for an account's balance."""

    account: str


@message(id=204)
class TotalOf(Command[Total]):
    """Ask for the sum of all balances."""


@actor(id=2, key=str)
class Ledger:
    """Many accounts in one actor. It emits no events; `Account` does."""

    accounts: Table[str, int] = attrs.field(factory=Table[str, int])

    @handler
    def deposit(self, command: Deposit, context: Context) -> Balance:
        """Credit an account, and open it if it is new."""
        cents = command.cents
        if not 0 < cents <= CENTS_MAX:
            raise bad_amount()
        try:
            balance = self.accounts[command.account]
        except KeyError:
            balance = self.check_new(command.account)
        balance += cents
        if balance > CENTS_MAX:
            raise too_full()
        self.accounts[command.account] = balance
        return Balance(balance)

    @handler
    def withdraw(self, command: Withdraw, context: Context) -> Balance:
        """Debit an account."""
        cents = command.cents
        if not 0 < cents <= CENTS_MAX:
            raise bad_amount()
        balance = self.accounts.get(command.account)
        if balance is None:
            raise Rejected("no such account")
        if balance < cents:
            raise Rejected("insufficient funds")
        balance -= cents
        self.accounts[command.account] = balance
        return Balance(balance)

    @handler
    def transfer(self, command: Transfer, context: Context) -> Transferred:
        """Debit one account and credit the other. All checks come before the first change."""
        accounts, cents = self.accounts, command.cents
        source, target = command.source, command.target
        if not 0 < cents <= CENTS_MAX:
            raise bad_amount()
        if source == target:
            raise Rejected("source and target are the same account")
        try:
            source_cents = accounts[source]
        except KeyError:
            raise Rejected("no such account") from None
        if source_cents < cents:
            raise Rejected("insufficient funds")
        try:
            target_cents = accounts[target]
        except KeyError:
            target_cents = self.check_new(target)
        source_cents -= cents
        target_cents += cents
        if target_cents > CENTS_MAX:
            raise too_full()
        accounts[source] = source_cents
        accounts[target] = target_cents
        return Transferred(source_cents, target_cents)

    @query
    def balance(self, query: BalanceOf) -> Balance:
        """The balance of one account."""
        cents = self.accounts.get(query.account)
        if cents is None:
            raise Rejected("no such account")
        return Balance(cents)

    @query
    def total(self, query: TotalOf) -> Total:
        """The sum of all balances."""
        return Total(sum(self.accounts.values()), len(self.accounts))

    def check_new(self, account: str) -> int:
        """Return a new account's opening balance, or raise Rejected if it cannot be opened."""
        if not 0 < len(account.encode()) <= NAME_BYTES_MAX:
            raise Rejected(f"the name of an account has 1 to {NAME_BYTES_MAX} bytes")
        if len(self.accounts) >= ACCOUNTS_MAX:
            raise Rejected(f"the ledger is full: it holds {ACCOUNTS_MAX} accounts")
        return 0


@message(id=230)
class Pay(Command[Balance]):
    """Move money from this account to the one with the key `target`.

    The reply is this account's remaining balance. If the target would exceed its limit, it sends
    the money back in the same log entry, and this account emits `Returned`.
    """

    target: str
    cents: int


@message(id=231)
class PayIn(Command[Balance]):
    """Deposit money from outside the ledger."""

    cents: int


@message(id=232)
class PayOut(Command[Balance]):
    """Withdraw money from the ledger."""

    cents: int


@message(id=233)
class Held(Command[Balance]):
    """The balance of this account."""


@message(id=240)
class Credit(Command[None]):
    """Sent to the target of a payment: money that the sender has already debited."""

    source: str
    cents: int


@message(id=241)
class GiveBack(Command[None]):
    """Sent back by a target that would exceed its limit."""

    target: str
    cents: int


@message(id=242)
class Changed:
    """The new balance of the account."""

    cents: int


@message(id=243)
class Returned:
    """A payment came back, because the target would have exceeded its limit."""

    target: str
    cents: int


@actor(id=3, key=str, emits=(Changed, Returned))
class Account:
    """One account."""

    cents: int = 0

    @handler
    def pay_in(self, command: PayIn, context: Context) -> Balance:
        """Credit from outside."""
        check_amount(command.cents)
        if self.cents + command.cents > CENTS_MAX:
            raise too_full()
        return self.change(command.cents, context)

    @handler
    def pay_out(self, command: PayOut, context: Context) -> Balance:
        """Debit to the outside."""
        check_amount(command.cents)
        if self.cents < command.cents:
            raise Rejected("insufficient funds")
        return self.change(-command.cents, context)

    @handler
    def pay(self, command: Pay, context: Context) -> Balance:
        """Debit this account and send the credit. Either both happen or neither."""
        check_amount(command.cents)
        source = context.key
        assert isinstance(source, str)
        if command.target == source:
            raise Rejected("source and target are the same account")
        if not 0 < len(command.target.encode()) <= NAME_BYTES_MAX:
            raise Rejected(f"the name of an account has 1 to {NAME_BYTES_MAX} bytes")
        if self.cents < command.cents:
            raise Rejected("insufficient funds")
        # Before the change, since cluster versions up to 5 do not roll back.
        context.send(command.target, Credit(source, command.cents))
        return self.change(-command.cents, context)

    @handler(internal=True)
    def credit(self, command: Credit, context: Context) -> None:
        """Take the money, or send it back: a handler that was sent a message may not reject it."""
        if self.cents + command.cents > CENTS_MAX:
            name = context.key
            assert isinstance(name, str)
            context.send(command.source, GiveBack(name, command.cents))
        else:
            self.change(command.cents, context)

    @handler(internal=True)
    def give_back(self, command: GiveBack, context: Context) -> None:
        """Refund what this same command debited, which therefore always fits."""
        assert self.cents + command.cents <= CENTS_MAX
        self.change(command.cents, context)
        context.emit(Returned(command.target, command.cents))

    @query
    def held(self, query: Held) -> Balance:
        """The balance."""
        return Balance(self.cents)

    def change(self, cents: int, context: Context) -> Balance:
        """Add to the balance, and emit an event."""
        self.cents += cents
        assert 0 <= self.cents <= CENTS_MAX
        context.emit(Changed(self.cents))
        return Balance(self.cents)


def check_amount(cents: int) -> None:
    """Reject an amount that is out of range."""
    if not 0 < cents <= CENTS_MAX:
        raise bad_amount()


def bad_amount() -> Rejected:
    """The rejection for an amount that is out of range."""
    return Rejected(f"the amount must be 1 to {CENTS_MAX} cents")


def too_full() -> Rejected:
    """The rejection for a payment that would put an account over its limit."""
    return Rejected(f"an account holds at most {CENTS_MAX} cents")


app = App(actors=[Ledger, Account], name="ledger", corrections=False)
