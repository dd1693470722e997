"""The console's page in Chromium: from a wrong balance to the line that caused it in three clicks,
the slider, both themes and the Live tab.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest
from apps import betting
from browsers.chromium import Page, browser
from browsers.gestures import click, drag_slider, press, shows
from kanban import Board
from kanban import app as kanban_app
from planted import rounding
from processes.command import leftfold
from processes.console_server import console, save_log
from processes.replica import DEADLINE_S, replica, wait_until
from processes.web_server import plain_browser, web_server
from samples.arrivals_log import NAME, STEPS, arrivals_log

from leftfold import BlockingClient, Rejected
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.wire.browser_protocol import LIVE
from leftfold.testing import Folded
from leftfold.tools.metrics.sample import HOPS

MARKUP = '<img src="x" onerror="window.injected = true">'
DESKTOP = {"width": 1400, "height": 800, "deviceScaleFactor": 1, "mobile": False}
BARS = """[...document.querySelectorAll('#live .track')].map((track) => {
  const [wait, work] = [...track.children].map(({style}) => style);
  return [track.closest('tr').cells[1].textContent, parseFloat(wait.marginLeft),
    parseFloat(wait.width) + parseFloat(work.width), track.lastChild.getBoundingClientRect().height];
})"""
"""Each bar of the waterfall: its name, its start and length in percent, and its height in pixels."""


@pytest.fixture(scope="module")
def page() -> Iterator[Page]:
    with browser() as tabs:
        opened = tabs.open()
        opened.call("Emulation.setDeviceMetricsOverride", **DESKTOP)
        yield opened


def brightness(page: Page, theme: str) -> list[float]:
    """The brightness (0 to 255) of the page's background and text under this system theme."""
    preference = {"name": "prefers-color-scheme", "value": theme}
    page.call("Emulation.setEmulatedMedia", features=[preference])
    page.wait(f"matchMedia('(prefers-color-scheme: {theme})').matches")
    return page.run(
        "['backgroundColor', 'color'].map((name) => getComputedStyle(document.body)[name]"
        ".match(/[0-9]+/g).slice(0, 3).reduce((sum, channel) => sum + channel / 3, 0))"
    )


@pytest.mark.long
def test_three_clicks_lead_from_a_balance_to_the_command_that_changed_it(
    page: Page, tmp_path: Path
):
    fold = Folded(rounding.app)
    fold.ask("alice", rounding.Deposit(100))
    fold.ask("alice", rounding.Split(31, "bob", "carol"))
    fold.ask("bob", rounding.Deposit(4))
    fold.ask(MARKUP, rounding.Deposit(1), caller=MARKUP)
    with console(save_log(fold, "planted.rounding:app", tmp_path / "data")) as running:
        running.indexed()
        page.go(running.url)
        click(page, "#actors .row", "bob")
        click(page, "#fields .row", "cents")
        shows(page, "#detail h2", "Deposit(cents=4)")
        click(page, "#earlier", "Previous change")
        shows(page, "#detail h2", 'Split(cents=31, first="bob", second="carol")')
        shows(page, "#detail .line.ran:nth-child(5)", "half = (command.cents + 1) // 2half = 16")

        click(page, "#copy", "Copy as pytest")
        shows(page, "#test", 'scenario.ask("alice", Split(cents=31')

        # By keyboard: two commands back in time, then another actor.
        for _ in range(2):
            press(page, "[")
        shows(page, "#fields mark", "16")
        page.wait("document.querySelectorAll('#actors .row').length === 3")
        page.run("document.querySelector('#actors .row[aria-current=true]').focus()")
        press(page, "ArrowUp")
        press(page, "Enter")
        shows(page, "#fields mark", "69")
        page.reload()
        shows(page, "#fields mark", "69")

        # With the slider: back to the first deposit, then to before it.
        drag_slider(page, 0.5, 0.25)
        shows(page, "#fields mark", "100")
        page.wait("document.querySelectorAll('#actors .row').length === 1")
        drag_slider(page, 0.25, 0)
        shows(page, "#fields", "It does not exist at this position.")
        shows(page, "#moment", "before the first command")

        background, text = brightness(page, "dark")
        assert background < 64 and text > 192
        background, text = brightness(page, "light")
        assert background > 192 and text < 64

        click(page, "#latest", "Latest")
        press(page, "2")
        click(page, "#steps .row", MARKUP)
        shows(page, "#detail", f"from {MARKUP}")
        press(page, "3")
        page.run(
            "document.querySelector('#statement').value = 'select min(key), sum(cents) from Account'"
        )
        click(page, "#run", "Run")
        shows(page, "#result tr:last-child", f"{MARKUP}106")
        assert page.run("[document.images.length, window.injected]") == [0, None]
        loaded = page.run("performance.getEntriesByType('resource').map((item) => item.name)")
        assert all(name.startswith(running.url) for name in loaded)
        assert page.errors == []


@pytest.mark.long
def test_the_list_says_how_each_command_arrived_and_hides_ours(page: Page, tmp_path: Path):
    rows = "document.querySelectorAll('#steps .row').length"
    with console(save_log(arrivals_log(), NAME, tmp_path / "data")) as running:
        running.indexed()
        page.go(running.url)
        page.wait("document.querySelector('#app').textContent")  # It moves the buttons.
        click(page, "nav button", "Commands")
        page.wait(f"{rows} === {sum(via != 'internal' for via, _, _ in STEPS)}")

        click(page, "#steps .row", 'announce(to=["ben"')
        shows(page, "#detail", "private, to ann, ben")
        click(page, "#steps .row", "effect result")
        shows(page, "#detail", 'It was given {$type: "GaveUp"')
        click(page, "#steps .row", "on leaving")
        shows(page, "#detail", "(on leaving)")

        click(page, "#step-filters label", "Internal requests")
        page.wait(f"{rows} === {len(STEPS)}")
        assert page.errors == []


@pytest.mark.long
def test_the_grid_sorts_and_no_value_breaks_the_layout(page: Page, tmp_path: Path):
    long, hebrew = "x" * 200, "שלום עולם\u202e"
    fold = Folded(rounding.app)
    for key, cents in (("9", 1000), ("10", 9), (long, 10), (hebrew, 200)):
        fold.ask(key, rounding.Deposit(cents), caller=key)
    fold.ask("9", rounding.Split(2, long, hebrew), caller="ann")
    column = "[...document.querySelectorAll('#actors tbody tr')].map((row) => row.cells[1].textContent).join()"
    with console(save_log(fold, "planted.rounding:app", tmp_path / "data")) as running:
        running.indexed()
        page.go(running.url)
        shows(page, "#types", "Account 4")
        page.wait(f"{column} === '998,9,11,201'")
        click(page, "#actors th button", "cents")
        page.wait(f"{column} === '9,11,201,998'")
        click(page, "#actors th button", "cents")
        page.wait(f"{column} === '998,201,11,9'")
        shows(page, "#actors", "שלום עולם\\u202e")
        click(page, "#actors .row", long)

        press(page, "2")
        shows(page, "#steps .row .caller", "ann")
        click(page, "#steps .row", "Split")
        shows(page, "#detail .call .target", "Account 9")
        shows(page, "#detail .call:last-of-type .target", 'Account "שלום')
        press(page, "3")
        click(page, "#tables button", "Account")
        shows(page, "#result", "4 rows")

        page.emulate_phone(375, 700)
        try:
            for tab in "1234":
                page.run("document.activeElement.blur()")
                press(page, tab)
                page.wait("!document.querySelector('[aria-busy=true]')")
                assert page.run("document.documentElement.scrollWidth") <= 375, tab
        finally:
            page.call("Emulation.setDeviceMetricsOverride", **DESKTOP)
        assert page.errors == []


@pytest.mark.long
def test_the_live_tab_shows_rates_a_waterfall_and_recent_failures(page: Page, tmp_path: Path):
    directory = tmp_path / "data"
    with (
        replica(directory, "planted.rounding:app") as served,
        console(directory) as running,
        BlockingClient("127.0.0.1", served.port, deadline_s=DEADLINE_S) as client,
    ):
        with pytest.raises(Rejected):
            client.ask("bob", rounding.Split(5, "alice", "carol"))
        running.indexed(steps=1)
        page.go(running.url)
        page.wait("document.querySelector('#app').textContent")  # It moves the buttons.
        click(page, "nav button", "Live")
        shows(page, "#live", "leader")

        def shows_rates() -> bool:
            client.ask("alice", rounding.Deposit(1))
            cells = "document.querySelector('#live table').rows[1].cells"
            name, state, role, _, commands, entries, *_ = page.run(
                f"[...{cells}].map((cell) => cell.textContent)"
            )
            return (name, state, role) == ("data", "ready", "leader") and "0" not in (
                commands,
                entries,
            )

        wait_until(shows_rates, "rates above zero")
        shows(page, "#live", "Account.deposit")
        shows(page, "#live .chart", "peak")
        page.wait("document.querySelector('#live .chart path').getAttribute('d').includes('L')")

        def waterfall() -> list[list] | None:
            bars = page.run(BARS)
            return bars if bars and all(length > 0 for _, _, length, _ in bars) else None

        bars = wait_until(waterfall, "a bar for each step")
        assert [name for name, *_ in bars] == [hop.name for hop in HOPS]
        assert all(height > 0 for *_, height in bars)
        ends = [start + length for _, start, length, _ in bars]
        assert [start for _, start, *_ in bars] == pytest.approx([0, *ends[:-1]], abs=0.01)
        assert ends[-1] == pytest.approx(100, abs=0.01)

        failures = "#live > :last-child"
        shows(page, failures, "Account bob")
        shows(page, failures, "insufficient funds")
        assert page.run(f"document.querySelectorAll('{failures} button').length") == 1
        # The tab is redrawn every second, which could come between a mouse's press and release.
        page.run(f"document.querySelector('{failures} button').click()")
        shows(page, "#detail h2", 'Split(cents=5, first="alice", second="carol")')
        assert page.errors == []


@pytest.mark.campaign
def test_a_laptop_shows_changed_items_callers_and_all_values(page: Page, tmp_path: Path):
    fold = Folded(kanban_app)
    board = fold.at(Board, "launch", caller="ann")
    board.fill(3)
    board.move(0, "waiting for a review by somebody who has the time")
    overflowing = """[...document.querySelectorAll('#detail .source, #detail .locals')]
      .filter((each) => each.scrollWidth > each.clientWidth).length"""
    with console(save_log(fold, "kanban:app", tmp_path / "data")) as running:
        running.indexed()
        page.call("Emulation.setDeviceMetricsOverride", **DESKTOP | {"width": 1280})
        try:
            page.go(running.url)
            click(page, "#actors .row", "launch")
            shows(page, "#history .row .caller", "ann")
            click(page, "#fields .row", "cards")
            shows(page, "#detail .source", "self.cards.pop")
            marks = page.run(
                "[...document.querySelectorAll('#fields mark')].map((mark) => mark.parentNode.textContent)"
            )

            assert marks == [
                '0 \u203a column: "waiting for a review by somebody who has the time" "to do"'
            ]
            assert page.run(overflowing) == 0
            assert page.run(
                "[...document.querySelectorAll('.label')].every((label) => label.offsetHeight < 25)"
            )
        finally:
            page.call("Emulation.setDeviceMetricsOverride", **DESKTOP)
        assert page.errors == []


@pytest.mark.long
def test_the_live_tab_counts_pages_until_their_web_server_is_gone(page: Page, tmp_path: Path):
    counts = "[...document.querySelector('#live table').rows[1].cells].slice(-2).map((cell) => cell.textContent).join()"
    with (
        replica(tmp_path / "data", "kanban:app") as served,
        console(tmp_path / "data") as running,
        web_server(tmp_path, f"127.0.0.1:{served.port}", app="kanban:app") as web,
        plain_browser(web) as first,
        plain_browser(web) as second,
    ):
        messages = first.hello()["schema"]["messages"]
        second.hello()
        (id,) = (int(id) for id, message in messages.items() if message["name"] == "is_empty")
        query = frames.query(id, first.session, 1, b"wall", b"\x80", 0)
        first.connection.send(query[:4] + LIVE.to_bytes(2, "little") + query[6:])
        page.go(running.url)
        page.wait("document.querySelector('#app').textContent")  # It moves the buttons.
        click(page, "nav button", "Live")
        page.wait(f"{counts} === '2,1'")
        shows(page, "#live .charts", "Live queries")
        web.kill()

        page.wait(f"{counts} === '0,0'")
        assert page.errors == []


BEFORE_THE_INDEX = """{
  const json = Response.prototype.json;
  Response.prototype.json = async function () { return { ...await json.call(this), indexed_entry: undefined }; };
}"""
"""The page hears that the indexer is still loading its first state."""


@pytest.mark.long
def test_the_live_tab_does_not_wait_for_the_index(page: Page, tmp_path: Path):
    with replica(tmp_path / "data", "kanban:app"), console(tmp_path / "data") as running:
        running.indexed()
        page.go(running.url)
        page.wait("document.querySelector('#app').textContent && indexing.hidden")
        page.run(BEFORE_THE_INDEX)
        page.wait("!indexing.hidden")

        press(page, "4")

        shows(page, "#live", "leader")
        assert page.errors == []


@pytest.mark.long
def test_a_job_is_one_row_that_opens_into_its_visits(page: Page, tmp_path: Path):
    fold = Folded(betting.app)
    cup = fold.at(betting.Market, "cup")
    cup.place(0, 250)
    fold.at(betting.Bet, 7).change("cup", "void")
    cup.settle("home")
    fold.run_jobs(100)
    fold.at(betting.Bet, 200).remove()
    fold.run_jobs()

    with console(save_log(fold, "betting:app", tmp_path / "data")) as running:
        last = running.indexed()["steps"]
        removal, job, *_ = rows = running.api("steps", at=last, jobs_at=last)["rows"]
        assert len(rows) == 5
        assert job["job"]["counts"] == "248 of 250 done, 1 rejected, 1 deleted"
        earlier = running.api("steps", at=job["step"], jobs_at=removal["step"])["rows"][0]["job"]
        assert (earlier["state"], earlier["counts"]) == ("running", "99 of 250 done, 1 rejected")

        page.go(running.url)
        page.wait("document.querySelector('#app').textContent")  # It moves the buttons.
        click(page, "nav button", "Commands")
        click(page, "#steps .job .row", "INCOMPLETE")
        shows(page, "#steps .visits", "settle(winner=")
        click(page, "#steps .visits .row", "REJECTED")
        shows(page, "#detail", "this bet is void")


LIBRARY = """
from typing import Annotated
from leftfold import Actor, App, Was, command

class Bell(Actor[str]):
    @command
    def ring(self) -> None: ...

class Book(Actor[str]):
    {field} = ""

    @command
    def add(self) -> None:
        Bell.at(self.key).ring()

app = App(actors=[Bell, Book])
"""


@pytest.mark.long
def test_it_opens_on_one_class_with_the_columns_of_that_time(page: Page, tmp_path: Path):
    headings = "[...document.querySelectorAll('#actors th')].map((each) => each.textContent).join()"
    for key, field in (("old", "name: str"), ("new", 'title: Annotated[str, Was("name")]')):
        (code := tmp_path / key).mkdir()
        (code / "library.py").write_text(LIBRARY.format(field=field))
        with replica(tmp_path / "data", "library:app", app_directory=str(code)):
            done = leftfold("call", "Book", key, "add", "--dir", tmp_path / "data", cwd=code)
            assert done.returncode == 0, done.stderr

    with console(tmp_path / "data", code) as running:
        running.indexed()
        page.go(running.url)
        shows(page, "#types", "All 4Bell 2Book 2")
        page.wait(f"{headings} === 'key,title'")
        for _ in range(2):
            press(page, "[")
        page.wait(f"{headings} === 'key,name'")
        assert page.errors == []
