"""Guests who fill a shared limit lock users out, unless the web server keeps a reserve."""

import asyncio

import pytest
from access_model.wire import WebSocket
from simulated_cluster import MS
from simulated_cluster.shop import (
    GUEST,
    SLOW_GUEST,
    SLOW_LOGIN_S,
    Page,
    Stream,
    open_shop,
    start_with_new_code,
)

from leftfold.actors.machine.jobs import starting
from leftfold.actors.machine.recording import creation_log
from leftfold.actors.machine.requests import web_requests
from leftfold.actors.machine_state import receipts, wills
from leftfold.actors.protocol.slot_layout import SessionKind, Status
from leftfold.runtime.web.access import guest_window
from leftfold.runtime.web.access.gate import Gate
from leftfold.runtime.web.config import SMALL_BODY_BYTES
from leftfold.runtime.web.http import http_api
from leftfold.runtime.web.load import dense_bodies
from leftfold.runtime.web.process import POLL_IDLE_S, WebServer
from leftfold.runtime.web.wire import browser_protocol as protocol

LIMIT = 20
with_and_without = pytest.mark.parametrize("percent", [0, 25])


@with_and_without
@pytest.mark.parametrize(("limit", "when_full"), [("timers_max", 409), ("actors_max", 503)])
def test_guests_fill_timers_or_actors(percent, limit, when_full):
    with open_shop(percent, {limit: LIMIT}) as shop:
        statuses = [shop.http(GUEST, f"/ask/Cart/{key}/hold") for key in range(2 * LIMIT)]

        assert statuses[-1] == (429 if percent else when_full)
        assert shop.http("ann", "/ask/Cart/ann/hold") == (200 if percent else when_full)
        assert shop.http(GUEST, "/query/Cart/0/look") == 200
        assert shop.output.getvalue().count("Guests are refused") == bool(percent)


@with_and_without
@pytest.mark.parametrize(("limit", "will_fail"), [("JOBS_MAX", False), ("DEBTS_MAX", True)])
def test_guests_fill_the_running_or_the_failed_jobs(percent, limit, will_fail, monkeypatch):
    for module in starting, web_requests:
        monkeypatch.setattr(module, limit, LIMIT)
    with open_shop(percent) as shop:
        path = "/ask/Cart/a/audit"
        statuses = [shop.http(GUEST, path, will_fail=will_fail) for _ in range(2 * LIMIT)]

        assert statuses[-1] == (429 if percent else 409)
        assert shop.http("ann", path) == (200 if percent else 409)
        assert ("limit on jobs" in shop.output.getvalue()) == bool(percent)


@with_and_without
def test_guests_fill_the_sessions_that_cannot_be_evicted(percent):
    with open_shop(percent, {"sessions_max": LIMIT}) as shop:
        for _ in range(2 * LIMIT):
            Page(shop, GUEST, SessionKind.ORDINARY)

        assert shop.http("ann", "/ask/Cart/ann/hold") == (200 if percent else 503)
        assert (Page(shop, GUEST).send(1, "hold") == Status.OK) == bool(percent)


@with_and_without
def test_guests_fill_the_commands_for_leaving(percent, monkeypatch):
    for module in wills, web_requests:
        monkeypatch.setattr(module, "OWNERS_MAX", LIMIT)
    with open_shop(percent) as shop:
        for _ in range(2 * LIMIT):
            Page(shop, GUEST).send(1, "leave", protocol.PRESENT)

        status = Page(shop, "ann").send(1, "leave", protocol.PRESENT)
        assert status == (Status.OK if percent else Status.REJECTED)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@with_and_without
@pytest.mark.parametrize("kind", [protocol.WILL, protocol.PRESENT])
def test_guests_fill_the_timers_by_leaving(percent, kind):
    with open_shop(percent, {"timers_max": LIMIT}) as shop:
        pages = [Page(shop, GUEST) for _ in range(LIMIT)]
        for number, page in enumerate(pages):
            status = page.send(1, "hold", kind, key=b"%d" % number)
            assert status == (Status.FORBIDDEN if percent else Status.OK)
            assert page.send(2, "leave", kind) == Status.OK
        for page in pages:
            page.socket.close()
        shop.cluster.run(25)

        assert shop.http("ann", "/ask/Cart/ann/hold") == (200 if percent else 409)
        assert Page(shop, "ann").send(1, "hold", kind) == Status.OK


@with_and_without
def test_guests_fill_the_connections(percent):
    with open_shop(percent, connections_max=LIMIT) as shop:
        guests = [Page(shop, GUEST) for _ in range(2 * LIMIT)]

        assert guests[-1].refusal["again"] == "later"
        assert shop.http(GUEST, "/events/Cart/Held") == (429 if percent else 503)
        assert (Page(shop, "ann").refusal is None) == bool(percent)


@pytest.mark.parametrize("headers", [{}, {"Origin": "https://other.example"}])
def test_connections_without_a_login_give_way_to_users(headers):
    with open_shop(25, connections_max=LIMIT) as shop:
        users = [Page(shop, "ann")]
        for _ in range(2 * LIMIT):
            WebSocket(shop, "127.0.0.1", headers, lambda _: None)
        shop.cluster.run(0.1)
        users += [Page(shop, "bob") for _ in range(LIMIT)]

        assert [page.refusal is None for page in users] == [True] * LIMIT + [False]


@pytest.mark.parametrize("connect_guest", [Page, Stream])
@pytest.mark.parametrize("connect_user", [Page, Stream])
def test_a_slow_login_gives_way_only_when_all_places_are_taken(connect_guest, connect_user):
    with open_shop(25, connections_max=LIMIT) as shop:
        guest = connect_guest(shop, SLOW_GUEST)
        connect_guest(shop, SLOW_GUEST).socket.close()
        shop.cluster.run(0.02)
        users = [connect_user(shop, "ann") for _ in range(LIMIT - 1)]
        assert guest.refusal is None

        users.append(connect_user(shop, "bob"))
        assert guest.refusal is not None
        assert not any(user.refusal for user in users)
        assert connect_user(shop, "bob").refusal is not None


def test_streams_that_wait_for_their_login_leave_the_reserve_to_users():
    with open_shop(25, connections_max=LIMIT) as shop:
        guests = [Stream(shop, SLOW_GUEST) for _ in range(LIMIT)]
        assert Page(shop, "ann").refusal is None
        shop.cluster.run(SLOW_LOGIN_S)

        assert [guest.status for guest in guests] == [503] + [200] * 14 + [429] * 5


@with_and_without
def test_guests_fill_the_live_queries(percent):
    with open_shop(percent, live_queries_max=LIMIT) as shop:
        guest = Page(shop, GUEST)
        for number in range(1, 2 * LIMIT):
            guest.send(number, "look", protocol.LIVE, key=b"%d" % number)

        status = Page(shop, "ann").send(1, "look", protocol.LIVE)
        assert status == (Status.NO_SUCH_ACTOR if percent else 429)


def test_http_commands_that_wait_for_a_leader_keep_to_the_quota_of_actors():
    def take(status, part):
        if part is None:
            statuses.append(status)

    statuses, headers = [], {"Authorization": "Bearer ann"}
    with open_shop(0, caller_actors_per_hour_max=2) as shop:
        shop.cluster[1].kill()
        for key in range(5):
            shop.idle_connection("127.0.0.1").send(f"/ask/Cart/{key}/hold", headers, "{}", take)
        shop.cluster.run(3)
        shop.cluster[1].start()
        shop.cluster.run_until(lambda: len(statuses) == 5)

    assert sorted(statuses) == [200, 200, 429, 429, 429]


@pytest.mark.parametrize("caller", ["ann", GUEST])
@pytest.mark.parametrize("stalled", [(), ("logic",)], ids=["replica", "logic"])
def test_a_stalled_leader_lets_a_page_create_at_most_twice_its_quota(caller, stalled):
    with open_shop(0, caller_actors_per_hour_max=2) as shop:
        page = Page(shop, caller)
        shop.cluster[1].pause(*stalled)
        for number in range(1, 9):
            page.post(number, "hold", key=b"%d" % number)
            shop.cluster.run(1)
        shop.cluster[1].resume()
        shop.cluster.run(2)

        statuses = [page.send(number, "hold", key=b"%d" % number) for number in range(1, 9)]

        created = shop.state.actors_count
        assert statuses == [Status.OK] * created + [429] * (8 - created)
        # A user is charged for the first two as soon as they are reported.
        assert created in ((2, 3, 4) if caller else (4,))


def test_a_command_that_has_waited_for_its_quota_needs_a_current_policy(monkeypatch):
    with open_shop(0, caller_actors_per_hour_max=1) as shop:
        page = Page(shop, "ann")
        shop.cluster[1].kill()
        for _ in range(2):  # The first attempt is lost, and uses up what may pass unchecked.
            shop.cluster.run(1)
            page.post(1, "hold")
        shop.cluster.run(1)

        with monkeypatch.context() as patch:
            patch.setattr(Gate, "confirm_policy", lambda gate: None)
            shop.cluster[1].start()
            shop.cluster.run(5)
            assert shop.state.actors_count == 0

        shop.cluster.run_until(lambda: shop.state.actors_count == 1)


@pytest.mark.parametrize("caller", ["ann", GUEST])
def test_commands_that_wait_across_a_release_stay_within_the_actor_quota(caller):
    with open_shop(0, caller_actors_per_hour_max=2) as shop:
        page = Page(shop, caller)
        shop.cluster[1].kill()
        shop.cluster.run(1)
        page.post_to_carts(10)
        shop.cluster.run(3)

        start_with_new_code(shop.cluster)
        shop.cluster.run_until(lambda: 10 in page.statuses)

        statuses = [page.statuses[number] for number in range(1, 11)]
        assert sorted(statuses) == [Status.OK] * 2 + [429] * 8
        assert shop.state.actors_count == 2


@pytest.mark.campaign
def test_guests_who_wait_for_a_slow_import_stay_within_their_window(monkeypatch):
    load_build, judge = WebServer._load_build, Gate.judge
    reported = guest_window.GuestWindow.reported
    commands_per_report = [0]

    async def load_slowly(*arguments):
        await asyncio.sleep(guest_window.LOST_AFTER_S + 1)
        await load_build(*arguments)

    def count_command(*arguments, **options):
        commands_per_report[-1] += 1
        return judge(*arguments, **options)

    def count_report(*arguments):
        commands_per_report.append(0)
        reported(*arguments)

    monkeypatch.setattr(guest_window, "PLACES_MAX", LIMIT)
    with open_shop(25, caller_actors_per_hour_max=1) as shop:
        pages = [Page(shop, GUEST) for _ in range(50)]
        shop.cluster[1].kill()
        shop.cluster.run(1)
        for page in pages:
            page.post_to_carts(2)
        shop.cluster.run(3)
        monkeypatch.setattr(WebServer, "_load_build", load_slowly)
        monkeypatch.setattr(Gate, "judge", count_command)
        monkeypatch.setattr(guest_window.GuestWindow, "reported", count_report)

        start_with_new_code(shop.cluster)
        shop.cluster.run_until(lambda: sum(commands_per_report) == 2 * len(pages))

    assert max(commands_per_report) == LIMIT


@pytest.mark.campaign
def test_idempotency_keys_events_and_evictable_sessions_need_no_reserve(monkeypatch):
    monkeypatch.setattr(receipts, "UNITS_MAX", LIMIT)
    with open_shop(0, {"sessions_max": LIMIT, "events_kept_max": LIMIT}) as shop:
        for number in range(2 * LIMIT):
            status = shop.http(
                GUEST, "/ask/Cart/a/hold", key=f"k{number}", peer=f"127.0.2.{number}"
            )
            assert Page(shop, GUEST).send(1, "hold") == Status.OK

        assert status == 429
        assert shop.http("ann", "/ask/Cart/ann/hold", key="first") == 200
        assert Page(shop, "ann").send(1, "hold") == Status.OK


@with_and_without
def test_guests_fill_the_line_of_dense_bodies(percent, monkeypatch):
    is_free = asyncio.Event()
    statuses = []

    def receive(status, part):
        if part is None:
            statuses.append(status)

    async def read(bodies, work, caller):
        if caller == GUEST:
            await is_free.wait()
        return work()

    monkeypatch.setattr(dense_bodies.DenseBodies, "read", read)
    monkeypatch.setattr(dense_bodies, "DENSE_VALUES", 0)
    monkeypatch.setattr(dense_bodies, "BODIES_BYTES_MAX", 3 * SMALL_BODY_BYTES)
    monkeypatch.setattr(http_api, "WAITING_MAX", LIMIT)
    with open_shop(percent) as shop:
        path = "/ask/Cart/a/hold"
        for number in range(LIMIT + 1):
            connection = shop.idle_connection(f"127.0.2.{number}")
            connection.send(path, {}, '{"cost_ns": 0}', receive)
        shop.cluster.run_until(lambda: statuses)
        assert shop.http("ann", path, cost_ns=0) == (200 if percent else 503)

        is_free.set()
        shop.cluster.run_until(lambda: len(statuses) > LIMIT)
        assert set(statuses) == {200, 503}
        assert statuses.count(200) == (2 if percent else LIMIT)
        assert shop.http(GUEST, path, cost_ns=0) == 200


@pytest.mark.parametrize("caller", ["ann", GUEST])
@pytest.mark.parametrize("deletions_max", [1, 100])
def test_a_deleted_actor_counts_as_new_again(caller, deletions_max, monkeypatch):
    monkeypatch.setattr(creation_log, "DELETIONS_MAX", deletions_max)
    with open_shop(0, caller_actors_per_hour_max=3) as shop:
        for key in ("kept", "a", "b"):
            assert shop.http("bob", f"/ask/Cart/{key}/hold") == 200
        statuses = []
        for _ in range(2):
            for key in "ab":
                assert shop.http("bob", f"/ask/Cart/{key}/remove") == 200
            shop.cluster.run(2 * POLL_IDLE_S)
            statuses += [shop.http(caller, f"/ask/Cart/{key}/hold") for key in "ab"]

        assert statuses == [200, 200, 200, 429]
        assert shop.http(caller, "/ask/Cart/kept/hold") == 200
        assert Page(shop, "bob").send(1, "hold", key=b"b") == 429


def test_a_refused_guest_gets_earlier_replies_may_leave_and_is_admitted_again():
    with open_shop(50, {"timers_max": 4}) as shop:
        cluster, page = shop.cluster, Page(shop, GUEST)
        assert page.send(1, "hold") == Status.OK
        assert shop.http(GUEST, "/ask/Cart/a/hold", key="first") == 200
        cluster.run(2 * POLL_IDLE_S)

        assert page.send(1, "hold") == Status.OK
        assert page.send(2, "hold") == 429
        assert page.send(3, "hold", protocol.ABSENT) == 429
        assert page.send(4, "leave", protocol.ABSENT) == Status.OK
        assert page.send(5, "hold", protocol.CANCEL_WILL) == Status.OK
        assert shop.http(GUEST, "/ask/Cart/a/hold", key="first") == 200
        assert shop.http(GUEST, "/ask/Cart/a/hold", key="second") == 429
        assert len(shop.state.timers.by_id) == 2

        cluster.ask("a", cluster.build.Cart.hold())
        cluster.ask("a", cluster.build.Cart.remove())
        cluster.run(2 * POLL_IDLE_S)
        assert page.send(6, "hold") == Status.OK
        assert shop.http(GUEST, "/ask/Cart/a/hold", key="second") == 200


def test_refusals_do_not_pile_up_in_a_session_while_memory_is_short():
    with open_shop(25) as shop:
        shop.cluster[1].machine.use_memory_gauge(lambda: 75)
        shop.cluster.run(2 * POLL_IDLE_S)
        guest, user = Page(shop, GUEST), Page(shop, "ann")

        statuses = [guest.send(number, "hold") for number in range(1, 7)]
        assert statuses == [429] * 4 + [Status.WINDOW_EXCEEDED] * 2
        assert guest.send(5, "hold", confirmed=4) == 429
        assert len(shop.state.sessions.find(guest.session).replies) == 1
        assert {user.send(number, "hold") for number in range(1, 7)} == {Status.OK}


@pytest.mark.long
def test_commands_that_an_overload_holds_back_do_not_use_up_the_reserve():
    with open_shop(50, {"timers_max": 200}) as shop:
        page = Page(shop, GUEST)
        for number in range(1, 300):
            page.send(number, "hold", cost_ns=100 * MS)
        shop.cluster.run(30)

        assert page.refusal["again"] == "later"
        assert 100 <= len(shop.state.timers.by_id) < 120


@pytest.mark.campaign
def test_a_burst_from_many_pages_does_not_use_up_the_reserve(monkeypatch):
    monkeypatch.setattr(guest_window, "PLACES_MAX", 5)
    with open_shop(50, {"timers_max": LIMIT}) as shop:
        pages = [Page(shop, GUEST) for _ in range(2 * LIMIT)]
        for page in pages:
            page.post(1, "hold")
        shop.cluster.run(0.2)

        assert {page.statuses[1] for page in pages} == {Status.OK, 429}
        assert 10 <= len(shop.state.timers.by_id) < 15


def test_a_page_that_has_left_does_not_keep_its_place(monkeypatch):
    monkeypatch.setattr(guest_window, "PLACES_MAX", 1)
    with open_shop(50) as shop:
        gone, waiting = Page(shop, GUEST), Page(shop, GUEST)
        gone.send(1, "hold", cost_ns=100 * MS)
        gone.socket.close()
        shop.cluster.run(0.5)

        assert waiting.send(1, "hold") is None
        assert Page(shop, "ann").send(1, "hold") == Status.OK
        shop.cluster.run(guest_window.LOST_AFTER_S)
        assert waiting.statuses[1] == Status.OK
