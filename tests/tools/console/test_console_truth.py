"""What the page shows in Chromium is true: it says when it lags, different values look different,
and a filter finds what a row shows."""

import re

import pytest
from browsers.chromium import browser
from browsers.gestures import click, press, shows
from processes.console_server import console, save_log
from processes.replica import DEADLINE_S, replica
from samples.arrivals_log import NAME, STEPS, arrivals_log
from slow_replay import Crank, Meter, app

from leftfold import BlockingClient
from leftfold.testing import Folded
from leftfold.tools.console.values import text_of

APP = "slow_replay:app"
ROWS = "document.querySelectorAll('#steps .row').length"


@pytest.fixture(scope="module")
def page():
    with browser() as tabs:
        yield tabs.open()


def fill(page, name, value):
    """`value` is JavaScript."""
    page.run(
        f"Object.assign(document.querySelector('[name={name}]'), {{value: {value}}})"
        ".dispatchEvent(new Event('input'))"
    )


@pytest.mark.long
def test_it_says_that_it_is_behind_while_one_slow_command_holds_the_indexer(
    page, tmp_path, monkeypatch
):
    with (
        replica(tmp_path / "data", APP) as served,
        BlockingClient("127.0.0.1", served.port, deadline_s=DEADLINE_S) as client,
    ):
        client.ask("m", Meter.add(63))
        monkeypatch.setenv("REPLAY_S", "3600")
        with console(tmp_path / "data") as running:
            running.indexed(steps=1)
            page.go(running.url)
            shows(page, "#actors", "63")
            page.wait("indexing.hidden")

            client.ask("c", Crank.turn())
            client.ask("m", Meter.add(19))

            page.wait("indexing.checkVisibility()")
            done, last = map(int, re.findall(r"\d+", page.run("indexing.textContent")))
            assert done < last and page.errors == []


@pytest.mark.long
def test_a_slow_replay_shows_progress_and_a_grid_that_waits(page, tmp_path, monkeypatch):
    fold = Folded(app)
    for _ in range(2_000):
        fold.ask("c", Crank.turn())
    fold.ask("m", Meter.add(1))
    monkeypatch.setenv("REPLAY_S", "0.1")
    with console(save_log(fold, APP, tmp_path / "data")) as running:
        page.go(running.url)
        fill(page, "search", "'m'")
        reached = "Number(indexing.textContent.match(/entry (\\d+) of/)?.[1])"
        first = page.wait(reached)
        page.wait(f"{reached} > {first}")
        shows(page, "#actors", "Waiting for the index")
        assert page.errors == []


@pytest.mark.campaign
def test_values_that_differ_in_spaces_look_different_and_filters_find_a_row(page, tmp_path):
    fold = Folded(app)
    fold.ask("m", Meter.move("New York"), caller="ann#3fa9")
    fold.advance(seconds=1.5)
    fold.ask("m", Meter.move("New  York"), caller="bob#77c1")
    with console(save_log(fold, APP, tmp_path / "data")) as running:
        running.indexed()
        page.go(running.url)
        click(page, "#actors .row", "m")
        click(page, "#fields .row", "place")
        page.wait(
            "[...document.querySelectorAll('#detail .note code')].map(each => each.innerText).join()"
            r""" === 'place,"New York","New\\u0020 York"'"""
        )

        press(page, "2")
        page.wait(f"{ROWS} === 2")
        fill(page, "caller", "'Bob'")
        page.wait(f"{ROWS} === 1")
        fill(page, "caller", "''")
        page.wait(f"{ROWS} === 2")
        for name in "to_ms", "from_ms":
            fill(page, name, "moment.textContent.slice(0, 19).replace(' ', 'T')")
        page.wait(f"{ROWS} === 1")
        shows(page, "#steps", "bob#77c1")
        assert page.errors == []


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ("a\u00a0b\u200bc\u200dd", r'"a\u00a0b\u200bc\u200dd"'),
        ({"a  b": "\U000e0041"}, r'{a\u0020 b: "\udb40\udc41"}'),
        ("é \U0001f469\u200d\U0001f4bb", '"é \U0001f469\u200d\U0001f4bb"'),
    ],
    ids=["invisible", "nested", "plain"],
)
def test_only_what_cannot_be_seen_is_escaped(value, text):
    assert text_of(value) == text


@pytest.mark.long
def test_the_sliders_arrows_skip_internal_requests_and_an_old_link_gets_a_page(page, tmp_path):
    shown = [step for step, (via, _, _) in enumerate(STEPS, 1) if via != "internal"]
    with console(save_log(arrivals_log(), NAME, tmp_path / "data")) as running:
        running.indexed()
        page.go(running.url)
        page.wait(f"slider.valueAsNumber === {len(STEPS)}")
        page.run("slider.focus()")
        for step in reversed([step for step in shown if step < len(STEPS)]):
            press(page, "ArrowLeft")
            page.wait(f"slider.valueAsNumber === {step}")

        page.go(f"{running.url.rsplit('/', 2)[0]}/{'0' * 32}/")
        shows(page, "h1", "This link does not open the console")
        page.errors.clear()
