"""The card game's page: three guests play a hand, and each sees only their own cards."""

from pathlib import Path

import pytest
from browser import browser
from replica import replica
from web_server import web_server

APP = "leftfold.actors.cards:app"


@pytest.mark.campaign
def test_three_guests_play_a_hand(tmp_path: Path) -> None:
    login = ("--caller", "leftfold.actors.cards.guests:who", "--grace-s", "120")
    with (
        replica(tmp_path / "data", APP) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", *login, app=APP) as server,
        browser() as chromium,
    ):
        pages = [chromium.open(f"{server.url}/#main") for _ in range(3)]
        for page, name in zip(pages, ("Ann", "Bob", "Cyd"), strict=True):
            page.run(f"guest.value = {name!r}; login.requestSubmit()")
            page.wait("mine.children.length")
        first = pages[0]
        phone = {"width": 375, "height": 667, "deviceScaleFactor": 1, "mobile": True}
        first.call("Emulation.setDeviceMetricsOverride", **phone)
        first.wait("others.children.length === 2")
        first.run("deal.click()")
        for page in pages:
            page.wait("mine.querySelectorAll('.card:not(.back)').length === 3")
            assert page.run("others.querySelectorAll('.card.back').length") == 6
        first.picture(tmp_path / "phone.png")
        for page, move in zip(pages, ("raise", "fold", "call"), strict=True):
            page.wait("news.textContent === 'Your turn'")
            page.run(f"document.getElementById({move!r}).click()")
        for page in pages:
            page.wait("news.textContent.endsWith('won 70 chips.') && shown.children.length === 2")
        chips = "[...leaders.children].map(row => Number(row.textContent.split(' · ')[1]))"
        first.wait(f"{chips}.reduce((sum, more) => sum + more, 0) === 3000")
        pages[1].picture(tmp_path / "desktop.png")

        assert first.run("document.documentElement.scrollWidth <= innerWidth")
        assert [page.errors for page in pages] == [[], [], []]
