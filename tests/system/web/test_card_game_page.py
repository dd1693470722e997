"""The card game in Chromium and Firefox: three guests play through leader kills and an upgrade. The
chips add up, and no connection carries another player's hidden cards."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest
from browsers.chromium import Browser, Tab, browser
from browsers.firefox import Firefox, firefox
from campaign_length import rounds
from processes.cluster import Cluster, cluster
from processes.replica import wait_until
from processes.web_server import web_server
from samples.app_sources import write

from leftfold.actors import cards
from leftfold.actors.cards.guests import who

APP, GAME = "showdown:app", Path(cards.__file__).parent
OPTIONS = (
    *("--caller", "leftfold.actors.cards.guests:who", "--grace-s", "600"),
    *("--static", str(GAME / "pages")),
)
PHONE = {"width": 375, "height": 667}
SECRET = "0123456789abcdef" * 2


def test_a_guest_is_a_name_and_a_secret() -> None:
    ann, namesake = who(f"{SECRET}.Ann"), who(f"{SECRET[::-1]}.Ann")

    assert ann and namesake and ann != namesake
    assert ann.startswith("Ann#") and SECRET not in ann
    assert who(f"{SECRET}.Ann") == ann
    names = ("", "x" * 17, "two\nlines", "\u202ennA", "\ud800")
    for token in ("", "Ann", ann, "abc.Ann", *(f"{SECRET}.{name}" for name in names)):
        assert who(token) is None


def versions(directory: Path) -> tuple[Path, Path]:
    """Write two versions of the game, both with a turn timeout long enough for a slow machine. The
    second has a higher ante and a new field."""
    old = (GAME / "__init__.py").read_text().replace("seconds=30", "minutes=10")
    new = old.replace("= 1000, 10,", "= 1000, 15,").replace(
        "    deadline: datetime | None\n", "    deadline: datetime | None\n    ante: int = ANTE\n"
    )
    assert "TURN_TIMEOUT, IDLE_TIMEOUT = timedelta(minutes=10)" in old and "ante: int" in new
    return (
        write(directory / "old", {"showdown.py": old}),
        write(directory / "new", {"showdown.py": new}),
    )


def log_in(tabs: Browser | Firefox, url: str, name: str) -> Tab:
    page = tabs.open()
    page.record_frames()
    page.go(url)
    page.run(f"guest.value = {name!r}; login.requestSubmit()")
    page.wait("chips.textContent === '1000'")
    return page


def click(page: Tab, button: str) -> None:
    page.wait(f"{button}.checkVisibility() && {button}.matches(':enabled')")
    page.run(f"{button}.click()")


def faces(page: Tab, element: str) -> set[str]:
    script = f"[...{element}.querySelectorAll('[data-card]')].map(card => card.dataset.card)"
    return set(page.run(script))


def received(page: Tab, wanted: set[str]) -> set[str]:
    """Return the wanted cards that arrived since the last call, as MessagePack or as JSON."""
    page.run("null")
    data = b"".join(page.frames)
    page.frames.clear()
    return {
        card
        for card in wanted
        if b"\xa2%b" % card.encode() in data or b'"%b"' % card.encode() in data
    }


def finish_upgrade(running: Cluster, first: int) -> None:
    """Restart the replicas that still have the old code."""
    for id in running.initial_members.keys() - {first}:
        running.kill(id)
        running.start(id)
        running.wait_ready(id)
    offered = running.status(first)["offers"]
    wait_until(
        lambda: all(running.status(id)["build"] == offered for id in running.initial_members),
        "the new build",
    )


def deal(pages: list[Tab], ante: int) -> dict[Tab, set[str]]:
    click(pages[0], "deal")
    for page in pages:
        page.wait(f"pot.textContent === '{3 * ante}' && /^\\d+ s$/.test(clock.textContent)")
        assert page.run("others.querySelectorAll('.card.back').length") == 6
    hands = {page: faces(page, "mine") for page in pages}
    assert len(set().union(*hands.values())) == 9
    return hands


def settle(hands: dict[Tab, set[str]], folder: Tab, ante: int, chips: dict[Tab, int]) -> None:
    """Check the showdown, and check every wallet against the rules."""
    revealed = {page: hand for page, hand in hands.items() if page is not folder}
    best = max(cards.strength(list(hand)) for hand in revealed.values())
    winners = [page for page, hand in revealed.items() if cards.strength(list(hand)) == best]
    pot = 3 * ante + 40
    share, odd_chips = divmod(pot, len(winners))
    for page in hands:
        chips[page] -= ante if page is folder else ante + 20
    for number, page in enumerate(winners):
        chips[page] += share + (number < odd_chips)
    ranking = ",".join(map(str, sorted(chips.values(), reverse=True)))
    for page in hands:
        page.wait(f"news.textContent.endsWith('won {pot} chips')")
        page.wait("/ over |a tie/.test(why.textContent)")
        page.wait(f"chips.textContent === '{chips[page]}'")
        page.wait(f"[...leaders.querySelectorAll('b')].map(b => b.textContent) == {ranking!r}")
        assert faces(page, "felt") == set().union(*revealed.values())
        assert page is folder or not received(page, hands[folder])
    folder.frames.clear()
    assert sum(chips.values()) == 3000


@pytest.mark.long
@pytest.mark.parametrize(
    "launch",
    [
        pytest.param(browser, id="Chromium", marks=pytest.mark.campaign),
        pytest.param(firefox, id="Firefox", marks=pytest.mark.long),
    ],
)
def test_three_guests_play_through_leader_kills_and_an_upgrade(
    launch: Callable[[], AbstractContextManager[Browser | Firefox]], tmp_path: Path
) -> None:
    old, new = versions(tmp_path)
    kills, ante = rounds(20), 10
    with cluster(tmp_path, APP, app_directory=str(old)) as running, launch() as tabs:
        addresses = ",".join(f"{host}:{port}" for host, port in running.addresses)
        with web_server(tmp_path, addresses, *OPTIONS, app=APP, cwd=old) as server:
            pages = [log_in(tabs, server.url, name) for name in ("Ann", "Bob", "<i>Cy")]
            phone = pages[0]
            phone.emulate_phone(**PHONE)
            phone.run("wanted.value = 'Oak & ash'; create.requestSubmit()")
            for page in pages[1:]:
                click(page, "tables.firstChild")
                page.wait("mine.children.length")
            phone.wait("others.textContent === 'Bob<i>Cy'")
            chips = dict.fromkeys(pages, 1000)

            for number in range(kills):
                hands = deal(pages, ante)
                raiser, folder, caller = pages
                assert phone.run("document.documentElement.scrollWidth") <= PHONE["width"]
                assert phone.run("call.getBoundingClientRect().bottom") <= PHONE["height"]
                leader = running.leader()
                # The raise races with the kill, or is made while there is no leader.
                if number % 2:
                    click(raiser, "raise")
                running.kill(leader)
                if not number % 2:
                    click(raiser, "raise")
                if is_upgraded := number == kills // 2 - 1:
                    running.options["app_directory"] = str(new)
                running.start(leader)
                click(folder, "fold")
                running.wait_ready(leader)
                if is_upgraded:
                    finish_upgrade(running, leader)
                    caller.reload()
                caller.wait("call.textContent === 'Call 20' && news.textContent === 'Your turn'")
                assert faces(caller, "felt") == hands[caller]
                folder.wait("mine.textContent.includes('Folded')")
                for page in pages:
                    assert received(page, set().union(*hands.values())) == hands[page]
                click(caller, "call")
                settle(hands, folder, ante, chips)
                pages, ante = [folder, caller, raiser], 15 if is_upgraded else ante

            click(pages[0], "leave")
            pages[0].wait("tables.querySelector('small').textContent.split(', ').length === 2")
            pages[1].wait("others.children.length === 1 && banner.hidden")
            assert [page.errors for page in pages] == [[], [], []]
