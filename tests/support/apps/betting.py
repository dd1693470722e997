"""A market that pays its bets with a job."""

from datetime import timedelta

from leftfold import Actor, App, Job, Rejected, command, event, index, query, timer


@event
class Paid:
    bet: int
    cents: int


class Bet(Actor[int]):
    market: str = index(default="")
    pick: str = ""
    cents: int = 0
    payments: int = 0

    @command
    def pay(self, winner: str) -> int:
        self.payments += 1
        if self.pick == "void":
            raise Rejected("this bet is void")
        won = 2 * self.cents if self.pick == winner else 0
        self.context.emit(Paid(self.key, won))
        if self.pick == "broken":
            raise ZeroDivisionError("a bug")
        return won

    @command
    def change(self, market: str, pick: str) -> None:
        self.market, self.pick = market, pick

    @command
    def remind(self) -> None:
        self.context.set_timer(Bet.expire(), after=timedelta(days=1))

    @timer
    def expire(self) -> None:
        self.context.delete()

    @command(frees=True)
    def remove(self) -> None:
        self.context.delete()

    @query
    def paid(self) -> int:
        return self.payments


class Market(Actor[str]):
    job: int = 0
    endings: list[tuple[int, int, int, int, int]] = []  # noqa: RUF012
    """Done, rejected, failed, deleted and left, at each call of the final method."""

    @command
    def place(self, first: int, count: int, pick: str = "home") -> None:
        for key in range(first, first + count):
            bet = Bet.at(key)
            bet.market, bet.pick, bet.cents = self.key, pick, 100

    @command
    def settle(self, winner: str) -> int:
        self.job = self.context.for_each(Bet.pay(winner), market=self.key, then=Market.settled())
        return self.job

    @command(frees=True)
    def clear(self) -> int:
        return self.context.for_each(Bet.remove(), market=self.key)

    @command
    def stop(self) -> None:
        self.context.cancel_job(self.job)

    @timer
    def settled(self) -> None:
        job: Job = self.context.job
        self.endings.append((job.done, job.rejected, job.failed, job.deleted, job.left))

    @query
    def paid_once(self, first: int, count: int) -> bool:
        keys = filter(Bet.exists, range(first, first + count))
        return all(Bet.at(key).payments == 1 for key in keys)

    @query
    def ended(self) -> list[tuple[int, int, int, int, int]]:
        return self.endings


app = App(actors=[Bet, Market], name="betting")
