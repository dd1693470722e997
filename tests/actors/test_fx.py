"""The FX venue, as its members see it over FIX."""

import random
from collections import Counter
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import pytest
from attrs import asdict, evolve
from campaign_length import rounds
from fix_engines.clock import wait_s
from fix_engines.peers import FoldedPeer
from hypothesis import strategies as st

from leftfold import App, Folded, command
from leftfold.actors.fx import Credit, Member, Pair, Rfq, app
from leftfold.actors.fx.messages import (
    CancelOrder,
    CancelReject,
    ExecutionReport,
    Instrument,
    MarketDataRequest,
    NewOrder,
    Quote,
    QuoteRequest,
    ReplaceOrder,
    Side,
    Snapshot,
    Status,
    StatusRequest,
)
from leftfold.runtime.fix.requests import Translator
from leftfold.testing import FixMember, Scenario, simulate

EUR, MILLION = "EUR/USD", Decimal(1_000_000)
BUY, SELL = Side


@pytest.fixture
def fold():
    """It checks the invariants after each command."""
    fold = Scenario(app)
    yield fold
    fold.check_replay(every=9)


def members(fold, names):
    reads = [ExecutionReport, CancelReject, Snapshot, QuoteRequest, Quote]
    return [FixMember(fold, name, reads=reads) for name in names]


def order(id, side, millions, price, **more):
    fields = {"quantity": millions * MILLION, "price": Decimal(price), "symbol": EUR}
    return NewOrder(client_id=id, side=side, **fields | more)


def fills(member):
    reports = (each for each in member.receive() if each.kind == "F")
    return [
        (each.client_id, each.last_quantity / MILLION, str(each.last_price)) for each in reports
    ]


@pytest.mark.long
def test_orders_trade_by_price_and_then_by_time(fold):
    a, b, c = members(fold, "ABC")
    a.send(order("worse", SELL, 1, "1.08520"))
    b.send(order("first", SELL, 1, "1.08510"))
    a.send(order("second", SELL, 1, "1.08510"))
    a.send(order("too dear", SELL, 1, "1.08530"))

    c.send(order("c", BUY, 4, "1.08520", time_in_force="3"))

    *_, last = c.receive()
    assert (last.status, last.filled, last.left) == (Status.CANCELED, 3 * MILLION, 0)
    assert last.average_price == Decimal("1.08513333")
    assert fills(b) == [("first", 1, "1.08510")]
    assert fills(a) == [("second", 1, "1.08510"), ("worse", 1, "1.08520")]
    assert fold.actor(Member, "C").balances == {"EUR": 3 * MILLION, "USD": -3_255_400}


def test_credit_limits_a_trade_and_a_trade_back_frees_it(fold):
    a, b, c = members(fold, "ABC")
    fold.at(Credit, ("A", "C")).set_limit(Decimal(2_170_000))
    a.send(order("a", SELL, 5, "1.08510"))
    b.send(order("b", SELL, 1, "1.08520"))
    c.send(order("own", SELL, 1, "1.08500"))

    c.send(order("c", BUY, 5, "1.08520", time_in_force="3"))
    assert fills(c) == [("c", 2, "1.08510"), ("c", 1, "1.08520")]
    assert fold.actor(Credit, ("A", "C")).used() == 2_170_000

    a.send(order("bid", BUY, 9, "1.08400"))
    c.send(order("back", SELL, 9, "1.08400", time_in_force="3"))
    assert fills(c) == [("back", 4, "1.08400")]


def test_orders_are_canceled_on_request_and_on_disconnect(fold):
    (a,) = members(fold, "A")
    for id in ("1", "2", "2"):
        a.send(order(id, BUY, 1, "1.08"))
    a.send(order("3", BUY, 1, "1.080001"))
    for _ in range(2):
        a.send(CancelOrder(original_id="1", client_id="c", symbol=EUR))
    *reports, unknown = a.receive()
    assert [each.status.value for each in reports] == [*"00884"] and unknown.original_id == "1"

    a.disconnect()

    assert fold.actor(Pair, EUR).bids == []
    a.log_on()
    assert [(each.client_id, each.text) for each in a.receive()] == [("2", "disconnected")]


def test_subscribers_get_the_latest_book(fold):
    a, b = members(fold, "AB")
    b.send(MarketDataRequest(request_id="r", instruments=[Instrument(symbol=EUR)]))
    for id, price in enumerate(["1.081", "1.082", "1.082"]):
        a.send(order(str(id), BUY, 1, price))

    fold.advance(seconds=1)

    empty, latest = b.receive()
    assert empty.levels == []
    assert [(str(each.price), each.quantity / MILLION) for each in latest.levels] == [
        ("1.082", 2),
        ("1.081", 1),
    ]


@pytest.fixture
def quoted(fold):
    """A dealer, a taker, and the order that accepts the dealer's offer."""
    dealer, taker = members(fold, "DT")
    fold.at(Member, "D").make_dealer()
    taker.send(QuoteRequest(request_id="r", instruments=[Instrument(symbol=EUR, quantity=MILLION)]))
    (request,) = dealer.receive()
    prices = {"bid": Decimal("1.0849"), "offer": Decimal("1.0851")}
    dealer.send(Quote(request_id=request.request_id, quote_id="q", symbol=EUR, **prices))
    (quote,) = taker.receive()
    return dealer, taker, order("t", BUY, 1, quote.offer, kind="D", quote_id=quote.quote_id)


@pytest.mark.parametrize(
    ("mark", "trades"),
    [("1.08510", True), ("1.08490", True), ("1.08511", False), ("1.08489", False)],
)
def test_last_look_is_the_same_in_both_directions(fold, quoted, mark, trades):
    dealer, taker, accept = quoted
    taker.send(accept)
    assert dealer.receive() == [] and fold.actor(Credit, ("D", "T")).reserved == 1_085_000

    fold.at(Pair, EUR).set_mark(Decimal(mark))
    fold.advance(seconds=0.1)

    assert taker.receive()[-1].status is (Status.FILLED if trades else Status.REJECTED)
    assert fills(dealer) == [("q", 1, "1.0851")] * trades
    assert fold.actor(Credit, ("D", "T")).used() == 1_085_000 * trades


@pytest.mark.parametrize(("outage_s", "trades"), [(0.5, True), (2, False), (1800, False)])
def test_a_deal_outlasts_a_failover_but_no_outage(fold, quoted, outage_s, trades):
    dealer, taker, accept = quoted
    taker.send(accept)

    fold.outage(seconds=outage_s)

    assert fills(dealer) == [("q", 1, "1.0851")] * trades
    assert fold.actor(Credit, ("D", "T")).used() == 1_085_000 * trades
    assert fold.actor(Member, "T").today["t"].text == ("" if trades else "the quote has expired")


@pytest.mark.parametrize("why", ["expired", "credit", "differs", "no Rfq"])
def test_a_quote_cannot_be_accepted(fold, quoted, why):
    _, taker, accept = quoted
    fold.advance(seconds={"expired": 3, "no Rfq": 10}.get(why, 0))
    if why == "credit":
        fold.at(Credit, ("D", "T")).set_limit(MILLION)
    accept.quantity += why == "differs"

    taker.send(accept)

    (report,) = taker.receive()
    assert report.status is Status.REJECTED and why in report.text


def test_a_member_is_told_which_pairs_there_are():
    (a,) = members(Folded(app), "A")

    a.send(order("1", BUY, 1, "1", symbol="BTC/USD"))

    assert a.receive()[0][58].startswith("the pairs are EUR/USD")


@command
def cross(buyer_is_a: bool, is_large: bool) -> None:
    """Two orders that meet, which random commands seldom are."""
    for name, side in zip("AB" if buyer_is_a else "BA", Side, strict=True):
        member = Member.at(name)
        member.order(order(f"x{member.reports}", side, 30 if is_large else 10, "1.085"))


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:simulate has not tested")
def test_the_invariants_hold_in_histories_that_trade():
    one_of, ids = st.sampled_from, st.sampled_from("12")
    order_ids, sides = one_of("12345678"), one_of(Side)
    prices, amounts = st.just(Decimal("1.085")), one_of([10 * MILLION, 20 * MILLION])
    common = {"symbol": st.just(EUR)}
    strategies = {
        Member.order: st.builds(
            NewOrder,
            client_id=order_ids,
            side=sides,
            time_in_force=one_of("01134"),
            quantity=amounts,
            price=prices,
            quote_id=one_of(["", "", "A:1:1", "B:1:1"]),
            **common,
        ).map(Member.order),
        QuoteRequest: st.builds(
            QuoteRequest,
            request_id=st.just("1"),
            instruments=st.builds(Instrument, quantity=amounts, **common).map(lambda one: [one]),
        ),
        Quote: st.builds(
            Quote,
            request_id=one_of(["A:1", "B:1"]),
            quote_id=ids,
            bid=prices,
            offer=prices,
            **common,
        ),
        CancelOrder: st.builds(CancelOrder, original_id=order_ids, client_id=ids, **common),
        Member.replace: st.builds(
            ReplaceOrder,
            original_id=order_ids,
            client_id=order_ids,
            side=sides,
            quantity=amounts,
            price=one_of([Decimal("1.084"), Decimal("1.086")]),
            **common,
        ).map(Member.replace),
        Credit.set_limit: one_of([0, 5, 25]).map(lambda limit: Credit.set_limit(limit * MILLION)),
    }
    keys = {Member: ["A", "B"], Pair: [EUR], Credit: [("A", "B")], Rfq: ["A:1"]}
    at_the_limit = []

    def notices_full_credit() -> None:
        at_the_limit.extend(each.used() for each in Credit.all() if each.limit - each.used() < 2)

    for seed in range(10):  # Few histories use up a credit limit.
        simulate(
            App(actors=[Member, Pair, Credit, Rfq], functions=[cross]),
            seed=seed,
            histories=rounds(100) + 60,
            strategies=strategies,
            keys=keys,
            invariants=[notices_full_credit],
            determinism=False,
        )
        if any(at_the_limit):
            break

    assert any(at_the_limit)


@pytest.mark.long
def test_the_invariants_hold_while_members_deal_on_quotes_and_limits_change():
    rng, fold = random.Random(1), Scenario(app)
    traders, traded = dict(zip("ABC", members(fold, "ABC"), strict=True)), Counter()
    fold.at(Member, "A").make_dealer()
    for step in range(150):
        name, side, id = rng.choice("ABC"), rng.choice([*Side]), str(rng.randint(0, step))
        terms = side, rng.randint(1, 9), f"1.08{rng.randint(3, 7)}"
        wanted = [Instrument(symbol=EUR, quantity=5 * MILLION)]
        traders[name].send(
            rng.choice(
                [
                    order(str(step), *terms, time_in_force=rng.choice("0134")),
                    order(id, *terms, is_resend=rng.random() < 0.5),
                    replacement(id, str(step), *terms),
                    QuoteRequest(request_id=str(step), instruments=wanted),
                ]
            )
        )
        if rng.random() < 0.1:
            fold.at(Credit, ("A", rng.choice("BC"))).set_limit(rng.randint(0, 20) * MILLION)
        fold.advance(seconds=0.04)
        for name, trader in traders.items():
            for each in trader.receive():
                if type(each) is QuoteRequest:
                    trader.send(evolve(dealer_quote(), request_id=each.request_id))
                elif type(each) is Quote:
                    price = each.offer if side is BUY else each.bid
                    trader.send(order(f"q{step}", side, 5, price, quote_id=each.quote_id))
                elif type(each) is ExecutionReport and each.kind == "F" and each.client_id != "q2":
                    traded[name, each.client_id, each.order_id] += 1

    assert len({key[:2] for key in traded}) == len(traded) > 10
    assert any(id.startswith("q") for _, id, _ in traded)


def test_an_overlong_id_of_a_quote_is_the_members_mistake(fold):
    (bank,), id, price = members(fold, "A"), "x" * 2_000, Decimal("1.085")

    bank.send(order("t", BUY, 1, price, kind="D", quote_id=f"{id}:1"))
    bank.send(Quote(request_id=id, quote_id="q", symbol=EUR, bid=price, offer=price))

    report, reject = bank.receive()
    assert report.text == reject[58] == "unknown request for quotes"


def test_requests_for_quotes_do_not_collide_if_a_comp_id_has_a_colon(fold):
    dealer, *takers = members(fold, ["D", "A", "A:1", "A%3A1"])
    fold.at(Member, "D").make_dealer()
    wanted, price = [Instrument(symbol=EUR, quantity=MILLION)], Decimal("1.085")
    for taker, id in zip(takers, ["1:r", "r", "r"], strict=True):
        taker.send(QuoteRequest(request_id=id, instruments=wanted))

    for request in dealer.receive():
        id = request.request_id
        dealer.send(Quote(request_id=id, quote_id="q", symbol=EUR, bid=price, offer=price))

    received = [[type(each) for each in taker.receive()] for taker in takers]
    assert received == [[Quote]] * 3


def outcomes(member):
    return [(each.client_id, each.kind, each.status.value) for each in member.receive()]


@pytest.mark.parametrize(
    ("terms", "why"),
    [
        ({"currency": "USD"}, "are in EUR"),
        ({"tenor": "6"}, "only spot"),
        ({"value_date": date(2030, 1, 2)}, "for value 20231117"),
        ({"instructions": "6"}, "would trade"),
        ({"instructions": "G"}, "only ExecInst"),
        ({"instructions": "6", "time_in_force": "3"}, "able to rest"),
        ({"minimum": 2 * MILLION, "time_in_force": "3"}, "too little"),
        ({"minimum": MILLION}, "immediate orders"),
        ({"time_in_force": "4"}, "too little"),
        ({"kind": "D"}, "needs a QuoteID"),
    ],
)
def test_a_term_that_cannot_be_honored_rejects_the_order(fold, terms, why):
    a, b = members(fold, "AB")
    a.send(order("a", SELL, 1, "1.085"))

    b.send(order("b", BUY, 2, "1.085", **terms))

    (report,) = b.receive()
    assert (report.status, report.filled) == (Status.REJECTED, 0) and why in report.text
    assert outcomes(a) == [("a", "0", "0")]


def test_an_order_with_a_tag_that_the_venue_does_not_know_is_rejected(fold):
    bank = FoldedPeer(fold, Translator(Member, "VENUE"))
    bank.log_on()

    for more in ("111=5|", "21=1|60=20231114-22:13:20|"):
        bank.send("D", f"11=a|55=EUR/USD|54=1|38=10|44=1.085|{more}")

    assert bank.next(35, 371) == ("3", "111") and bank.next(35, 39) == ("8", "0")


def test_fills_have_what_settlement_needs(fold):
    fold.advance(timedelta(days=1))  # Wednesday evening in New York, so the trade is Thursday's.
    a, b = members(fold, "AB")
    a.send(order("a", SELL, 2, "1.085", instructions="6"))
    terms = {"currency": "EUR", "tenor": "0", "value_date": date(2023, 11, 20), "minimum": MILLION}

    b.send(order("b", BUY, 1, "1.085", time_in_force="4", **terms))

    for member, other in ((a, "B"), (b, "A")):
        fill = member.receive()[-1]
        assert (fill.trade_id, fill.parties[0].id, fill.time) == ("EURUSD-1", other, fold.now)
        assert (fill.currency, fill.counter_currency) == ("EUR", "USD")
        assert fill.counter_amount == 1_085_000
        assert (fill.trade_date, fill.value_date) == (date(2023, 11, 16), date(2023, 11, 20))


def test_a_client_id_trades_once_a_day(fold):
    a, b = members(fold, "AB")
    a.send(order("a", SELL, 9, "1.085"))
    b.send(order("b", BUY, 1, "1.085"))
    b.receive()

    b.send(order("b", BUY, 1, "1.085", is_resend=True))
    b.send(order("b", BUY, 1, "1.271", symbol="GBP/USD"))
    for id in "bx":
        b.send(StatusRequest(client_id=id, symbol=EUR, side=BUY))
    assert outcomes(b) == [("b", "I", "2"), ("b", "8", "8"), ("b", "I", "2"), ("x", "I", "8")]

    b.disconnect()
    fold.advance(timedelta(days=1))
    b.log_on(reset=True)
    b.receive()
    b.send(order("b", BUY, 1, "1.085", is_resend=True))
    b.send(order("b", BUY, 1, "1.085"))
    assert outcomes(b) == [("b", "I", "2"), ("b", "0", "0")]


@pytest.mark.parametrize("pass_time", [Scenario.advance, Scenario.outage])
def test_day_orders_expire_even_without_a_connection(fold, pass_time):
    for id, time_in_force in (("day", "0"), ("standing", "1")):
        fold.at(Member, "A").order(order(id, BUY, 1, "1.08", time_in_force=time_in_force))

    pass_time(fold, timedelta(days=1))

    assert [each.request.client_id for each in fold.actor(Pair, EUR).bids] == ["standing"]
    assert outcomes(*members(fold, "A"))[-1] == ("day", "C", "C")


def test_a_day_order_does_not_trade_before_its_late_expiry(fold, monkeypatch):
    monkeypatch.setattr(fold.app, "wait_for_timers_s", 0)
    fold.at(Member, "A").order(order("day", BUY, 1, "1.08", time_in_force="0"))

    fold.outage(timedelta(days=1), backlog=True)

    fold.at(Member, "B").order(order("next day", SELL, 1, "1.08"))
    assert fold.actor(Pair, EUR).trades == []
    assert fold.actor(Member, "A").today["day"].status is Status.EXPIRED


def replacement(original_id, *terms, **more):
    return ReplaceOrder(original_id=original_id, **asdict(order(*terms, **more), recurse=False))


@pytest.mark.parametrize(("millions", "first"), [(2, "new"), (4, "b")])
def test_a_replaced_order_keeps_its_place_only_if_it_shrinks(fold, millions, first):
    a, b, c = members(fold, "ABC")
    a.send(order("old", SELL, 3, "1.085"))
    b.send(order("b", SELL, 3, "1.085"))
    c.send(order("c", BUY, 1, "1.085"))

    a.send(replacement("old", "new", SELL, millions, "1.085"))

    report = a.receive()[-1]
    assert (report.kind, report.client_id, report.original_id) == ("5", "new", "old")
    assert (report.filled, report.left) == (MILLION, (millions - 1) * MILLION)
    assert fold.actor(Pair, EUR).offers[0].request.client_id == first


def test_a_replacement_that_is_refused_leaves_the_order(fold):
    a, b = members(fold, "AB")
    a.send(order("old", SELL, 3, "1.085"))
    b.send(order("b", BUY, 1, "1.085"))
    b.send(order("bid", BUY, 1, "1.084"))
    a.receive()

    a.send(replacement("old", "old", SELL, 2, "1.085"))
    a.send(replacement("old", "filled", SELL, 1, "1.085"))
    a.send(replacement("old", "side", BUY, 2, "1.085"))
    a.send(replacement("old", "far", SELL, 2, "2"))
    a.send(replacement("old", "taking", SELL, 2, "1.084", instructions="6"))

    assert [(each.response_to, each.status) for each in a.receive()] == [
        ("2", Status.PARTLY_FILLED)
    ] * 5
    a.send(replacement("old", "new", SELL, 2, "1.084"))
    a.send(replacement("new", "late", SELL, 5, "1.084"))
    _, fill, reject = a.receive()
    assert (fill.status, fill.last_price, reject.reason) == (Status.FILLED, Decimal("1.084"), "0")


def test_the_book_does_not_stay_crossed(fold):
    a, b = members(fold, "AB")
    fold.at(Credit, ("A", "B")).set_limit(Decimal(0))
    a.send(order("offer", SELL, 1, "1.085"))

    a.send(order("bid", BUY, 1, "1.087"))
    b.send(order("b", SELL, 1, "1.086"))

    assert outcomes(a) == [("offer", "0", "0"), ("bid", "0", "0"), ("offer", "4", "4")]
    assert "no credit" in b.receive()[-1].text


def test_a_limit_that_is_cut_allows_only_closing_deals(fold, quoted):
    dealer, taker, accept = quoted
    dealer.send(order("d", BUY, 9, "1.085"))
    taker.send(order("open", SELL, 3, "1.085"))

    fold.at(Credit, ("D", "T")).set_limit(Decimal(0))

    taker.send(order("more", SELL, 1, "1.085"))
    taker.send(accept)
    fold.advance(seconds=0.1)
    dealer.send(order("offer", SELL, 9, "1.086"))
    taker.send(order("close", BUY, 9, "1.086"))
    assert fills(taker) == [("open", 3, "1.085"), ("t", 1, "1.0851"), ("close", 2, "1.086")]


def test_a_limit_that_is_cut_during_last_look_stops_the_deal(fold, quoted):
    _, taker, accept = quoted
    taker.send(accept)

    fold.at(Credit, ("D", "T")).set_limit(Decimal(0))
    fold.advance(seconds=0.1)

    assert taker.receive()[-1].text == "not enough credit"


def dealer_quote(bid="1.0849", **more):
    prices = {"bid": Decimal(bid), "offer": Decimal("1.0851")}
    return Quote(request_id="T:r", quote_id="q2", symbol=EUR, **prices, **more)


@pytest.mark.parametrize(("quantity", "traded"), [(MILLION, []), (MILLION / 2, [0.5])])
def test_a_quote_is_good_only_for_its_size(fold, quoted, quantity, traded):
    dealer, taker, accept = quoted
    dealer.send(dealer_quote(offer_size=MILLION / 2))
    (quote,) = taker.receive()
    assert (quote.bid_size, quote.offer_size) == (MILLION, MILLION / 2)

    taker.send(evolve(accept, quote_id=quote.quote_id, quantity=quantity))
    fold.advance(seconds=0.1)

    assert [millions for _, millions, _ in fills(dealer)] == traded


def test_a_quote_is_neither_crossed_nor_valid_beyond_its_request(fold, quoted):
    dealer, taker, _ = quoted
    fold.advance(seconds=9)

    for quote in (dealer_quote("1.0852"), dealer_quote(currency="USD"), dealer_quote()):
        dealer.send(quote)

    assert [each.type for each in dealer.receive()] == ["j", "j"]
    assert [each.valid_until - fold.now for each in taker.receive()] == [timedelta(seconds=1)]


def test_no_snapshot_shows_the_book_in_the_middle_of_an_order(fold):
    a, b, watcher = members(fold, "ABW")
    b.send(order("theirs", SELL, 1, "1.08510"))
    a.send(order("own", SELL, 1, "1.08520"))
    watcher.send(MarketDataRequest(request_id="m", instruments=[Instrument(symbol=EUR)]))
    fold.advance(seconds=1)
    watcher.receive()

    a.send(order("sweep", BUY, 2, "1.08520", time_in_force="3"))
    fold.advance(seconds=1)

    assert [each.levels for each in watcher.receive()] == [[]]


@pytest.mark.parametrize(("offset_s", "seconds"), [(-131, 0), (-130, 140), (9, 1), (10, 0)])
def test_a_test_on_the_real_clock_waits_out_the_end_of_the_day(offset_s, seconds):
    assert wait_s(datetime(2026, 1, 5, 22, tzinfo=UTC) + timedelta(seconds=offset_s)) == seconds
