"""Plain actors are typed from the method to the client. Each ignored line must be an error."""

from datetime import timedelta
from typing import assert_type

from leftfold import (
    Actor,
    App,
    BlockingClient,
    Client,
    Command,
    Context,
    Folded,
    command,
    event,
    index,
    query,
    timer,
)


@event
class Changed:
    cents: int


class Account(Actor[str]):
    cents: int = index(0, ordered=True)

    @command
    def deposit(self, cents: int) -> int:
        self.cents += cents
        self.context.emit(Changed(self.cents))
        self.context.set_timer(Account.remind(), after=timedelta(days=1))
        return self.cents

    @command(internal=True)
    def transfer(self, to: str, cents: int) -> None:
        assert_type(self.key, str)
        assert_type(Account.at(to).deposit(cents), int)
        assert_type(Account.deposit(self, -cents), int)
        Account.at(1)  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
        self.deposit(to)  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]

    @timer
    def remind(self) -> None: ...

    @query
    def balance(self) -> int:
        return self.cents


@query
def richest(count: int) -> list[str]:
    return [account.key for account in Account.find(order_by="-cents", limit=count)]


@command
def who_asks(context: Context) -> str | None:
    return context.caller


app = App(actors=[Account])


def in_a_test() -> None:
    fold = Folded(app)
    assert_type(Account.deposit(1), Command[int])
    assert assert_type(fold.at(Account, "a").deposit(1), int) == 1
    assert assert_type(fold.query(richest(1)), list[str]) == ["a"]
    assert_type(fold.ask(who_asks()), str | None)


def blocking(client: BlockingClient) -> None:
    assert_type(client.at(Account, "a").deposit(1), int)
    assert_type(client.at(Account, "a").balance(), int)
    client.at(Account, 1)  # type: ignore[misc]  # pyright: ignore[reportArgumentType]
    client.at(Account, "a").deposit("1")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]


async def with_asyncio(client: Client) -> None:
    assert_type(await client.ask("a", Account.deposit(1)), int)
    assert_type(await client.query(richest(10)), list[str])
    await client.ask("a", Account.deposit("1"))  # type: ignore[call-overload]  # pyright: ignore[reportArgumentType]
