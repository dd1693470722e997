"""The calls that each app of the benchmark ../untuned.py gets, one simulated day at a time.

A *mix* sets its app up, and then takes some orders, tickets or bets a day through their whole life
cycle. It makes its calls on a *side* (side.py), which is a state machine or bare Python objects.
Each call is a tuple: (actor class, key, caller, method, *arguments). The string that comes with a
list of calls names the step under which their time is reported.

A side has four ways to run something. `ask` runs commands, and `query` runs queries. `work` gives
each pending effect (such as a card's charge) its result, which it gets from the mix's *partners*:
a function for each class of effect. `pass_day` advances the clock, and runs timers and jobs.

The mixes draw from a fixed seed, so every side gets the same calls.
"""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from datetime import timedelta
from decimal import Decimal
from itertools import count
from random import Random
from typing import NamedTuple

from .floor_side import FloorSide
from .side import DAY, START, Call, Partners, Side

SET_UP = "set up"


class Mix(ABC):
    """The calls to one app."""

    def __init__(self, side: Side) -> None:
        self.side, self.app, self.rng = side, side.app, Random(1)

    @abstractmethod
    def set_up(self) -> None:
        """Create the users and the catalog."""

    @abstractmethod
    def run_day(self, day: int, numbers: range) -> None:
        """Run the orders, tickets or bets with these numbers."""


def draw_cart(rng: Random, skus: list[str]) -> dict[str, int]:
    """Draw one to four products, and a quantity of each."""
    return {sku: rng.randint(1, 3) for sku in rng.sample(skus, rng.randint(1, 4))}


def fate_of(number: int) -> int:
    """Return a number from 0 to 99 that decides what happens to an order. Consecutive orders get
    evenly spread numbers, so `with_fate(15, 20)` in the mixes selects 5 of 100 orders."""
    return number * 37 % 100


class Warehouse(Mix):
    """A warehouse's calls. Of 100 orders, 10 expire, 5 are declined, 5 are cancelled and 80 are
    delivered, of which 8 are returned."""

    skus = [f"SKU-{number:04}" for number in range(1000)]
    sites, carriers, places = ["north", "south"], ["dhl", "ups"], ["depot", "van", "door"]
    roles = {"boss": "manager", "shop": "service", "pat": "picker", "cleo": "clerk"}

    def set_up(self) -> None:
        app, ask = self.app, self.side.ask
        price, weight_kg = Decimal("19.95"), Decimal("0.4")
        shelves = [(sku, site) for sku in self.skus for site in self.sites]
        for name, role in self.roles.items():
            ask(SET_UP, [(app.Staff, name, "boss", "hire", app.Role(role))])
        ask(SET_UP, [(app.Product, sku, "boss", "add", sku, price, weight_kg) for sku in self.skus])
        ask(SET_UP, [(app.Stock, shelf, "pat", "receive", 10**6) for shelf in shelves])
        ask(SET_UP, [(app.Carrier, name, "boss", "sign") for name in self.carriers])

    def _partners(self) -> Partners:
        app = self.app
        return {
            app.Charge: lambda charge: (
                None if charge.card == "declined" else f"receipt-{charge.order}"
            ),
            app.BuyLabel: lambda request: app.Label(f"track-{request.order}", Decimal("4.90")),
            app.Refund: lambda refund: f"refund-{refund.order}",
            app.PayInvoice: lambda _: "paid",
        }

    def run_day(self, day: int, numbers: range) -> None:
        app, side, rng, partners = self.app, self.side, self.rng, self._partners()
        order, ask = app.Order, side.ask
        # An order with a fate below 10 is never paid, and expires. Below 15 its card is declined,
        # and below 20 it is cancelled after payment. The rest are delivered, and from 92 returned.
        fates = {f"order-{number:07}": fate_of(number) for number in numbers}
        carts = {key: draw_cart(rng, self.skus) for key in fates}
        lines = {key: [app.Line(*item) for item in carts[key].items()] for key in fates}
        buyers = {key: (f"c{rng.randrange(2000)}", rng.choice(self.sites)) for key in fates}
        cards = {key: "declined" if fate < 15 else "tok_visa" for key, fate in fates.items()}
        address = app.Address("A. Customer", "1 Main Street", "53111")
        pay_within = timedelta(minutes=15)

        def with_fate(low: int, high: int = 100) -> list[str]:
            return [key for key, fate in fates.items() if low <= fate < high]

        orders = {key: (*buyers[key], address, lines[key], pay_within) for key in fates}
        ask("place", [(order, key, "shop", "place", *orders[key]) for key in fates])
        ask("pay", [(order, key, "shop", "pay", cards[key]) for key in with_fate(10)])
        side.work("charged (effect)", partners)
        side.query("progress (query)", [(order, key, "shop", "progress") for key in fates])
        unpaid = [(order, key, "pat", "pick") for key in with_fate(12, 15)]
        ask("pick, rejected", unpaid, are_rejected=True)
        ask("cancel", [(order, key, "cleo", "cancel") for key in with_fate(15, 20)])
        ask("pick", [(order, key, "pat", "pick") for key in with_fate(20)])
        side.work("refunded (effect)", partners)
        parcels = {key: (rng.choice(self.carriers), Decimal("1.25")) for key in with_fate(20)}
        ask("pack", [(order, key, "pat", "pack", *parcels[key]) for key in parcels])
        side.work("labelled (effect)", partners)
        ask("hand over", [(order, key, "pat", "hand_over") for key in parcels])
        for hour, place in enumerate(self.places):
            scan = START + day * DAY + timedelta(hours=hour), place, place == "door"
            ask("scanned", [(order, key, "shop", "scanned", *scan) for key in parcels])
        side.query("progress (query)", [(order, key, "shop", "progress") for key in fates])
        ask(
            "return",
            [(app.Return, key, "cleo", "request", lines[key][0].sku) for key in with_fate(92)],
        )
        ask("return", [(app.Return, key, "cleo", "accept") for key in with_fate(92)])
        side.work("refunded (effect)", partners)
        side.pass_day("timers")
        side.work("refunded (effect)", partners)


class Marketplace(Mix):
    """A marketplace's calls. Of 100 orders, 10 expire, 5 are cancelled, 85 are shipped (5 after a
    declined card) and 8 are returned."""

    sellers = [f"seller-{number}" for number in range(50)]
    buyers = [f"buyer-{number}" for number in range(1000)]
    skus = [f"sku-{number:04}" for number in range(1000)]

    def set_up(self) -> None:
        app, ask = self.app, self.side.ask
        home, iban = app.Address("1 Main Street", "Bonn", "DE"), "DE" + "0" * 20
        offers = [(sku, self.rng.choice(self.sellers)) for sku in self.skus]
        contacts = {name: (f"{name}@example.com", home) for name in self.buyers}
        ask(SET_UP, [(app.Platform, "main", "admin", "start")])
        ask(SET_UP, [(app.Seller, name, name, "register", iban) for name in self.sellers])
        ask(SET_UP, [(app.Product, sku, by, "offer", sku, 1995, 500_000) for sku, by in offers])
        ask(SET_UP, [(app.Customer, name, name, "register", *contacts[name]) for name in contacts])

    def _partners(self) -> Partners:
        app = self.app
        return {
            app.Reverse: lambda _: True,
            app.Refund: lambda _: True,
            app.Transfer: lambda _: True,
            app.Charge: lambda charge: charge.card != "declined",
            app.Ship: lambda shipment: f"T{shipment.order}",
        }

    def run_day(self, day: int, numbers: range) -> None:
        app, side, partners = self.app, self.side, self._partners()
        order, customer, ask = app.Order, app.Customer, side.ask
        # The app numbers its orders from 1, so this is the buyer of each order's id. An order with
        # a fate below 10 expires, and below 15 it is cancelled. Below 20 its first card fails.
        buyer = {number + 1: self.rng.choice(self.buyers) for number in numbers}
        carts = {id: draw_cart(self.rng, self.skus) for id in buyer}

        def with_fate(low: int, high: int = 100) -> list[int]:
            return [id for id in buyer if low <= fate_of(id) < high]

        ask("checkout", [(customer, buyer[id], buyer[id], "checkout", carts[id]) for id in buyer])
        too_many = {self.skus[0]: 10**6}
        refused = [(customer, buyer[id], buyer[id], "checkout", too_many) for id in with_fate(0, 3)]
        ask("checkout, out of stock", refused, are_rejected=True)
        # Bare objects have no rollback, so give back the ids that the refused checkouts have taken.
        if isinstance(side, FloorSide):
            app.Platform.at("main").last_order -= len(refused)
        side.query("show (query)", [(order, id, buyer[id], "show") for id in buyer])
        ask("cancel", [(order, id, buyer[id], "cancel") for id in with_fate(10, 15)])
        ask("pay", [(order, id, buyer[id], "pay", "declined") for id in with_fate(15, 20)])
        side.work("charged (effect)", partners)
        ask("pay", [(order, id, buyer[id], "pay", "tok_visa") for id in with_fate(15)])
        side.work("charged (effect)", partners)
        side.work("shipped (effect)", partners)
        side.query("show (query)", [(order, id, buyer[id], "show") for id in buyer])
        side.query("orders (query)", [(customer, name, name, "orders") for name in buyer.values()])
        returned = {id: next(iter(carts[id])) for id in with_fate(92)}
        ask("send back", [(order, id, buyer[id], "send_back", returned[id], 1) for id in returned])
        side.work("refunded, paid out (effect)", partners)
        side.pass_day("timers and visits")
        side.work("refunded, paid out (effect)", partners)


class Case(NamedTuple):
    """A ticket, and who deals with it."""

    id: str
    customer: str
    team: str
    agent: str


class HelpDesk(Mix):
    """A help desk's calls. A ticket is opened, seen by two people, gets four replies and is solved.
    A *live* query is one that a web page keeps up to date. After each step, the live queries that
    the step has affected run again. A team's queries run once for all of its tickets."""

    agents = {f"team-{team}": [f"team-{team}-agent-{n}" for n in range(8)] for team in range(5)}
    customers = [f"customer-{number}" for number in range(1000)]
    title, reply = "The printer is on fire", "Have you tried turning it off and on again? " * 3

    def set_up(self) -> None:
        user, ask = self.app.User, self.side.ask
        self.side.is_web = True
        for team, names in (*self.agents.items(), (None, self.customers)):
            ask(SET_UP, [(user, name, "admin", "assign", team) for name in names])

    def _case(self, number: int) -> Case:
        customer, team = self.rng.choice(self.customers), self.rng.choice([*self.agents])
        return Case(f"ticket-{number:07}", customer, team, self.rng.choice(self.agents[team]))

    def run_day(self, day: int, numbers: range) -> None:
        app, ask, query = self.app, self.side.ask, self.side.query
        cases = [*map(self._case, numbers)]
        # These lists hold the beginnings of calls: (actor class, key, caller).
        as_customers = [(app.Ticket, case.id, case.customer) for case in cases]
        as_agents = [(app.Ticket, case.id, case.agent) for case in cases]
        users = [(app.User, case.customer, case.customer) for case in cases]
        teams = sorted({case.team for case in cases})
        inboxes = [*users, *((app.Team, team, self.agents[team][0]) for team in teams)]

        def refresh() -> None:
            query("head (live)", [(*ticket, "head") for ticket in as_customers])
            query("viewing (live)", [(*ticket, "viewing") for ticket in as_customers])
            query("thread (live)", [(*ticket, "thread", 10) for ticket in as_customers])
            query("inbox (live)", [(*inbox, "inbox", None, 10) for inbox in inboxes])

        opened = zip(users, cases, strict=True)
        ask(
            "open",
            [(*user, "open_ticket", case.id, case.team, self.title) for user, case in opened],
        )
        query("counts (live)", [(*inbox, "counts") for inbox in inboxes])
        for tickets in as_customers, as_agents:
            ask("enter, leave", [(*ticket, "enter") for ticket in tickets])
        refresh()
        # The agent and the customer take turns, and reply twice each.
        for turn, tickets in enumerate([as_agents, as_customers] * 2):
            replies = [
                (cls, id, by, "reply", f"{id}-{turn}", self.reply) for cls, id, by in tickets
            ]
            ask("reply", replies)
            refresh()
        ask("set status", [(*ticket, "set_status", "solved") for ticket in as_agents])
        refresh()
        query("counts (live)", [(*inbox, "counts") for inbox in inboxes])
        for tickets in as_customers, as_agents:
            ask("enter, leave", [(*ticket, "leave") for ticket in tickets])


class Sportsbook(Mix):
    """A day has ten matches, one of them in play, and four sessions. For 100 bets, a session has 150
    changes of odds and 300 queries. At night the markets are settled.

    A *session* is a round of betting. A match is *in play* once it has begun, and the app accepts a
    bet on it only after a delay. Each match has one *market*, with odds for three *selections*.
    """

    customers = [f"c{number}" for number in range(200)]
    selections, sessions, delay = ("home", "draw", "away"), 4, timedelta(seconds=6)

    def set_up(self) -> None:
        app, ask = self.app, self.side.ask
        self._ids = (f"id-{number}" for number in count())
        self._partners: Partners = dict.fromkeys([app.Charge, app.PayOut], lambda _: True)
        ask(SET_UP, [(app.Staff, f"t{n}", "admin", "appoint", app.Role.TRADER) for n in range(5)])
        customer, names = app.Customer, self.customers
        ask(
            SET_UP,
            [(customer, name, name, "register", name, f"{name}@example.com") for name in names],
        )
        ask(
            SET_UP,
            [(customer, name, name, "deposit", next(self._ids), Decimal(400)) for name in names],
        )
        self.side.work(SET_UP, self._partners)

    def _draw_customers(self, number: int) -> list[Call]:
        """Return the beginning of a call, (class, key, caller), for this many random customers."""
        names = self.rng.sample(self.customers, number)
        return [(self.app.Customer, name, name) for name in names]

    def run_day(self, day: int, numbers: range) -> None:
        app, side, ask = self.app, self.side, self.side.ask
        matches = [f"m{day}-{number}" for number in range(10)]
        odds = {match: dict.fromkeys(self.selections, Decimal("2.90")) for match in matches}
        for match in matches:
            # The last match began an hour ago, so it is the one in play.
            starts = START + day * DAY + timedelta(hours=-1 if match == matches[-1] else 20)
            ask(SET_UP, [(app.Event, match, "t0", "announce", match, starts)])
        markets = [(app.Market, match, "t0") for match in matches]
        openings = [
            (cls, match, trader, "open", match, {**odds[match]}, Decimal(10**6))
            for cls, match, trader in markets
        ]
        ask(SET_UP, openings)
        payments = [
            (*customer, "deposit" if number % 4 else "withdraw", next(self._ids), Decimal(20))
            for number, customer in enumerate(self._draw_customers(len(numbers) * 2 // 5))
        ]
        ask("deposit, withdraw", payments)
        side.work("payment (effect)", self._partners)
        for _ in range(self.sessions):
            self._change_odds(odds, len(numbers) * 3 // 2)
            self._bet(odds, len(numbers))
            self._run_queries(markets, len(numbers))
        ask("settle", [(*market, "settle", self.rng.choice(self.selections)) for market in markets])
        side.pass_day("settlement (visits)", DAY - self.sessions * self.delay)

    def _change_odds(self, odds: dict[str, dict[str, Decimal]], changes: int) -> None:
        rng, calls = self.rng, list[Call]()
        for _ in range(changes):
            match, selection = rng.choice([*odds]), rng.choice(self.selections)
            odds[match][selection] = price = Decimal(rng.randint(250, 350)) / 100
            calls.append((self.app.Market, match, "t0", "price", selection, price))
        self.side.ask("change of odds", calls)

    def _bet(self, odds: dict[str, dict[str, Decimal]], bets: int) -> None:
        app, rng = self.app, self.rng
        *upcoming, in_play = odds.keys()

        def place(step: str, number: int, matches: list[str], legs: int) -> list[Call]:
            """Place `number` bets, each on `legs` different matches."""
            calls = list[Call]()
            for customer in self._draw_customers(number):
                chosen = [
                    (match, rng.choice(self.selections)) for match in rng.sample(matches, legs)
                ]
                picks = [app.Pick(match, name, odds[match][name]) for match, name in chosen]
                calls.append((*customer, "bet", next(self._ids), Decimal("2.50"), picks))
            self.side.ask(step, calls)
            return calls

        singles = place("single bet", bets * 3 // 5, upcoming, 1)
        place("accumulator of 4", bets // 5, upcoming, 4)
        place("bet in play", bets // 5, [in_play], 1)
        self.side.pass_day("bet delay (timer)", self.delay)
        # Some customers sell their bet back. Its id is the first argument of the call "bet".
        sold = [(app.Bet, id, name) for _, name, _, _, id, *_ in singles[: bets // 10]]
        self.side.ask("cash out", [(*bet, "cash_out", Decimal(0)) for bet in sold])

    def _run_queries(self, markets: Sequence[Call], bets: int) -> None:
        query = self.side.query
        query(
            "open bets (query)",
            [(*customer, "open_bets") for customer in self._draw_customers(bets)],
        )
        query(
            "history (query)",
            [(*customer, "history") for customer in self._draw_customers(bets // 2)],
        )
        query("wallet (query)", [(*customer, "wallet") for customer in self._draw_customers(bets)])
        query("liability (query)", [(*market, "liability") for market in markets])
        query("today's events (query)", [(None, None, "", "todays_events")] * (bets * 2 // 5))


MIXES: dict[str, type[Mix]] = {
    "warehouse": Warehouse,
    "marketplace": Marketplace,
    "help_desk": HelpDesk,
    "sportsbook": Sportsbook,
}
"""The mixes, by the module of their app."""
