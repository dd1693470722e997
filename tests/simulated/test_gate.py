"""The gate judges a request after its last wait, and charges for the actors that its lookup has missed."""

from contextlib import contextmanager
from unittest import mock

import pytest
from simulated_cluster import MS
from simulated_cluster.shop import APP, GUEST, Page, Stream, open_shop, start_with_new_code

from leftfold.actors.machine.recording import creation_log
from leftfold.actors.protocol.slot_layout import SlotType, Status
from leftfold.runtime.web.access.gate import Gate
from leftfold.runtime.web.access.logins import Logins
from leftfold.runtime.web.pages.presence import Presence
from leftfold.runtime.web.process import POLL_IDLE_S
from leftfold.runtime.web.wire import browser_protocol as protocol

QUOTA = 3
REPORT_S = 2 * POLL_IDLE_S


@pytest.fixture
def shop():
    with open_shop(0, caller_actors_per_hour_max=QUOTA) as shop:
        appoint(shop)
        yield shop


def appoint(shop, *names):
    shop.cluster.ask(0, shop.cluster.build.Desk.appoint([*names]))


def post(shop, path, body="{}"):
    """A list that will receive the status of a request by Ann."""
    statuses = []

    def take(status, part):
        if part is None:
            statuses.append(status)

    shop.idle_connection("127.0.0.1").send(path, {"Authorization": "Bearer ann"}, body, take)
    return statuses


def count_carts(shop):
    (carts,) = (
        id for id, each in shop.cluster.build.app.actor_types.items() if each.name == "Cart"
    )
    return len(shop.state.actors[carts])


def count_until_refused(shop):
    """How many more actors Ann may create."""
    shop.cluster.run(REPORT_S)
    statuses = [shop.http("ann", f"/ask/Cart/more{key}/hold") for key in range(QUOTA + 1)]
    return statuses.index(429)


# The actor quota


@contextmanager
def appointed_after_the_lookups(shop):
    """The guard refuses the block's commands when they are looked up, and admits them when they run."""
    replica = shop.cluster[1]
    replica.pause("logic")
    yield
    shop.cluster.run(0.02)
    shop.cluster.loop.call_later(0.02, replica.resume)
    appoint(shop, "ann")
    shop.cluster.run(REPORT_S)


@pytest.mark.parametrize("count", [1, QUOTA + 2])
@pytest.mark.parametrize("by_page", [False, True])
def test_an_actor_whose_guard_admits_its_caller_on_the_way_is_charged(shop, by_page, count):
    page = Page(shop, "ann")
    with appointed_after_the_lookups(shop):
        if by_page:
            page.post_to_carts(count, "stock")
        else:
            for key in range(count):
                post(shop, f"/ask/Cart/{key}/stock")

    assert count_carts(shop) == count
    assert count_until_refused(shop) == max(0, QUOTA - count)


def test_the_debt_ends_the_detour_and_hides_which_actors_exist(shop):
    with appointed_after_the_lookups(shop):
        Page(shop, "ann").post_to_carts(QUOTA, "stock")
    appoint(shop)
    assert {shop.http("ann", f"/ask/Cart/{key}/stock") for key in (1, "missing")} == {429}

    with appointed_after_the_lookups(shop):
        statuses = post(shop, "/ask/Cart/again/stock")

    assert (statuses, count_carts(shop)) == ([429], QUOTA)
    assert shop.http("ann", "/ask/Cart/1/hold") == 200


def test_a_will_that_is_admitted_only_when_it_runs_is_charged(shop):
    page = Page(shop, "ann")
    assert page.send(1, "stock", protocol.WILL) == Status.OK
    appoint(shop, "ann")
    page.socket.close()
    shop.cluster.run_until(lambda: count_carts(shop) == 1)

    assert count_until_refused(shop) == QUOTA - 1


@pytest.mark.parametrize("key", ["", "once"])
def test_an_actor_that_was_charged_before_is_not_charged_again(shop, key):
    assert shop.http("ann", "/ask/Cart/refused/stock") == 403
    appoint(shop, "ann")
    assert shop.http("ann", "/ask/Cart/a/stock", key=key) == 200

    assert count_until_refused(shop) == QUOTA - 1


def test_timers_and_the_commands_of_other_clients_are_not_charged(shop):
    assert shop.http("ann", "/ask/Cart/a/copy_later", count=QUOTA) == 200
    back_end = shop.cluster.client(caller="ann")
    for key in "xyz":
        shop.cluster.complete(back_end.ask(key, shop.cluster.build.Cart.hold()))
    assert count_carts(shop) == 1 + QUOTA + 3

    assert count_until_refused(shop) == QUOTA - 1


def test_a_refused_command_is_worth_at_most_one_actor_of_another_client(shop):
    assert shop.http("ann", "/ask/Cart/refused/stock") == 403
    appoint(shop, "ann")
    back_end = shop.cluster.client(caller="ann")
    for key in "vwxyz":
        shop.cluster.complete(back_end.ask(key, shop.cluster.build.Cart.stock()))

    assert count_until_refused(shop) == QUOTA - 1


def test_an_invalid_command_beyond_the_quota_is_reported_as_invalid(shop):
    page = Page(shop, "ann")
    assert count_until_refused(shop) == QUOTA

    assert page.send(1, "pay", key=b"new", amount="1e999999") == Status.BAD_REQUEST
    assert page.send(2, "pay", key=b"new") == 429


def test_reports_that_never_end_do_not_hold_up_the_poll(shop, monkeypatch):
    monkeypatch.setattr(creation_log, "REPORTED_MAX", 0)
    assert shop.http("ann", "/ask/Cart/a/hold") == 200
    shop.cluster.run(2 * POLL_IDLE_S)
    shop.cluster.restart(shop.cluster[1])

    assert shop.http("ann", "/ask/Cart/a/hold") == 200


# Waits


@contextmanager
def unconfirmed_policy(shop):
    """The web server has reached the leader again, but does not know its build yet."""
    with mock.patch.object(Gate, "confirm_policy"):
        shop.cluster.restart(shop.cluster[1])
        shop.cluster.run(3)
        yield
    shop.cluster.run(REPORT_S)


def test_calls_wait_for_a_confirmed_policy_but_refusals_and_subscriptions_do_not(shop):
    page = Page(shop, "ann")
    with unconfirmed_policy(shop):
        statuses = post(shop, "/ask/Cart/a/hold")
        page.post(1, "hold", key=b"b")

        assert shop.http("ann", "/ask/Cart/a/inspect") == 404
        assert shop.http(GUEST, "/ask/Cart/a/stock") == 403
        assert shop.http("ann", "/ask/Cart/a/hold", cost_ns="text") == 400
        assert Stream(shop, "ann").status == 200
        assert count_carts(shop) == 0

    assert (statuses, page.statuses[1], count_carts(shop)) == ([200], Status.OK, 2)


def test_a_request_that_is_prepared_again_after_a_release_is_charged_once(shop):
    shop.cluster[1].kill()
    statuses = post(shop, "/ask/Cart/a/hold")
    shop.cluster.run(1)
    start_with_new_code(shop.cluster)
    shop.cluster.run_until(lambda: statuses)

    assert (statuses, count_until_refused(shop)) == ([200], QUOTA - 1)


def test_a_stream_that_has_waited_for_the_gate_needs_its_login_again(shop):
    with mock.patch.object(Gate, "open", autospec=True, side_effect=Gate.close) as opening:
        shop.cluster.upgrade(APP.replace("web=True, leaves=True", "leaves=True"))
        shop.cluster.run_until(lambda: opening.called)
    stream = Stream(shop, "ann")
    assert stream.status is None

    with mock.patch.object(Logins, "check", mock.AsyncMock(return_value=None)):
        shop.cluster.loop.call_soon(Gate.open, *opening.call_args.args)
        shop.cluster.run_until(lambda: stream.status)

    assert stream.status == 401


# A page's queue


def overload(shop, page):
    """Send slow commands until some are held back. Returns the next number."""
    for number in range(1, 40):
        page.send(number, "hold", cost_ns=100 * MS)
    assert 39 not in page.statuses
    return 40


def test_a_refused_query_does_not_wait_for_its_turn(shop):
    page = Page(shop, GUEST)
    overload(shop, page)

    assert page.send(1000, "inspect", SlotType.QUERY) == Status.UNKNOWN_MESSAGE


def test_a_violation_in_the_queue_closes_only_its_page(shop):
    page, other = Page(shop, "ann"), Page(shop, "bob")
    number = overload(shop, page)
    with mock.patch.object(Presence, "will_for", side_effect=protocol.Violation("forged")):
        page.post(number, "leave", protocol.PRESENT)
        shop.cluster.run_until(lambda: page.refusal)

    assert (page.refusal["why"], page.refusal["again"]) == ("forged", "never")
    other.post(1, "leave")
    shop.cluster.run_until(lambda: 1 in other.statuses)
    assert other.statuses[1] == Status.OK


def test_a_command_that_is_held_back_stays_in_its_session(shop):
    page = Page(shop, "ann")
    count = overload(shop, page) - 1
    page.socket.send(f'{{"type": "session", "id": "{"f" * 32}"}}')

    shop.cluster.run_until(lambda: len(shop.state.timers.by_id) == count)
