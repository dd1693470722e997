"""The FX venue, as its members see it over FIX."""

from decimal import Decimal

import pytest
from campaign_length import rounds
from hypothesis import strategies as st

from leftfold import Folded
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
    Side,
    Snapshot,
    Status,
)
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


@pytest.mark.campaign
@pytest.mark.filterwarnings("ignore:simulate has not tested")
def test_the_invariants_hold_in_histories_that_trade():
    one_of, ids = st.sampled_from, st.sampled_from("12")
    prices, amounts = st.just(Decimal("1.085")), one_of([10 * MILLION, 20 * MILLION])
    common = {"symbol": st.just(EUR)}
    strategies = {
        Member.order: st.builds(
            NewOrder,
            client_id=ids,
            side=one_of(Side),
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
        CancelOrder: st.builds(CancelOrder, original_id=ids, client_id=ids, **common),
    }
    keys = {Member: ["A", "B"], Pair: [EUR], Credit: [("A", "B")], Rfq: ["A:1"]}
    at_the_limit = []

    def notices_full_credit() -> None:
        at_the_limit.extend(each.used() for each in Credit.all() if each.limit - each.used() < 2)

    for seed in range(10):  # Few histories use up a credit limit.
        simulate(
            app,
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
