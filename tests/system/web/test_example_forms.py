"""The forms of the ticket sale and of a new project, in Chromium: clicks, focus, names and errors."""

import json
from contextlib import contextmanager

import pytest
from browsers.chromium import browser
from browsers.gestures import click, press, shows
from processes.replica import DEADLINE_S, replica
from processes.web_server import web_server

from leftfold import BlockingClient
from leftfold.actors.box_office import RECENT_ORDERS_SHOWN, Show
from leftfold.tools.commands.new import new

pytestmark = pytest.mark.campaign

SALE = "leftfold.actors.box_office:app"
UNUSUAL_NAMES = "Ann\u00a0Lee", "\u0645\u06cc\u200c\u0646\u0627", "\U0001f469\u200d\U0001f4bb"


@pytest.fixture(scope="module")
def chromium():
    with browser() as running:
        yield running


@pytest.fixture(scope="module")
def sale_url(tmp_path_factory):
    folder, login = tmp_path_factory.mktemp("sale"), "--caller=leftfold.actors.cards.guests:who"
    with (
        replica(folder / "data", SALE) as running,
        BlockingClient("127.0.0.1", running.port, deadline_s=DEADLINE_S) as client,
        web_server(folder, f"127.0.0.1:{running.port}", login, "--rate=1000", app=SALE) as web,
    ):
        client.ask("Gala", Show.open(100, 2500))
        yield web.url


def submit(page, form, text):
    page.wait(f"{form}.onsubmit && {form}.querySelector('button:enabled').checkVisibility()")
    page.run(f"{form}.elements[0].value = {json.dumps(text)}; {form}.requestSubmit()")


@contextmanager
def buyer(chromium, url, name):
    page = chromium.open(url)
    submit(page, "login", name)
    shows(page, "#shows", "Gala")
    yield page
    assert page.errors == []
    chromium.close(page)


def has_orders(page, *statuses):
    listed = "[...orders.children].map(form => form.dataset.status).join()"
    page.wait(f"{listed} === {','.join(statuses)!r} && !document.querySelector('[aria-busy=true]')")


def test_a_double_click_holds_seats_once(chromium, sale_url):
    with buyer(chromium, sale_url, "ann") as page:
        click(page, "#shows button", "Hold seats")
        has_orders(page, "held")  # The reply has come between the two clicks.
        click(page, "#shows button", "Hold seats", count=2)
        assert page.run("shows.firstChild.ariaBusy") == "false"

        click(page, "#orders button", "Cancel")
        has_orders(page, "cancelled")


@pytest.mark.long
def test_the_keyboard_keeps_its_place_and_an_order_with_seats_stays_in_view(chromium, sale_url):
    with buyer(chromium, sale_url, "bob") as page:
        page.run("shows.firstChild.hold.focus()")
        press(page, "Enter")
        has_orders(page, "held")
        assert page.run("document.activeElement === shows.firstChild.hold")
        page.run("orders.firstChild.pay.focus()")
        press(page, "Enter")
        has_orders(page, "paying")
        assert page.run("document.activeElement === orders.firstChild")

        for earlier in range(RECENT_ORDERS_SHOWN):
            page.run("shows.firstChild.requestSubmit()")
            has_orders(page, "held", *["cancelled"] * earlier, "paying")
            page.run("orders.firstChild.cancel.click()")
            has_orders(page, *["cancelled"] * (earlier + 1), "paying")


@pytest.mark.parametrize("name", UNUSUAL_NAMES, ids=ascii)
def test_the_sale_says_who_is_logged_in(chromium, sale_url, name):
    with buyer(chromium, sale_url, name) as page:
        assert page.run("buyer.textContent") == name


def test_the_sale_says_why_a_name_is_refused(chromium, sale_url):
    page = chromium.open(sale_url)
    submit(page, "login", " \u00a0")
    assert page.run("guest.validity.patternMismatch && !login.hidden")
    submit(page, "login", "ann\u202e")
    page.wait("refusal.checkVisibility() && refusal.value.includes('refused')")
    submit(page, "login", "ann")
    shows(page, "#buyer", "ann")
    assert (page.run("problem.textContent"), page.errors) == ("", [])


def test_the_sale_has_no_outline_after_a_reload(chromium, sale_url):
    with buyer(chromium, sale_url, "cy") as page:
        page.reload()
        page.wait("document.activeElement === sale")
        assert page.run("getComputedStyle(sale).outlineStyle") == "none"


@pytest.mark.long
def test_the_starter_keeps_the_focus_when_another_user_votes(chromium, tmp_path):
    new(project := tmp_path / "lunch")
    with (
        replica(tmp_path / "data", "lunch:app", app_directory=str(project)) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", app="lunch:app", cwd=project) as web,
    ):
        other, page = chromium.open(web.url), chromium.open(web.url)
        submit(page, "login", "ann")
        submit(page, "vote", "soup")
        page.wait("results.children.length === 1")
        page.run("results.querySelector('button').focus()")
        submit(other, "login", "bob")
        submit(other, "vote", "pizza")
        page.wait("results.children.length === 2")
        assert page.run("document.activeElement.textContent") == "soup"


@pytest.mark.long
def test_the_starter_takes_any_name_and_keeps_each_error_at_its_form(chromium, tmp_path):
    new(project := tmp_path / "lunch")
    with (
        replica(tmp_path / "data", "lunch:app", app_directory=str(project)) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", app="lunch:app", cwd=project) as web,
    ):
        page = chromium.open(web.url)
        submit(page, "login", " \u00a0")
        assert page.run("login.text.validity.patternMismatch && !sessionStorage.token")
        submit(page, "login", "x" * 21)
        page.wait("login.checkVisibility() && login.nextElementSibling.textContent")
        for name in UNUSUAL_NAMES:
            submit(page, "login", name)
            page.wait("people.children.length > 0")
            assert page.run("me.textContent") == name
            submit(page, "vote", "x" * 41)
            shows(page, "#vote + p", "A choice has 1 to 40 characters.")
            assert page.run("vote.text.value") == "x" * 41
            submit(page, "note", " ")
            shows(page, "#note + p", "A note has 1 to 200 characters.")
            page.run("logout.click()")
            page.wait("[...document.querySelectorAll('[role=alert]')].every(p => !p.textContent)")
        assert page.errors == []
