"""The console's page in Chromium: values that are easy to show wrongly, and views that must last."""

from collections.abc import Iterator

import pytest
from browsers.chromium import Page, browser
from browsers.gestures import click, drag_slider, press, shows
from processes.console_server import console, save_log
from processes.replica import DEADLINE_S, replica
from shelves import Shelf, app

from leftfold import BlockingClient, Rejected
from leftfold.testing import Folded

pytestmark = pytest.mark.campaign

LAPTOP = {"width": 1280, "height": 800, "deviceScaleFactor": 1, "mobile": False}


@pytest.fixture(scope="module")
def tab() -> Iterator[Page]:
    with browser() as tabs:
        opened = tabs.open()
        opened.call("Emulation.setDeviceMetricsOverride", **LAPTOP)
        yield opened


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    fold = Folded(app)
    for key, seconds in (("bob", 0.5), ("bob ", 86_400), ("", 0.0), ("ann", 90)):
        fold.at(Shelf, key).lend(seconds)
    ann = fold.at(Shelf, "ann")
    ann.tag(["b", "c", "d"])
    ann.pack(5)
    ann.pack(2)
    ann.tag([f"tag {number}" for number in range(3)])
    fold.at(Shelf, "bob").tag([f"tag {number}" for number in range(300)])  # Too large to index.
    fold.at(Shelf, "bob").tag(["a"])
    ann.tag(["a"])
    with pytest.raises(Rejected):
        fold.at(Shelf, "bob").regret("ann")
    with console(save_log(fold, "shelves:app", tmp_path_factory.mktemp("log") / "data")) as running:
        running.indexed()
        yield running


@pytest.fixture
def page(tab, running) -> Iterator[Page]:
    tab.go("about:blank")
    tab.go(running.url)
    shows(tab, "#types", "Shelf 4")
    yield tab
    assert tab.errors == []


def lists(page: Page, selector: str, *texts: str) -> None:
    found = f"[...document.querySelectorAll({selector!r})].map(each => each.textContent)"
    page.wait(f"{found}.join('|') === {'|'.join(texts)!r}")


def type_into(page: Page, selector: str, text: str) -> None:
    page.run(f"document.querySelector({selector!r}).select()")
    page.run(f"document.querySelector({selector!r}).focus()")
    page.call("Input.insertText", text=text)


def test_an_item_of_a_set_leads_to_the_command_that_added_it(page):
    click(page, "#actors .row", "ann")
    lists(page, "#fields mark", '"a"')
    click(page, "#fields .link", "7 \u203a")
    page.wait("document.querySelectorAll('#fields .row').length === 7")
    lists(page, "#fields mark", '"a"')

    click(page, "#fields .row", '"c"')
    shows(page, "#detail h2", 'tag(tags=["b", "c", "d"])')
    click(page, "#fields .row", '"a"')
    shows(page, "#detail h2", 'tag(tags=["a"])')
    lists(page, "#detail table mark", '"a"')


def test_nested_and_large_sets_are_compared_by_member(running):
    def changes(step):
        return [
            (each["path"], each["text"]) for each in running.api("explain", step=step)["changes"]
        ]

    assert changes(7) == [(["boxes", "top", "sizes", "2"], "2")]
    assert changes(10) == [(["tags", "a"], '"a"')]
    for key, path, step in (
        ("ann", ["boxes", "top", "sizes", "5"], 6),
        ("bob", ["tags", "tag 7"], 9),
    ):
        assert running.api("change", at=12, actor="Shelf", key=key, path=path)["step"] == step


def test_keys_can_be_told_apart(page):
    lists(page, "#actors .row", '""', "ann", "bob", '"bob "')
    click(page, "#actors .row", '""')
    lists(page, "#actor-title h2", 'Shelf ""')
    lists(page, "#history .grow", "lend(seconds=0.0)")


@pytest.mark.parametrize("field", ["due", "loan"])
def test_times_and_durations_sort_as_such(page, field):
    click(page, "#actors th button", field)
    lists(page, "#actors .row", '""', "bob", "ann", '"bob "')


def test_a_filter_finds_a_rejected_command_that_reached_the_key_and_survives_a_reload(page):
    press(page, "2")
    type_into(page, "[name=key]", "ann")
    click(page, "#step-filters label", "Errors only")
    lists(page, "#steps .grow", 'regret(other="ann")')

    page.reload()

    lists(page, "#steps .grow", 'regret(other="ann")')
    assert page.run("document.querySelector('[name=key]').value") == "ann"


@pytest.mark.long
def test_a_statement_survives_a_reload_and_follows_the_slider(page):
    columns = ", ".join(f"'a value of some length' as column_{number}" for number in range(30))
    statement = f"select count(*), {columns} from Shelf"
    press(page, "3")
    type_into(page, "#statement", statement)
    click(page, "#run", "Run")
    lists(page, "#result td:first-child", "4")
    assert page.run("result.scrollWidth > result.clientWidth")
    assert page.run("result.querySelector('table').offsetHeight") < 70  # No cell wraps.

    page.reload()
    lists(page, "#result td:first-child", "4")
    assert page.run("statement.value") == statement
    drag_slider(page, 0.99, 2 / 12)
    lists(page, "#result td:first-child", "2")


@pytest.mark.long
def test_new_commands_leave_lists_open_and_mark_a_result_as_old(tab, tmp_path):
    def has_rows(selector, count):
        tab.wait(f"document.querySelectorAll('{selector} .row').length === {count}")

    with (
        replica(tmp_path / "data", "shelves:app") as served,
        BlockingClient("127.0.0.1", served.port, deadline_s=DEADLINE_S) as client,
        console(tmp_path / "data") as running,
    ):
        for number in range(110):
            client.ask(str(number), Shelf.pack(1))
        running.indexed(steps=110)
        tab.go(running.url)
        for total, (key, selector) in enumerate((("1", "#actors"), ("2", "#steps")), 110):
            press(tab, key)
            has_rows(selector, 100)
            click(tab, f"{selector} > .link", "Show more")
            has_rows(selector, total)
            client.ask(selector, Shelf.pack(1))
            has_rows(selector, total + 1)

        press(tab, "3")
        click(tab, "#run", "Run")
        shows(tab, "#result", "20 rows")
        assert tab.run("outdated.hidden")
        client.ask("last", Shelf.pack(1))
        tab.wait("!outdated.hidden")

        press(tab, "4")
        shows(tab, "#live", "Queries, p99")
        assert tab.run("live.querySelectorAll('.scale')[2].textContent") == ""
        assert tab.errors == []
