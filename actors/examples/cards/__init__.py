"""Showdown: a card game for stakes, and an example of how to write an app.

    leftfold run leftfold.actors.cards:app
    leftfold web leftfold.actors.cards:app --caller leftfold.actors.cards.guests:who

Run each in a terminal of its own, and open http://127.0.0.1:8080.

Each player pays the ante and gets three hidden cards. In turn they call, raise or fold, and the best
hand takes the pot. Every command is a transaction, so no chip is ever lost between a wallet and a table.
"""

from dataclasses import dataclass, field
from datetime import datetime, timedelta

from leftfold import Actor, App, Context, Rejected, command, event, index, query, timer

WELCOME_CHIPS, ANTE, RAISE_MAX, SEATS_MAX = 1000, 10, 100, 6
TURN_TIMEOUT, IDLE_TIMEOUT = timedelta(seconds=30), timedelta(minutes=10)
RANKS, SUITS = "23456789TJQKA", "shdc"
RANK_NAMES = (*"23456789", "10", "jack", "queen", "king", "ace")


@dataclass
class Seat:
    cards: list[str] = field(default_factory=list[str])  # Empty outside of a hand.
    stake: int = 0


@event(web=True, allow="anyone", needs_key=False)
class Won:
    winners: list[str]
    pot: int
    shown: dict[str, list[str]]  # Empty if all others have folded.
    reason: str = ""


@dataclass
class View:
    """A table as one player sees it: the cards of the others are "??"."""

    seats: dict[str, Seat]
    pot: int
    turn: str | None
    deadline: datetime | None


class Wallet(Actor[str]):
    chips: int = index(WELCOME_CHIPS, ordered=True)

    @command(internal=True)
    def change(self, chips: int) -> None:
        self.chips += chips
        if self.chips < 0:
            raise Rejected("not enough chips")


class CardTable(Actor[str], allow="anyone"):  # Spectators need no login.
    seats: dict[str, Seat] = {}
    turns: list[str] = []  # Who has yet to act in this hand, in order.
    pot: int = 0
    deadline: datetime | None = None
    timer_id: int | None = None

    @command(web=True, allow="users")
    def sit(self) -> None:
        self.seats.setdefault(player(self.context), Seat())
        if len(self.seats) > SEATS_MAX:
            raise Rejected("the table is full")
        if not self.turns:
            self.restart_timer(IDLE_TIMEOUT)

    @command(web=True, allow="users")
    def deal(self) -> None:
        if self.turns or player(self.context) not in self.seats:
            raise Rejected("sit down, and wait for the end of the hand")
        deck = [rank + suit for rank in RANKS for suit in SUITS]
        self.context.secure_rng.shuffle(deck)
        self.turns = [name for name in self.seats if Wallet.at(name).chips >= ANTE]
        if len(self.turns) < 2:
            raise Rejected("it takes two players who can pay the ante")
        for name in self.turns:
            self.seats[name].cards = [deck.pop() for _ in range(3)]
            self.stake(name, ANTE)
        self.restart_timer(TURN_TIMEOUT)

    @command(web=True, allow="users")
    def bet(self, raise_by: int = 0) -> None:
        """Match the highest stake, and optionally raise it."""
        name = player(self.context)
        if self.turns[:1] != [name]:
            raise Rejected("it is not your turn")
        if not 0 <= raise_by <= RAISE_MAX:
            raise Rejected(f"raise by 0 to {RAISE_MAX} chips")
        highest = max(seat.stake for seat in self.seats.values())
        self.stake(name, highest - self.seats[name].stake + raise_by)
        playing = self.playing()
        position = playing.index(name)
        self.turns = playing[position + 1 :] + playing[:position] if raise_by else self.turns[1:]
        self.advance()

    @command(web=True, allow="users")
    def fold(self) -> None:
        if not self.seats:  # A rejection also undoes the creation of the table.
            raise Rejected("nobody sits at this table")
        self.drop_out(player(self.context))

    @command(web=True, allow="users")
    def leave(self) -> None:
        name = player(self.context)
        self.drop_out(name)
        self.seats.pop(name, None)
        if not self.seats:
            self.context.delete()

    @timer
    def time_out(self) -> None:
        if self.turns:
            self.drop_out(self.turns[0])
        else:
            self.context.delete()

    @query(web=True)
    def view(self) -> View:
        seats = {
            name: seat
            if name == self.context.caller
            else Seat(["??"] * len(seat.cards), seat.stake)
            for name, seat in self.seats.items()
        }
        return View(seats, self.pot, self.turns[0] if self.turns else None, self.deadline)

    def playing(self) -> list[str]:
        return [name for name, seat in self.seats.items() if seat.cards]

    def stake(self, name: str, chips: int) -> None:
        Wallet.at(name).change(-chips)
        self.seats[name].stake += chips
        self.pot += chips

    def drop_out(self, name: str) -> None:
        if name in self.playing():
            was_on_turn = self.turns[0] == name
            self.seats[name].cards = []
            self.turns = [other for other in self.turns if other != name]
            if was_on_turn or len(self.playing()) == 1:
                self.advance()

    def advance(self) -> None:
        """Wait for the next player, or pay the winners if nobody has to act."""
        hands = {name: self.seats[name].cards for name in self.playing()}
        if self.turns and len(hands) > 1:
            return self.restart_timer(TURN_TIMEOUT)
        best = max(map(strength, hands.values()))
        winners = [name for name, cards in hands.items() if strength(cards) == best]
        share, odd_chips = divmod(self.pot, len(winners))
        for number, name in enumerate(winners):
            Wallet.at(name).change(share + (number < odd_chips))
        self.context.emit(Won(winners, self.pot, hands if len(hands) > 1 else {}, reason(hands)))
        first, *others = self.seats  # The next player opens the next hand.
        self.seats, self.turns, self.pot = {name: Seat() for name in (*others, first)}, [], 0
        return self.restart_timer(IDLE_TIMEOUT)

    def restart_timer(self, timeout: timedelta) -> None:
        if self.timer_id is not None:
            self.context.cancel_timer(self.timer_id)
        self.deadline = self.context.now + timeout
        self.timer_id = self.context.set_timer(CardTable.time_out(), at=self.deadline)


@query(web=True, allow="users")
def chips(context: Context) -> int:
    name = player(context)
    return Wallet.at(name).chips if Wallet.exists(name) else WELCOME_CHIPS


@query(web=True, allow="anyone")
def lobby() -> dict[str, list[str]]:
    """The players of up to 20 tables."""
    return {table.key: list(table.seats) for table in CardTable.find(limit=20)}


@query(web=True, allow="anyone")
def leaderboard() -> list[tuple[str, int]]:
    return [(wallet.key, wallet.chips) for wallet in Wallet.find(order_by="-chips", limit=10)]


def player(context: Context) -> str:
    if context.caller is None:
        raise Rejected("log in first")
    return context.caller


def strength(cards: list[str]) -> list[tuple[int, int]]:
    """Three of a kind beat a pair, and a pair beats single cards; then the higher ranks win."""
    ranks = [RANKS.index(card[0]) for card in cards]
    return sorted(((ranks.count(rank), rank) for rank in ranks), reverse=True)


def describe(hand: list[tuple[int, int]]) -> str:
    count, rank = hand[0]
    return ("{} high", "a pair of {}s", "three {}s")[count - 1].format(RANK_NAMES[rank])


def reason(hands: dict[str, list[str]]) -> str:
    """Why the best of these hands wins."""
    if len(hands) == 1:
        return "everybody else folded"
    best, second, *_ = sorted(map(strength, hands.values()), reverse=True)
    if best == second:
        return f"a tie with {describe(best)}"
    if best[0] != second[0]:
        return f"{describe(best)} over {describe(second)}"
    ranks = next(
        (ours[1], other[1]) for ours, other in zip(best, second, strict=True) if ours != other
    )
    return f"{describe(best)} each, then {' over '.join(RANK_NAMES[rank] for rank in ranks)}"


app = App(actors=[Wallet, CardTable], name="showdown", datetimes="utc")
