"""Opens each demo's page, and then every tab of the console, on one replica and on three. Any error
in a page fails the test. test_demo_web.py and test_demo_fx.py also trade and kill a leader."""

import pytest
from browsers.chromium import browser
from processes.cluster import STEADY, cluster
from processes.console_server import console
from processes.web_server import web_server

from leftfold.tools.commands.parts import demo_fx, demo_web

FAILED_REQUESTS = """performance.getEntriesByType("resource")
  .filter(request => request.responseStatus >= 400).map(request => request.name)"""
CONSOLE_PROBLEMS = """[...document.querySelectorAll(".empty.status, #problem:not([hidden])")]
  .map(problem => problem.textContent)"""
CONSOLE_TABS = {
    "actors": "#actors > *",
    "commands": "#steps > *",
    "sql": "#tables > *",
    "live": "#live > *",
}
"""What each tab has once it is drawn."""


def play_cards(page):
    page.run("guest.value = 'ann'; login.requestSubmit(); location.hash = 'corner'")
    page.wait("news.textContent === 'Waiting for a second player'")


def play_snake(page):
    page.run("join.querySelector('input').value = 'ann'; join.requestSubmit()")
    page.wait("players.textContent.includes('ann') || why.textContent.includes('gone')")


def place_an_order(page):
    page.run("price.value = 100; order.requestSubmit()")
    page.wait("document.querySelector('#buys .level') !== null")


def wait_for_the_venue(page):
    page.wait("banner.hidden")


DEMOS = {
    "cards": ("leftfold.actors.cards:app", None, play_cards),
    "game": ("leftfold.actors.game:app", None, play_snake),
    "exchange": (demo_web.APP, demo_web.PAGE, place_an_order),
    "fx": (demo_fx.APP, demo_fx.PAGE, wait_for_the_venue),
}
ON_CI = ("cards", 3), ("game", 3), ("exchange", 1), ("fx", 1)
"""Each demo's own test has the other number of replicas."""
CASES = [
    pytest.param(
        demo, count, marks=pytest.mark.campaign if (demo, count) in ON_CI else pytest.mark.long
    )
    for demo in DEMOS
    for count in (1, 3)
]


def check(page):
    assert (page.run(FAILED_REQUESTS), page.errors) == ([], [])
    assert page.run("document.documentElement.scrollWidth") <= 375


@pytest.mark.long
@pytest.mark.parametrize(("demo", "count"), CASES)
def test_no_page_has_an_error(tmp_path, demo, count):
    app, file, use = DEMOS[demo]
    options = ["--caller", "leftfold.actors.cards.guests:who"] if demo == "cards" else []
    if file:
        demo_web.write_pages(file, tmp_path / "pages")
        options += "--static", str(tmp_path / "pages")
    with cluster(tmp_path / "cluster", app, count=count, **STEADY) as replicas, browser() as tabs:
        page = tabs.open()
        page.emulate_phone(375, 667)
        addresses = ",".join(f"{host}:{port}" for host, port in replicas.addresses)
        with web_server(tmp_path, addresses, *options, app=app) as server:
            page.go(server.url)
            use(page)
            check(page)
            page.go("about:blank")

        with console(replicas.path(1)) as running:
            page.go(running.url)
            for tab in page.run(
                "[...document.querySelectorAll('nav *')].map(tab => tab.dataset.tab)"
            ):
                page.run(f"document.querySelector('nav [data-tab={tab}]').click()")
                page.wait(f"document.querySelector({CONSOLE_TABS[tab]!r}) !== null")
                assert page.run(CONSOLE_PROBLEMS) == []
                check(page)
            page.wait(f"live.querySelector('table').rows.length === {1 + count}")
            page.wait(f"live.textContent.includes('Members') === {count} > 1")
            check(page)
