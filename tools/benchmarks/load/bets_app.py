"""A market that pays its bets with a job, or in one loop (../jobs.py)."""

from ....actors import Actor, App, command, event, index, query, timer


@event
class Paid:
    cents: int


class Bet(Actor[int]):
    market: str = index(default="")
    pick: str = ""
    paid_cents: int = 0

    @command(internal=True)
    def pay(self, winner: str) -> None:
        cents = 200 if self.pick == winner else 0
        self.paid_cents += cents
        self.context.emit(Paid(cents))


class Market(Actor[str]):
    bets: int = 0
    is_settling: bool = False

    @command
    def place(self, count: int) -> None:
        for key in range(self.bets, self.bets + count):
            bet = Bet.at(key)
            bet.market, bet.pick = self.key, "home"
        self.bets += count

    @command
    def settle_in_a_loop(self, winner: str) -> None:
        for key in range(self.bets):
            Bet.at(key).pay(winner)

    @command
    def settle(self, winner: str) -> None:
        self.is_settling = True
        self.context.for_each(Bet.pay(winner), market=self.key, then=Market.settled())

    @timer
    def settled(self) -> None:
        assert self.context.job.is_complete
        self.is_settling = False

    @query
    def is_busy(self) -> bool:
        return self.is_settling

    @command
    def touch(self) -> bool:
        return self.is_settling


app = App(actors=[Bet, Market], name="bets", outputs_per_command_max=20_000_000)
